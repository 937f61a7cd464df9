#pragma once
/*
 * thrift.h - writes the part of Thrift's compact protocol that Parquet's metadata needs.
 *
 * A writer starts inside a struct, which thrift_end() closes. Field ids ascend within a struct, by at most 15.
 */
#include "broker/lib/base/little_endian.h"

enum thrift_type { THRIFT_TRUE = 1, THRIFT_I32 = 5, THRIFT_I64, THRIFT_BINARY = 8, THRIFT_LIST, THRIFT_STRUCT = 12 };

struct thrift {
    struct buffer *out;
    unsigned       _depth;
    unsigned       _last_id[8];    /* of each open struct */
};

static inline void thrift_field(struct thrift *t, unsigned id, enum thrift_type type)
{
    unsigned delta = id - t->_last_id[t->_depth];

    assert(delta >= 1 && delta <= 15);
    put_le(t->out, delta << 4 | type, 1);
    t->_last_id[t->_depth] = id;
}

/* List items. No number in Parquet's metadata is negative, so the zigzag encoding is a shift. */
static inline void thrift_number_item(struct thrift *t, uint64_t n)
{
    put_le_varint(t->out, n << 1);
}

static inline void thrift_binary_item(struct thrift *t, struct view bytes)
{
    put_le_varint(t->out, bytes.len);
    buffer_append_view(t->out, bytes);
}

static inline void thrift_struct_item(struct thrift *t)
{
    assert(t->_depth + 1 < ARRAY_LEN(t->_last_id));
    t->_last_id[++t->_depth] = 0;
}

static inline void thrift_end(struct thrift *t)
{
    put_le(t->out, 0, 1);
    t->_depth -= t->_depth > 0;
}

/* Fields. */
static inline void thrift_i32(struct thrift *t, unsigned id, uint64_t n)
{
    thrift_field(t, id, THRIFT_I32);
    thrift_number_item(t, n);
}

static inline void thrift_i64(struct thrift *t, unsigned id, uint64_t n)
{
    thrift_field(t, id, THRIFT_I64);
    thrift_number_item(t, n);
}

static inline void thrift_binary(struct thrift *t, unsigned id, struct view bytes)
{
    thrift_field(t, id, THRIFT_BINARY);
    thrift_binary_item(t, bytes);
}

static inline void thrift_struct(struct thrift *t, unsigned id)
{
    thrift_field(t, id, THRIFT_STRUCT);
    thrift_struct_item(t);
}

static inline void thrift_empty_struct(struct thrift *t, unsigned id)
{
    thrift_struct(t, id);
    thrift_end(t);
}

static inline void thrift_list(struct thrift *t, unsigned id, enum thrift_type item, size_t count)
{
    thrift_field(t, id, THRIFT_LIST);
    put_le(t->out, min_size(count, 15) << 4 | item, 1);
    if (count >= 15)
        put_le_varint(t->out, count);
}
