#pragma once
/*
 * key_filter.h - a Bloom filter with one hash function over the keys of a small map. It saves the search for most absent keys.
 *
 * A filter of zeros is empty.
 *
 * Threads    one at a time.
 */
#include "broker/lib/base/view.h"

struct key_filter {
    uint64_t _bits[4];
};

static inline uint8_t key_filter_hash(struct view key)
{
    return (uint8_t)(key.len > 0 ? key.len * 37 + (size_t)(uint8_t)key.p[0] * 9 + (uint8_t)key.p[key.len - 1] : 0);
}

static inline void key_filter_add(struct key_filter *f, struct view key)
{
    uint8_t hash = key_filter_hash(key);

    f->_bits[hash / 64] |= UINT64_C(1) << hash % 64;
}

/* False: the key was never added. A NULL filter may have any key. */
static inline bool key_filter_may_have(const struct key_filter *f, struct view key)
{
    uint8_t hash;

    if (!f)
        return true;
    hash = key_filter_hash(key);
    return (f->_bits[hash / 64] >> hash % 64 & 1) != 0;
}
