#pragma once
/* record_values.h - what the answer to a REQUEST_READ means for a record. Threads: any. */
#include "bridge/devices/model/scaled.h"

/* The value of a trigger or an acknowledgement. */
struct signal {
    uint64_t hash; /* of its JSON; 0: it has no good, single value */
    int64_t  number; /* with is_whole */
    bool     is_whole;
    bool     is_boolean;
    bool     is_high; /* true, not zero, or not empty */
};

/* `r` may be NULL. */
struct signal signal_of_reading(const struct reading *r);
/* Of tags[index] in the answer. Appends the value's JSON to `json`, unless that is NULL. */
struct signal signal_of_answer(struct view answer, const struct tag *tags, uint32_t index, struct buffer *json);

/* Appends the answer to a read of some tags to an answer for all of them. The tag i of that read is positions[i] there. */
void record_add_answer(struct buffer *all, struct view answer, const uint32_t *positions, uint32_t count);
/* Appends the members "values", "units" and "reasons", each with a comma before it. Sets is_bad[i] for each tag, and returns the
 * worst quality. */
enum quality record_write_values(struct view answer, const struct tag *tags, uint32_t count, bool *is_bad,
                                 struct buffer *out);
/* Likewise the member "quality". */
void record_write_quality(enum quality quality, struct buffer *out);
