#pragma once
/*
 * integer.h - integers of any length as values.
 *
 * An integer beyond 64 bits, a "long integer", is a VALUE_FLOAT that also has its digits. It is compared and written
 * exactly. Integer arithmetic with it is an error; code that does not know long integers sees the nearest float.
 *
 * Threads    any.
 */
#include "broker/lib/expr/expression.h"

static inline bool value_is_long(const struct value *v)
{
    return v->type == VALUE_FLOAT && v->digit_count > 0;
}

static inline bool value_is_integer(const struct value *v)
{
    return v->type == VALUE_INT || value_is_long(v);
}

/* Of a long integer: an optional minus, then digits without leading zeros. */
static inline struct view value_digits(const struct value *v)
{
    return (struct view){ v->digits, v->digit_count };
}

/* Reads an optional minus and digits. A long integer points into the text. False: the text is something else, or is a
 * negative long integer with leading zeros. */
MUST_USE bool integer_read(struct view text, struct value *out);
/* False when a bound of the evaluation was reached. */
MUST_USE bool integer_of_unsigned(struct eval *e, uint64_t n, struct value *out);
/* False: it is no integer from 0 to 2^64 - 1. */
MUST_USE bool integer_to_unsigned(const struct value *v, uint64_t *out);
/* Of an integer; exact. False when a bound of the evaluation was reached. */
MUST_USE bool integer_negate(struct eval *e, struct value *v);
/* Of two integers: -1, 0 or 1. */
MUST_USE int integer_compare(const struct value *a, const struct value *b);
/* False, with the reason noted. */
bool integer_overflow(struct eval *e);
/* The part of a text that is read as a number: in a strict evaluation, without the white space around it. */
struct view number_text(const struct eval *e, struct view text);
