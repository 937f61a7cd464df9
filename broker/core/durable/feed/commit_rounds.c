/* commit_rounds.c - collects the workers' batches until the log is ready for them. */
#include "broker/core/durable/feed/commit_rounds.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "cluster/raft/proposal.h"

struct commit_rounds {
    pthread_mutex_t    lock;          /* guards all below */
    uint64_t           began_ms;      /* the latest round */
    size_t             bytes;         /* of all offers */
    unsigned           offering;      /* workers with proposals here */
    unsigned           unanswered;    /* workers that wait for answers */
    unsigned           workers;
    struct round_offer offers[];
};

struct commit_rounds *commit_rounds_new(unsigned workers)
{
    struct commit_rounds *r = mem_zalloc(sizeof(*r) + workers * sizeof(r->offers[0]));

    (void)pthread_mutex_init(&r->lock, NULL);
    r->workers = workers;
    return r;
}

void commit_rounds_free(struct commit_rounds *r)
{
    if (!r)
        return;
    assert(r->offering == 0);
    (void)pthread_mutex_destroy(&r->lock);
    free(r);
}

/* Keeps the totals right, and returns the proposals of the offer it replaces. */
static struct proposal *replace_offer(struct commit_rounds *r, unsigned worker, struct round_offer offer)
{
    struct round_offer old = r->offers[worker];

    r->bytes = r->bytes - old.bytes + offer.bytes;
    r->offering = r->offering - (old.proposals != NULL) + (offer.proposals != NULL);
    r->unanswered = r->unanswered - old.is_unanswered + offer.is_unanswered;
    r->offers[worker] = offer;
    return old.proposals;
}

struct proposal *commit_rounds_withdraw(struct commit_rounds *r, unsigned worker)
{
    struct proposal *proposals;

    assert(worker < r->workers);
    (void)pthread_mutex_lock(&r->lock);
    proposals = replace_offer(r, worker, (struct round_offer){ .is_unanswered = r->offers[worker].is_unanswered });
    (void)pthread_mutex_unlock(&r->lock);
    return proposals;
}

static bool round_is_due(const struct commit_rounds *r, uint64_t now_ms)
{
    return r->offering > 0 &&
           (r->unanswered == 0 || r->bytes >= ROUND_FULL_BYTES || now_ms >= r->began_ms + ROUND_OVERDUE_MS);
}

static struct proposal *begin_round(struct commit_rounds *r, uint64_t now_ms)
{
    struct proposal  *round = NULL;
    struct proposal **end = &round;

    for (unsigned worker = 0; r->offering > 0; worker++) {
        if (!r->offers[worker].proposals)
            continue;
        *end = replace_offer(r, worker, (struct round_offer){ .is_unanswered = true });
        while (*end)
            end = &(*end)->next;
    }
    r->began_ms = now_ms;
    return round;
}

struct proposal *commit_rounds_offer(struct commit_rounds *r, unsigned worker, struct round_offer offer,
                                     uint64_t now_ms)
{
    struct proposal *round = NULL;

    assert(worker < r->workers);
    (void)pthread_mutex_lock(&r->lock);
    assert(!r->offers[worker].proposals);
    (void)replace_offer(r, worker, offer);
    if (round_is_due(r, now_ms))
        round = begin_round(r, now_ms);
    (void)pthread_mutex_unlock(&r->lock);
    return round;
}
