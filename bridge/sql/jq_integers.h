#pragma once
/*
 * jq_integers.h - finds the integers of a JSON text that libjq would round, because it computes with doubles.
 *
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"

/* Returns the first such integer, and appends the text with each of them in quotes. Empty: there is none, and nothing is appended. */
struct view jq_quote_large_integers(struct view json, struct buffer *out);
