#pragma once
/*
 * wire.h - raw bytes for the tests of the codec.
 *
 * BYTES("\x00\x01") keeps its NULs. exact() copies into a block of exactly the
 * size, so that AddressSanitizer sees the first byte read too many.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/view.h"

#define BYTES(literal) { "" literal, sizeof(literal) - 1 }

static inline struct view exact(struct view v)
{
    char *p = malloc(v.len ? v.len : 1);

    assert_non_null(p);
    if (v.len)
        memcpy(p, v.p, v.len);
    return (struct view){ p, v.len };
}

static inline void exact_free(struct view v)
{
    free((void *)(uintptr_t)v.p);
}

/* splitmix64: the same numbers on every machine. */
static inline uint64_t next_random(uint64_t *state)
{
    uint64_t z = (*state += 0x9e3779b97f4a7c15u);

    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9u;
    z = (z ^ (z >> 27)) * 0x94d049bb133111ebu;
    return z ^ (z >> 31);
}

static inline size_t random_up_to(uint64_t *state, size_t n)
{
    return (size_t)(next_random(state) % (n + 1));
}

#define assert_view_equal(a, b)                                  \
    do {                                                         \
        struct view a_ = (a);                                    \
        struct view b_ = (b);                                    \
        assert_int_equal(a_.len, b_.len);                        \
        if (b_.len)                                              \
            assert_memory_equal(a_.p, b_.p, b_.len);             \
    } while (0)
