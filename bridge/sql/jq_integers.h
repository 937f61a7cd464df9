#pragma once
/*
 * jq_integers.h - finds the integers of a JSON text that libjq would round, because it computes with doubles.
 *
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"

/* Returns the first such integer, and appends the text with each of them in quotes. Empty: there is none, and nothing is appended. */
struct view jq_quote_large_integers(struct view json, struct buffer *out);
/* The same, but it appends each as a float. libjq writes a large float as an integer, with digits that mean nothing. */
struct view jq_write_large_integers_as_floats(struct view json, struct buffer *out);
/* Returns the first number of the results, from 2^53 to 2^64 in magnitude, that the input does not have. Empty: there is none. */
struct view jq_find_computed_large_integer(struct view input, struct view results);
