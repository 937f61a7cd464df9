#pragma once
/*
 * schema_varint.h - integers as Protobuf and Avro write them: 7 bits a byte, lowest first, the top bit says that more follow.
 *
 * Reading takes what others made: padded ones, too, which read_le_varint() of little_endian.h refuses.
 */
#include "broker/lib/base/cursor.h"
#include "broker/lib/expr/expression.h"

static inline uint64_t read_padded_varint(struct cursor *c)
{
    uint64_t n = 0;

    for (unsigned shift = 0; shift < 70; shift += 7) {
        uint8_t byte = read_u8(c);

        n |= shift < 64 ? (uint64_t)(byte & 0x7f) << shift : 0;
        if (!(byte & 0x80))
            return n;
    }
    c->failed = true;
    return 0;
}

/* To the evaluation's text. */
static inline bool text_add_varint(struct eval *e, uint64_t n)
{
    char   bytes[10];
    size_t len = 0;

    for (; n >= 0x80; n >>= 7)
        bytes[len++] = (char)(n | 0x80);
    bytes[len++] = (char)n;
    return text_add(e, (struct view){ bytes, len });
}

/* Zigzag: 0, -1, 1, -2 as 0, 1, 2, 3, so that small ones are short whatever their sign. */
static inline uint64_t zigzag(int64_t n) { return (uint64_t)n << 1 ^ (uint64_t)(n >> 63); }
static inline int64_t  unzigzag(uint64_t n) { return (int64_t)(n >> 1 ^ (0 - (n & 1))); }
