/*
 * sparkplug_metrics.c - spb_decode() and spb_encode().
 *
 * A decoded metric has its value twice: in the typed field of the wire format, such as int_value, as in EMQX; and in `value`, where
 * an integer has its sign. Bytes are base64 in both.
 */
#include "bridge/sql/schema/schema.h"
#include "bridge/sql/schema/sparkplug_birth.h"
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/base64.h"

enum { FIRST_ARRAY_TYPE = 22, LAST_ARRAY_TYPE = 34 };

/* clang-format off: a table */
/* The field of each data type (tck-id-payloads-metric-datatype-value), and the width of the signed integers. */
static const struct { const char *field; unsigned signed_bits; } datatypes[] = {
    [1] = { "int_value", 8 },        [2] = { "int_value", 16 },      [3] = { "int_value", 32 },     [4] = { "long_value", 64 },
    [5] = { "int_value", 0 },        [6] = { "int_value", 0 },       [7] = { "int_value", 0 },      [8] = { "long_value", 0 },
    [9] = { "float_value", 0 },      [10] = { "double_value", 0 },   [11] = { "boolean_value", 0 }, [12] = { "string_value", 0 },
    [13] = { "long_value", 0 },      [14] = { "string_value", 0 },   [15] = { "string_value", 0 },  [16] = { "dataset_value", 0 },
    [17] = { "bytes_value", 0 },     [18] = { "bytes_value", 0 },    [19] = { "template_value", 0 },
};
/* clang-format on */

static sparkplug_source_fn  *births;
static sparkplug_unknown_fn *report_unknown;

void sparkplug_set_source(sparkplug_source_fn *source, sparkplug_unknown_fn *unknown)
{
    births = source;
    report_unknown = unknown;
}

struct sparkplug_index *sparkplug_current_birth(struct view topic)
{
    struct buffer           birth = { 0 };
    struct sparkplug_index *index = births && sparkplug_birth_topic(topic, &birth) ? births(buffer_view(&birth)) : NULL;

    buffer_fini(&birth);
    return index;
}

bool sparkplug_needs_births(const struct sql *s)
{
    for (const struct sql_node *n = s->newest; n; n = n->older) {
        if (n->function && (n->function->fn == sparkplug_decode_metrics || n->function->fn == sparkplug_encode_metrics))
            return true;
    }
    return false;
}

/* The row of `datatypes`, or 0. Arrays travel as bytes. */
static size_t datatype_of(const struct value *metric)
{
    const struct value *type = map_find(metric, VIEW("datatype"));
    int64_t             number = type && type->type == VALUE_INT ? type->number : 0;

    if (number >= FIRST_ARRAY_TYPE && number <= LAST_ARRAY_TYPE)
        return 17;
    return number > 0 && number < (int64_t)ARRAY_LEN(datatypes) ? (size_t)number : 0;
}

static struct member *typed_field(const struct value *metric)
{
    for (size_t i = 0; i < metric->count; i++) {
        for (size_t type = 1; type < ARRAY_LEN(datatypes); type++) {
            if (view_eq_str(metric->members[i].key, datatypes[type].field))
                return &metric->members[i];
        }
    }
    return NULL;
}

/* A signed integer travels as its bits. */
static struct value with_sign(const struct value *metric, struct value v)
{
    unsigned bits = datatypes[datatype_of(metric)].signed_bits;
    uint64_t raw;

    if (bits == 64 && integer_to_unsigned(&v, &raw))
        return value_int((int64_t)raw);
    if (v.type == VALUE_INT && bits > 0 && bits < 64)
        v.number = (int64_t)((uint64_t)v.number << (64 - bits)) >> (64 - bits);
    return v;
}

static struct value *metrics_of(const struct value *payload)
{
    struct value *metrics = map_find(payload, VIEW("metrics"));

    return metrics && metrics->type == VALUE_LIST ? metrics : NULL;
}

/* A column of the message itself, which no selected field hides. */
static bool message_column(struct eval *e, struct view name, struct view *out)
{
    struct sql_input *in = run_of(e)->in;
    struct value      v;

    if (!in->column(e, in->source, name, &v) || v.type != VALUE_STRING)
        return false;
    *out = v.string;
    return true;
}

/* ---- decoding ---- */

/* Eclipse Tahu puts the real payload into `body`. Its first bytes tell GZIP from DEFLATE, which has zlib's header. */
bool sparkplug_read_payload(struct eval *e, struct view data, struct value *out)
{
    const struct schema *schema = schema_find(VIEW("$sparkplug"));
    const struct value  *uuid;
    struct value        *body, expanded;

    if (!schema_decode(schema, e, VIEW(""), data, out))
        return false;
    uuid = map_find(out, VIEW("uuid"));
    body = map_find(out, VIEW("body"));
    if (!uuid || !body || !view_eq(uuid->string, VIEW("SPBV1.0_COMPRESSED")))
        return true;
    if (!function_find_in(sql_codec_functions,
                          view_starts_with(body->string, VIEW("\x1f\x8b")) ? VIEW("gunzip") : VIEW("zip_uncompress"))
             ->fn(e, &(struct call){ .args = body, .count = 1 }, &expanded))
        return e->status == ST_OK &&
               eval_fail(e, "the body of a compressed Sparkplug payload is neither GZIP nor DEFLATE");
    return schema_decode(schema, e, VIEW(""), expanded.string, out);
}

static bool describe_metric(struct eval *e, struct view index, struct value *metric)
{
    struct sparkplug_metric known;
    struct value            name, type, before = *metric;
    char                   *text;

    if (!sparkplug_index_find(index, metric, &known))
        return true;
    text = new_string(e, known.name.len, &name);
    if (!text)
        return false;
    memcpy(text, known.name.p, known.name.len);
    if (!map_with(e, &before, VIEW("name"), &name, metric))
        return false;
    before = *metric;
    type = value_int(known.datatype);
    return known.datatype == 0 || map_find(metric, VIEW("datatype")) ||
           map_with(e, &before, VIEW("datatype"), &type, metric);
}

/* Adds names and data types from the birth of the message's node or device. */
static bool apply_birth(struct eval *e, struct value *metrics)
{
    struct sparkplug_index *current = NULL;
    struct view             topic, index = VIEW("");

    if (!message_column(e, VIEW(SPARKPLUG_BIRTH_COLUMN), &index) && message_column(e, VIEW("topic"), &topic)) {
        current = sparkplug_current_birth(topic);
        index = sparkplug_index_bytes(current);
    }
    for (size_t i = 0; index.len > 0 && i < metrics->count && describe_metric(e, index, &metrics->items[i]); i++)
        ;
    sparkplug_index_unref(current);
    return e->status == ST_OK;
}

static bool keep_buffer(struct eval *e, const struct buffer *b, struct value *out)
{
    char *text = new_string(e, buffer_len(b), out);

    if (text && buffer_len(b) > 0)
        memcpy(text, buffer_view(b).p, buffer_len(b));
    return text != NULL;
}

/* Without its data type, an integer with the highest bit may be negative or large. */
static bool has_unknown_sign(const struct value *metric, const struct member *typed)
{
    if (datatype_of(metric) != 0)
        return false;
    if (view_eq(typed->key, VIEW("int_value")))
        return typed->value.type == VALUE_INT && typed->value.number > INT32_MAX;
    return view_eq(typed->key, VIEW("long_value")) && value_is_long(&typed->value);
}

static bool add_value(struct eval *e, struct value *metric)
{
    struct member      *typed = typed_field(metric);
    const struct value *is_null = map_find(metric, VIEW("is_null"));
    struct value        value, before = *metric;

    if ((is_null && is_null->truth) || (typed && has_unknown_sign(metric, typed)))
        return map_with(e, &before, VIEW("value"), &(struct value){ .type = VALUE_NULL }, metric);
    if (!typed)
        return true;
    if (view_eq(typed->key, VIEW("bytes_value"))) {
        struct buffer text = { 0 };
        bool          is_kept;

        base64_write(typed->value.string, &text);
        is_kept = keep_buffer(e, &text, &typed->value);
        buffer_fini(&text);
        if (!is_kept)
            return false;
    }
    value = with_sign(metric, typed->value);
    return map_with(e, &before, VIEW("value"), &value, metric);
}

static bool lacks_birth(const struct value *metric)
{
    const struct value *value = map_find(metric, VIEW("value"));

    return (map_find(metric, VIEW("alias")) && !map_find(metric, VIEW("name"))) ||
           (value && value->type == VALUE_NULL && typed_field(metric) && has_unknown_sign(metric, typed_field(metric)));
}

/* What only the birth could have told is null. */
static bool mark_unknown_metrics(struct eval *e, struct value *metrics)
{
    static const struct value null = { .type = VALUE_NULL };
    bool                      has_unknown = false;
    struct view               topic;

    for (size_t i = 0; i < metrics->count; i++) {
        struct value *metric = &metrics->items[i];

        if (!lacks_birth(metric))
            continue;
        has_unknown = true;
        if (!map_find(metric, VIEW("name")) && !map_with(e, metric, VIEW("name"), &null, metric))
            return false;
    }
    if (has_unknown && report_unknown && message_column(e, VIEW("topic"), &topic))
        report_unknown(topic);
    return true;
}

static bool decode(struct eval *e, struct view data, struct view message, struct value *out)
{
    struct value *metrics;

    if (message.len > 0 ? !schema_decode(schema_find(VIEW("$sparkplug")), e, message, data, out)
                        : !sparkplug_read_payload(e, data, out))
        return false;
    metrics = metrics_of(out);
    if (!metrics)
        return true;
    if (!apply_birth(e, metrics))
        return false;
    for (size_t i = 0; i < metrics->count; i++) {
        if (!add_value(e, &metrics->items[i]))
            return false;
    }
    return mark_unknown_metrics(e, metrics);
}

bool sparkplug_decode_metrics(struct eval *e, const struct call *c, struct value *out)
{
    struct view data, message;

    return string_argument(e, c, 0, &data) && option_argument(e, c, 1, &message) && decode(e, data, message, out);
}

/* ---- encoding ---- */

struct encoding {
    struct eval        *eval;
    const struct value *originals; /* the metrics of the rule's message; NULL: it has none */
    bool                has_looked;
    struct value        message;
};

/* A missing member equals only a missing member. */
static bool are_equal(struct eval *e, const struct value *a, const struct value *b)
{
    struct view left, right;

    if (!a || !b)
        return a == b;
    if (a->type == VALUE_FLOAT || b->type == VALUE_FLOAT)
        return value_is_number(a) && value_is_number(b) && real_of(a) == real_of(b);
    return value_to_string(e, a, &left) && value_to_string(e, b, &right) && view_eq(left, right);
}

static bool have_equal(struct eval *e, const struct value *a, const struct value *b, struct view key)
{
    return are_equal(e, map_find(a, key), map_find(b, key));
}

/* The rule's message has this metric with this `value`. The search begins at the metric's own position. */
static bool value_is_unchanged(struct encoding *x, const struct value *metric, size_t position)
{
    struct eval *e = x->eval;
    struct view  payload;

    if (!x->has_looked && message_column(e, VIEW("payload"), &payload)) {
        if (decode(e, payload, VIEW(""), &x->message))
            x->originals = metrics_of(&x->message);
        else
            (void)eval_recover(e);
    }
    x->has_looked = true;
    for (size_t i = 0; x->originals && i < x->originals->count && e->status == ST_OK; i++) {
        const struct value *original = &x->originals->items[(position + i) % x->originals->count];

        if (have_equal(e, original, metric, VIEW("alias")) && have_equal(e, original, metric, VIEW("name")) &&
            have_equal(e, original, metric, VIEW("value")))
            return true;
    }
    return false;
}

static struct view field_for(const struct value *metric, const struct value *v)
{
    size_t type = datatype_of(metric);

    if (type)
        return view_of(datatypes[type].field);
    if (v->type == VALUE_BOOL)
        return VIEW("boolean_value");
    if (v->type == VALUE_STRING)
        return VIEW("string_value");
    return v->type == VALUE_FLOAT && !value_is_long(v) ? VIEW("double_value") : VIEW("long_value");
}

/* Where `value` and the typed field differ, the rule has changed one of them, and that one counts. */
static bool takes_typed_field(struct encoding *x, const struct value *metric, const struct member *typed,
                              size_t position)
{
    const struct value *value = map_find(metric, VIEW("value"));
    struct value        as_value = with_sign(metric, typed->value);

    return !value || value_is_none(value) || are_equal(x->eval, value, &as_value) ||
           value_is_unchanged(x, metric, position);
}

/* A `value` that is not base64 is taken as the bytes themselves. */
static bool read_bytes_value(struct eval *e, struct value *v, bool must_be_base64)
{
    struct buffer bytes = { 0 };
    bool          ok = true;

    if (base64_read(v->string, &bytes))
        ok = keep_buffer(e, &bytes, v);
    else if (must_be_base64)
        ok = eval_fail(e, "bytes_value is not base64");
    buffer_fini(&bytes);
    return ok;
}

static bool to_wire(struct eval *e, struct member *m, bool is_typed)
{
    if (m->value.type == VALUE_INT && m->value.number < 0 && m->value.number >= INT32_MIN &&
        view_eq(m->key, VIEW("int_value")))
        m->value.number &= UINT32_MAX;
    if (m->value.type == VALUE_INT && view_eq(m->key, VIEW("long_value")))
        return integer_of_unsigned(e, (uint64_t)m->value.number, &m->value);
    if (m->value.type == VALUE_STRING && view_eq(m->key, VIEW("bytes_value")))
        return read_bytes_value(e, &m->value, is_typed);
    return true;
}

static bool encode_metric(struct encoding *x, const struct value *metric, size_t position, struct value *out)
{
    const struct member *typed;
    bool                 is_typed;

    if (metric->type != VALUE_MAP)
        return eval_fail(x->eval, "a metric is a map");
    typed = typed_field(metric);
    is_typed = typed && takes_typed_field(x, metric, typed, position);
    if (x->eval->status != ST_OK || !new_map(x->eval, metric->count, out))
        return false;
    for (size_t i = 0; i < metric->count; i++) {
        struct member m = metric->members[i];
        bool          is_value = view_eq(m.key, VIEW("value"));

        if ((is_typed ? is_value : &metric->members[i] == typed) || (m.value.type == VALUE_NULL && !is_value))
            continue;
        if (is_value && m.value.type == VALUE_NULL) {
            if (!map_find(metric, VIEW("is_null")))
                out->members[out->count++] = (struct member){ VIEW("is_null"), value_bool(true) };
            continue;
        }
        if (is_value)
            m.key = typed && !datatype_of(metric) ? typed->key : field_for(metric, &m.value);
        if (!to_wire(x->eval, &m, is_typed))
            return false;
        out->members[out->count++] = m;
    }
    return true;
}

bool sparkplug_encode_metrics(struct eval *e, const struct call *c, struct value *out)
{
    struct encoding     x = { .eval = e };
    struct value        payload, wire, list;
    const struct value *metrics;
    struct view         message;

    if (!option_argument(e, c, 1, &message) || !value_from_json(e, &c->args[0], &payload))
        return false;
    metrics = metrics_of(&payload);
    wire = payload;
    if (metrics) {
        if (!new_list(e, metrics->count, &list))
            return false;
        for (size_t i = 0; i < metrics->count; i++) {
            if (!encode_metric(&x, &metrics->items[i], i, &list.items[i]))
                return false;
        }
        if (!map_with(e, &payload, VIEW("metrics"), &list, &wire))
            return false;
    }
    return schema_encode(schema_find(VIEW("$sparkplug")), e, message, &wire, out);
}

/* ---- for the edge node ---- */

bool sparkplug_write_payload(struct view json, struct buffer *out, char *error, size_t error_size)
{
    struct value text = value_string(json), bytes;
    struct eval  e;
    bool         is_encoded;

    eval_begin(&e, error, error_size);
    e.allowed = SIZE_MAX / 2; /* the number of tags bounds it */
    is_encoded = sparkplug_encode_metrics(&e, &(struct call){ .args = &text, .count = 1 }, &bytes);
    if (is_encoded)
        buffer_append_view(out, bytes.string);
    eval_end(&e);
    return is_encoded;
}

void sparkplug_write_value(struct eval *e, const struct value *metric, uint8_t datatype, struct buffer *out)
{
    struct value        typed = *metric, type = value_int(datatype), text;
    bool                ok = datatype_of(metric) != 0 || map_with(e, metric, VIEW("datatype"), &type, &typed);
    const struct value *value = ok && add_value(e, &typed) ? map_find(&typed, VIEW("value")) : NULL;

    text_begin(e);
    buffer_append_view(out, value && text_add_json(e, value) && text_keep(e, &text) ? text.string : VIEW("null"));
}
