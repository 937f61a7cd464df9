#pragma once
/*
 * cursor.h - reads big-endian wire data; remembers its first failure.
 *
 * After a read past the end every further read returns zero or an empty view,
 * so a decoder is a straight line that asks cursor_failed() once at the end.
 */
#include "broker/lib/base/view.h"

struct cursor {
    const uint8_t *p;
    const uint8_t *end;
    bool           failed;
};

static inline struct cursor cursor_of(struct view v)
{
    const uint8_t *p = (const uint8_t *)(v.p ? v.p : "");    /* NULL + 0 is undefined in C */

    return (struct cursor){ p, p + v.len, false };
}

static inline size_t cursor_left(const struct cursor *c) { return (size_t)(c->end - c->p); }
static inline bool   cursor_failed(const struct cursor *c) { return c->failed; }

static inline bool cursor_need(struct cursor *c, size_t n)
{
    if (UNLIKELY(cursor_left(c) < n)) {
        c->failed = true;
        c->p = c->end;
        return false;
    }
    return true;
}

static inline uint8_t read_u8(struct cursor *c)
{
    return cursor_need(c, 1) ? *c->p++ : 0;
}

static inline uint16_t read_u16(struct cursor *c)
{
    uint16_t v;

    if (!cursor_need(c, 2))
        return 0;
    v = (uint16_t)(c->p[0] << 8 | c->p[1]);
    c->p += 2;
    return v;
}

static inline uint32_t read_u32(struct cursor *c)
{
    uint32_t v;

    if (!cursor_need(c, 4))
        return 0;
    v = (uint32_t)c->p[0] << 24 | (uint32_t)c->p[1] << 16 | (uint32_t)c->p[2] << 8 | c->p[3];
    c->p += 4;
    return v;
}

/* n raw bytes. */
static inline struct view read_bytes(struct cursor *c, size_t n)
{
    struct view v;

    if (!cursor_need(c, n))
        return (struct view){ "", 0 };
    v = (struct view){ (const char *)c->p, n };
    c->p += n;
    return v;
}

/* Two-byte length, then that many bytes: MQTT's strings and binary data. */
static inline struct view read_lv(struct cursor *c)
{
    return read_bytes(c, read_u16(c));
}

/* Variable Byte Integer, 1 to 4 bytes, shortest form only [MQTT-1.5.5-1]. */
static inline uint32_t read_varint(struct cursor *c)
{
    uint32_t value = 0;

    for (unsigned shift = 0; shift < 28; shift += 7) {
        uint8_t byte = read_u8(c);

        value |= (uint32_t)(byte & 0x7f) << shift;
        if (!(byte & 0x80)) {
            if (byte == 0 && shift > 0)
                break;    /* padded: a shorter form exists */
            return value;
        }
    }
    c->failed = true;
    c->p = c->end;
    return 0;
}
