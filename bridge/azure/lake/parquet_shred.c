/* parquet_shred.c - checks a record against the schema and splits it into cells with definition and repetition levels. */
#include <math.h>

#include "bridge/azure/lake/parquet_schema.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/integer.h"
#include "broker/lib/expr/json_text.h"

#define INT64_LIMIT 0x1p63
#define EXACT_LIMIT 0x1p53    /* from here on a double may be a rounded integer */

struct shredder {
    const struct parquet_node *nodes;
    struct eval               *eval;
    struct parquet_row        *row;
};

static bool mismatch(struct shredder *s, const struct parquet_node *n, const struct value *v, const char *expected)
{
    static const char *const found[] = {
        [VALUE_UNDEFINED] = "missing", [VALUE_NULL] = "null",     [VALUE_BOOL] = "a boolean",
        [VALUE_INT] = "an integer",    [VALUE_FLOAT] = "a float", [VALUE_STRING] = "a string",
        [VALUE_LIST] = "an array",     [VALUE_MAP] = "an object",
    };

    return eval_fail(s->eval, "field %.*s is %s, but the Parquet schema requires %s", VIEW_ARG(n->field),
                     found[value_is_long(v) ? VALUE_INT : v->type], expected);
}

static struct parquet_cell *add_cell(struct shredder *s, size_t node, uint8_t definition, uint8_t repetition)
{
    struct parquet_row *row = s->row;

    if (row->count == row->capacity) {
        row->capacity = max_size(64, 2 * row->capacity);
        row->cells = mem_realloc(row->cells, row->capacity * sizeof(*row->cells));
    }
    row->cells[row->count] =
        (struct parquet_cell){ .node = (uint16_t)node, .definition_level = definition, .repetition_level = repetition };
    return &row->cells[row->count++];
}

/* Every column below a null or an empty collection gets one entry. */
static void add_nulls(struct shredder *s, size_t node, uint8_t definition, uint8_t repetition)
{
    for (size_t i = node; i < s->nodes[node].end; i++) {
        if (parquet_is_column(&s->nodes[i]))
            (void)add_cell(s, i, definition, repetition);
    }
}

/* ---- values ---- */

static bool to_integer(const struct value *v, int64_t min, int64_t max, int64_t *out)
{
    if (v->type == VALUE_INT)
        *out = v->number;
    else if (v->type == VALUE_FLOAT && fabs(v->real) < EXACT_LIMIT && v->real == trunc(v->real))
        *out = (int64_t)v->real;
    else
        return false;
    return *out >= min && *out <= max;
}

/* An integer must keep its digits. */
static bool to_real(const struct value *v, bool is_float, double *out)
{
    if (v->type == VALUE_INT) {
        *out = is_float ? (double)(float)v->number : (double)v->number;
        return *out < INT64_LIMIT && (int64_t)*out == v->number;
    }
    if (v->type != VALUE_FLOAT || value_is_long(v) || (is_float && isfinite(v->real) && isinf((float)v->real)))
        return false;
    *out = is_float ? (double)(float)v->real : v->real;
    return true;
}

static bool is_symbol(const json_t *symbols, struct view text)
{
    for (size_t i = 0; i < json_array_size(symbols); i++) {
        if (view_eq(json_string_view(json_array_get(symbols, i)), text))
            return true;
    }
    return false;
}

/* Other values than strings are stored as their JSON. */
static bool to_bytes(struct shredder *s, const struct parquet_node *n, const struct value *v, struct view *out)
{
    struct value text = *v;

    if ((n->kind == PARQUET_STRING || v->type != VALUE_STRING) && !file_value_is_text(s->eval, n->field, v))
        return false;
    if (v->type != VALUE_STRING) {
        text_begin(s->eval);
        if (!text_add_json(s->eval, v) || !text_keep(s->eval, &text))
            return false;
    }
    *out = text.string;
    if (n->symbols && !is_symbol(n->symbols, *out))
        return mismatch(s, n, v, "one of the enum's symbols");
    return n->fixed_size == 0 || out->len == n->fixed_size || mismatch(s, n, v, "another length");
}

/* One time beyond these years, as from a wrong unit, makes readers fail for the whole file. */
static bool to_time(const struct value *v, int64_t units_per_day, int64_t *out)
{
    enum { FIRST_DAY_OF_YEAR_1 = -719162, FIRST_DAY_OF_YEAR_10000 = 2932897 };

    return to_integer(v, FIRST_DAY_OF_YEAR_1 * units_per_day, FIRST_DAY_OF_YEAR_10000 * units_per_day - 1, out);
}

static bool convert(struct shredder *s, const struct parquet_node *n, const struct value *v, struct parquet_cell *cell)
{
    switch (n->kind) {
    case PARQUET_BOOLEAN:
        cell->number = v->type == VALUE_BOOL && v->truth;
        return v->type == VALUE_BOOL || mismatch(s, n, v, "a boolean");
    case PARQUET_INT: return to_integer(v, INT32_MIN, INT32_MAX, &cell->number) || mismatch(s, n, v, "a 32-bit integer");
    case PARQUET_LONG: return to_integer(v, INT64_MIN, INT64_MAX, &cell->number) || mismatch(s, n, v, "a 64-bit integer");
    case PARQUET_DATE:
        return to_time(v, 1, &cell->number) || mismatch(s, n, v, "a date in days within the years 1 to 9999");
    case PARQUET_TIMESTAMP_MILLIS:
        return to_time(v, INT64_C(86400000), &cell->number) ||
               mismatch(s, n, v, "a timestamp in milliseconds within the years 1 to 9999");
    case PARQUET_TIMESTAMP_MICROS:
        return to_time(v, INT64_C(86400000000), &cell->number) ||
               mismatch(s, n, v, "a timestamp in microseconds within the years 1 to 9999");
    case PARQUET_FLOAT: return to_real(v, true, &cell->real) || mismatch(s, n, v, "a number that fits a float");
    case PARQUET_DOUBLE: return to_real(v, false, &cell->real) || mismatch(s, n, v, "a number that fits a double");
    default: return to_bytes(s, n, v, &cell->bytes);
    }
}

/* ---- groups ---- */

static bool shred_value(struct shredder *s, size_t node, const struct value *v, uint8_t repetition);

static bool shred_record(struct shredder *s, size_t node, const struct value *v, uint8_t repetition)
{
    size_t position = 0;

    if (v->type != VALUE_MAP)
        return mismatch(s, &s->nodes[node], v, "an object");
    for (size_t child = node + 1; child < s->nodes[node].end; child = s->nodes[child].end) {
        const struct value *field = file_record_field(v, s->nodes[child].name, position);

        if (field)    /* the record may have members that the schema lacks */
            position = (size_t)(CONTAINER_OF(field, const struct member, value) - v->members) + 1;
        if (!field || field->type == VALUE_UNDEFINED)
            field = &s->nodes[child].fallback;
        if (!shred_value(s, child, field, repetition))
            return false;
    }
    return true;
}

static bool shred_collection(struct shredder *s, size_t node, const struct value *v, uint8_t repetition)
{
    const struct parquet_node *n = &s->nodes[node];
    bool                       is_map = n->kind == PARQUET_MAP, ok = true;

    if (v->type != (is_map ? VALUE_MAP : VALUE_LIST))
        return mismatch(s, n, v, is_map ? "an object" : "an array");
    if (v->count == 0)
        add_nulls(s, node, n->definition_level, repetition);
    for (size_t i = 0; ok && i < v->count; i++) {
        if (is_map) {
            struct value key = value_string(v->members[i].key);

            ok = shred_value(s, node + 2, &key, repetition) &&
                 shred_value(s, node + 3, &v->members[i].value, repetition);
        } else {
            ok = shred_value(s, node + 2, &v->items[i], repetition);
        }
        repetition = s->nodes[node + 1].repetition_level;
    }
    return ok;
}

static bool shred_value(struct shredder *s, size_t node, const struct value *v, uint8_t repetition)
{
    const struct parquet_node *n = &s->nodes[node];

    if (v->type == VALUE_UNDEFINED || v->type == VALUE_NULL) {
        if (n->repetition == PARQUET_REQUIRED)
            return mismatch(s, n, v, "a value");
        add_nulls(s, node, (uint8_t)(n->definition_level - 1), repetition);
        return true;
    }
    if (parquet_is_column(n))
        return convert(s, n, v, add_cell(s, node, n->definition_level, repetition));
    return n->kind == PARQUET_RECORD ? shred_record(s, node, v, repetition) : shred_collection(s, node, v, repetition);
}

bool parquet_shred(const struct parquet_schema *s, struct eval *e, const struct value *record, struct parquet_row *row)
{
    row->count = 0;
    return shred_record(&(struct shredder){ s->nodes, e, row }, 0, record, 0);
}
