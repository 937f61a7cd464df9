/* sql_fn_schema.c - functions of rules that read and write payloads by schemas, and those of Sparkplug B. */
#include "bridge/sql/schema/schema.h"
#include "bridge/sql/sql_parts.h"

static const struct schema *named_schema(struct eval *e, const struct call *c)
{
    const struct schema *s;
    struct view          name;

    if (!string_argument(e, c, 0, &name))
        return NULL;
    s = schema_find(name);
    if (!s)
        (void)eval_fail(e, "there is no schema \"%.*s\"", (int)min_size(name.len, 60), name.p);
    return s;
}

bool value_from_json(struct eval *e, const struct value *v, struct value *out)
{
    *out = *v;
    if (v->type != VALUE_STRING || json_read(e, v->string, out) == ST_OK)
        return true;
    *out = *v;
    return e->status == ST_OK;
}

/* schema_decode(name, data [, message type]) */
FN(schema_decode)
{
    const struct schema *s = named_schema(e, c);
    struct view          data, message;

    return s && string_argument(e, c, 1, &data) && option_argument(e, c, 2, &message) &&
           schema_decode(s, e, message, data, out);
}

FN(schema_encode)
{
    const struct schema *s = named_schema(e, c);
    struct view          message;
    struct value         v;

    return s && option_argument(e, c, 2, &message) && value_from_json(e, &c->args[1], &v) &&
           schema_encode(s, e, message, &v, out);
}

/* Data as text, or a value: whether it fits. */
FN(schema_check)
{
    const struct schema *s = named_schema(e, c);
    struct view          message;
    struct value         unused;
    bool                 ok;

    if (!s || !option_argument(e, c, 2, &message))
        return false;
    ok = c->args[1].type == VALUE_STRING ? schema_decode(s, e, message, c->args[1].string, &unused)
                                         : schema_encode(s, e, message, &c->args[1], &unused);
    return (ok || eval_recover(e)) && give_bool(ok, out);
}

/* ---- Sparkplug B ---- */

FN(sparkplug_decode)
{
    struct view data, message;

    return string_argument(e, c, 0, &data) && option_argument(e, c, 1, &message) &&
           schema_decode(schema_find(VIEW("$sparkplug")), e, message, data, out);
}

FN(sparkplug_encode)
{
    struct view  message;
    struct value v;

    return option_argument(e, c, 1, &message) && value_from_json(e, &c->args[0], &v) &&
           schema_encode(schema_find(VIEW("$sparkplug")), e, message, &v, out);
}

/* Which field has a metric's value, by its datatype: tck-id-payloads-metric-datatype-value. */
static const struct { const char *field; unsigned bits; } datatypes[] = {
    [1] = { "int_value", 8 },        [2] = { "int_value", 16 },      [3] = { "int_value", 32 },     [4] = { "long_value", 64 },
    [5] = { "int_value", 0 },        [6] = { "int_value", 0 },       [7] = { "int_value", 0 },      [8] = { "long_value", 0 },
    [9] = { "float_value", 0 },      [10] = { "double_value", 0 },   [11] = { "boolean_value", 0 }, [12] = { "string_value", 0 },
    [13] = { "long_value", 0 },      [14] = { "string_value", 0 },   [15] = { "string_value", 0 },  [16] = { "dataset_value", 0 },
    [17] = { "bytes_value", 0 },     [18] = { "bytes_value", 0 },    [19] = { "template_value", 0 },
};    /* bits: of signed integers, which lie there as if they had no sign */

static size_t datatype_of(const struct value *metric)
{
    const struct value *type = map_find(metric, VIEW("datatype"));

    return type && type->type == VALUE_INT && type->number > 0 && type->number < (int64_t)ARRAY_LEN(datatypes)
               ? (size_t)type->number
               : 0;
}

static bool is_value_field(struct view name)
{
    for (size_t i = 1; i < ARRAY_LEN(datatypes); i++)
        if (view_eq_str(name, datatypes[i].field))
            return true;
    return false;
}

/* A signed integer came as its bits, without a sign. */
static void take_sign(struct value *v, unsigned bits)
{
    uint64_t raw;

    if (bits == 64 && integer_to_unsigned(v, &raw))
        *v = value_int((int64_t)raw);
    else if (v->type == VALUE_INT && bits > 0 && bits < 64)
        v->number = (int64_t)((uint64_t)v->number << (64 - bits)) >> (64 - bits);
}

/* "int_value": 7 becomes "value": 7. */
static bool plain_metric(struct eval *e, const struct value *metric, struct value *out)
{
    unsigned bits = datatypes[datatype_of(metric)].bits;

    if (!new_map(e, metric->count, out))
        return false;
    for (size_t i = 0; i < metric->count; i++) {
        struct member m = metric->members[i];

        if (is_value_field(m.key)) {
            m.key = VIEW("value");
            take_sign(&m.value, bits);
        }
        out->members[out->count++] = m;
    }
    return true;
}

static struct view field_for(const struct value *metric, const struct value *v)
{
    size_t type = datatype_of(metric);

    if (type)
        return view_of(datatypes[type].field);
    return v->type == VALUE_BOOL     ? VIEW("boolean_value")
           : v->type == VALUE_STRING ? VIEW("string_value")
           : v->type == VALUE_FLOAT && !value_is_long(v) ? VIEW("double_value")
                                                         : VIEW("long_value");
}

/* ... and back. A negative integer goes as its bits. */
static bool wire_metric(struct eval *e, const struct value *metric, struct value *out)
{
    if (metric->type != VALUE_MAP || !new_map(e, metric->count, out))
        return e->status == ST_OK && eval_fail(e, "a metric is a map");
    for (size_t i = 0; i < metric->count; i++) {
        struct member m = metric->members[i];

        if (view_eq(m.key, VIEW("value"))) {
            m.key = field_for(metric, &m.value);
            if (m.value.type == VALUE_INT && m.value.number < 0 && view_eq(m.key, VIEW("int_value")))
                m.value.number &= UINT32_MAX;
            if (m.value.type == VALUE_INT && view_eq(m.key, VIEW("long_value")) &&
                !integer_of_unsigned(e, (uint64_t)m.value.number, &m.value))
                return false;
        }
        out->members[out->count++] = m;
    }
    return true;
}

typedef bool metric_fn(struct eval *e, const struct value *metric, struct value *out);

static bool each_metric(struct eval *e, const struct value *payload, metric_fn *change, struct value *out)
{
    const struct value *metrics = map_find(payload, VIEW("metrics"));
    struct value        changed;

    *out = *payload;
    if (!metrics || metrics->type != VALUE_LIST)
        return true;
    if (!new_list(e, metrics->count, &changed))
        return false;
    for (size_t i = 0; i < metrics->count; i++)
        if (!change(e, &metrics->items[i], &changed.items[i]))
            return false;
    return map_with(e, payload, VIEW("metrics"), &changed, out);
}

FN(spb_decode)
{
    struct value payload;

    return fn_sparkplug_decode(e, c, &payload) && each_metric(e, &payload, plain_metric, out);
}

FN(spb_encode)
{
    struct value payload, wire;

    return value_from_json(e, &c->args[0], &payload) && each_metric(e, &payload, wire_metric, &wire) &&
           schema_encode(schema_find(VIEW("$sparkplug")), e, VIEW(""), &wire, out);
}

/* clang-format off: one row a line */
const struct function sql_schema_functions[] = {
    { "schema_check",     2, 3, false, 0, fn_schema_check },
    { "schema_decode",    2, 3, false, 0, fn_schema_decode },
    { "schema_encode",    2, 3, false, 0, fn_schema_encode },
    { "sparkplug_decode", 1, 2, false, 0, fn_sparkplug_decode },
    { "sparkplug_encode", 1, 2, false, 0, fn_sparkplug_encode },
    { "spb_decode",       1, 1, false, 0, fn_spb_decode },
    { "spb_encode",       1, 1, false, 0, fn_spb_encode },
    { NULL, 0, 0, false, 0, NULL },
};
/* clang-format on */
