/* loop_guard.c - see loop_guard.h. */
#include "bridge/rules/loop_guard.h"

#include <pthread.h>

#include "broker/lib/base/hash.h"

enum { BUCKETS = 2048, BURST = 20000, INTERVAL_MS = 5 };

struct bucket {
    uint64_t key;
    uint64_t full_ms; /* when it has all its tokens again; then another key may take it */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* for the buckets; no other lock is taken under it */
static struct bucket   buckets[BUCKETS];

/* A key whose bucket is in use passes uncounted, so a collision never withholds a message. */
static bool take_token(uint64_t key, uint64_t now_ms)
{
    struct bucket *b = &buckets[key % BUCKETS];

    if (b->full_ms <= now_ms)
        *b = (struct bucket){ key, now_ms };
    if (b->key != key)
        return true;
    if (b->full_ms + INTERVAL_MS > now_ms + (uint64_t)BURST * INTERVAL_MS)
        return false;
    b->full_ms += INTERVAL_MS;
    return true;
}

bool loop_guard_allows(const struct loop_step *step, uint64_t now_ms)
{
    uint64_t key = hash_bytes_seeded(step->input_topic.p, step->input_topic.len, hash_view(step->rule_id));
    bool     allows;

    key = hash_bytes_seeded(step->result_topic.p, step->result_topic.len, key);
    (void)pthread_mutex_lock(&lock);
    allows = take_token(key, now_ms);
    (void)pthread_mutex_unlock(&lock);
    return allows;
}
