/* parquet_encoding.c - see parquet_encoding.h. The formats are those of Encodings.md in Parquet's specification. */
#include "bridge/azure/lake/parquet_encoding.h"

#include <stdlib.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"

enum { DICTIONARY_BYTES_MAX = 1024 * KIB };    /* as in other writers */
enum { TRIAL_VALUES = 4096 };                  /* fewer values may not have begun to repeat */
enum { GROUP = 8 };                            /* indexes are bit-packed in groups of this size */
enum { PACKED_RUN_MAX = 63 * GROUP };          /* the longest that parquet-java and Arrow write */
enum { BLOCK = 128, MINIBLOCK = 32, MINIBLOCKS = BLOCK / MINIBLOCK };

static unsigned bits_needed(uint64_t n) { return n == 0 ? 0 : 64 - (unsigned)__builtin_clzll(n); }

/* The lowest bit goes first. `count` is a multiple of 8, so the last byte is full. */
static void put_bit_packed(struct buffer *out, const uint64_t *numbers, size_t count, unsigned bits)
{
    uint64_t pending = 0;
    unsigned pending_bits = 0;

    assert(count % 8 == 0);
    for (size_t i = 0; i < count; i++) {
        pending |= numbers[i] << pending_bits;
        pending_bits += bits;
        if (pending_bits >= 64) {
            put_le(out, pending, 8);
            pending_bits -= 64;
            pending = pending_bits ? numbers[i] >> (bits - pending_bits) : 0;
        }
    }
    if (pending_bits > 0)
        put_le(out, pending, pending_bits / 8);
}

/* ---- indexes: the hybrid of run lengths and bit packing ---- */

static size_t run_length(const uint64_t *indexes, size_t count)
{
    size_t length = 1;

    while (length < count && indexes[length] == indexes[0])
        length++;
    return length;
}

/* `indexes` has zeroes after `count`, to fill the last group. */
static void put_indexes(struct buffer *out, const uint64_t *indexes, size_t count, unsigned bits)
{
    put_le(out, bits, 1);
    for (size_t at = 0; at < count;) {
        size_t length = run_length(indexes + at, count - at);

        if (length >= GROUP) {
            put_le_varint(out, length << 1);
            put_le(out, indexes[at], (bits + 7) / 8);
        } else {
            length = GROUP;
            while (length < PACKED_RUN_MAX && at + length < count &&
                   run_length(indexes + at + length, count - at - length) < GROUP)
                length += GROUP;
            put_le_varint(out, length / GROUP << 1 | 1);
            put_bit_packed(out, indexes + at, length, bits);
        }
        at += length;
    }
}

/* ---- the dictionary ---- */

struct parquet_dictionary_slot {
    uint32_t offset;    /* in `values` */
    uint32_t number;    /* its index plus one; 0 in an empty slot */
};

/* With the length that precedes a byte array. */
static struct view value_at(const char *p, size_t width)
{
    return (struct view){ p, width > 0 ? width : 4 + (size_t)le_get((const uint8_t *)p, 4) };
}

/* The slot of the value, or the empty one where it belongs. */
static struct parquet_dictionary_slot *find_slot(const struct parquet_dictionary *d, struct view value, size_t width)
{
    const char *values = buffer_view(&d->values).p;
    size_t      mask = d->_slot_count - 1, i = (size_t)hash_view(value) & mask;

    while (d->_slots[i].number != 0 && !view_eq(value_at(values + d->_slots[i].offset, width), value))
        i = (i + 1) & mask;
    return &d->_slots[i];
}

static void grow_table(struct parquet_dictionary *d, size_t width)
{
    uint32_t offset = 0;

    free(d->_slots);
    d->_slot_count = max_size(16, 2 * d->_slot_count);
    d->_slots = mem_zalloc(d->_slot_count * sizeof(*d->_slots));
    for (uint32_t number = 1; number <= d->count; number++) {
        struct view value = value_at(buffer_view(&d->values).p + offset, width);

        *find_slot(d, value, width) = (struct parquet_dictionary_slot){ offset, number };
        offset += (uint32_t)value.len;
    }
}

/* False: a new value does not fit. */
static bool find_or_add_values(struct parquet_dictionary *d, struct view plain, size_t width, uint64_t *indexes)
{
    struct parquet_dictionary_slot *slot = NULL;
    struct view                     previous = VIEW_NONE;

    while (plain.len > 0) {
        struct view value = value_at(plain.p, width);

        if (!slot || !view_eq(value, previous)) { /* neighbouring rows often have the same site, device and time */
            if (2 * (size_t)d->count >= d->_slot_count)
                grow_table(d, width);
            slot = find_slot(d, value, width);
        }
        previous = value;
        if (slot->number == 0) {
            if (buffer_len(&d->values) + value.len > DICTIONARY_BYTES_MAX)
                return false;
            *slot = (struct parquet_dictionary_slot){ (uint32_t)buffer_len(&d->values), ++d->count };
            buffer_append_view(&d->values, value);
        }
        *indexes++ = slot->number - 1;
        plain = view_skip(plain, value.len);
    }
    return true;
}

static bool is_worth_keeping(const struct parquet_dictionary *d)
{
    return d->_value_count < TRIAL_VALUES || buffer_len(&d->values) + d->_index_bytes < d->_plain_bytes;
}

/* Keeps the first `count` values, which earlier pages refer to. They take `bytes`. */
static void close_dictionary(struct parquet_dictionary *d, uint32_t count, size_t bytes)
{
    struct buffer kept = { 0 };

    buffer_append(&kept, buffer_view(&d->values).p, bytes);
    parquet_dictionary_fini(d);
    *d = (struct parquet_dictionary){ .values = kept, .count = count, .is_closed = true };
}

bool parquet_dictionary_encode(struct parquet_dictionary *d, struct view plain, uint32_t value_count, size_t width,
                               struct buffer *out)
{
    uint32_t      count_before = d->count;
    size_t        bytes_before = buffer_len(&d->values);
    struct buffer encoded = { 0 };
    uint64_t     *indexes;
    bool          fits;

    if (d->is_closed)
        return false;
    indexes = mem_zalloc(((size_t)value_count + GROUP) * sizeof(*indexes));
    fits = find_or_add_values(d, plain, width, indexes);
    if (fits)
        put_indexes(&encoded, indexes, value_count, d->count > 1 ? bits_needed(d->count - 1) : 1);
    d->_value_count += value_count;
    d->_plain_bytes += plain.len;
    d->_index_bytes += buffer_len(&encoded);
    if (fits && is_worth_keeping(d))
        buffer_append_view(out, buffer_view(&encoded));
    else
        close_dictionary(d, count_before, bytes_before);
    free(indexes);
    buffer_fini(&encoded);
    return !d->is_closed;
}

size_t parquet_dictionary_memory(const struct parquet_dictionary *d)
{
    return buffer_len(&d->values) + d->_slot_count * sizeof(*d->_slots);
}

void parquet_dictionary_fini(struct parquet_dictionary *d)
{
    buffer_fini(&d->values);
    free(d->_slots);
}

/* ---- deltas. They wrap around at 64 bits, as the format requires. ---- */

static void put_zigzag(struct buffer *out, uint64_t n) { put_le_varint(out, n << 1 ^ (0 - (n >> 63))); }

/* The differences between each of `count` integers and the one after it. */
static void put_delta_block(struct buffer *out, const uint8_t *integers, size_t count)
{
    uint64_t deltas[BLOCK] = { 0 }, used_bits[MINIBLOCKS] = { 0 };
    int64_t  least = INT64_MAX;

    for (size_t i = 0; i < count; i++) {
        deltas[i] = le_get(integers + 8 * (i + 1), 8) - le_get(integers + 8 * i, 8);
        if ((int64_t)deltas[i] < least)
            least = (int64_t)deltas[i];
    }
    for (size_t i = 0; i < count; i++) {
        deltas[i] -= (uint64_t)least;
        used_bits[i / MINIBLOCK] |= deltas[i];
    }
    put_zigzag(out, (uint64_t)least);
    for (size_t i = 0; i < MINIBLOCKS; i++)
        put_le(out, bits_needed(used_bits[i]), 1);
    for (size_t i = 0; i < MINIBLOCKS; i++)    /* one without values has a width of 0, and takes no bytes */
        put_bit_packed(out, deltas + i * MINIBLOCK, MINIBLOCK, bits_needed(used_bits[i]));
}

void parquet_delta_encode(struct view plain, struct buffer *out)
{
    const uint8_t *integers = (const uint8_t *)plain.p;
    size_t         count = plain.len / 8;

    assert(count > 0 && plain.len % 8 == 0);
    put_le_varint(out, BLOCK);
    put_le_varint(out, MINIBLOCKS);
    put_le_varint(out, count);
    put_zigzag(out, le_get(integers, 8));
    for (size_t at = 0; at + 1 < count; at += BLOCK)
        put_delta_block(out, integers + 8 * at, min_size(BLOCK, count - 1 - at));
}
