/* retained_eviction.c - see retained_eviction.h. */
#include "broker/feature/retainer/retained_eviction.h"

#include <pthread.h>

#include "broker/core/broker.h"
#include "broker/core/worker.h"
#include "broker/feature/retainer/retained_store.h"
#include "broker/feature/retainer/retainer.h"
#include "broker/lib/mqtt/message.h"

enum { NODES_PER_LOCK = 256, LOCKS_PER_STEP = 64 };

static struct retained_iter *remaining; /* NULL: nothing is being evicted */
static atomic_uint           workers_behind;
static struct retained_store *waiting_store;
static atomic_bool           must_drop_cache;
static pthread_mutex_t       drop_lock = PTHREAD_MUTEX_INITIALIZER; /* for `cached` */
static struct retained_iter *cached; /* NULL: the cache is not being dropped */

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
    if (done) {
        retained_iter_free(remaining);
        remaining = NULL;
    }
    return !remaining;
}

void retained_eviction_drop_cache(void)
{
    atomic_store(&must_drop_cache, true);
}

static void remove_copy(UNUSED struct view topic, struct message *m)
{
    (void)retained_remove_message(retainer_store(), m);
}

bool retained_eviction_is_dropping(void)
{
    return atomic_load(&must_drop_cache);
}

void retained_eviction_drop_some(const struct broker *b, struct retained_store *store, unsigned steps)
{
    bool done = false;

    if (LIKELY(!retained_eviction_is_dropping()) || pthread_mutex_trylock(&drop_lock) != 0)
        return;
    if (!cached && retained_eviction_is_dropping())
        cached = retained_iter_new(store, VIEW(""));
    for (unsigned step = 0; cached && !done && step < steps; step++) {
        struct message *found[NODES_PER_LOCK];
        size_t          count = retained_iter_next(cached, NODES_PER_LOCK, found, ARRAY_LEN(found), &done);

        for (size_t i = 0; i < count; i++) {
            bool awaits_own_replica = !found[i]->has_store_time && b->nodes;

            if (!(found[i]->flags & MESSAGE_SYS) && !awaits_own_replica)
                (void)retained_pending_if_settled(found[i], remove_copy);
            message_unref(found[i]);
        }
    }
    if (done) {
        retained_iter_free(cached);
        cached = NULL;
        atomic_store(&must_drop_cache, false);
    }
    (void)pthread_mutex_unlock(&drop_lock);
}

void retained_eviction_stop(void)
{
    retained_iter_free(remaining);
    retained_iter_free(cached);
    remaining = cached = NULL;
    waiting_store = NULL;
}
