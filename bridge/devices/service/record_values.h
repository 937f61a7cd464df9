#pragma once
/* record_values.h - what the answer to a REQUEST_READ means for a record. Threads: any. */
#include "bridge/devices/model/scaled.h"

/* The value of a trigger or an acknowledgement. */
struct signal {
    uint64_t hash; /* of its JSON; 0: it has no good, single value */
    bool     is_boolean;
    bool     is_high; /* true, not zero, or not empty */
};

/* `r` may be NULL. */
struct signal signal_of_reading(const struct reading *r);
/* Of tags[index] in the answer. Appends the value's JSON to `json`, unless that is NULL. */
struct signal signal_of_answer(struct view answer, const struct tag *tags, uint32_t index, struct buffer *json);

/* Appends the members "values", "units", "reasons" and "quality", each with a comma before it. Returns the worst quality. */
enum quality record_write_values(struct view answer, const struct tag *tags, uint32_t count, struct buffer *out);
