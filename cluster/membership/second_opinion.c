/* second_opinion.c - what other nodes hear of a leader, for one that hears none: it may be cut off, and the cluster well. */
#include "broker/lib/base/clock.h"
#include "cluster/membership/membership_parts.h"

enum { OPINION_MS = 3000 };

/* ---- being asked; on the thread "membership" ---- */

bool opinion_own(const struct membership *m)
{
    return atomic_load_explicit(&m->running, memory_order_acquire) &&
           cluster_leader(m->config.cluster, m->config.shards) != 0;    /* of the metadata group */
}

/* ---- asking ---- */

/* Under the lock. */
static struct opinion *opinion_of(struct membership *m, uint64_t site)
{
    unsigned i = 0;

    while (i < m->opinion_count && m->opinions[i].site != site)
        i++;
    if (i == EXPECTED_MAX)
        return NULL;
    if (i == m->opinion_count)
        m->opinions[m->opinion_count++] = (struct opinion){ .site = site };
    return &m->opinions[i];
}

void opinion_heard(struct membership *m, uint64_t from, bool is_led)
{
    struct opinion *o;

    (void)pthread_mutex_lock(&m->lock);
    o = opinion_of(m, from);
    if (o) {
        o->heard_ms = clock_monotonic_ms();
        o->is_led = is_led;
    }
    (void)pthread_cond_broadcast(&m->changed);
    (void)pthread_mutex_unlock(&m->lock);
}

struct others {
    uint64_t sites[EXPECTED_MAX];
    unsigned count;
};

static void note_other(void *context, const struct link_peer *peer)
{
    struct others *o = context;

    if (o->count < EXPECTED_MAX)
        o->sites[o->count++] = peer->site;
}

/* Under the lock: what was heard since; true when there is nothing to wait for. */
static bool sum_up(struct membership *m, const struct others *others, uint64_t since_ms, struct membership_opinion *out)
{
    *out = (struct membership_opinion){ .asked = others->count };
    for (unsigned i = 0; i < others->count; i++) {
        const struct opinion *o = opinion_of(m, others->sites[i]);

        if (!o || o->heard_ms < since_ms)
            continue;
        out->answered++;
        if (o->is_led)
            out->led = o->site;
    }
    return out->led || out->answered == out->asked;
}

void membership_ask_others(struct membership *m, struct membership_opinion *out)
{
    struct others others = { .count = 0 };
    uint64_t      since_ms = clock_monotonic_ms();

    (void)links_each_up(m->links, note_other, &others);
    for (unsigned i = 0; i < others.count; i++)
        founding_ask_opinion(m, others.sites[i]);
    (void)pthread_mutex_lock(&m->lock);
    while (!sum_up(m, &others, since_ms, out) && clock_monotonic_ms() < since_ms + OPINION_MS)
        membership_wait_a_second(m);
    (void)pthread_mutex_unlock(&m->lock);
}
