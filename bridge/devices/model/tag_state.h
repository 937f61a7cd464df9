#pragma once
/*
 * tag_state.h - what the tag model remembers of one tag: its last reading, what was published, and its gap.
 *
 * Threads    the model's owner.
 */
#include "bridge/devices/model/model.h"
#include "bridge/devices/model/scaled.h"
#include "bridge/devices/model/window.h"

/* What a number within the deadband may not share with the last published one. */
struct published {
    uint64_t bits;
    int64_t  ts_ms;
    double   current_ma;
};

struct tag_state {
    struct scaled  last;      /* from the driver; it owns the text of its value, and its reason and unit are of _reasons */
    struct published published; /* the deadband counts from it, and a heartbeat repeats it */
    int64_t        received_ms;
    int64_t        outage_ms;  /* the `ts` of the last reading that said that the tag has no usable value */
    const char    *first_unit; /* that the device has named */
    uint64_t       due_ms; /* of the heartbeat; 0: none */
    uint64_t       bad_since_ms; /* monotonic; if `last` is bad: the first of its run of bad readings */
    struct window *window;
    uint32_t       revised_period_ms;
    uint8_t        type; /* enum tag_type, from device_tag_type() */
    bool           has_reading : 1;
    bool           is_masked : 1;    /* the device has been offline since `last`, so the tag is bad */
    bool           has_gap : 1;      /* until a new reading that is not bad has shown it */
    bool           gap_is_shown : 1; /* by a bad reading or a heartbeat */
    bool           was_refused : 1;
    bool           is_live : 1;          /* its last published reading came from the device */
    bool           awaits_recovery : 1; /* nothing has been published with a `ts` after outage_ms */
    bool           is_kept_back : 1;    /* `last` has changed while the controller was halted */
};

static inline int64_t later_of(int64_t a_ms, int64_t b_ms)
{
    return a_ms > b_ms ? a_ms : b_ms;
}

/* A reading with this `ts` has said that the tag has no usable value. */
void tag_state_note_outage(const struct model *m, struct tag_state *s, int64_t ts_ms);
/* The tag's last reading before this start was probably a bad one, with `stopped` or `removed`. */
void tag_state_init(const struct model *m, struct tag_state *s, int64_t unix_ms);
void tag_state_fini(struct tag_state *s);
void tag_state_note_gap(struct tag_state *s);
bool tag_state_is_bad(const struct tag_state *s);
/* Bad while the device is offline. */
struct scaled tag_state_current(const struct model *m, const struct tag_state *s);
/* Whether the deadband has held back `last`, and it is another number than the published one. */
bool tag_state_has_drifted(const struct tag_state *s);
/* For a heartbeat. The plain form has no "repeat", so its heartbeat of a bad tag has the present time. */
struct scaled tag_state_repeated(const struct model *m, const struct tag_state *s);
/* Whether `now` differs from `last` by more than the deadband. A number is compared with the one that has these bits. */
bool tag_state_differs(const struct reading *last, uint64_t bits, const struct reading *now, double deadband);
/* `now` becomes the last reading, and the model's counts of tags follow. The text of its value is copied. */
void tag_state_keep(struct model *m, struct tag_state *s, struct scaled now, bool is_masked);
