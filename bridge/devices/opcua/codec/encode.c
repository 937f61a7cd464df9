/* encode.c - turns the value of a command into a binary Variant. */
#include "bridge/devices/opcua/codec/encode.h"

#include "bridge/devices/siemens_time.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/base/text/unicode.h"
#include "broker/lib/expr/json_text.h"

struct encoding {
    struct buffer      *out, *why;
    enum command_result result; /* the first failure */
    const char         *field;  /* the innermost, for `why` */
    const struct rounding *rounding;
    unsigned            depth;
};

struct shape {
    uint32_t lengths[OPCUA_MAX_DEPTH + 1];
    uint32_t rank;      /* on the wire */
    uint32_t json_rank; /* one less for a DT, whose eight bytes are a dimension */
    uint64_t count;
};

static void put_element(struct encoding *e, const struct opcua_type *type, bool is_wrapped, const json_t *json);
static void put_variant(struct encoding *e, const struct opcua_type *type, int32_t rank, const json_t *json);

static void refuse_value(struct encoding *e, enum command_result result, const char *problem, const char *name)
{
    if (e->result != COMMAND_OK)
        return;
    e->result = result;
    buffer_printf(e->why, "%s%s %s %s", e->field ? "the field " : "the value", e->field ? e->field : "", problem, name);
}

/* Writes the length of what was appended since `at` into the four bytes before that. */
static void fill_in_length(struct buffer *out, size_t at)
{
    (void)le_put((uint8_t *)out->data + out->start + at - 4, buffer_len(out) - at, 4);
}

static size_t reserve_length(struct buffer *out)
{
    put_le(out, 0, 4);
    return buffer_len(out);
}

static bool put_character(struct buffer *out, struct view text, unsigned width)
{
    uint32_t code = text.len ? (uint8_t)text.p[0] : 0;

    if (text.len != 0 && unicode_character_length(text) != text.len)
        return false;
    if (text.len > 1)
        code &= 0x7fu >> text.len;
    for (size_t i = 1; i < text.len; i++)
        code = code << 6 | ((uint8_t)text.p[i] & 0x3fu);
    put_le(out, code, width);
    return code >> (8 * width) == 0;
}

static bool put_dtl(struct buffer *out, struct view text, const char *zone)
{
    struct siemens_dtl t;

    if (!siemens_parse_dtl(text, zone, &t))
        return false;
    put_le(out, t.year, 2);
    buffer_append(out, (uint8_t[]){ t.month, t.day, t.weekday, t.hour, t.minute, t.second }, 6);
    put_le(out, t.nanosecond, 4);
    return true;
}

static bool put_siemens(struct buffer *out, const struct opcua_type *type, const json_t *json)
{
    uint8_t  bcd[SIEMENS_DT_SIZE];
    uint16_t word;
    uint64_t ns;

    if (type->siemens != SIEMENS_S5TIME && !json_is_string(json))
        return false;
    switch (type->siemens) {
    case SIEMENS_S5TIME:
        if (!json_is_integer(json) || !siemens_s5time_from_ms((uint64_t)json_integer_value(json), &word))
            return false;
        put_le(out, word, 2);
        return true;
    case SIEMENS_DATE:
        if (!siemens_parse_date(json_string_view(json), &word))
            return false;
        put_le(out, word, 2);
        return true;
    case SIEMENS_TOD:
        if (!siemens_parse_time_of_day(json_string_view(json), &ns) || ns % 1000000 != 0)
            return false;
        put_le(out, ns / 1000000, 4);
        return true;
    case SIEMENS_LTOD:
        if (!siemens_parse_time_of_day(json_string_view(json), &ns))
            return false;
        put_le(out, ns, 8);
        return true;
    case SIEMENS_DT:
        if (!siemens_parse_dt(json_string_view(json), type->zone, bcd))
            return false;
        if (type->builtin == OPCUA_BYTE_STRING)
            put_le(out, sizeof(bcd), 4);
        buffer_append(out, bcd, sizeof(bcd));
        return true;
    case SIEMENS_DTL:
        return put_dtl(out, json_string_view(json), type->zone);
    default:
        return put_character(out, json_string_view(json), type->siemens == SIEMENS_CHAR ? 1 : 2);
    }
}

static bool put_node_id(struct buffer *out, struct view text)
{
    struct buffer        storage = { 0 };
    struct opcua_node_id id;
    struct view          uri;
    bool                 is_valid = !opcua_address_parse(text, &storage, &id, &uri) && uri.len == 0;

    if (is_valid)
        opcua_put_node_id(out, id);
    buffer_fini(&storage);
    return is_valid;
}

/* The built-in types that are strings in JSON. */
static bool put_from_text(struct buffer *out, enum opcua_builtin builtin, struct view text)
{
    int64_t  unix_s;
    uint32_t ns;
    size_t   at;

    switch (builtin) {
    case OPCUA_LOCALIZED_TEXT:
        put_le(out, 2, 1); /* a text without a locale */
        put_le_view(out, text, 4);
        return true;
    case OPCUA_STRING:
    case OPCUA_XML_ELEMENT:
        put_le_view(out, text, 4);
        return true;
    case OPCUA_BYTE_STRING:
        at = reserve_length(out);
        if (!base64_read(text, out))
            return false;
        fill_in_length(out, at);
        return true;
    case OPCUA_DATE_TIME:
        if (!date_time_parse(text, &unix_s, &ns) || unix_s < -OPCUA_UNIX_EPOCH_S)
            return false;
        put_le(out, (uint64_t)(unix_s + OPCUA_UNIX_EPOCH_S) * OPCUA_TICKS_PER_S + ns / 100, 8);
        return true;
    case OPCUA_GUID:
        return opcua_guid_parse(text, out);
    case OPCUA_NODE_ID:
    case OPCUA_EXPANDED_NODE_ID:
        return put_node_id(out, text);
    default:
        return false;
    }
}

static void put_number(struct encoding *e, const struct opcua_type *type, enum tag_type number_type, const json_t *json)
{
    struct tag_value    number;
    enum command_result result = tag_value_from_json(json, number_type, e->rounding, &number);

    if (result == COMMAND_OK)
        put_le(e->out, tag_value_to_bits(number_type, &number), tag_type_size(number_type));
    else
        refuse_value(e, result, result == COMMAND_OUT_OF_RANGE ? "is outside the range of" : "is no valid", type->name);
}

/* The first elements give the lengths. */
static struct shape shape_of(const struct opcua_type *type, int32_t rank, const json_t *json)
{
    bool         is_dt = type->siemens == SIEMENS_DT && type->builtin == OPCUA_BYTE;
    struct shape shape = { .count = 1 };

    for (; shape.json_rank < OPCUA_MAX_DEPTH; json = json_array_get(json, 0)) {
        if (rank > 0 ? shape.json_rank + is_dt == (uint32_t)rank : rank == -1 || !json_is_array(json))
            break;
        shape.lengths[shape.json_rank++] = (uint32_t)json_array_size(json);
    }
    shape.rank = shape.json_rank;
    if (is_dt)
        shape.lengths[shape.rank++] = SIEMENS_DT_SIZE;
    for (uint32_t i = 0; i < shape.rank; i++)
        shape.count *= shape.lengths[i];
    return shape;
}

static void put_dimension(struct encoding *e, const struct opcua_type *type, bool is_wrapped, const struct shape *shape,
                          uint32_t level, const json_t *json)
{
    if (level == shape->json_rank)
        put_element(e, type, is_wrapped, json);
    else if (!json_is_array(json) || json_array_size(json) != shape->lengths[level])
        refuse_value(e, COMMAND_INVALID, shape->json_rank > 1 ? "is no matrix of" : "is no array of", type->name);
    else {
        for (size_t i = 0; i < shape->lengths[level] && e->result == COMMAND_OK; i++)
            put_dimension(e, type, is_wrapped, shape, level + 1, json_array_get(json, i));
    }
}

static void put_lengths(struct buffer *out, const struct shape *shape)
{
    put_le(out, shape->rank, 4);
    for (uint32_t i = 0; i < shape->rank; i++)
        put_le(out, shape->lengths[i], 4);
}

static void put_field(struct encoding *e, const struct opcua_field *field, const json_t *json)
{
    const char              *outer = e->field;
    bool                     is_single_byte = field->rank < 1 && field->type->siemens == SIEMENS_DT && field->type->builtin == OPCUA_BYTE;
    const struct opcua_type *type = is_single_byte ? opcua_builtin_type(OPCUA_BYTE) : field->type;
    struct shape             shape = shape_of(type, field->rank < 1 ? -1 : field->rank, json);

    e->field = field->name;
    if (shape.rank == 1)
        put_le(e->out, shape.count, 4);
    else if (shape.rank > 1)
        put_lengths(e->out, &shape);
    put_dimension(e, type, field->allows_subtypes, &shape, 0, json);
    e->field = outer;
}

static uint32_t selector_of(const struct opcua_type *type, const json_t *json)
{
    uint32_t selector = 0, bit = 1;

    for (size_t i = 0; i < type->field_count; i++) {
        bool is_present = json_object_get(json, type->fields[i].name) != NULL;

        if (type->layout == OPCUA_UNION && is_present)
            return (uint32_t)i + 1;
        if (type->layout == OPCUA_OPTIONAL_FIELDS && type->fields[i].is_optional) {
            selector |= is_present ? bit : 0;
            bit <<= 1;
        }
    }
    return selector;
}

/* A write replaces the whole structure, so every field has to be given. */
static void put_structure(struct encoding *e, const struct opcua_type *type, const json_t *json)
{
    size_t used = 0;

    if (!json_is_object(json) || (type->layout == OPCUA_UNION && json_object_size(json) > 1))
        refuse_value(e, COMMAND_INVALID, "is no valid", type->name);
    if (type->layout != OPCUA_STRUCTURE)
        put_le(e->out, selector_of(type, json), 4);
    for (size_t i = 0; i < type->field_count && e->result == COMMAND_OK; i++) {
        const struct opcua_field *field = &type->fields[i];
        const json_t             *member = json_object_get(json, field->name);

        if (member) {
            put_field(e, field, member);
            used++;
        } else if (type->layout != OPCUA_UNION && !field->is_optional) {
            refuse_value(e, COMMAND_INVALID, "lacks the field", field->name);
        }
    }
    if (used != json_object_size(json))
        refuse_value(e, COMMAND_INVALID, "has a field that is not in", type->name);
}

static void put_extension_object(struct encoding *e, const struct opcua_type *type, const json_t *json)
{
    size_t at;

    opcua_put_node_id(e->out, type->encoding);
    put_le(e->out, 1, 1); /* the body is binary */
    at = reserve_length(e->out);
    put_element(e, type, false, json);
    fill_in_length(e->out, at);
}

static void put_element(struct encoding *e, const struct opcua_type *type, bool is_wrapped, const json_t *json)
{
    bool          is_structure = type->builtin == OPCUA_EXTENSION_OBJECT;
    enum tag_type number_type;

    if (++e->depth > OPCUA_MAX_DEPTH)
        refuse_value(e, COMMAND_INVALID, "is nested too deeply for", type->name);
    else if (is_structure && (type->layout == OPCUA_AS_BUILTIN || type->layout == OPCUA_UNDEFINED ||
                              (is_wrapped && opcua_node_id_is_null(type->encoding))))
        refuse_value(e, COMMAND_NOT_WRITABLE, "has a type that the server does not define:", type->name);
    else if (is_structure && is_wrapped)
        put_extension_object(e, type, json);
    else if (is_structure && type->siemens == NOT_SIEMENS)
        put_structure(e, type, json);
    else if (type->builtin == OPCUA_VARIANT)
        put_variant(e, type, -2, json);
    else if (type->siemens == NOT_SIEMENS && opcua_number_type(type->builtin, &number_type))
        put_number(e, type, number_type, json);
    else if (type->siemens != NOT_SIEMENS
                 ? !put_siemens(e->out, type, json)
                 : !json_is_text(json) || !put_from_text(e->out, type->builtin, json_string_view(json)))
        refuse_value(e, COMMAND_INVALID, "is no valid", type->name);
    e->depth--;
}

static enum opcua_builtin builtin_for(const json_t *json)
{
    while (json_is_array(json))
        json = json_array_get(json, 0);
    if (json_is_integer(json))
        return json_integer_value(json) == (int32_t)json_integer_value(json) ? OPCUA_INT32 : OPCUA_INT64;
    return json_is_boolean(json) ? OPCUA_BOOLEAN : json_is_string(json) ? OPCUA_STRING : OPCUA_DOUBLE;
}

static void put_variant(struct encoding *e, const struct opcua_type *type, int32_t rank, const json_t *json)
{
    struct shape shape;

    if (type->builtin == OPCUA_VARIANT)
        type = opcua_builtin_type(builtin_for(json));
    shape = shape_of(type, rank, json);
    put_le(e->out,
           type->builtin | (shape.rank > 0 ? OPCUA_VARIANT_IS_ARRAY : 0) |
               (shape.rank > 1 ? OPCUA_VARIANT_HAS_DIMENSIONS : 0),
           1);
    if (shape.rank > 0)
        put_le(e->out, shape.count, 4);
    put_dimension(e, type, true, &shape, 0, json);
    if (shape.rank > 1)
        put_lengths(e->out, &shape);
}

enum command_result opcua_encode(const struct opcua_type *type, int32_t rank, const json_t *value,
                                 const struct rounding *rounding, struct buffer *out, struct buffer *why)
{
    struct encoding e = { .out = out, .why = why, .result = COMMAND_OK, .rounding = rounding };

    put_variant(&e, type, rank, value);
    return e.result;
}
