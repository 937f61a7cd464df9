#pragma once
/*
 * s7_value.h - converts between the bytes of a variable and a tag's value. No I/O.
 *
 * A String or Char is ISO 8859-1, and a WString or WChar is UTF-16.
 *
 * Threads    any.
 */
#include "bridge/devices/s7/s7_address.h"
#include "bridge/devices/value.h"

/* Of what s7_value_read() gives. */
enum tag_type s7_value_type(const struct s7_variable *v);
/* `bytes` has s7_variable_size(v) bytes. The reading may point into `scratch`, which is cleared first. */
struct reading s7_value_read(const struct s7_variable *v, const char *bytes, struct buffer *scratch);

/* NULL, or why a variable cannot be written with one request that touches nothing else. */
const char *s7_value_write_problem(const struct s7_variable *v);
/* Appends the bytes of a command's value: COMMAND_OK, COMMAND_INVALID or COMMAND_OUT_OF_RANGE. A Bool gives one byte, and a
 * string its two lengths and the characters in use. */
MUST_USE enum command_result s7_value_write(const struct s7_variable *v, const json_t *json,
                                            const struct rounding *rounding, struct buffer *out);
