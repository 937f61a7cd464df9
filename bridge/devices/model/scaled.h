#pragma once
/* scaled.h - between a device's raw values and those that users see. Threads: any. */
#include "bridge/devices/settings.h"
#include "bridge/devices/value.h"

struct scaled {
    struct reading reading;
    double         current_ma; /* of a loop; NAN: none */
    uint8_t        digits;     /* of a computed value, where more would only show rounding errors; 0: all */
    bool           is_doubted; /* quality_judge() has made it uncertain */
};

/* Applies loop, scale and offset, and makes a value that is no number bad. A scaled array is written to `scratch`. */
struct scaled scaled_from_raw(const struct tag *t, const struct reading *raw, struct buffer *scratch);
void          scaled_write_value(const struct scaled *s, struct buffer *out);
/* Appends "value":...,"quality":... without braces. received_ms 0 is left out. */
void scaled_write(const struct tag *t, const struct scaled *s, int64_t received_ms, struct buffer *out);

bool tag_is_scaled(const struct tag *t);
/* Checks a command's value against min and max, and appends the raw value as JSON. */
MUST_USE enum command_result scaled_to_raw(const struct tag *t, const json_t *value, struct buffer *out);
/* The raw integers whose scaled values lie between the tag's min and max. */
struct rounding scaled_rounding(const struct tag *t);
