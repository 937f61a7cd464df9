#pragma once
/*
 * reply_cache.h - answers of databases, HTTP servers and slow hashes, for a while.
 *
 * An answer is known by a digest of all it depends on, made with a key that only
 * this process has: neither passwords nor anything to guess them by lie here.
 *
 * Threads    any; one lock, held for a look-up: what is forgotten is freed outside of it.
 */
#include "broker/lib/base/buffer.h"

#define REPLY_KEY_BYTES 32

struct reply_key {
    uint8_t bytes[REPLY_KEY_BYTES];
};

struct reply_cache;

struct reply_cache *reply_cache_new(void);
void                reply_cache_free(struct reply_cache *c);
/* The oldest go first when there are too many; all go when a new limit is below what there is. */
void reply_cache_limit(struct reply_cache *c, uint64_t ttl_ms, size_t max_count, size_t max_bytes);

/* The digest of some strings; where one ends and the next begins counts. */
struct reply_key reply_key_of(const struct reply_cache *c, const struct view *parts, size_t count);

/* Appends the answer; false: there is none, or it is too old. */
MUST_USE bool reply_cache_get(struct reply_cache *c, const struct reply_key *key, uint64_t now_ms, struct buffer *out);
void          reply_cache_put(struct reply_cache *c, const struct reply_key *key, uint64_t now_ms, struct view answer);

/* What is in it, and what became of look-ups since the start. */
struct reply_cache_counts {
    size_t   count, bytes;
    uint64_t hits, misses, inserts;
};
struct reply_cache_counts reply_cache_counts(struct reply_cache *c);
void                      reply_cache_clear(struct reply_cache *c);
