/*
 * expression_arguments.c - what the functions of expressions are given.
 *
 * An argument that should be text may be a number or a boolean; one that
 * should be a number may be text that reads as one. What is undefined, or a
 * list, fits neither.
 */
#include <ctype.h>
#include <math.h>
#include <stdlib.h>

#include "broker/lib/base/text_file.h"
#include "broker/lib/expr/expression.h"
#include "broker/lib/expr/integer.h"

bool eval_wrong(struct eval *e, const char *expected)
{
    return eval_fail(e, "an argument is not %s", expected);
}

bool value_to_string(struct eval *e, const struct value *v, struct view *out)
{
    struct value kept;

    if (v->type == VALUE_STRING) {
        *out = v->string;
        return true;
    }
    if (v->type == VALUE_UNDEFINED)
        return eval_fail(e, "a variable has no value");
    if (v->type == VALUE_LIST)
        return eval_wrong(e, "a string");
    text_begin(e);
    if (!text_add_value(e, v) || !text_keep(e, &kept))
        return false;
    *out = kept.string;
    return true;
}

bool string_argument(struct eval *e, const struct call *c, size_t i, struct view *out)
{
    return value_to_string(e, &c->args[i], out);
}

/* An option in words, or nothing when it was left out. */
bool option_argument(struct eval *e, const struct call *c, size_t i, struct view *out)
{
    *out = VIEW("");
    return i >= c->count || string_argument(e, c, i, out);
}

/* Text that is a number to its last byte. */
bool text_is_number(struct view text, double *out)
{
    char  copy[64];
    char *end;

    if (text.len == 0 || text.len >= sizeof(copy) || isspace((unsigned char)text.p[0]))
        return false;
    memcpy(copy, text.p, text.len);
    copy[text.len] = '\0';
    *out = strtod(copy, &end);
    return end == copy + text.len && isfinite(*out);
}

struct view number_text(const struct eval *e, struct view text)
{
    return e->is_strict ? text_trim(text) : text;
}

bool number_argument(struct eval *e, const struct call *c, size_t i, double *out)
{
    const struct value *v = &c->args[i];

    if (v->type == VALUE_INT)
        *out = (double)v->number;
    else if (v->type == VALUE_FLOAT)
        *out = v->real;
    else if (v->type != VALUE_STRING || !text_is_number(number_text(e, v->string), out))
        return eval_wrong(e, "a number");
    return isfinite(*out) || eval_fail(e, "a number out of range");
}

bool int_argument(struct eval *e, const struct call *c, size_t i, int64_t *out)
{
    struct value exact = c->args[i];
    double       real;

    if (exact.type == VALUE_STRING && !integer_read(number_text(e, c->args[i].string), &exact))
        exact = c->args[i];
    if (exact.type == VALUE_INT) {
        *out = exact.number;
        return true;
    }
    if (value_is_long(&exact))
        return integer_overflow(e);
    if (!number_argument(e, c, i, &real))
        return false;
    if (fabs(real) > 9e15 || real != floor(real))
        return eval_wrong(e, "a whole number");
    *out = (int64_t)real;
    return true;
}

bool list_argument(struct eval *e, const struct call *c, size_t i, const struct value **out)
{
    if (c->args[i].type != VALUE_LIST)
        return eval_wrong(e, "a list");
    *out = &c->args[i];
    return true;
}

/* A string of n bytes, to be filled in. */
char *new_string(struct eval *e, size_t n, struct value *out)
{
    char *p = eval_alloc(e, n < SIZE_MAX ? n + 1 : n);

    if (!p)
        return NULL;
    p[n] = '\0';
    *out = value_string((struct view){ p, n });
    return p;
}

bool new_list(struct eval *e, size_t n, struct value *out)
{
    size_t bytes = clamp_to_size(max_u64(n, 1) * sizeof(*out->items));

    *out = (struct value){ .type = VALUE_LIST, .items = eval_alloc(e, bytes), .count = n };
    return out->items != NULL;
}

const struct function *function_find_in(const struct function *table, struct view name)
{
    for (const struct function *f = table; f->name; f++)
        if (view_eq_str(name, f->name))
            return f;
    return NULL;
}

const struct function *function_find(struct view name)
{
    const struct function *f = function_find_in(text_functions, name);

    return f ? f : function_find_in(data_functions, name);
}
