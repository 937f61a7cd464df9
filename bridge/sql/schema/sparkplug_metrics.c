/*
 * sparkplug_metrics.c - spb_decode() and spb_encode().
 *
 * A decoded metric has its value twice: in the typed field of the wire format, such as int_value, as in EMQX; and in `value`, where
 * an integer has its sign. Bytes are base64 in both. So it is with the members and parameters of templates, the cells of data sets,
 * and properties.
 */
#include <math.h>

#include "bridge/sql/schema/schema.h"
#include "bridge/sql/schema/sparkplug_birth.h"
#include "bridge/sql/schema/sparkplug_integer.h"
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/base64.h"

enum { FIRST_ARRAY_TYPE = 22, LAST_ARRAY_TYPE = 34 };

constexpr unsigned MAX_DEPTH = 64;

/* clang-format off: a table */
/* The field of each data type (tck-id-payloads-metric-datatype-value). */
static const char *const fields[] = {
    [1] = "int_value",      [2] = "int_value",     [3] = "int_value",    [4] = "long_value",      [5] = "int_value",
    [6] = "int_value",      [7] = "int_value",     [8] = "long_value",   [9] = "float_value",     [10] = "double_value",
    [11] = "boolean_value", [12] = "string_value", [13] = "long_value",  [14] = "string_value",   [15] = "string_value",
    [16] = "dataset_value", [17] = "bytes_value",  [18] = "bytes_value", [19] = "template_value",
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

/* ---- where values are ---- */

/* A map in a payload, and the way to it. */
struct place {
    const struct place *outer; /* NULL: it is the payload */
    struct view         key;   /* in the outer map */
    size_t              position; /* in the list with that key */
    struct value       *map;
    unsigned            depth;
};

struct walk {
    struct eval *eval;
    /* For each metric, parameter, property and cell, before and after its parts. With `copies`, before() replaces the map. */
    bool (*before)(struct walk *w, const struct place *p);
    bool (*after)(struct walk *w, const struct place *p);
    bool copies; /* others may see the payload, so it is not changed in place */
};

static bool is_top_metric(const struct place *p)
{
    return p->outer && !p->outer->outer && view_eq(p->key, VIEW("metrics"));
}

static bool holds_value(const struct place *p)
{
    return view_eq(p->key, VIEW("metrics")) || view_eq(p->key, VIEW("parameters")) || view_eq(p->key, VIEW("values")) ||
           view_eq(p->key, VIEW("elements"));
}

static bool copy_container(struct eval *e, struct value *v)
{
    struct value old = *v;

    if (old.type == VALUE_LIST ? !new_list(e, old.count, v) : !new_map(e, old.count, v))
        return false;
    v->count = old.count;
    if (old.count > 0)
        memcpy(v->items, old.items, old.count * (old.type == VALUE_LIST ? sizeof(*v->items) : sizeof(*v->members)));
    return true;
}

static bool walk_map(struct walk *w, const struct place *p);

static bool walk_member(struct walk *w, const struct place *outer, struct member *m)
{
    if (m->value.type != VALUE_LIST)
        return m->value.type != VALUE_MAP || walk_map(w, &(struct place){ outer, m->key, 0, &m->value, outer->depth + 1 });
    if (w->copies && !copy_container(w->eval, &m->value))
        return false;
    for (size_t i = 0; i < m->value.count; i++) {
        struct place p = { outer, m->key, i, &m->value.items[i], outer->depth + 1 };

        if (p.map->type == VALUE_MAP && !walk_map(w, &p))
            return false;
    }
    return true;
}

static bool walk_map(struct walk *w, const struct place *p)
{
    bool has_value = holds_value(p);

    assert(p->map->type == VALUE_MAP);
    if (p->depth > MAX_DEPTH)
        return eval_fail(w->eval, "a Sparkplug payload is nested too deeply");
    if (has_value ? !w->before(w, p) : w->copies && !copy_container(w->eval, p->map))
        return false;
    for (size_t i = 0; i < p->map->count; i++) {
        if (!walk_member(w, p, &p->map->members[i]))
            return false;
    }
    return !has_value || !w->after || w->after(w, p);
}

/* ---- types ---- */

/* A cell has the type of its column. */
static const struct value *find_datatype(const struct place *p)
{
    const struct value *types;

    if (!view_eq(p->key, VIEW("elements")))
        return map_find(p->map, view_eq(p->key, VIEW("metrics")) ? VIEW("datatype") : VIEW("type"));
    types = p->outer->outer ? map_find(p->outer->outer->map, VIEW("types")) : nullptr;
    return types && types->type == VALUE_LIST && p->position < types->count ? &types->items[p->position] : nullptr;
}

/* The row of `fields`, or 0. Arrays travel as bytes. */
static uint8_t datatype_of(const struct place *p)
{
    const struct value *type = find_datatype(p);
    int64_t             number = type && type->type == VALUE_INT ? type->number : 0;

    if (number >= FIRST_ARRAY_TYPE && number <= LAST_ARRAY_TYPE)
        return 17;
    return number > 0 && number < (int64_t)ARRAY_LEN(fields) ? (uint8_t)number : 0;
}

static struct member *typed_field(const struct value *metric)
{
    for (size_t i = 0; i < metric->count; i++) {
        for (size_t type = 1; type < ARRAY_LEN(fields); type++) {
            if (view_eq_str(metric->members[i].key, fields[type]))
                return &metric->members[i];
        }
    }
    return NULL;
}

/* 0: the field has no integers. */
static unsigned bits_of_field(struct view field)
{
    return view_eq(field, VIEW("int_value")) ? 32 : view_eq(field, VIEW("long_value")) ? 64 : 0;
}

/* *out is the value of the field, in which a signed integer travels as its bits. */
static enum sparkplug_fit read_field(uint8_t datatype, const struct member *typed, struct value *out)
{
    struct sparkplug_integer n;
    uint64_t                 wire;

    *out = typed->value;
    if (!bits_of_field(typed->key) || !integer_to_unsigned(out, &wire))
        return SPARKPLUG_FITS;
    n = sparkplug_integer_read(datatype, bits_of_field(typed->key), wire);
    if (n.is_negative)
        *out = value_int((int64_t)n.bits);
    return n.fit == SPARKPLUG_SIGN_UNKNOWN && datatype ? SPARKPLUG_FITS : n.fit;
}

static bool refuse_number(struct eval *e, const struct place *p, const struct value *number)
{
    const struct value *name = nullptr;
    struct view         digits, metric;

    for (const struct place *around = p; around && !name; around = around->outer)
        name = map_find(around->map, VIEW("name"));
    metric = name && name->type == VALUE_STRING ? name->string : VIEW("");
    return value_to_string(e, number, &digits) &&
           eval_fail(e, "%.*s does not fit the Sparkplug data type %u, in the metric \"%.*s\"",
                     (int)min_size(digits.len, 30), digits.p, datatype_of(p), (int)min_size(metric.len, 60), metric.p);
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

struct decoding {
    struct walk walk;
    struct view birth; /* its index */
    bool        lacks_birth;
};

static bool add_datatype(struct eval *e, struct value *metric, uint8_t datatype)
{
    struct value type = value_int(datatype);

    return datatype == 0 || map_find(metric, VIEW("datatype")) || map_with(e, metric, VIEW("datatype"), &type, metric);
}

/* A member lies in the template_value of a metric. */
static uint64_t key_of_metric(const struct place *p)
{
    return sparkplug_metric_key(p->outer->outer ? key_of_metric(p->outer->outer) : 0, p->map);
}

static bool is_member(const struct place *p)
{
    return view_eq(p->key, VIEW("metrics")) && view_eq(p->outer->key, VIEW("template_value")) &&
           (is_top_metric(p->outer->outer) || is_member(p->outer->outer));
}

/* Adds the name and the data type from the birth of the message's node or device. */
static bool apply_birth(struct walk *w, const struct place *p)
{
    struct view             birth = CONTAINER_OF(w, struct decoding, walk)->birth;
    struct sparkplug_metric known;
    struct value            name;
    char                   *text;

    if (is_member(p))
        return add_datatype(w->eval, p->map, sparkplug_index_member_type(birth, key_of_metric(p)));
    if (!is_top_metric(p) || !sparkplug_index_find(birth, p->map, &known))
        return true;
    text = new_string(w->eval, known.name.len, &name);
    if (!text)
        return false;
    memcpy(text, known.name.p, known.name.len);
    return map_with(w->eval, p->map, VIEW("name"), &name, p->map) && add_datatype(w->eval, p->map, known.datatype);
}

static bool keep_buffer(struct eval *e, const struct buffer *b, struct value *out)
{
    char *text = new_string(e, buffer_len(b), out);

    if (text && buffer_len(b) > 0)
        memcpy(text, buffer_view(b).p, buffer_len(b));
    return text != NULL;
}

static bool convert_to_base64(struct eval *e, struct value *bytes)
{
    struct buffer text = { 0 };
    bool          is_kept;

    base64_write(bytes->string, &text);
    is_kept = keep_buffer(e, &text, bytes);
    buffer_fini(&text);
    return is_kept;
}

/* What only the birth could have told is null. A template in a template has no `value`, or each level would double the size. */
static bool add_value(struct walk *w, const struct place *p)
{
    struct decoding    *d = CONTAINER_OF(w, struct decoding, walk);
    struct eval        *e = w->eval;
    struct member      *typed = typed_field(p->map);
    const struct value *is_null = map_find(p->map, VIEW("is_null"));
    struct value        value = { .type = VALUE_NULL };
    enum sparkplug_fit  fit;

    if (is_null && is_null->truth)
        return map_with(e, p->map, VIEW("value"), &value, p->map);
    if (!typed || (typed->value.type == VALUE_MAP && !is_top_metric(p)))
        return true;
    if (view_eq(typed->key, VIEW("bytes_value")) && !convert_to_base64(e, &typed->value))
        return false;
    fit = read_field(datatype_of(p), typed, &value);
    if (fit == SPARKPLUG_OUT_OF_RANGE && e->is_strict)
        return refuse_number(e, p, &value);
    if (fit == SPARKPLUG_SIGN_UNKNOWN) {
        value = (struct value){ .type = VALUE_NULL };
        d->lacks_birth |= view_eq(p->key, VIEW("metrics"));
    }
    return map_with(e, p->map, VIEW("value"), &value, p->map);
}

static bool complete_metric(struct walk *w, const struct place *p)
{
    const struct value *value;

    if (!is_top_metric(p)) /* the copy with `value` must not make a large data set fail; the first map has counted */
        w->eval->allowed += (p->map->count + 1) * sizeof(struct member);
    if (!add_value(w, p))
        return false;
    value = map_find(p->map, VIEW("value"));
    if (!is_top_metric(p) || map_find(p->map, VIEW("name")) ||
        !(map_find(p->map, VIEW("alias")) || (value && value->type == VALUE_NULL && typed_field(p->map))))
        return true;
    CONTAINER_OF(w, struct decoding, walk)->lacks_birth = true;
    return map_with(w->eval, p->map, VIEW("name"), &(struct value){ .type = VALUE_NULL }, p->map);
}

static bool decode(struct eval *e, struct view data, struct view message, struct value *out)
{
    struct decoding         d = { .walk = { .eval = e, .before = apply_birth, .after = complete_metric } };
    struct sparkplug_index *current = nullptr;
    struct view             topic;
    bool                    is_decoded;

    if (message.len > 0 ? !schema_decode(schema_find(VIEW("$sparkplug")), e, message, data, out)
                        : !sparkplug_read_payload(e, data, out))
        return false;
    if (!map_find(out, VIEW("metrics")))
        return true;
    if (!message_column(e, VIEW(SPARKPLUG_BIRTH_COLUMN), &d.birth) && message_column(e, VIEW("topic"), &topic)) {
        current = sparkplug_current_birth(topic);
        d.birth = sparkplug_index_bytes(current);
    }
    is_decoded = walk_map(&d.walk, &(struct place){ .map = out });
    sparkplug_index_unref(current);
    if (is_decoded && d.lacks_birth && report_unknown && message_column(e, VIEW("topic"), &topic))
        report_unknown(topic);
    return is_decoded;
}

bool sparkplug_decode_metrics(struct eval *e, const struct call *c, struct value *out)
{
    struct view data, message;

    return string_argument(e, c, 0, &data) && option_argument(e, c, 1, &message) && decode(e, data, message, out);
}

/* ---- encoding ---- */

struct encoding {
    struct walk  walk;
    struct value message; /* the rule's, decoded; undefined: it is no Sparkplug */
    bool         has_looked;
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

/* The same place in the rule's message, or NULL. A metric is found by its alias and name, beginning at its own position. */
static const struct value *find_original(struct encoding *x, const struct place *p, bool with_same_value)
{
    const struct value *outer = p->outer ? find_original(x, p->outer, false) : nullptr;
    const struct value *found = outer ? map_find(outer, p->key) : nullptr;
    struct eval        *e = x->walk.eval;
    bool                may_move = is_top_metric(p) || map_find(p->map, VIEW("name"));

    if (!found || found->type != VALUE_LIST)
        return p->outer ? found : &x->message;
    for (size_t i = 0; i < found->count && (i == 0 || may_move) && e->status == ST_OK; i++) {
        const struct value *original = &found->items[(p->position + i) % found->count];

        if (have_equal(e, original, p->map, VIEW("alias")) && have_equal(e, original, p->map, VIEW("name")) &&
            (!with_same_value || have_equal(e, original, p->map, VIEW("value"))))
            return original;
    }
    return nullptr;
}

static bool value_is_unchanged(struct encoding *x, const struct place *p)
{
    struct eval *e = x->walk.eval;
    struct view  payload;

    if (!x->has_looked && message_column(e, VIEW("payload"), &payload) && !decode(e, payload, VIEW(""), &x->message)) {
        x->message = (struct value){ .type = VALUE_UNDEFINED };
        (void)eval_recover(e);
    }
    x->has_looked = true;
    return find_original(x, p, true) != nullptr;
}

static struct view field_for(uint8_t datatype, const struct value *v)
{
    if (datatype)
        return view_of(fields[datatype]);
    if (v->type == VALUE_BOOL)
        return VIEW("boolean_value");
    if (v->type == VALUE_STRING)
        return VIEW("string_value");
    return v->type == VALUE_FLOAT && !value_is_long(v) ? VIEW("double_value") : VIEW("long_value");
}

/* Where `value` and the typed field differ, the rule has changed one of them, and that one counts. */
static bool takes_typed_field(struct encoding *x, const struct place *p, const struct member *typed)
{
    const struct value *value = map_find(p->map, VIEW("value"));
    struct value        as_value;

    (void)read_field(datatype_of(p), typed, &as_value);
    return !value || value_is_none(value) || are_equal(x->walk.eval, value, &as_value) || value_is_unchanged(x, p);
}

/* What is no number, or has a fraction, is left to the encoder of Protobuf. */
static bool fits_datatype(uint8_t datatype, const struct member *m, bool is_typed)
{
    struct sparkplug_integer n = { 0 };
    struct value             v = m->value;

    if (!value_is_number(&v))
        return true;
    if (view_eq(m->key, VIEW("float_value")))
        return isfinite((float)real_of(&v)) || !isfinite(real_of(&v));
    if (!bits_of_field(m->key))
        return true;
    if (is_typed && read_field(datatype, m, &v) == SPARKPLUG_OUT_OF_RANGE)
        return false;
    if (!value_is_integer(&v)) {
        if (!(fabs(v.real) < 0x1p53)) /* its last digits are lost */
            return false;
        v = value_int((int64_t)v.real);
    }
    if (!integer_to_unsigned(&v, &n.bits)) {
        if (value_is_long(&v))
            return false;
        n = (struct sparkplug_integer){ .bits = (uint64_t)v.number, .is_negative = true };
    }
    return sparkplug_integer_is_in_range(datatype, n);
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

/* Leaves only the typed field. EMQX does not compare that field with the data type, so its dialect checks only a `value`. */
static bool choose_field(struct walk *w, const struct place *p)
{
    struct eval         *e = w->eval;
    const struct value  *metric = p->map;
    const struct member *typed = typed_field(metric);
    bool                 is_typed = typed && takes_typed_field(CONTAINER_OF(w, struct encoding, walk), p, typed);
    uint8_t              datatype = datatype_of(p);
    struct value         out;

    if (e->status != ST_OK || !new_map(e, metric->count, &out))
        return false;
    for (size_t i = 0; i < metric->count; i++) {
        struct member m = metric->members[i];
        bool          is_value = view_eq(m.key, VIEW("value"));

        if ((is_typed ? is_value : &metric->members[i] == typed) || (m.value.type == VALUE_NULL && !is_value))
            continue;
        if (is_value && m.value.type == VALUE_NULL) {
            if (!map_find(metric, VIEW("is_null")))
                out.members[out.count++] = (struct member){ VIEW("is_null"), value_bool(true) };
            continue;
        }
        if (is_value)
            m.key = typed && !datatype ? typed->key : field_for(datatype, &m.value);
        if ((is_value || e->is_strict) && !fits_datatype(datatype, &m, is_typed))
            return refuse_number(e, p, &m.value);
        if (!to_wire(e, &m, is_typed))
            return false;
        out.members[out.count++] = m;
    }
    *p->map = out;
    return true;
}

bool sparkplug_encode_metrics(struct eval *e, const struct call *c, struct value *out)
{
    struct encoding x = { .walk = { .eval = e, .before = choose_field, .copies = true } };
    struct value    payload;
    struct view     message;

    if (!option_argument(e, c, 1, &message) || !value_from_json(e, &c->args[0], &payload))
        return false;
    if (map_find(&payload, VIEW("metrics")) && !walk_map(&x.walk, &(struct place){ .map = &payload }))
        return false;
    return schema_encode(schema_find(VIEW("$sparkplug")), e, message, &payload, out);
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
    struct place        p = { .outer = &(struct place){ .map = &typed }, .key = VIEW("metrics"), .map = &typed };
    struct decoding     d = { .walk.eval = e };
    bool                ok = datatype_of(&p) != 0 || map_with(e, metric, VIEW("datatype"), &type, &typed);
    const struct value *value = ok && add_value(&d.walk, &p) ? map_find(&typed, VIEW("value")) : NULL;

    text_begin(e);
    buffer_append_view(out, value && text_add_json(e, value) && text_keep(e, &text) ? text.string : VIEW("null"));
}
