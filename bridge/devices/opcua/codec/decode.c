/* decode.c - turns a Variant into the value of a tag. Structures follow OPC 10000-6, 5.2.5 to 5.2.8. */
#include "bridge/devices/opcua/codec/decode.h"

#include "bridge/devices/siemens_time.h"

/* A structure without fields takes no bytes, so the size of the input does not bound the output. */
enum { MAX_JSON_BYTES = 8 * MIB };

struct decoding {
    struct opcua_decoder *decoder;
    struct buffer        *out;
    const char           *problem; /* the first */
    unsigned              depth;
};

struct shape {
    uint32_t lengths[OPCUA_MAX_DEPTH];
    uint32_t rank;
};

static void put_element(struct decoding *d, struct cursor *c, const struct opcua_type *type, bool is_wrapped);
static void put_variant(struct decoding *d, const struct opcua_type *declared, const struct opcua_variant *v);

static void fail_decoding(struct decoding *d, const char *reason)
{
    if (!d->problem)
        d->problem = reason;
}

static bool goes_on(struct decoding *d, const struct cursor *c)
{
    if (cursor_failed(c))
        fail_decoding(d, "BadDecodingError");
    if (d->depth > OPCUA_MAX_DEPTH || buffer_len(d->out) > MAX_JSON_BYTES)
        fail_decoding(d, "BadEncodingLimitsExceeded");
    return !d->problem;
}

static void put_text(struct decoding *d, const char *text)
{
    buffer_append_view(d->out, view_of(text));
}

static struct tag_value read_number(struct cursor *c, enum tag_type type)
{
    if (type == TAG_BOOL)
        return (struct tag_value){ .kind = TAG_VALUE_BOOL, .truth = read_u8(c) != 0 };
    return tag_value_from_bits(type, read_le(c, tag_type_size(type)));
}

static bool put_dtl(struct buffer *out, struct cursor *c, const char *zone)
{
    struct siemens_dtl t;

    t.year = (uint16_t)read_le(c, 2);
    t.month = read_u8(c);
    t.day = read_u8(c);
    t.weekday = read_u8(c);
    t.hour = read_u8(c);
    t.minute = read_u8(c);
    t.second = read_u8(c);
    t.nanosecond = (uint32_t)read_le(c, 4);
    return siemens_put_dtl(out, &t, zone);
}

/* The code of a CHAR is that of ISO 8859-1, and so also of Unicode. */
static bool put_character(struct buffer *out, uint64_t code)
{
    char utf8[3] = { (char)code };
    size_t len = code != 0;

    if (code >= 0xd800 && code <= 0xdfff)
        return false;
    if (code >= 0x80) {
        len = code >= 0x800 ? 3 : 2;
        for (size_t i = len - 1; i > 0; i--, code >>= 6)
            utf8[i] = (char)(0x80 | (code & 0x3f));
        utf8[0] = (char)((len == 3 ? 0xe0 : 0xc0) | code);
    }
    json_put_string(out, (struct view){ utf8, len });
    return true;
}

/* False: the bytes are no value of the type. */
static bool put_siemens(struct buffer *out, struct cursor *c, const struct opcua_type *type)
{
    struct view bytes;
    uint32_t    ms;

    switch (type->siemens) {
    case SIEMENS_DATE:
        siemens_put_date(out, (uint16_t)read_le(c, 2));
        return true;
    case SIEMENS_TOD:
        return siemens_put_time_of_day(out, read_le(c, 4) * 1000000);
    case SIEMENS_LTOD:
        return siemens_put_time_of_day(out, read_le(c, 8));
    case SIEMENS_S5TIME:
        if (!siemens_s5time_to_ms((uint16_t)read_le(c, 2), &ms))
            return false;
        json_put_uint(out, ms);
        return true;
    case SIEMENS_DT:
        bytes = type->builtin == OPCUA_BYTE ? read_bytes(c, SIEMENS_DT_SIZE) : opcua_read_string(c);
        return bytes.len == SIEMENS_DT_SIZE && siemens_put_dt(out, (const uint8_t *)bytes.p, type->zone);
    case SIEMENS_DTL:
        return put_dtl(out, c, type->zone);
    default:
        return put_character(out, read_le(c, type->siemens == SIEMENS_CHAR ? 1 : 2));
    }
}

static void put_dimension(struct decoding *d, struct cursor *c, const struct opcua_type *type, bool is_wrapped,
                          const struct shape *shape, uint32_t level)
{
    if (level == shape->rank) {
        put_element(d, c, type, is_wrapped);
        return;
    }
    put_text(d, "[");
    for (uint32_t i = 0; i < shape->lengths[level] && goes_on(d, c); i++) {
        put_text(d, i ? "," : "");
        put_dimension(d, c, type, is_wrapped, shape, level + 1);
    }
    put_text(d, "]");
}

/* A scalar has the rank 0. The eight bytes of a DT are the last dimension of their array. */
static void put_shaped(struct decoding *d, struct cursor *c, const struct opcua_type *type, bool is_wrapped,
                       struct shape *shape)
{
    if (type->siemens == SIEMENS_DT && type->builtin == OPCUA_BYTE) {
        if (shape->rank > 0 && shape->lengths[shape->rank - 1] == SIEMENS_DT_SIZE)
            shape->rank--;
        else
            type = opcua_builtin_type(OPCUA_BYTE);
    }
    put_dimension(d, c, type, is_wrapped, shape, 0);
}

/* Returns the number of elements, or more than any array has. */
static uint64_t read_shape(struct view dimensions, struct shape *shape)
{
    struct cursor c = cursor_of(dimensions);
    uint64_t      count = 1;

    shape->rank = 0;
    if (dimensions.len / 4 > OPCUA_MAX_DEPTH)
        return UINT32_MAX;
    while (cursor_left(&c) > 0) {
        int32_t length = (int32_t)read_le(&c, 4);

        shape->lengths[shape->rank] = length > 0 ? (uint32_t)length : 0;
        count = min_u64(count * shape->lengths[shape->rank++], UINT32_MAX);
    }
    if (count == 0 || shape->rank == 0) {
        *shape = (struct shape){ .rank = 1 };
        return 0;
    }
    return count;
}

static void put_field(struct decoding *d, struct cursor *c, const struct opcua_field *field)
{
    struct shape shape = { .rank = field->rank == 1 };

    if (field->rank == 1)
        shape.lengths[0] = opcua_read_count(c);
    else if (field->rank > 1)
        (void)cursor_need(c, clamp_to_size(read_shape(read_bytes(c, (size_t)opcua_read_count(c) * 4), &shape)));
    json_put_string(d->out, view_of(field->name));
    put_text(d, ":");
    put_shaped(d, c, field->type, field->allows_subtypes, &shape);
}

/* A union begins with the number of its field, and optional fields with a bit for each. */
static void put_structure(struct decoding *d, struct cursor *c, const struct opcua_type *type)
{
    uint32_t    selector = type->layout == OPCUA_STRUCTURE ? 0 : (uint32_t)read_le(c, 4);
    const char *separator = "";

    if (type->layout == OPCUA_UNION && selector > type->field_count)
        fail_decoding(d, "BadDecodingError");
    put_text(d, "{");
    for (size_t i = 0; i < type->field_count && goes_on(d, c); i++) {
        bool is_present = type->layout != OPCUA_UNION || selector == i + 1;

        if (type->layout == OPCUA_OPTIONAL_FIELDS && type->fields[i].is_optional) {
            is_present = selector & 1;
            selector >>= 1;
        }
        if (is_present) {
            put_text(d, separator);
            put_field(d, c, &type->fields[i]);
            separator = ",";
        }
    }
    put_text(d, "}");
}

static void put_extension_object(struct decoding *d, struct cursor *c, const struct opcua_type *declared)
{
    enum { NO_BODY, BINARY_BODY };
    struct opcua_node_id     encoding = opcua_read_node_id(c, NULL);
    uint8_t                  form = read_u8(c);
    struct cursor            body = cursor_of(form == NO_BODY ? VIEW_NONE : opcua_read_string(c));
    const struct opcua_type *type = declared;

    if (form == NO_BODY) {
        put_text(d, "null");
        return;
    }
    if (form != BINARY_BODY || opcua_node_id_is_null(encoding)) {
        fail_decoding(d, "BadDataEncodingUnsupported");
        return;
    }
    if (!opcua_node_id_equal(type->encoding, encoding))
        type = opcua_types_find_encoding(d->decoder->types, encoding);
    if (!type || type->layout == OPCUA_AS_BUILTIN) {
        if (!type && !d->problem)
            d->decoder->unknown_encoding = encoding;
        fail_decoding(d, "BadDataTypeIdUnknown");
        return;
    }
    put_element(d, &body, type, false);
    /* Bytes that are left over show that the definition is not that of this value. */
    if (cursor_failed(&body) || cursor_left(&body) > 0)
        fail_decoding(d, "BadDecodingError");
}

static void put_identifier(struct decoding *d, struct cursor *c, enum opcua_builtin builtin)
{
    struct buffer text = { 0 };
    struct view   uri;

    if (builtin != OPCUA_GUID) {
        struct opcua_node_id id = opcua_read_node_id(c, &uri);

        opcua_address_print(&text, id, uri);
    } else if (cursor_need(c, OPCUA_GUID_SIZE)) {
        opcua_guid_print(&text, read_bytes(c, OPCUA_GUID_SIZE));
    }
    json_put_string(d->out, buffer_view(&text));
    buffer_fini(&text);
}

static void put_date_time(struct decoding *d, int64_t ticks)
{
    ticks = ticks < 0 ? 0 : ticks;
    json_put_date(d->out, ticks / OPCUA_TICKS_PER_S - OPCUA_UNIX_EPOCH_S, (uint32_t)(ticks % OPCUA_TICKS_PER_S) * 100);
}

static void put_localized_text(struct decoding *d, struct cursor *c)
{
    enum { HAS_LOCALE = 1, HAS_TEXT = 2 };
    uint8_t mask = read_u8(c);

    if (mask & HAS_LOCALE)
        (void)opcua_read_string(c);
    json_put_string(d->out, mask & HAS_TEXT ? opcua_read_string(c) : VIEW(""));
}

static void put_builtin(struct decoding *d, struct cursor *c, const struct opcua_type *type)
{
    struct opcua_variant inner;
    enum tag_type        number_type;

    if (opcua_number_type(type->builtin, &number_type)) {
        struct tag_value number = read_number(c, number_type);

        json_put_value(d->out, &number);
        return;
    }
    switch (type->builtin) {
    case OPCUA_QUALIFIED_NAME:
        (void)read_le(c, 2);
        json_put_string(d->out, opcua_read_string(c));
        break;
    case OPCUA_STRING:
    case OPCUA_XML_ELEMENT:
        json_put_string(d->out, opcua_read_string(c));
        break;
    case OPCUA_BYTE_STRING:
        json_put_base64(d->out, opcua_read_string(c));
        break;
    case OPCUA_DATE_TIME:
        put_date_time(d, (int64_t)read_le(c, 8));
        break;
    case OPCUA_GUID:
    case OPCUA_NODE_ID:
    case OPCUA_EXPANDED_NODE_ID:
        put_identifier(d, c, type->builtin);
        break;
    case OPCUA_LOCALIZED_TEXT:
        put_localized_text(d, c);
        break;
    case OPCUA_EXTENSION_OBJECT:
        put_extension_object(d, c, type);
        break;
    case OPCUA_DATA_VALUE:
    case OPCUA_VARIANT:
        inner = type->builtin == OPCUA_VARIANT ? opcua_read_variant(c) : opcua_read_data_value(c).variant;
        put_variant(d, NULL, &inner);
        break;
    default:
        opcua_skip(c, type->builtin);
        put_text(d, "null");
    }
}

/* `is_wrapped`: a structure is inside an ExtensionObject. */
static void put_element(struct decoding *d, struct cursor *c, const struct opcua_type *type, bool is_wrapped)
{
    d->depth++;
    if (goes_on(d, c)) {
        if (type->builtin == OPCUA_EXTENSION_OBJECT && is_wrapped)
            put_extension_object(d, c, type);
        else if (type->siemens != NOT_SIEMENS)
            put_text(d, put_siemens(d->out, c, type) ? "" : "null");
        else if (type->layout == OPCUA_AS_BUILTIN)
            put_builtin(d, c, type);
        else if (type->layout == OPCUA_UNDEFINED)
            fail_decoding(d, "BadDataTypeIdUnknown");
        else
            put_structure(d, c, type);
    }
    d->depth--;
}

static const struct opcua_type *type_of_elements(const struct opcua_type *declared, const struct opcua_variant *v)
{
    return declared && declared->builtin == v->builtin ? declared : opcua_builtin_type(v->builtin);
}

static void put_variant(struct decoding *d, const struct opcua_type *declared, const struct opcua_variant *v)
{
    struct cursor c = cursor_of(v->elements);
    struct shape  shape = { .lengths = { v->count }, .rank = v->is_array };

    if (v->dimensions.len != 0 && read_shape(v->dimensions, &shape) != v->count)
        fail_decoding(d, "BadDecodingError");
    put_shaped(d, &c, type_of_elements(declared, v), true, &shape);
    (void)goes_on(d, &c);
}

/* The tag model scales and compares numbers, so they are not handed over as text. */
static bool decode_simple_scalar(const struct opcua_type *type, const struct opcua_variant *v, struct tag_value *out)
{
    struct cursor c = cursor_of(v->elements);
    enum tag_type number_type;
    uint32_t      ms;

    if (v->is_array)
        return false;
    if (type->siemens == SIEMENS_S5TIME && siemens_s5time_to_ms((uint16_t)read_le(&c, 2), &ms))
        *out = (struct tag_value){ .kind = TAG_VALUE_UINT, .natural = ms };
    else if (type->siemens != NOT_SIEMENS)
        return false;
    else if (opcua_number_type(type->builtin, &number_type))
        *out = read_number(&c, number_type);
    else if (type->builtin == OPCUA_STRING)
        *out = (struct tag_value){ .kind = TAG_VALUE_STRING, .text = opcua_read_string(&c) };
    else
        return false;
    return true;
}

const char *opcua_decode(struct opcua_decoder *decoder, const struct opcua_type *declared,
                         const struct opcua_variant *v, struct tag_value *out)
{
    const struct opcua_type *type = type_of_elements(declared, v);
    struct decoding          d = { .decoder = decoder, .out = &decoder->json };

    decoder->unknown_encoding = opcua_standard_id(0);
    if (decode_simple_scalar(type, v, out))
        return NULL;
    buffer_clear(d.out);
    put_variant(&d, type, v);
    if (!d.problem && type->siemens != NOT_SIEMENS && view_eq(buffer_view(d.out), VIEW("null")))
        return "invalid_time";
    if (!d.problem)
        *out = (struct tag_value){ .kind = TAG_VALUE_JSON, .text = buffer_view(d.out) };
    return d.problem;
}

enum tag_type opcua_decoded_type(const struct opcua_type *type, int32_t rank)
{
    int32_t       own_rank = type->siemens == SIEMENS_DT && type->builtin == OPCUA_BYTE; /* its eight bytes */
    enum tag_type number_type;

    if (own_rank ? rank > own_rank : rank >= 0)
        return TAG_COMPOUND;
    if (type->siemens == SIEMENS_DT || type->siemens == SIEMENS_DTL || type->builtin == OPCUA_DATE_TIME)
        return TAG_TIME;
    if (type->siemens != NOT_SIEMENS)
        return type->siemens == SIEMENS_S5TIME ? TAG_U32 : TAG_STRING;
    if (opcua_number_type(type->builtin, &number_type))
        return number_type;
    if (type->builtin == OPCUA_EXTENSION_OBJECT)
        return TAG_COMPOUND;
    return type->builtin < OPCUA_EXTENSION_OBJECT ? TAG_STRING : TAG_UNKNOWN;
}

bool opcua_decode_samples(const struct opcua_variant *v, struct buffer *doubles)
{
    struct cursor c = cursor_of(v->elements);
    enum tag_type type;

    if (!opcua_number_type(v->builtin, &type))
        return false;
    for (uint32_t i = 0; i < v->count; i++) {
        struct tag_value number = read_number(&c, type);
        double           sample;

        if (!tag_value_number(&number, &sample))
            return false;
        buffer_append(doubles, &sample, sizeof(sample));
    }
    return true;
}
