/* integer.c - see integer.h. */
#include "broker/lib/expr/integer.h"

#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

enum { DOUBLE_DIGITS_MAX = 309 }; /* of the largest double */

/* False: the digits are more than 2^64 - 1. */
static bool read_magnitude(struct view digits, uint64_t *out)
{
    *out = 0;
    for (size_t i = 0; i < digits.len; i++) {
        if (__builtin_mul_overflow(*out, 10, out) || __builtin_add_overflow(*out, (uint64_t)(digits.p[i] - '0'), out))
            return false;
    }
    return true;
}

static double nearest_double(struct view text)
{
    char copy[DOUBLE_DIGITS_MAX + 2];

    if (text.len >= sizeof(copy))
        return text.p[0] == '-' ? -(double)INFINITY : (double)INFINITY;
    memcpy(copy, text.p, text.len);
    copy[text.len] = '\0';
    return strtod(copy, NULL);
}

bool integer_read(struct view text, struct value *out)
{
    bool        negative = text.len > 0 && text.p[0] == '-';
    struct view digits = view_skip(text, negative);
    uint64_t    magnitude;

    for (size_t i = 0; i < digits.len; i++) {
        if (digits.p[i] < '0' || digits.p[i] > '9')
            return false;
    }
    if (digits.len == 0 || text.len > UINT32_MAX)
        return false;
    if (read_magnitude(digits, &magnitude) && magnitude <= (uint64_t)INT64_MAX + negative)
        return give_int((int64_t)(negative ? 0 - magnitude : magnitude), out);
    if (negative && digits.p[0] == '0')
        return false;
    while (text.p[0] == '0')
        text = view_skip(text, 1);
    *out = value_float(nearest_double(text));
    out->digits = text.p;
    out->digit_count = (uint32_t)text.len;
    return true;
}

bool integer_of_unsigned(struct eval *e, uint64_t n, struct value *out)
{
    enum { SIZE = sizeof("18446744073709551615") };
    char *text;

    if (n <= INT64_MAX)
        return give_int((int64_t)n, out);
    text = eval_alloc(e, SIZE);
    return text && integer_read((struct view){ text, (size_t)snprintf(text, SIZE, "%" PRIu64, n) }, out);
}

bool integer_to_unsigned(const struct value *v, uint64_t *out)
{
    if (v->type == VALUE_INT) {
        *out = (uint64_t)v->number;
        return v->number >= 0;
    }
    return value_is_long(v) && v->real > 0 && read_magnitude(value_digits(v), out);
}

bool integer_negate(struct eval *e, struct value *v)
{
    char *text;

    if (v->type == VALUE_INT)
        return v->number == INT64_MIN ? integer_of_unsigned(e, (uint64_t)INT64_MAX + 1, v) : give_int(-v->number, v);
    if (v->real < 0)
        return integer_read(view_skip(value_digits(v), 1), v);
    text = eval_alloc(e, (size_t)v->digit_count + 1);
    if (!text)
        return false;
    text[0] = '-';
    memcpy(text + 1, v->digits, v->digit_count);
    return integer_read((struct view){ text, (size_t)v->digit_count + 1 }, v);
}

/* -1 or 1 for a long integer, 0 for one of 64 bits. */
static int range_of(const struct value *v)
{
    return !value_is_long(v) ? 0 : v->real < 0 ? -1 : 1;
}

int integer_compare(const struct value *a, const struct value *b)
{
    int range = range_of(a), order;

    if (range != range_of(b))
        return range < range_of(b) ? -1 : 1;
    if (range == 0)
        return (a->number > b->number) - (a->number < b->number);
    if (a->digit_count != b->digit_count)
        return a->digit_count < b->digit_count ? -range : range;
    order = memcmp(a->digits, b->digits, a->digit_count);
    return ((order > 0) - (order < 0)) * range;
}

bool integer_overflow(struct eval *e)
{
    return eval_fail(e, "integer overflow: arithmetic is limited to 64-bit signed integers");
}
