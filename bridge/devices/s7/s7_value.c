/* s7_value.c - see s7_value.h. */
#include "bridge/devices/s7/s7_value.h"

#include "bridge/devices/big_endian.h"
#include "bridge/devices/s7/s7_frame.h"
#include "bridge/devices/s7/s7_time.h"
#include "bridge/devices/siemens_time.h"
#include "broker/lib/base/text/unicode.h"

enum { HIGH_SURROGATE = 0xD800, LOW_SURROGATE = 0xDC00, SURROGATE_BITS = 0x3FF, FIRST_PAIRED = 0x10000 };
enum { REPLACEMENT_CHARACTER = 0xFFFD };

static bool is_number(const struct s7_type *type)
{
    return type->encoding == S7_UNSIGNED || type->encoding == S7_SIGNED || type->encoding == S7_FLOAT;
}

static enum tag_type number_type(const struct s7_type *type)
{
    static const enum tag_type by_size[][9] = {
        [S7_UNSIGNED] = { [1] = TAG_U8, [2] = TAG_U16, [4] = TAG_U32, [8] = TAG_U64 },
        [S7_SIGNED] = { [1] = TAG_I8, [2] = TAG_I16, [4] = TAG_I32, [8] = TAG_I64 },
        [S7_FLOAT] = { [4] = TAG_F32, [8] = TAG_F64 },
    };

    return by_size[type->encoding][type->size];
}

enum tag_type s7_value_type(const struct s7_variable *v)
{
    if (v->count > 0)
        return TAG_COMPOUND;
    switch (v->type->encoding) {
    case S7_BOOL: return TAG_BOOL;
    case S7_S5TIME: return TAG_U32;
    case S7_DATE_AND_TIME:
    case S7_LDT:
    case S7_DTL: return TAG_TIME;
    default: return is_number(v->type) ? number_type(v->type) : TAG_STRING;
    }
}

/* ---- reading ---- */

static void read_characters(struct cursor *c, size_t count, unsigned width, struct buffer *out)
{
    struct cursor units = cursor_of(read_bytes(c, count * width));

    while (cursor_left(&units) > 0) {
        uint32_t      code = (uint32_t)read_be(&units, width);
        struct cursor after = units;
        uint32_t      next = (uint32_t)read_be(&after, width);

        if ((code & ~SURROGATE_BITS) == HIGH_SURROGATE && (next & ~SURROGATE_BITS) == LOW_SURROGATE) {
            code = FIRST_PAIRED + ((code & SURROGATE_BITS) << 10 | (next & SURROGATE_BITS));
            units = after;
        } else if (code >= HIGH_SURROGATE && code <= (LOW_SURROGATE | SURROGATE_BITS)) {
            code = REPLACEMENT_CHARACTER;
        }
        buffer_commit(out, unicode_encode(code, buffer_reserve(out, UNICODE_BYTES_MAX)));
    }
}

static const char *read_string(const struct s7_variable *v, struct cursor *c, struct buffer *out)
{
    uint64_t capacity = read_be(c, v->type->size), length = read_be(c, v->type->size);

    if (length > capacity || length > v->length)
        return "wrong_length";
    read_characters(c, (size_t)length, v->type->size, out);
    return NULL;
}

/* Returns NULL, or the reason of a bad reading. A text is put into `text`. */
static const char *read_element(const struct s7_variable *v, struct view all, uint32_t index, struct buffer *text,
                                struct tag_value *out)
{
    struct view   bytes = view_skip(all, (size_t)index * s7_element_stride(v));
    struct cursor c = cursor_of(bytes);
    const char   *wrong = NULL;
    uint32_t ms = 0;

    if (is_number(v->type)) {
        *out = tag_value_from_bits(number_type(v->type), read_be(&c, v->type->size));
        return NULL;
    }
    buffer_clear(text);
    switch (v->type->encoding) {
    case S7_BOOL:
        index += v->bit;
        *out = (struct tag_value){ .kind = TAG_VALUE_BOOL, .truth = (uint8_t)all.p[index / 8] >> index % 8 & 1 };
        return NULL;
    case S7_S5TIME:
        wrong = siemens_s5time_to_ms(read_u16(&c), &ms) ? NULL : "invalid_time";
        *out = (struct tag_value){ .kind = TAG_VALUE_UINT, .natural = ms };
        return wrong;
    case S7_CHAR: read_characters(&c, 1, v->type->size, text); break;
    case S7_STRING: wrong = read_string(v, &c, text); break;
    default:
        wrong = s7_time_to_json(v, bytes, text) ? NULL : "invalid_time";
        *out = (struct tag_value){ .kind = TAG_VALUE_JSON, .text = buffer_view(text) };
        return wrong;
    }
    *out = (struct tag_value){ .kind = TAG_VALUE_STRING, .text = buffer_view(text) };
    return wrong;
}

/* An element that cannot be read is null, like a NaN. */
static struct reading read_array(const struct s7_variable *v, struct view bytes, struct buffer *out)
{
    struct reading r = { .quality = QUALITY_GOOD };
    struct buffer  text;

    buffer_init(&text);
    buffer_clear(out);
    for (uint32_t i = 0; i < v->count; i++) {
        struct tag_value element;
        const char      *wrong = read_element(v, bytes, i, &text, &element);

        buffer_append(out, i == 0 ? "[" : ",", 1);
        if (wrong) {
            r = (struct reading){ .quality = QUALITY_UNCERTAIN, .reason = wrong };
            buffer_append_view(out, VIEW("null"));
        } else {
            json_put_value(out, &element);
        }
    }
    buffer_append(out, "]", 1);
    buffer_fini(&text);
    r.value = (struct tag_value){ .kind = TAG_VALUE_JSON, .text = buffer_view(out) };
    return r;
}

struct reading s7_value_read(const struct s7_variable *v, const char *bytes, struct buffer *scratch)
{
    struct view    all = { bytes, s7_variable_size(v) };
    struct reading r = { .quality = QUALITY_GOOD };
    const char    *wrong;

    if (v->count > 0)
        return read_array(v, all, scratch);
    wrong = read_element(v, all, 0, scratch, &r.value);
    return wrong ? reading_bad(wrong) : r;
}

/* ---- writing ---- */

const char *s7_value_write_problem(const struct s7_variable *v)
{
    if (v->count > 0 && v->type->encoding == S7_STRING)
        return "an array of strings cannot be written; make its elements tags";
    if (v->count > 0 && v->type->encoding == S7_BOOL && (v->bit != 0 || v->count % 8 != 0))
        return "an array of Bool can be written only if it fills whole bytes";
    if (v->count > 0 && s7_variable_size(v) > S7_PDU_MAX - S7_WRITE_REQUEST_HEAD)
        return "an array of more than 932 bytes cannot be written with one request";
    return NULL;
}

static enum command_result write_characters(const json_t *json, unsigned width, struct buffer *out)
{
    struct view text = { json_string_value(json), json_string_length(json) };

    if (!json_is_text(json))
        return COMMAND_INVALID;
    while (text.len > 0) {
        uint32_t code = unicode_take(&text);

        if (width == 1 && code > UINT8_MAX)
            return COMMAND_INVALID;
        if (code >= FIRST_PAIRED) {
            put_be(out, HIGH_SURROGATE | (code - FIRST_PAIRED) >> 10, width);
            code = LOW_SURROGATE | (code & SURROGATE_BITS);
        }
        put_be(out, code, width);
    }
    return COMMAND_OK;
}

static enum command_result write_text(const struct s7_variable *v, const json_t *json, struct buffer *out)
{
    struct buffer       characters;
    enum command_result result;
    size_t              count;

    buffer_init(&characters);
    result = write_characters(json, v->type->size, &characters);
    count = buffer_len(&characters) / v->type->size;
    if (result == COMMAND_OK && (v->type->encoding == S7_STRING ? count > v->length : count != 1))
        result = COMMAND_OUT_OF_RANGE;
    if (v->type->encoding == S7_STRING) {
        put_be(out, v->length, v->type->size);
        put_be(out, count, v->type->size);
    }
    buffer_append_view(out, buffer_view(&characters));
    buffer_fini(&characters);
    return result;
}

static enum command_result write_element(const struct s7_variable *v, const json_t *json,
                                         const struct rounding *rounding, struct buffer *out)
{
    enum tag_type       type = is_number(v->type) ? number_type(v->type) : TAG_BOOL;
    struct tag_value    value;
    enum command_result result;

    if (v->type->encoding == S7_CHAR || v->type->encoding == S7_STRING)
        return write_text(v, json, out);
    if (v->type->encoding != S7_BOOL && !is_number(v->type))
        return s7_time_from_json(v, json, out) ? COMMAND_OK : COMMAND_INVALID;
    result = tag_value_from_json(json, type, rounding, &value);
    if (result == COMMAND_OK)
        put_be(out, tag_value_to_bits(type, &value), v->type->size);
    return result;
}

/* Turns the last eight bytes, each 0 or 1, into one. */
static void pack_bits(struct buffer *out)
{
    const char *bits = out->data + out->end - 8;
    unsigned    byte = 0;

    for (unsigned i = 0; i < 8; i++)
        byte |= (unsigned)bits[i] << i;
    out->end -= 8;
    put_be(out, byte, 1);
}

enum command_result s7_value_write(const struct s7_variable *v, const json_t *json, const struct rounding *rounding,
                                   struct buffer *out)
{
    enum command_result result = COMMAND_OK;

    if (v->count == 0)
        return write_element(v, json, rounding, out);
    if (json_array_size(json) != v->count || s7_value_write_problem(v))
        return COMMAND_INVALID;
    for (uint32_t i = 0; i < v->count && result == COMMAND_OK; i++) {
        result = write_element(v, json_array_get(json, i), rounding, out);
        if (result == COMMAND_OK && v->type->encoding == S7_BOOL && i % 8 == 7)
            pack_bits(out);
    }
    return result;
}
