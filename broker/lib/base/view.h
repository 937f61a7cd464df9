#pragma once
/*
 * view.h - a borrowed run of bytes: pointer and length, nothing owned.
 *
 * Passed by value, never freed, never stored beyond the call unless the
 * header that takes it says so. Not NUL-terminated.
 */
#include <string.h>

#include "broker/lib/base/base.h"

struct view {
    const char *p;
    size_t      len;
};

#define VIEW(literal)  ((struct view){ "" literal, sizeof(literal) - 1 })
#define VIEW_ARG(v)    (int)(v).len, (v).p    /* for "%.*s" */
#define VIEW_NONE      ((struct view){ NULL, 0 })

static inline struct view view_of(const char *s)
{
    return (struct view){ s, s ? strlen(s) : 0 };
}

static inline bool view_eq(struct view a, struct view b)
{
    return a.len == b.len && (a.len == 0 || memcmp(a.p, b.p, a.len) == 0);
}

static inline bool view_eq_str(struct view a, const char *s)
{
    return view_eq(a, view_of(s));
}

static inline bool view_starts_with(struct view v, struct view prefix)
{
    return v.len >= prefix.len && (prefix.len == 0 || memcmp(v.p, prefix.p, prefix.len) == 0);
}

/* What is left after the first n bytes; n is at most v.len. */
static inline struct view view_skip(struct view v, size_t n)
{
    assert(n <= v.len);
    return (struct view){ v.p + n, v.len - n };
}

/* Position of c, or v.len when it does not occur. */
static inline size_t view_find(struct view v, char c)
{
    const char *hit = v.len ? memchr(v.p, c, v.len) : NULL;

    return hit ? (size_t)(hit - v.p) : v.len;
}
