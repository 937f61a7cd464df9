#pragma once
/*
 * rtu_sync.h - decides whether an RTU answer belongs to the request under way. No I/O.
 *
 * An RTU answer has neither a transaction identifier nor an address, only a shape: its function and length. So once a request has
 * gone unanswered, a later answer of that shape may be the late one, and no value of the unit is used. A unit answers in order.
 * The answer to a marker, a read whose shape no unanswered request has, therefore proves that nothing is left on its way.
 *
 *   IN_STEP ─ no answer ─► NEEDS_MARKER ─ the marker is answered ─► IN_STEP
 *                            │      ▲
 *                  no answer ▼      │ an answer that proves nothing
 *                          NEEDS_ANSWER ─ an answer, and no marker is left; then one timeout of silence ─► IN_STEP
 *
 * A unit begins in NEEDS_ANSWER, because a request of the process before may be unanswered. Its first answer proves nothing.
 * Values decide nothing: healthy registers can be equal, and can change with every read.
 *
 * Ownership  one for each unit ID of a bus; all zeros at first.
 * Threads    its owner.
 */
#include "bridge/devices/modbus/plan.h"

enum rtu_state { RTU_NEEDS_ANSWER, RTU_NEEDS_MARKER, RTU_IN_STEP };
enum { RTU_READ_FUNCTIONS = 4, RTU_SIZE_WORDS = 4 };

struct rtu_sync {
    enum rtu_state      state;
    bool                has_written; /* the last answer was to a write, and its repetition could confirm the next write */
    uint64_t            _unanswered[RTU_READ_FUNCTIONS][RTU_SIZE_WORDS]; /* a bit for each size of an answer's data */
    struct modbus_range _good_marker;                                    /* the last that was answered; count 0: none */
    bool                _has_answered;
    bool                _ignores_markers;
    bool                _was_in_step;
    bool                _skips_markers; /* the first one went unanswered, and more would delay the start */
};

/* An answer to this request may still come. */
void rtu_sync_note_unanswered(struct rtu_sync *s, const struct modbus_pdu *request);
/* The answer ends the request. `was_resent`: the request went more than once, so the answer proves nothing. */
void rtu_sync_note_answer(struct rtu_sync *s, const struct modbus_pdu *request, struct view answer, bool was_resent);

/* Prefers addresses that the plan reads anyway. False: no shape is left. */
MUST_USE bool rtu_sync_choose_marker(const struct rtu_sync *s, const struct plan *p, struct modbus_range *out);
/* For a unit that has just answered, and for which no marker is left. The caller sends it nothing for one timeout. */
void rtu_sync_rely_on_silence(struct rtu_sync *s);
