/*
 * durable_counts.c - how many sessions, subscriptions and delayed messages are on disk, and retained ones.
 *
 * Every node counts all there are, and who adds the figures of several takes these once. Of a shard that is here the state thread
 * hears of each that comes or goes; of another one somebody who has it is asked now and then. Retained messages are counted by
 * their topics (feature/retainer.c), so only who has all shards can say how many there are.
 */
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/node_state.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"

enum { ASK_EVERY_S = 5 };

void durable_counted(struct durable *d, uint16_t c, long long sessions, long long subscriptions)
{
    d->counts[c].sessions += sessions;
    d->counts[c].subscriptions += subscriptions;
    metric_add(METRIC_SESSIONS_COUNT, sessions);
    metric_add(METRIC_DURABLE_SESSIONS_COUNT, sessions);
    metric_add(METRIC_SUBSCRIPTIONS_COUNT, subscriptions);
    metric_add(METRIC_DURABLE_SUBSCRIPTIONS_COUNT, subscriptions);
}

void durable_counted_delayed(struct durable *d, uint16_t t, long long by)
{
    d->counts[t].delayed += by;
    metric_add(METRIC_DELAYED_COUNT, by);
}

/* Where they are on disk. Else each node has them all in memory, and counts those. */
static void counted_retained(struct durable *d, long long all)
{
    if (!d->retained_reader)
        return;
    metric_add(METRIC_RETAINED_COUNT, all - d->retained);
    d->retained = all;
}

/* On the state thread of a node that has the shard: sessions8 subscriptions8 delayed8 [retained8] */
void session_answer_counts(struct far_asked *a, struct cursor *c)
{
    const struct shard_counts *n = &a->durable->counts[a->shard];

    (void)c;
    put_le(&a->answer, (uint64_t)n->sessions, 8);
    put_le(&a->answer, (uint64_t)n->subscriptions, 8);
    put_le(&a->answer, (uint64_t)n->delayed, 8);
    if (!a->durable->broker->state->partial)
        put_le(&a->answer, (uint64_t)metric_get(METRIC_RETAINED_COUNT), 8);
}

struct counts_question {
    struct far_question question;
    struct durable     *durable;
};

/* On the state thread, where a shard that has come here meanwhile counts by itself. */
static void counts_told(struct far_question *question, struct worker *w)
{
    struct counts_question *q = CONTAINER_OF(question, struct counts_question, question);
    struct durable         *d = q->durable;
    struct shard_counts    *n = &d->counts[question->shard];
    struct cursor           c = cursor_of(far_answered(question));
    long long               sessions = (long long)read_le(&c, 8);
    long long               subscriptions = (long long)read_le(&c, 8);
    long long               delayed = (long long)read_le(&c, 8);

    (void)w;
    if (!cursor_failed(&c) && !durable_has(d, question->shard)) {
        durable_counted(d, question->shard, sessions - n->sessions, subscriptions - n->subscriptions);
        durable_counted_delayed(d, question->shard, delayed - n->delayed);
    }
    if (cursor_left(&c) > 0)
        counted_retained(d, (long long)read_le(&c, 8));
    atomic_store_explicit(&n->asked, false, memory_order_release);
    buffer_fini(&question->bytes);
    free(q);
}

void durable_counts_tick(struct worker *w)
{
    struct durable *d = w->broker->durable;

    for (uint16_t c = 0; c < d->placement.shards; c++) {
        struct counts_question *q;

        if (durable_has(d, c) || (w->now_s + c) % ASK_EVERY_S != 0 ||
            atomic_exchange_explicit(&d->counts[c].asked, true, memory_order_acq_rel))
            continue;
        q = mem_zalloc(sizeof(*q));
        q->durable = d;
        session_ask_begin(&q->question, c, ASK_COUNTS, counts_told);
        far_ask_from_state(d, &q->question);
    }
}
