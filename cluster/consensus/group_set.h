#pragma once
/*
 * group_set.h - a set of Raft group numbers, so that a round visits only the groups that have work.
 *
 *      GROUP_SET_FOREACH(&busy, number)
 *          if (!run(number))
 *              group_set_remove(&busy, number);
 *
 * The loop goes by rising number, and its body may add and remove members.
 *
 * Threads    one at a time.
 */
#include <stdlib.h>

#include "broker/lib/base/mem.h"

enum { GROUP_SET_END = UINT16_MAX };

struct group_set {
    uint64_t *words;
    unsigned  word_count;
};

static inline struct group_set group_set_new(uint16_t groups)
{
    unsigned word_count = groups / 64u + 1;

    return (struct group_set){ mem_zalloc(word_count * sizeof(uint64_t)), word_count };
}

static inline void group_set_fini(struct group_set *s)
{
    free(s->words);
}

static inline void group_set_add(struct group_set *s, uint16_t number)
{
    assert(number / 64u < s->word_count);
    s->words[number / 64u] |= UINT64_C(1) << number % 64u;
}

static inline void group_set_remove(struct group_set *s, uint16_t number)
{
    s->words[number / 64u] &= ~(UINT64_C(1) << number % 64u);
}

/* The lowest member that is at least `from`, or GROUP_SET_END. */
static inline uint16_t group_set_next(const struct group_set *s, unsigned from)
{
    uint64_t mask = UINT64_MAX << from % 64u;

    for (unsigned i = from / 64u; i < s->word_count; i++, mask = UINT64_MAX) {
        if (s->words[i] & mask)
            return (uint16_t)(i * 64u + (unsigned)__builtin_ctzll(s->words[i] & mask));
    }
    return GROUP_SET_END;
}

#define GROUP_SET_FOREACH(s, number) \
    for (uint16_t number = group_set_next(s, 0); (number) != GROUP_SET_END; (number) = group_set_next(s, (number) + 1u))
