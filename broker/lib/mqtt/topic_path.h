#pragma once
/*
 * topic_path.h - the identity of a path of levels: a 64-bit hash, made level by level.
 *
 *      ""  --renata-->  h1 = step(PATH_ROOT, "renata")  --site3-->  h2 = step(h1, "site3")  ...
 *
 * '+' is a level of its own. Shared by the topic index and the retained store,
 * whose tables need no strings for inner nodes; hashes find candidates, and
 * whoever needs certainty compares the topic. Thread: any.
 */
#include "broker/lib/base/hash.h"

/* A test may weaken the hash, to see that only speed depends on it. */
#ifndef TOPIC_HASH_BITS
#define TOPIC_HASH_BITS UINT64_MAX
#endif

#define PATH_ROOT (0x9e3779b97f4a7c15u & TOPIC_HASH_BITS)
#define PATH_PLUS 0x2545f4914f6cdd1du

#define EACH_BYTE 0x0101010101010101u
_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "path_level() takes the first byte for the lowest");

/*
 * The hash of the level that begins at p, and where it stops: at the next '/'
 * or at the end. Eight bytes at a time, finding the slash on the way; what is
 * not of the level counts as zero bytes, which do not occur in topics.
 */
static inline uint64_t path_level(const char *p, const char *end, const char **stop)
{
    uint64_t hash = hash_seed;

    for (;; p += 8) {
        size_t   left = (size_t)(end - p);
        uint64_t word = 0;
        uint64_t slash;

        if (LIKELY(left >= 8))
            memcpy(&word, p, 8);
        else
            for (size_t i = 0; i < left; i++)
                word |= (uint64_t)(unsigned char)p[i] << (8 * i);
        slash = word ^ EACH_BYTE * '/';
        slash = (slash - EACH_BYTE) & ~slash & EACH_BYTE << 7;    /* the lowest bit set is that of the first slash */
        if (slash || left < 8) {
            size_t n = slash ? (size_t)__builtin_ctzll(slash) / 8 : left;

            *stop = p + n;
            word &= ((uint64_t)1 << 8 * n) - 1;
            return hash_mix(hash ^ word, hash_seed ^ 0xe7037ed1a0b428dbu);
        }
        hash = hash_mix(hash ^ word, hash_seed ^ 0xa0761d6478bd642fu);
    }
}

static inline uint64_t path_step(uint64_t path, uint64_t level)
{
    return hash_mix(path ^ 0xd6e8feb86659fd93u, level ^ 0xa0761d6478bd642fu) & TOPIC_HASH_BITS;
}

/* Walks a topic or filter: while (path_next(&c)) each level leads from the path `from` to `path`; '#' leads nowhere. */
struct path_cursor {
    const char *p;        /* the next level; NULL after the last */
    const char *end;
    char        kind;     /* of the level just passed: '+', '#' or 0 */
    uint64_t    level;    /* its hash */
    uint64_t    from;
    uint64_t    path;
};

static inline struct path_cursor path_begin(struct view topic)
{
    return (struct path_cursor){ .p = topic.p, .end = topic.p + topic.len, .path = PATH_ROOT };
}

static inline bool path_next(struct path_cursor *c)
{
    const char *stop;

    if (!c->p)
        return false;
    c->level = path_level(c->p, c->end, &stop);
    c->kind = stop - c->p == 1 && (*c->p == '+' || *c->p == '#') ? *c->p : '\0';
    c->from = c->path;
    if (c->kind != '#')
        c->path = path_step(c->path, c->kind ? PATH_PLUS : c->level);
    c->p = stop < c->end ? stop + 1 : NULL;
    return true;
}

/* The first two levels of a topic or filter, by which topics are spread over locks and epochs. */
static inline struct view path_head(struct view topic)
{
    size_t first = view_find(topic, '/');

    if (first == topic.len)
        return topic;
    topic.len = first + 1 + view_find(view_skip(topic, first + 1), '/');
    return topic;
}
