/* loop_guard.c - see loop_guard.h. */
#include "bridge/rules/loop_guard.h"

#include <pthread.h>

#include "broker/lib/base/hash.h"

enum { BUCKETS = 2048, SAME_BURST = 500, SAME_INTERVAL_MS = 100, ANY_BURST = 20000, ANY_INTERVAL_MS = 5 };

struct bucket {
    uint64_t key;
    uint64_t full_ms; /* when it has all its tokens again; then another key may take it */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* for both tables; no other lock is taken under it */
static struct bucket   same_payloads[BUCKETS], any_payloads[BUCKETS];

/* A key whose bucket is in use passes uncounted, so a collision never withholds a message. */
static bool take_token(struct bucket *table, uint64_t key, uint64_t burst, uint64_t interval_ms, uint64_t now_ms)
{
    struct bucket *b = &table[key % BUCKETS];

    if (b->full_ms <= now_ms)
        *b = (struct bucket){ key, now_ms };
    if (b->key != key)
        return true;
    if (b->full_ms + interval_ms > now_ms + burst * interval_ms)
        return false;
    b->full_ms += interval_ms;
    return true;
}

static uint64_t hash_pair(struct view a, struct view b, uint64_t seed)
{
    return hash_bytes_seeded(b.p, b.len, hash_bytes_seeded(a.p, a.len, seed));
}

bool loop_guard_allows(const struct loop_step *step, uint64_t now_ms)
{
    uint64_t topics = hash_pair(step->input_topic, step->result_topic, hash_view(step->rule_id));
    uint64_t payloads = hash_pair(step->input_payload, step->result_payload, topics);
    bool     allows;

    (void)pthread_mutex_lock(&lock);
    allows = take_token(same_payloads, payloads, SAME_BURST, SAME_INTERVAL_MS, now_ms) &&
             take_token(any_payloads, topics, ANY_BURST, ANY_INTERVAL_MS, now_ms);
    (void)pthread_mutex_unlock(&lock);
    return allows;
}
