/* retained_eviction.c - see retained_eviction.h. */
#include "broker/feature/retainer/retained_eviction.h"

#include "broker/core/broker.h"
#include "broker/core/worker.h"
#include "broker/feature/retainer/retained_store.h"
#include "broker/lib/mqtt/message.h"

enum { NODES_PER_LOCK = 256, LOCKS_PER_STEP = 64 };

static struct retained_iter *remaining; /* NULL: nothing is being evicted */
static atomic_uint           workers_behind;
static struct retained_store *waiting_store;

static void worker_has_seen(struct worker *w, void *arg)
{
    (void)w, (void)arg;
    atomic_fetch_sub_explicit(&workers_behind, 1, memory_order_release);
}

void retained_eviction_begin(struct broker *b, struct retained_store *store)
{
    waiting_store = store;
    atomic_store_explicit(&workers_behind, b->worker_count, memory_order_relaxed);
    for (unsigned i = 0; i < b->worker_count; i++)
        worker_call(b->workers[i], worker_has_seen, NULL);
}

bool retained_eviction_step(retained_change_fn *evict)
{
    bool done = false;

    if (atomic_load_explicit(&workers_behind, memory_order_acquire) > 0)
        return false;
    if (waiting_store)
        remaining = retained_iter_new(waiting_store, VIEW(""));
    waiting_store = NULL;
    for (unsigned step = 0; remaining && !done && step < LOCKS_PER_STEP; step++) {
        struct message *found[NODES_PER_LOCK];
        size_t          count = retained_iter_next(remaining, NODES_PER_LOCK, found, ARRAY_LEN(found), &done);

        for (size_t i = 0; i < count; i++) {
            if (!(found[i]->flags & MESSAGE_SYS))
                evict(message_topic(found[i]), found[i]);
            message_unref(found[i]);
        }
    }
    if (done)
        retained_eviction_stop();
    return !remaining;
}

void retained_eviction_stop(void)
{
    retained_iter_free(remaining);
    remaining = NULL;
    waiting_store = NULL;
}
