/*
 * utf8.c - one pass over a UTF-8 Encoded String.
 *
 * Sixteen bytes at a time as long as they are harmless ASCII, which topics
 * mostly are; the first byte that may be something else is looked at by itself,
 * with its whole sequence, and then the big steps go on.
 */
#include "broker/lib/mqtt/utf8.h"

#define ONES 0x0101010101010101u

/* Sixteen bytes in one register; the compilers' own vectors, so the same on every machine. */
typedef int8_t   bytes16 __attribute__((vector_size(16)));
typedef uint64_t words2 __attribute__((vector_size(16)));

static inline uint64_t load64(const uint8_t *p)
{
    uint64_t v;

    memcpy(&v, p, sizeof(v));
    return v;
}

static inline uint32_t load32(const uint8_t *p)
{
    uint32_t v;

    memcpy(&v, p, sizeof(v));
    return v;
}

/* 1 to 7 bytes, filled up with repetitions of themselves: nothing is added that was not there. */
static inline uint64_t load_short(const uint8_t *p, size_t n)
{
    if (n >= 4)
        return load32(p) | (uint64_t)load32(p + n - 4) << 32;
    return ONES * p[0] ^ (uint64_t)(p[0] ^ p[n / 2]) << 8 ^ (uint64_t)(p[0] ^ p[n - 1]) << 16;
}

/* The next 16 bytes, or all n that are left, some of them twice. */
static inline bytes16 load(const uint8_t *p, size_t n)
{
    bytes16 v;

    if (LIKELY(n >= 16))
        memcpy(&v, p, sizeof(v));
    else if (n >= 8)
        v = (bytes16)(words2){ load64(p), load64(p + n - 8) };
    else
        v = (bytes16)(words2){ load_short(p, n), load_short(p, n) };
    return v;
}

/* Is there a byte that needs a closer look? As signed numbers the bytes beyond ASCII are below zero. */
static inline bool is_remarkable(bytes16 v, bool strict, bool topic)
{
    bytes16 hit = strict ? (bytes16)(v < 0x20) | (bytes16)(v == 0x7f) : (bytes16)(v < 1);
    words2  any;

    if (topic)
        hit |= (bytes16)(v == '+') | (bytes16)(v == '#');
    any = (words2)hit;
    return (any[0] | any[1]) != 0;
}

static inline bool continues(const uint8_t *p) { return (*p & 0xc0) == 0x80; }

/* The code point at p and its size in bytes; 0 when it is ill-formed. */
static unsigned decode_point(const uint8_t *p, const uint8_t *end, uint32_t *point)
{
    size_t left = (size_t)(end - p);

    if (p[0] < 0x80) {
        *point = p[0];
        return 1;
    }
    if (p[0] >= 0xc2 && p[0] <= 0xdf && left >= 2 && continues(p + 1)) {    /* c0, c1: overlong */
        *point = (uint32_t)(p[0] & 0x1f) << 6 | (p[1] & 0x3fu);
        return 2;
    }
    if ((p[0] & 0xf0) == 0xe0 && left >= 3 && continues(p + 1) && continues(p + 2)) {
        *point = (uint32_t)(p[0] & 0x0f) << 12 | (uint32_t)(p[1] & 0x3f) << 6 | (p[2] & 0x3fu);
        if (*point < 0x800 || (*point >= 0xd800 && *point <= 0xdfff))    /* surrogates [MQTT-1.5.4-1] */
            return 0;
        return 3;
    }
    if ((p[0] & 0xf8) == 0xf0 && left >= 4 && continues(p + 1) && continues(p + 2) && continues(p + 3)) {
        *point = (uint32_t)(p[0] & 0x07) << 18 | (uint32_t)(p[1] & 0x3f) << 12 | (uint32_t)(p[2] & 0x3f) << 6 |
                 (p[3] & 0x3fu);
        if (*point < 0x10000 || *point > 0x10ffff)
            return 0;
        return 4;
    }
    return 0;
}

/* What the standard says SHOULD NOT be sent (1.5.4). */
static bool is_discouraged(uint32_t point)
{
    return point < 0x20 || (point >= 0x7f && point <= 0x9f) || (point >= 0xfdd0 && point <= 0xfdef) ||
           (point & 0xfffe) == 0xfffe;
}

static inline __attribute__((always_inline)) enum utf8_topic check(struct view v, bool strict, bool topic)
{
    const uint8_t  *p = (const uint8_t *)v.p;
    const uint8_t  *end = v.len ? p + v.len : p;
    enum utf8_topic result = UTF8_TOPIC_OK;

    while (p < end) {
        size_t   left = (size_t)(end - p);
        uint32_t point;
        unsigned size;

        if (LIKELY(!is_remarkable(load(p, left), strict, topic))) {
            p += min_size(left, 16);
            continue;
        }
        size = decode_point(p, end, &point);
        if (size == 0 || point == 0)    /* U+0000 [MQTT-1.5.4-2] */
            return UTF8_ILL_FORMED;
        if (strict && is_discouraged(point))
            return UTF8_ILL_FORMED;
        if (topic && (point == '+' || point == '#'))
            result = UTF8_WILDCARD;
        p += size;
    }
    return result;
}

bool utf8_valid(struct view v, bool strict)
{
    return (strict ? check(v, true, false) : check(v, false, false)) == UTF8_TOPIC_OK;
}

enum utf8_topic utf8_check_topic(struct view v, bool strict)
{
    return strict ? check(v, true, true) : check(v, false, true);
}
