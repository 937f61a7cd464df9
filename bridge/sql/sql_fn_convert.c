/* sql_fn_convert.c - functions of rules from one type to another, and that ask for a type. */
#include <ctype.h>
#include <float.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/sql/sql_parts.h"

#define ANY 255

/* ---- text ---- */

/* Up to `decimals` places, without zeroes at the end but one: 21.5, 30.0. */
static struct view short_float(double d, int decimals, char *text, size_t size)
{
    int n = snprintf(text, size, "%.*f", decimals, d);

    if (n < 0 || (size_t)n >= size)
        return VIEW("");
    if (decimals > 0)
        while (text[n - 1] == '0' && text[n - 2] != '.')
            n--;
    return (struct view){ text, (size_t)n };
}

static bool give_text(struct eval *e, struct view text, struct value *out)
{
    text_begin(e);
    return text_add(e, text) && text_keep(e, out);
}

/* With an exponent where ten decimals are too few. A float thus never has 19 digits in a row, by which rules find large integers. */
static struct view small_float(double d, char *text, size_t size)
{
    struct view written = short_float(d, 10, text, size);

    text[written.len] = '\0';
    for (int decimals = 0; decimals < DBL_DECIMAL_DIG && strtod(text, nullptr) != d; decimals++)
        (void)snprintf(text, size, "%.*e", decimals, d);
    return view_of(text);
}

/* EMQX rounds a float to ten decimals. */
FN(str)
{
    const struct value *v = &c->args[0];
    char                text[400];

    if (v->type == VALUE_FLOAT && !value_is_long(v) && !e->is_strict)
        return give_text(e, short_float(v->real, 10, text, sizeof(text)), out);
    if (v->type == VALUE_FLOAT && fabs(v->real) < 0.01)
        return give_text(e, small_float(v->real, text, sizeof(text)), out);
    text_begin(e);
    return text_add_value(e, &c->args[0]) && text_keep(e, out);
}

FN(float2str)
{
    char    text[400];
    double  d;
    int64_t decimals;

    if (!number_argument(e, c, 0, &d) || !int_argument(e, c, 1, &decimals))
        return false;
    if (decimals < 0 || decimals > 50)
        return eval_wrong(e, "from 0 to 50 decimals");
    return give_text(e, short_float(d, (int)decimals, text, sizeof(text)), out);
}

static unsigned next_point(struct view *s)
{
    unsigned char first = (unsigned char)s->p[0];
    size_t        n = first < 0x80 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
    unsigned      point = first < 0x80 ? first : first & (0xffu >> (n + 1));

    n = min_size(n, s->len);
    for (size_t i = 1; i < n; i++)
        point = point << 6 | ((unsigned char)s->p[i] & 0x3f);
    *s = view_skip(*s, n);
    return point;
}

FN(str_utf16_le)
{
    struct value text;

    if (!fn_str(e, c, &text))
        return false;
    text_begin(e);
    while (text.string.len) {
        unsigned point = next_point(&text.string), units[2] = { point, 0 };
        size_t   n = 1;

        if (point >= 0x10000) {
            units[0] = 0xd800 | ((point - 0x10000) >> 10 & 0x3ff);
            units[1] = 0xdc00 | (point & 0x3ff);
            n = 2;
        }
        for (size_t i = 0; i < n; i++) {
            char bytes[2] = { (char)units[i], (char)(units[i] >> 8) };

            if (!text_add(e, (struct view){ bytes, 2 }))
                return false;
        }
    }
    return text_keep(e, out);
}

/* ---- booleans and numbers ---- */

FN(bool)
{
    const struct value *v = &c->args[0];

    if (v->type == VALUE_BOOL)
        return give_bool(v->truth, out);
    if (value_is_number(v) && (real_of(v) == 0 || real_of(v) == 1))
        return give_bool(real_of(v) == 1, out);
    if (v->type == VALUE_STRING && (view_eq(v->string, VIEW("true")) || view_eq(v->string, VIEW("false"))))
        return give_bool(v->string.p[0] == 't', out);
    return eval_wrong(e, "true or false");
}

FN(int)
{
    double d;

    *out = c->args[0];
    if (value_is_integer(out) || (out->type == VALUE_STRING && integer_read(number_text(e, c->args[0].string), out)))
        return true;
    if (out->type == VALUE_BOOL)
        return give_int(c->args[0].truth, out);
    if (!number_argument(e, c, 0, &d))
        return false;
    return fabs(d) < 9.2e18 ? give_int((int64_t)floor(d), out) : eval_fail(e, "a number that is too large");
}

FN(float)
{
    double  d;
    int64_t decimals;
    char    text[400];

    if (!number_argument(e, c, 0, &d))
        return false;
    if (c->count == 1)
        return give_float(d, out);
    if (!int_argument(e, c, 1, &decimals))
        return false;
    if (decimals < 0 || decimals > 50)
        return eval_wrong(e, "from 0 to 50 decimals");
    (void)snprintf(text, sizeof(text), "%.*f", (int)decimals, d);
    return give_float(strtod(text, NULL), out);
}

/* From JSON text, a map, or a list of [key, value] pairs. */
FN(map)
{
    const struct value *v = &c->args[0];

    if (v->type == VALUE_MAP) {
        *out = *v;
        return true;
    }
    if (v->type == VALUE_STRING)
        return (json_read_once(e, v->string, out) == ST_OK && out->type == VALUE_MAP) || eval_wrong(e, "a map");
    if (v->type != VALUE_LIST || !new_map(e, v->count, out))
        return eval_wrong(e, "a map");
    for (size_t i = 0; i < v->count; i++) {
        const struct value *pair = &v->items[i];

        if (pair->type != VALUE_LIST || pair->count != 2 || pair->items[0].type != VALUE_STRING)
            return eval_wrong(e, "a list of pairs");
        if (!map_with(e, out, pair->items[0].string, &pair->items[1], out))
            return false;
    }
    return true;
}

/* ---- hexadecimal ---- */

static bool hex_with(struct eval *e, struct view prefix, const struct call *c, struct value *out)
{
    struct view s;
    char        digits[3];

    if (!string_argument(e, c, 0, &s))
        return false;
    text_begin(e);
    if (!text_add(e, prefix))
        return false;
    for (size_t i = 0; i < s.len; i++) {
        (void)snprintf(digits, sizeof(digits), "%02X", (unsigned char)s.p[i]);
        if (!text_add(e, (struct view){ digits, 2 }))
            return false;
    }
    return text_keep(e, out);
}

FN(bin2hexstr)
{
    struct view prefix;

    return option_argument(e, c, 1, &prefix) && hex_with(e, prefix, c, out);
}

FN(sqlserver_bin2hexstr)
{
    return hex_with(e, VIEW("0x"), c, out);
}

FN(hexstr2bin)
{
    struct view  s, prefix;
    struct value rest;
    struct call  plain = { .args = &rest, .count = 1 };

    if (!string_argument(e, c, 0, &s) || !option_argument(e, c, 1, &prefix))
        return false;
    rest = value_string(view_starts_with(s, prefix) ? view_skip(s, prefix.len) : s);
    if (rest.string.len % 2) {    /* read as if a 0 stood in front */
        text_begin(e);
        if (!text_add(e, VIEW("0")) || !text_add(e, rest.string) || !text_keep(e, &rest))
            return false;
    }
    return function_find(VIEW("hexstr2bin"))->fn(e, &plain, out);
}

/* ---- which type ---- */

/* In EMQX, only a missing field counts as null. */
static bool is_absent(struct eval *e, const struct value *v)
{
    return v->type == VALUE_UNDEFINED || (v->type == VALUE_NULL && run_of(e)->has_nulls);
}

#define IS(name, expression)                                                                \
    FN(name)                                                                                \
    {                                                                                       \
        const struct value *v = &c->args[0];                                                \
                                             \
        return give_bool(expression, out);                                                  \
    }

IS(is_null, is_absent(e, v))
IS(is_not_null, !is_absent(e, v))
IS(is_null_var, value_is_none(v))
IS(is_not_null_var, !value_is_none(v))
IS(is_str, v->type == VALUE_STRING)
IS(is_bool, v->type == VALUE_BOOL)
IS(is_int, value_is_integer(v))
IS(is_float, v->type == VALUE_FLOAT && !value_is_long(v))
IS(is_num, v->type == VALUE_INT || v->type == VALUE_FLOAT)
IS(is_map, v->type == VALUE_MAP)
IS(is_array, v->type == VALUE_LIST)

/* As in EMQX, text that is a JSON object counts as that map. */
FN(is_empty)
{
    struct value v = c->args[0], decoded;

    if (v.type == VALUE_STRING && json_read_once(e, v.string, &decoded) == ST_OK && decoded.type == VALUE_MAP)
        v = decoded;
    if (v.type == VALUE_STRING)
        return e->status == ST_OK && give_bool(v.string.len == 0, out);
    return give_bool((v.type == VALUE_LIST || v.type == VALUE_MAP) && v.count == 0, out);
}

/* ---- nothing ---- */

FN(null)
{
    *out = (struct value){ .type = run_of(e)->has_nulls ? VALUE_NULL : VALUE_UNDEFINED };
    return true;
}

FN(nullif)
{
    const struct value *a = &c->args[0], *b = &c->args[1];

    *out = *a;
    return !(value_is_number(a) && value_is_number(b) ? real_of(a) == real_of(b) : value_same(a, b)) ||
           fn_null(e, c, out);
}

/* The first that is there; coalesce_ne() passes over empty text, too. */
static bool first_of(struct eval *e, const struct call *c, bool not_empty, struct value *out)
{
    bool                one_list = c->count == 1 && c->args[0].type == VALUE_LIST;
    const struct value *all = one_list ? c->args[0].items : c->args;
    size_t              count = one_list ? c->args[0].count : c->count;
    bool                has_null = false;    /* is_null() tells it from a missing value */

    for (size_t i = 0; i < count; i++) {
        has_null |= all[i].type == VALUE_NULL;
        if (is_absent(e, &all[i]) || (run_of(e)->is_standard && all[i].type == VALUE_NULL) ||
            (not_empty && all[i].type == VALUE_STRING && all[i].string.len == 0))
            continue;
        *out = all[i];
        return true;
    }
    *out = (struct value){ .type = VALUE_NULL };
    return has_null || fn_null(e, c, out);
}

FN(coalesce) { return first_of(e, c, false, out); }
FN(coalesce_ne) { return first_of(e, c, true, out); }

/* clang-format off: one row a line */
const struct function sql_convert_functions[] = {
    { "bin2hexstr",           1,   2, false, 0, fn_bin2hexstr },
    { "bool",                 1,   1, false, 0, fn_bool },
    { "coalesce",             1, ANY, false, 0, fn_coalesce },
    { "coalesce_ne",          1, ANY, false, 0, fn_coalesce_ne },
    { "float",                1,   2, false, 0, fn_float },
    { "float2str",            2,   2, false, 0, fn_float2str },
    { "hexstr2bin",           1,   2, false, 0, fn_hexstr2bin },
    { "int",                  1,   1, false, 0, fn_int },
    { "is_array",             1,   1, false, 0, fn_is_array },
    { "is_bool",              1,   1, false, 0, fn_is_bool },
    { "is_empty",             1,   1, false, 0, fn_is_empty },
    { "is_float",             1,   1, false, 0, fn_is_float },
    { "is_int",               1,   1, false, 0, fn_is_int },
    { "is_map",               1,   1, false, 0, fn_is_map },
    { "is_not_null",          1,   1, false, 0, fn_is_not_null },
    { "is_not_null_var",      1,   1, false, 0, fn_is_not_null_var },
    { "is_null",              1,   1, false, 0, fn_is_null },
    { "is_null_var",          1,   1, false, 0, fn_is_null_var },
    { "is_num",               1,   1, false, 0, fn_is_num },
    { "is_str",               1,   1, false, 0, fn_is_str },
    { "map",                  1,   1, false, 0, fn_map },
    { "null",                 0,   0, false, 0, fn_null },
    { "nullif",               2,   2, false, 0, fn_nullif },
    { "sqlserver_bin2hexstr", 1,   1, false, 0, fn_sqlserver_bin2hexstr },
    { "str",                  1,   1, false, 0, fn_str },
    { "str_utf16_le",         1,   1, false, 0, fn_str_utf16_le },
    { "str_utf8",             1,   1, false, 0, fn_str },
    { NULL, 0, 0, false, 0, NULL },
};
/* clang-format on */
