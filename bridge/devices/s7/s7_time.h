#pragma once
/*
 * s7_time.h - the bytes of the types in siemens_time.h, as S7comm has them.
 *
 * Threads    any.
 */
#include "bridge/devices/s7/s7_address.h"
#include "bridge/devices/value.h"

/* Not for an S5Time. False: the bytes are no such time. */
MUST_USE bool s7_time_to_json(const struct s7_variable *v, struct view bytes, struct buffer *out);
/* Appends the bytes. False: the type cannot hold the value exactly. */
MUST_USE bool s7_time_from_json(const struct s7_variable *v, const json_t *json, struct buffer *out);
