/* commit_rounds.c - collects the workers' batches until the log is ready for them. */
#include "broker/core/durable/feed/commit_rounds.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "cluster/raft/proposal.h"

struct participant {
    struct round_offer offer;
    unsigned           written;    /* its messages in rounds that it has no answers to */
};

struct commit_delay {
    uint64_t until_ns;
    unsigned expected;      /* the most messages that were offered or being written since the latest round began */
    unsigned backoff;       /* rounds to skip after the next wait in vain */
    unsigned skip;          /* rounds that are still to begin without a delay */
    bool     has_waited;    /* since the latest round began */
};

struct commit_rounds {
    pthread_mutex_t     proposing;     /* held from the beginning of a round until it is proposed; taken after `lock` */
    pthread_mutex_t     lock;          /* guards all below */
    uint64_t            began_ms;      /* the latest round, by the workers' clock */
    uint64_t            began_ns;
    size_t              bytes;         /* of all offers */
    unsigned            offered;       /* messages of all offers */
    unsigned            written;       /* of all participants */
    unsigned            offering;      /* workers with proposals here */
    unsigned            unanswered;    /* workers that wait for answers */
    struct commit_delay delay;
    unsigned            workers;
    struct participant  participants[];
};

struct commit_rounds *commit_rounds_new(unsigned workers)
{
    struct commit_rounds *r = mem_zalloc(sizeof(*r) + workers * sizeof(r->participants[0]));

    (void)pthread_mutex_init(&r->lock, NULL);
    (void)pthread_mutex_init(&r->proposing, NULL);
    r->workers = workers;
    r->delay.skip = r->delay.backoff = ROUND_BACKOFF_MIN;
    return r;
}

void commit_rounds_free(struct commit_rounds *r)
{
    if (!r)
        return;
    assert(r->offering == 0);
    (void)pthread_mutex_destroy(&r->lock);
    (void)pthread_mutex_destroy(&r->proposing);
    free(r);
}

/* Keeps the totals right, and returns the proposals of the offer it replaces. */
static struct proposal *replace_offer(struct commit_rounds *r, unsigned worker, struct round_offer offer)
{
    struct round_offer old = r->participants[worker].offer;

    r->bytes = r->bytes - old.bytes + offer.bytes;
    r->offered = r->offered - old.messages + offer.messages;
    r->offering = r->offering - (old.proposals != NULL) + (offer.proposals != NULL);
    r->unanswered = r->unanswered - old.is_unanswered + offer.is_unanswered;
    r->participants[worker].offer = offer;
    return old.proposals;
}

struct proposal *commit_rounds_withdraw(struct commit_rounds *r, unsigned worker)
{
    struct proposal *proposals;
    bool             is_unanswered;

    assert(worker < r->workers);
    (void)pthread_mutex_lock(&r->lock);
    is_unanswered = r->participants[worker].offer.is_unanswered;
    proposals = replace_offer(r, worker, (struct round_offer){ .is_unanswered = is_unanswered });
    (void)pthread_mutex_unlock(&r->lock);
    return proposals;
}

/* ---- the commit delay ---- */

/* All workers have their answers. */
static void plan_delay(struct commit_delay *d, uint64_t round_ns, uint64_t now_ns)
{
    uint64_t delay_ns = min_u64(round_ns / 4 * 3, ROUND_DELAY_MAX_NS);

    if (d->skip > 0)
        d->skip--;
    else if (delay_ns >= ROUND_DELAY_MIN_NS)
        d->until_ns = now_ns + delay_ns;
}

static bool publishers_are_back(const struct commit_rounds *r)
{
    return r->offered >= r->delay.expected - r->delay.expected / 8 || r->bytes >= ROUND_FULL_BYTES;
}

/* Paced publishers sometimes arrive in time by chance, so a success counts for less than a failure. */
static void end_delay(struct commit_delay *d, bool has_succeeded)
{
    if (d->has_waited && has_succeeded) {
        d->backoff = max_u32(d->backoff - d->backoff / 4, ROUND_BACKOFF_MIN);
    } else if (d->has_waited) {
        d->skip = d->backoff;
        d->backoff = min_u32(2 * d->backoff, ROUND_BACKOFF_MAX);
    }
    d->until_ns = 0;
    d->has_waited = false;
}

/* ---- rounds ---- */

static void note_offer(struct commit_rounds *r, unsigned worker, struct round_offer offer)
{
    struct participant *p = &r->participants[worker];
    bool                was_writing = r->unanswered > 0;

    (void)replace_offer(r, worker, offer);
    if (!offer.is_unanswered) {
        r->written -= p->written;
        p->written = 0;
    }
    r->delay.expected = max_u32(r->delay.expected, r->offered + r->written);
    if (was_writing && r->unanswered == 0 && offer.made_ns > r->began_ns)
        plan_delay(&r->delay, offer.made_ns - r->began_ns, offer.made_ns);
}

static bool round_is_due(const struct commit_rounds *r, uint64_t now_ms, uint64_t now_ns)
{
    if (r->offering == 0)
        return false;
    if (r->bytes >= ROUND_FULL_BYTES || now_ms >= r->began_ms + ROUND_OVERDUE_MS)
        return true;
    return r->unanswered == 0 && (now_ns >= r->delay.until_ns || publishers_are_back(r));
}

static struct proposal *begin_round(struct commit_rounds *r, uint64_t now_ms, uint64_t now_ns)
{
    struct proposal  *round = NULL;
    struct proposal **end = &round;

    end_delay(&r->delay, publishers_are_back(r));
    r->written += r->offered;
    r->delay.expected = r->written;
    for (unsigned worker = 0; r->offering > 0; worker++) {
        struct participant *p = &r->participants[worker];

        if (!p->offer.proposals)
            continue;
        p->written += p->offer.messages;
        *end = replace_offer(r, worker, (struct round_offer){ .is_unanswered = true });
        while (*end)
            end = &(*end)->next;
    }
    r->began_ms = now_ms;
    r->began_ns = now_ns;
    return round;
}

struct round_start commit_rounds_offer(struct commit_rounds *r, unsigned worker, struct round_offer offer,
                                       uint64_t now_ms)
{
    struct round_start start = { .proposals = NULL };

    assert(worker < r->workers);
    (void)pthread_mutex_lock(&r->lock);
    assert(!r->participants[worker].offer.proposals);
    note_offer(r, worker, offer);
    if (round_is_due(r, now_ms, offer.made_ns)) {
        (void)pthread_mutex_lock(&r->proposing);
        start.proposals = begin_round(r, now_ms, offer.made_ns);
    } else if (r->offering > 0 && r->unanswered == 0 && !r->delay.has_waited) {
        r->delay.has_waited = true;
        start.delay_ns = r->delay.until_ns - offer.made_ns;
    }
    (void)pthread_mutex_unlock(&r->lock);
    return start;
}

void commit_rounds_proposed(struct commit_rounds *r)
{
    (void)pthread_mutex_unlock(&r->proposing);
}
