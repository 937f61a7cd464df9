/* durable_barrier.c - the durable core's part of the test barrier (broker/admin/test_controls.h). */
#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/worker.h"

#if MAINSPRING_TEST_CONTROLS

void durable_barrier_flush(struct worker *w)
{
    if (w->durable)
        durable_commit_progress(w);
}

/* A proposal is answered when it is applied here, and with it every entry that any node committed before. */
void durable_barrier_catch_up(struct worker *w)
{
    const struct durable *d = w->broker->durable;

    if (!d || !d->membership)
        return;
    for (uint16_t shard = 0; shard < d->placement.shards; shard++) {
        struct durable_request *r = durable_request_new(shard, NULL);

        clock_put(durable_command(r));
        durable_propose(w, r);
    }
}

#endif
