/* retained_cache.c - see retained_cache.h. */
#include "broker/feature/retainer/retained_cache.h"

#include <pthread.h>

#include "broker/core/limits/memory_budget.h"
#include "broker/feature/retainer/retained_eviction.h"
#include "broker/feature/retainer/retainer.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/os/state_memory.h"

enum { KEPT_PARTS = 8, EVICTION_STEPS = 64 };

static pthread_mutex_t                   lock = PTHREAD_MUTEX_INITIALIZER; /* for changes of `state` */
static _Atomic enum retained_cache_state state;
static atomic_uint                       drops;
static atomic_size_t                     mean_bytes;
static atomic_size_t                     free_bytes; /* until memory is tight */

void retained_cache_start(void)
{
    state = CACHE_COMPLETE;
    drops = 0;
}

enum retained_cache_state retained_cache_state(void)
{
    return state;
}

bool retained_cache_keeps_copies(void)
{
    enum retained_cache_state now = state;

    return now == CACHE_COMPLETE || now == CACHE_LOADING;
}

unsigned retained_cache_drops(void)
{
    return drops;
}

bool retained_cache_was_incomplete(void)
{
    return state != CACHE_COMPLETE || drops > 0;
}

size_t retained_cache_bytes(void)
{
    return retained_bytes(retainer_store()) + retained_count(retainer_store()) * CACHE_BYTES_PER_MESSAGE;
}

size_t retained_cache_mean_bytes(void)
{
    return mean_bytes;
}

static size_t unused_share_bytes(void)
{
    size_t share = state_memory_share_bytes();

    return share - min_size(state_memory_total_bytes(), share);
}

size_t retained_cache_room_bytes(void)
{
    return min_size(unused_share_bytes(), free_bytes);
}

void retained_cache_drop(const char *reason)
{
    size_t count = retained_count(retainer_store()), bytes = retained_cache_bytes();

    (void)pthread_mutex_lock(&lock);
    if (retainer_logged_topics() && retained_cache_keeps_copies()) {
        mean_bytes = bytes / max_size(count, 1);
        state = CACHE_ABSENT;
        drops++;
        retained_eviction_drop_cache();
        log_info(NULL, "retained_served_from_disk messages=%zu bytes=%zu reason=%s", count, bytes, reason);
    }
    (void)pthread_mutex_unlock(&lock);
}

void retained_cache_drop_if_too_large(void)
{
    if (retained_cache_keeps_copies() && retained_cache_bytes() > unused_share_bytes())
        retained_cache_drop("state_memory");
}

bool retained_cache_yields(uint64_t in_use_bytes)
{
    uint64_t tight = memory_tight_bytes();

    free_bytes = clamp_to_size(tight - min_u64(in_use_bytes, tight));
    if (in_use_bytes <= tight || !retainer_logged_topics())
        return false;
    if (retained_cache_bytes() > memory_share(KEPT_PARTS, UINT64_MAX))
        retained_cache_drop("memory_tight");
    retainer_evict(EVICTION_STEPS);
    return retained_eviction_is_dropping();
}

void retained_cache_disable(void)
{
    (void)pthread_mutex_lock(&lock);
    state = CACHE_DISABLED;
    (void)pthread_mutex_unlock(&lock);
}

bool retained_cache_begin_loading(void)
{
    bool begins;

    (void)pthread_mutex_lock(&lock);
    begins = state == CACHE_ABSENT && !retained_eviction_is_dropping();
    if (begins)
        state = CACHE_LOADING;
    (void)pthread_mutex_unlock(&lock);
    return begins;
}

/* After a drop, a newer message of the topic may already have left memory, and this one would hide it. */
void retained_cache_load(struct message *m)
{
    (void)pthread_mutex_lock(&lock);
    if (state == CACHE_LOADING)
        (void)retained_add(retainer_store(), m);
    (void)pthread_mutex_unlock(&lock);
}

void retained_cache_end_loading(void)
{
    (void)pthread_mutex_lock(&lock);
    if (state == CACHE_LOADING) {
        state = CACHE_COMPLETE;
        log_info(NULL, "retained_served_from_memory messages=%zu bytes=%zu", retained_count(retainer_store()),
                 retained_cache_bytes());
    }
    (void)pthread_mutex_unlock(&lock);
}
