#pragma once
/*
 * convert.h - a setting's text to its value and back. Private to conf/.
 */
#include "conf/settings/hocon/tree.h"
#include "conf/settings/schema.h"

/* Writes the field of `row` at `out` from a scalar, array or object. Strings and lists go into the arena. False: `why`
 * says what is wrong and what is allowed. */
MUST_USE bool conf_convert(const struct conf_row *row, struct conf_arena *a, const struct conf_value *v, void *out,
                           struct buffer *why);

#define CONF_NO_UNIT "no unit: "

/* If `text` is a duration without a unit, and not 0, appends "no unit: 7 means 7 ms; write 7s or 7d" and returns true. */
bool conf_explain_missing_unit(const struct conf_row *row, struct view text, struct buffer *out);

/* The value in the words of the file: 1MB, 2h, infinity. Secrets as ****** unless show_secrets. */
void conf_print(const struct conf_row *row, const void *field, struct buffer *out);

/* What may be written: "0..2", "a duration up to 1h, or infinity", "one of a, b". Empty when anything may. */
void conf_describe_type(const struct conf_row *row, struct buffer *out);
