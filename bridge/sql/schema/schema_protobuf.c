/*
 * schema_protobuf.c - Protobuf's bytes to values and back, by the text of a .proto file.
 *
 *   field   varint (number << 3 | wire), then by wire:  0 varint | 1 eight bytes | 2 length, bytes | 5 four bytes
 *
 * A message is a map with the fields that came, in the order of the file; those of proto3 that were not sent are zero. An
 * enum is the name of its constant, a map<> a map. What the file does not know is skipped. Unsigned integers above 63 bits
 * become floats.
 */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/sql/schema/schema_proto_parts.h"
#include "bridge/sql/schema/schema_varint.h"
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"

#define MESSAGE_DEPTH 64
#define FEW_FIELDS    24    /* a message with no more is read on the stack, and takes memory only for the fields that it has */

enum wire { WIRE_VARINT = 0, WIRE_64 = 1, WIRE_BYTES = 2, WIRE_START = 3, WIRE_END = 4, WIRE_32 = 5 };

static enum wire wire_of(enum proto_type type)
{
    switch (type) {
    case PROTO_DOUBLE:
    case PROTO_FIXED64:
    case PROTO_SFIXED64: return WIRE_64;
    case PROTO_FLOAT:
    case PROTO_FIXED32:
    case PROTO_SFIXED32: return WIRE_32;
    case PROTO_STRING:
    case PROTO_BYTES:
    case PROTO_MESSAGE:  return WIRE_BYTES;
    default:             return WIRE_VARINT;
    }
}

/* ---- reading ---- */

static uint64_t read_number(struct cursor *c, enum wire wire)
{
    return wire == WIRE_VARINT ? read_padded_varint(c) : read_le(c, wire == WIRE_64 ? 8 : 4);
}

static struct value constant_value(const struct proto_definition *d, int32_t number)
{
    for (const struct proto_constant *k = d->constants; k; k = k->next)
        if (k->number == number)
            return value_string(k->name);
    return value_int(number);
}

/* JSON has no word for the others. */
static struct value real_value(double d)
{
    return isfinite(d) ? value_float(d)
                       : value_string(isnan(d) ? VIEW("nan")
                                      : d > 0  ? VIEW("infinity")
                                               : VIEW("-infinity"));
}

static struct value scalar_value(const struct proto_field *f, uint64_t raw)
{
    uint32_t low = (uint32_t)raw;
    double   d;
    float    s;

    switch (f->type) {
    case PROTO_DOUBLE:   memcpy(&d, &raw, 8); return real_value(d);
    case PROTO_FLOAT:    memcpy(&s, &low, 4); return real_value((double)s);
    case PROTO_INT32:
    case PROTO_SFIXED32: return value_int((int32_t)low);
    case PROTO_INT64:
    case PROTO_SFIXED64: return value_int((int64_t)raw);
    case PROTO_UINT32:
    case PROTO_FIXED32:  return value_int(low);
    case PROTO_SINT32:   return value_int((int32_t)unzigzag(low));
    case PROTO_SINT64:   return value_int(unzigzag(raw));
    case PROTO_BOOL:     return value_bool(raw != 0);
    case PROTO_ENUM:     return constant_value(f->type_of, (int32_t)low);
    default:             return value_int((int64_t)raw);
    }
}

/* Protobuf's own libraries drop the higher bits. Those of a negative number may be its sign extension. */
static bool exceeds_32_bit_field(enum proto_type type, uint64_t raw)
{
    bool may_extend_sign = type == PROTO_INT32 || type == PROTO_UINT32 || type == PROTO_ENUM;

    return raw > UINT32_MAX && (type == PROTO_SINT32 || (may_extend_sign && raw < (uint64_t)INT32_MIN));
}

static bool skip_field(struct cursor *c, enum wire wire, unsigned depth)
{
    switch (wire) {
    case WIRE_VARINT:
    case WIRE_64:
    case WIRE_32:    (void)read_number(c, wire); return !cursor_failed(c);
    case WIRE_BYTES: (void)read_bytes(c, clamp_to_size(read_number(c, WIRE_VARINT))); return !cursor_failed(c);
    case WIRE_START: break;
    default:         return false;
    }
    while (depth < MESSAGE_DEPTH) {    /* a group: up to its end */
        uint64_t key = read_number(c, WIRE_VARINT);

        if ((key & 7) == WIRE_END)
            return true;
        if (cursor_failed(c) || !skip_field(c, (enum wire)(key & 7), depth + 1))
            return false;
    }
    return false;
}

static bool read_message(struct eval *e, const struct proto_definition *d, struct view data, unsigned depth,
                         struct value *out);

static bool read_one(struct eval *e, const struct proto_field *f, struct cursor *c, unsigned depth, struct value *out)
{
    struct view bytes;

    if (wire_of(f->type) != WIRE_BYTES) {
        uint64_t raw = read_number(c, wire_of(f->type));

        if (f->type == PROTO_UINT64 || f->type == PROTO_FIXED64)
            return !cursor_failed(c) && integer_of_unsigned(e, raw, out);
        if (e->is_strict && exceeds_32_bit_field(f->type, raw))
            return eval_fail(e, "the field \"%.*s\" has a number of more than 32 bits", (int)min_size(f->name.len, 60),
                             f->name.p);
        *out = scalar_value(f, raw);
        return !cursor_failed(c);
    }
    bytes = read_bytes(c, clamp_to_size(read_number(c, WIRE_VARINT)));
    if (cursor_failed(c))
        return false;
    return f->type == PROTO_MESSAGE ? read_message(e, f->type_of, bytes, depth + 1, out) : give_string(bytes, out);
}

/* The pairs of a map<>, of which the last with a key counts. */
static bool map_of_pairs(struct eval *e, const struct value *pairs, struct value *out)
{
    if (!new_map(e, pairs->count, out))
        return false;
    for (size_t i = 0; i < pairs->count; i++) {
        const struct value *key = map_find(&pairs->items[i], VIEW("key")),
                           *value = map_find(&pairs->items[i], VIEW("value"));
        struct member      *m = &out->members[out->count++];

        m->value = value ? *value : (struct value){ .type = VALUE_UNDEFINED };
        if (!value_to_string(e, key, &m->key))
            return false;
    }
    return map_drop_repeated(e, out);
}

static bool add_value(struct eval *e, const struct proto_field *f, const struct value *v, struct value *place)
{
    if (!f->repeated) {
        *place = *v;
        return true;
    }
    if (place->type == VALUE_UNDEFINED)
        *place = (struct value){ .type = VALUE_LIST };
    if (!grow_items(e, (void **)&place->items, place->count, sizeof(*v)))
        return false;
    place->items[place->count++] = *v;
    return true;
}

/* The field that begins at c, into its place. */
static bool read_field(struct eval *e, const struct proto_field *f, enum wire wire, struct cursor *c, unsigned depth,
                       struct value *place)
{
    struct value v;

    if (wire == wire_of(f->type))
        return read_one(e, f, c, depth, &v) && add_value(e, f, &v, place);
    if (wire == WIRE_BYTES && f->repeated) {    /* packed */
        struct cursor all = cursor_of(read_bytes(c, clamp_to_size(read_number(c, WIRE_VARINT))));

        while (cursor_left(&all) > 0)
            if (!read_one(e, f, &all, depth, &v) || !add_value(e, f, &v, place))
                return false;
        return !cursor_failed(c);
    }
    return skip_field(c, wire, depth);
}

static const struct proto_field *field_of(const struct proto_definition *d, uint64_t number)
{
    const struct proto_field *f = d->fields;

    while (f && f->number != number)
        f = f->next;
    return f;
}

static struct value zero_of(const struct proto_field *f)
{
    if (f->repeated)
        return (struct value){ .type = f->is_map ? VALUE_MAP : VALUE_LIST };
    if (f->type == PROTO_STRING || f->type == PROTO_BYTES)
        return value_string(VIEW(""));
    return f->type == PROTO_MESSAGE ? (struct value){ .type = VALUE_UNDEFINED } : scalar_value(f, 0);
}

/* Values in the order of the fields to a map without those that are not there. */
static bool gather(struct eval *e, const struct proto_definition *d, const struct value *places, struct value *out)
{
    size_t count = 0;

    for (const struct proto_field *f = d->fields; f; f = f->next)
        count += places[f->index].type != VALUE_UNDEFINED || f->has_default || d->is_pair;
    if (!new_map(e, count, out))
        return false;
    for (const struct proto_field *f = d->fields; f; f = f->next) {
        struct value v = places[f->index];

        if (f->is_map && v.type == VALUE_LIST && !map_of_pairs(e, &places[f->index], &v))
            return false;
        if (v.type == VALUE_UNDEFINED && (f->has_default || d->is_pair))
            v = zero_of(f);
        if (v.type == VALUE_UNDEFINED && f->required)
            return eval_fail(e, "the field \"%.*s\" is missing", (int)min_size(f->name.len, 60), f->name.p);
        if (v.type != VALUE_UNDEFINED)
            out->members[out->count++] = (struct member){ f->name, v };
    }
    return true;
}

static bool read_message(struct eval *e, const struct proto_definition *d, struct view data, unsigned depth,
                         struct value *out)
{
    struct value  few[FEW_FIELDS];
    struct value *places = d->field_count <= FEW_FIELDS ? few : eval_alloc(e, d->field_count * sizeof(*places));
    struct cursor c = cursor_of(data);

    if (!places || depth > MESSAGE_DEPTH)
        return false;
    for (uint32_t i = 0; i < d->field_count; i++)
        places[i] = (struct value){ .type = VALUE_UNDEFINED };
    while (cursor_left(&c) > 0) {
        uint64_t                  key = read_number(&c, WIRE_VARINT);
        const struct proto_field *f = field_of(d, key >> 3);

        if (f ? !read_field(e, f, (enum wire)(key & 7), &c, depth, &places[f->index])
              : !skip_field(&c, (enum wire)(key & 7), depth))
            return false;
    }
    return !cursor_failed(&c) && gather(e, d, places, out);
}

/* ---- writing, to the evaluation's text ---- */

static bool wrong_value(struct eval *e, const struct proto_field *f)
{
    return eval_fail(e, "the field \"%.*s\" cannot have this value", (int)min_size(f->name.len, 60), f->name.p);
}

static bool constant_number(const struct proto_definition *d, const struct value *v, int64_t *out)
{
    for (const struct proto_constant *k = d->constants; k; k = k->next) {
        if (v->type == VALUE_STRING && view_eq(v->string, k->name)) {
            *out = k->number;
            return true;
        }
    }
    *out = v->number;
    return v->type == VALUE_INT && v->number >= INT32_MIN && v->number <= INT32_MAX;
}

static bool is_within(enum proto_type type, int64_t n)
{
    switch (type) {
    case PROTO_INT32:
    case PROTO_SINT32:
    case PROTO_SFIXED32: return n >= INT32_MIN && n <= INT32_MAX;
    case PROTO_UINT32:
    case PROTO_FIXED32:  return n >= 0 && n <= UINT32_MAX;
    case PROTO_UINT64:
    case PROTO_FIXED64:  return n >= 0;
    default:             return true;
    }
}

/* The words of real_value(). */
static bool read_special_real(const struct value *v, double *out)
{
    static const struct { const char *word; double real; } words[] = {
        { "nan", NAN }, { "infinity", INFINITY }, { "-infinity", -INFINITY }
    };

    for (size_t i = 0; v->type == VALUE_STRING && i < ARRAY_LEN(words); i++) {
        if (view_eq_str(v->string, words[i].word)) {
            *out = words[i].real;
            return true;
        }
    }
    return false;
}

/* The bits of a scalar, as its wire has them. */
static bool scalar_bits(const struct proto_field *f, const struct value *v, uint64_t *out)
{
    double  real = real_of(v);
    int64_t n = v->number;
    bool    is_special = (f->type == PROTO_DOUBLE || f->type == PROTO_FLOAT) && read_special_real(v, &real);
    float   s = (float)real;

    *out = 0;
    if (f->type == PROTO_BOOL) {
        *out = v->type == VALUE_BOOL && v->truth;
        return v->type == VALUE_BOOL;
    }
    if (f->type == PROTO_ENUM) {
        if (!constant_number(f->type_of, v, &n))
            return false;
        *out = (uint64_t)n;
        return true;
    }
    if (!is_special && !value_is_number(v))
        return false;
    if (f->type == PROTO_DOUBLE || f->type == PROTO_FLOAT) {
        memcpy(out, f->type == PROTO_DOUBLE ? (const void *)&real : (const void *)&s, f->type == PROTO_DOUBLE ? 8 : 4);
        return true;
    }
    if (value_is_long(v))
        return (f->type == PROTO_UINT64 || f->type == PROTO_FIXED64) && integer_to_unsigned(v, out);
    if (v->type == VALUE_FLOAT) {
        if (real != floor(real) || fabs(real) > 9e18)
            return false;
        n = (int64_t)real;
    }
    *out = f->type == PROTO_SINT32 || f->type == PROTO_SINT64 ? zigzag(n) : (uint64_t)n;
    return is_within(f->type, n);
}

static bool add_bits(struct eval *e, enum wire wire, uint64_t bits)
{
    return wire == WIRE_VARINT ? text_add_varint(e, bits) : text_add(e, (struct view){ (const char *)&bits, wire == WIRE_64 ? 8 : 4 });
}

/* What was written since `start` gets its length in front. */
static bool put_length(struct eval *e, size_t start)
{
    size_t len = buffer_len(&e->text) - start, width;
    char   head[10];

    if (!text_add_varint(e, len))
        return false;
    width = buffer_len(&e->text) - start - len;
    char *body = e->text.data + e->text.start + start;

    memcpy(head, body + len, width);
    memmove(body + width, body, len);
    memcpy(body, head, width);
    return true;
}

static bool add_message(struct eval *e, const struct proto_definition *d, const struct value *v, unsigned depth);

static bool add_one(struct eval *e, const struct proto_field *f, const struct value *v, unsigned depth)
{
    uint64_t bits;

    if (f->type == PROTO_MESSAGE) {
        size_t start = buffer_len(&e->text);

        return add_message(e, f->type_of, v, depth + 1) && put_length(e, start);
    }
    if (wire_of(f->type) == WIRE_BYTES)
        return v->type == VALUE_STRING ? text_add_varint(e, v->string.len) && text_add(e, v->string)
                                       : wrong_value(e, f);
    return scalar_bits(f, v, &bits) ? add_bits(e, wire_of(f->type), bits) : wrong_value(e, f);
}

static bool add_key(struct eval *e, const struct proto_field *f, enum wire wire)
{
    return text_add_varint(e, (uint64_t)f->number << 3 | wire);
}

static bool add_packed(struct eval *e, const struct proto_field *f, const struct value *list, unsigned depth)
{
    size_t start;

    if (list->count == 0)
        return true;
    if (!add_key(e, f, WIRE_BYTES))
        return false;
    start = buffer_len(&e->text);
    for (size_t i = 0; i < list->count; i++)
        if (!add_one(e, f, &list->items[i], depth))
            return false;
    return put_length(e, start);
}

/* A key is text in our maps, whatever it is there. */
static struct value key_value(const struct proto_field *key, struct view text)
{
    double n;

    if (key->type == PROTO_BOOL)
        return value_bool(view_eq(text, VIEW("true")));
    if (key->type != PROTO_STRING && text_is_number(text, &n) && fabs(n) < 9e15)
        return value_int((int64_t)n);
    return value_string(text);
}

static bool add_map(struct eval *e, const struct proto_field *f, const struct value *map, unsigned depth)
{
    for (size_t i = 0; i < map->count; i++) {
        struct member pair[] = { { VIEW("key"), key_value(f->type_of->fields, map->members[i].key) },
                                 { VIEW("value"), map->members[i].value } };

        if (!add_key(e, f, WIRE_BYTES) ||
            !add_one(e, f, &(struct value){ .type = VALUE_MAP, .members = pair, .count = 2 }, depth))
            return false;
    }
    return true;
}

static bool is_zero(const struct proto_field *f, const struct value *v)
{
    uint64_t bits;

    if (f->type == PROTO_MESSAGE)
        return false;
    if (wire_of(f->type) == WIRE_BYTES)
        return v->type == VALUE_STRING && v->string.len == 0;
    return scalar_bits(f, v, &bits) && bits == 0;
}

static bool add_field(struct eval *e, const struct proto_field *f, const struct value *v, unsigned depth)
{
    if (f->is_map)
        return v->type == VALUE_MAP ? add_map(e, f, v, depth) : wrong_value(e, f);
    if (!f->repeated)
        return (f->has_default && is_zero(f, v)) || (add_key(e, f, wire_of(f->type)) && add_one(e, f, v, depth));
    if (v->type != VALUE_LIST)
        return wrong_value(e, f);
    if (f->packed)
        return add_packed(e, f, v, depth);
    for (size_t i = 0; i < v->count; i++)
        if (!add_key(e, f, wire_of(f->type)) || !add_one(e, f, &v->items[i], depth))
            return false;
    return true;
}

static bool add_message(struct eval *e, const struct proto_definition *d, const struct value *v, unsigned depth)
{
    if (v->type != VALUE_MAP || depth > MESSAGE_DEPTH)
        return eval_fail(e, "a %.*s must be a map", (int)min_size(d->name.len, 60), d->name.p);
    for (const struct proto_field *f = d->fields; f; f = f->next) {
        const struct value *its = map_find(v, f->name);

        if (!its || value_is_none(its)) {
            if (f->required)
                return eval_fail(e, "the field \"%.*s\" is missing", (int)min_size(f->name.len, 60), f->name.p);
            continue;
        }
        if (!add_field(e, f, its, depth))
            return false;
    }
    return true;
}

/* ---- the type of schema ---- */

static void destroy(void *state)
{
    struct proto_file *f = state;

    arena_fini(&f->arena);
    free(f);
}

static void *create(struct view source, char *error, size_t error_size)
{
    struct proto_file *f = mem_zalloc(sizeof(*f));

    if (proto_read_text(source, f, error, error_size))
        return f;
    destroy(f);
    return NULL;
}

static const struct proto_definition *definition_of(const struct proto_file *f, struct eval *e, struct view message)
{
    const struct proto_definition *d = proto_message_find(f, message);

    if (!d)
        (void)eval_fail(e, "the schema has no message type \"%.*s\"", (int)min_size(message.len, 60), message.p);
    return d;
}

static bool decode(const void *state, struct eval *e, struct view message, struct view data, struct value *out)
{
    const struct proto_definition *d = definition_of(state, e, message);

    if (!d)
        return false;
    if (read_message(e, d, data, 0, out))
        return true;
    return e->status != ST_OK ? false : eval_fail(e, "it is no %.*s", (int)min_size(d->name.len, 60), d->name.p);
}

static bool encode(const void *state, struct eval *e, struct view message, const struct value *v, struct value *out)
{
    const struct proto_definition *d = definition_of(state, e, message);

    text_begin(e);
    return d && add_message(e, d, v, 0) && text_keep(e, out);
}

const struct schema_type schema_protobuf = { "protobuf", create, destroy, decode, encode };
