#pragma once
/*
 * little_endian.h - integers as the log and the state hold them: lowest byte first.
 *
 * The counterpart of cursor.h, whose reads are the wire's, highest first. A
 * failed read gives zero and marks the cursor.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/cursor.h"

_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "the low bytes of an integer are its first");

/* The low `width` bytes of v, 1 to 8. */
static inline void put_le(struct buffer *b, uint64_t v, unsigned width)
{
    memcpy(buffer_reserve(b, width), &v, width);
    buffer_commit(b, width);
}

static inline uint64_t read_le(struct cursor *c, unsigned width)
{
    uint64_t v = 0;

    if (!cursor_need(c, width))
        return 0;
    memcpy(&v, c->p, width);
    c->p += width;
    return v;
}

/* The same at a place of fixed size. Returns what is behind it. */
static inline uint8_t *le_put(uint8_t *p, uint64_t v, unsigned width)
{
    memcpy(p, &v, width);
    return p + width;
}

static inline uint64_t le_get(const uint8_t *p, unsigned width)
{
    uint64_t v = 0;

    memcpy(&v, p, width);
    return v;
}

/* A length of `width` bytes, then that many bytes. */
static inline void put_le_view(struct buffer *b, struct view v, unsigned width)
{
    put_le(b, v.len, width);
    buffer_append_view(b, v);
}

static inline struct view read_le_view(struct cursor *c, unsigned width)
{
    return read_bytes(c, (size_t)read_le(c, width));
}

/* 7 bits a byte, lowest first, the top bit says that more follow; shortest form only. */
static inline void put_le_varint(struct buffer *b, uint64_t v)
{
    while (v >= 0x80) {
        put_le(b, (v & 0x7f) | 0x80, 1);
        v >>= 7;
    }
    put_le(b, v, 1);
}

static inline uint64_t read_le_varint(struct cursor *c)
{
    uint64_t v = 0;

    for (unsigned shift = 0; shift < 64; shift += 7) {
        uint8_t byte = read_u8(c);

        if ((byte == 0 && shift > 0) || (byte > 1 && shift == 63))
            break;    /* padded, or more than 64 bits */
        v |= (uint64_t)(byte & 0x7f) << shift;
        if (!(byte & 0x80))
            return v;
    }
    c->failed = true;
    c->p = c->end;
    return 0;
}
