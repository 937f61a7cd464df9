/*
 * sql_fn_term.c - values as Erlang's external term format, and back.
 *
 *   131, then a term:  97 u8 | 98 i32 | 110 n sign bytes | 70 f64 | 109 len4 bytes | 119 len1 atom
 *                      106 (empty list) | 108 len4 terms tail | 107 len2 bytes | 104 n1, 105 n4 (tuples) | 116 n4 pairs
 *
 * Big-endian but for the bytes of large integers. Tuples read as lists, atoms as text, but for true, false and undefined.
 */
#include <math.h>
#include <openssl/bn.h>
#include <stdio.h>

#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/cursor.h"

#define TERM_VERSION 131
#define TERM_DEPTH   200

enum {
    TERM_FLOAT = 70,
    TERM_SMALL_INT = 97,
    TERM_INT = 98,
    TERM_OLD_ATOM = 100,
    TERM_SMALL_TUPLE = 104,
    TERM_TUPLE = 105,
    TERM_NIL = 106,
    TERM_BYTES_AS_LIST = 107,
    TERM_LIST = 108,
    TERM_BINARY = 109,
    TERM_BIG = 110,
    TERM_OLD_SMALL_ATOM = 115,
    TERM_MAP = 116,
    TERM_ATOM = 118,
    TERM_SMALL_ATOM = 119,
};

/* ---- writing ---- */

/* A tag and an integer of `width` bytes. */
static bool add_head(struct eval *e, uint8_t tag, uint64_t n, unsigned width)
{
    char bytes[9] = { (char)tag };

    for (unsigned i = 0; i < width; i++)
        bytes[width - i] = (char)(n >> 8 * i);
    return text_add(e, (struct view){ bytes, width + 1 });
}

static bool add_int(struct eval *e, int64_t n)
{
    uint64_t size = n < 0 ? 0 - (uint64_t)n : (uint64_t)n;
    char     big[10] = { 8, n < 0 };

    if (n >= 0 && n < 256)
        return add_head(e, TERM_SMALL_INT, (uint64_t)n, 1);
    if (n >= INT32_MIN && n <= INT32_MAX)
        return add_head(e, TERM_INT, (uint64_t)n, 4);
    memcpy(big + 2, &size, 8);
    return add_head(e, TERM_BIG, 0, 0) && text_add(e, (struct view){ big, sizeof(big) });
}

/* Up to 255 bytes, which hold 614 digits. */
static bool add_long(struct eval *e, const struct value *v)
{
    unsigned char big[2 + UINT8_MAX];
    char          digits[615];
    BIGNUM       *n = NULL;
    int           len = -1;

    if (v->digit_count < sizeof(digits) && snprintf(digits, sizeof(digits), "%.*s", VIEW_ARG(value_digits(v))) > 0 &&
        BN_dec2bn(&n, digits) > 0 && BN_num_bytes(n) <= UINT8_MAX)
        len = BN_bn2lebinpad(n, big + 2, BN_num_bytes(n));
    BN_free(n);
    if (len < 0)
        return eval_fail(e, "an integer is too long for a term");
    big[0] = (unsigned char)len;
    big[1] = v->real < 0;
    return add_head(e, TERM_BIG, 0, 0) && text_add(e, (struct view){ (const char *)big, 2 + (size_t)len });
}

static bool add_term(struct eval *e, const struct value *v);

static bool add_string(struct eval *e, struct view s)
{
    return add_head(e, TERM_BINARY, s.len, 4) && text_add(e, s);
}

static bool add_list(struct eval *e, const struct value *v)
{
    if (v->count > 0 && !add_head(e, TERM_LIST, v->count, 4))
        return false;
    for (size_t i = 0; i < v->count; i++)
        if (!add_term(e, &v->items[i]))
            return false;
    return add_head(e, TERM_NIL, 0, 0);
}

static bool add_map(struct eval *e, const struct value *v)
{
    if (!add_head(e, TERM_MAP, v->count, 4))
        return false;
    for (size_t i = 0; i < v->count; i++)
        if (!add_string(e, v->members[i].key) || !add_term(e, &v->members[i].value))
            return false;
    return true;
}

static bool add_atom(struct eval *e, struct view name)
{
    return add_head(e, TERM_SMALL_ATOM, name.len, 1) && text_add(e, name);
}

static bool add_term(struct eval *e, const struct value *v)
{
    uint64_t bits;

    if (value_is_long(v))
        return add_long(e, v);
    switch (v->type) {
    case VALUE_UNDEFINED: return add_atom(e, VIEW("undefined"));
    case VALUE_NULL:      return add_atom(e, VIEW("null"));
    case VALUE_BOOL:      return add_atom(e, v->truth ? VIEW("true") : VIEW("false"));
    case VALUE_INT:       return add_int(e, v->number);
    case VALUE_FLOAT:     memcpy(&bits, &v->real, 8); return add_head(e, TERM_FLOAT, bits, 8);
    case VALUE_STRING:    return add_string(e, v->string);
    case VALUE_LIST:      return add_list(e, v);
    case VALUE_MAP:       return add_map(e, v);
    }
    return false;
}

FN(term_encode)
{
    char version = (char)TERM_VERSION;

    text_begin(e);
    return text_add(e, (struct view){ &version, 1 }) && add_term(e, &c->args[0]) && text_keep(e, out);
}

/* ---- reading ---- */

static bool read_term(struct eval *e, struct cursor *c, unsigned depth, struct value *out);

static void give_atom(struct view name, struct value *out)
{
    if (view_eq(name, VIEW("true")) || view_eq(name, VIEW("false")))
        *out = value_bool(name.p[0] == 't');
    else if (view_eq(name, VIEW("undefined")) || view_eq(name, VIEW("null")))
        *out = (struct value){ .type = name.p[0] == 'n' ? VALUE_NULL : VALUE_UNDEFINED };
    else
        *out = value_string(name);
}

static bool read_big(struct eval *e, struct cursor *c, struct value *out)
{
    unsigned     count = read_u8(c);
    bool         negative = read_u8(c) != 0;
    struct view  bytes = read_bytes(c, count);
    BIGNUM      *n = BN_lebin2bn((const unsigned char *)bytes.p, (int)bytes.len, NULL);
    char        *digits;
    struct value text;
    bool         ok;

    if (!n)
        return false;
    BN_set_negative(n, negative);
    digits = BN_bn2dec(n);
    text_begin(e);
    ok = digits && text_add(e, view_of(digits)) && text_keep(e, &text) && integer_read(text.string, out);
    OPENSSL_free(digits);
    BN_free(n);
    return ok;
}

static bool read_items(struct eval *e, struct cursor *c, size_t count, unsigned depth, struct value *out)
{
    if (count > cursor_left(c) || !new_list(e, count, out))    /* each takes a byte at least */
        return false;
    for (size_t i = 0; i < count; i++)
        if (!read_term(e, c, depth + 1, &out->items[i]))
            return false;
    return true;
}

static bool read_list(struct eval *e, struct cursor *c, unsigned depth, struct value *out)
{
    struct value tail;

    return read_items(e, c, read_u32(c), depth, out) && read_term(e, c, depth + 1, &tail) && tail.type == VALUE_LIST &&
           tail.count == 0;
}

static bool read_small_numbers(struct eval *e, struct view bytes, struct value *out)
{
    if (!new_list(e, bytes.len, out))
        return false;
    for (size_t i = 0; i < bytes.len; i++)
        out->items[i] = value_int((uint8_t)bytes.p[i]);
    return true;
}

static bool read_map(struct eval *e, struct cursor *c, unsigned depth, struct value *out)
{
    size_t       count = read_u32(c);
    struct value key, v;
    struct view  name;

    if (count > cursor_left(c) || !new_map(e, count, out))
        return false;
    while (count-- > 0) {
        if (!read_term(e, c, depth + 1, &key) || !value_to_string(e, &key, &name) || !read_term(e, c, depth + 1, &v))
            return false;
        out->members[out->count++] = (struct member){ name, v };
    }
    count = out->count;
    return map_drop_repeated(e, out) && out->count == count;    /* a key stands once */
}

static bool read_term(struct eval *e, struct cursor *c, unsigned depth, struct value *out)
{
    uint8_t  tag = read_u8(c);
    uint64_t bits;

    if (cursor_failed(c) || depth > TERM_DEPTH)
        return false;
    switch (tag) {
    case TERM_SMALL_INT:      return give_int(read_u8(c), out);
    case TERM_INT:            return give_int((int32_t)read_u32(c), out);
    case TERM_BIG:            return read_big(e, c, out);
    case TERM_BINARY:         return give_string(read_bytes(c, read_u32(c)), out);
    case TERM_NIL:            return new_list(e, 0, out);
    case TERM_LIST:           return read_list(e, c, depth, out);
    case TERM_BYTES_AS_LIST:  return read_small_numbers(e, read_bytes(c, read_u16(c)), out);
    case TERM_SMALL_TUPLE:    return read_items(e, c, read_u8(c), depth, out);
    case TERM_TUPLE:          return read_items(e, c, read_u32(c), depth, out);
    case TERM_MAP:            return read_map(e, c, depth, out);
    case TERM_SMALL_ATOM:
    case TERM_OLD_SMALL_ATOM: give_atom(read_bytes(c, read_u8(c)), out); return true;
    case TERM_ATOM:
    case TERM_OLD_ATOM:       give_atom(read_bytes(c, read_u16(c)), out); return true;
    case TERM_FLOAT:
        bits = (uint64_t)read_u32(c) << 32;
        bits |= read_u32(c);
        *out = value_float(0);
        memcpy(&out->real, &bits, 8);
        return isfinite(out->real);
    default: return false;
    }
}

FN(term_decode)
{
    struct cursor cursor;
    struct view   s;

    if (!string_argument(e, c, 0, &s))
        return false;
    cursor = cursor_of(s);
    if (read_u8(&cursor) == TERM_VERSION && read_term(e, &cursor, 0, out) && !cursor_failed(&cursor) &&
        cursor_left(&cursor) == 0)
        return true;
    return e->status == ST_OK && eval_wrong(e, "an Erlang term");
}

/* clang-format off: one row a line */
const struct function sql_term_functions[] = {
    { "term_decode", 1, 1, false, 0, fn_term_decode },
    { "term_encode", 1, 1, false, 0, fn_term_encode },
    { NULL, 0, 0, false, 0, NULL },
};
/* clang-format on */
