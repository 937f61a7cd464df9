#pragma once
/*
 * point_identity.h - the identity of a record for a time series database, where points of one series and time replace each other.
 *
 * Messages of one millisecond differ in six more digits of their time. These depend only on the message's ID and on the row of a
 * FOREACH, so a repeat, or the records of two rules for one message, make one point. The record carries them in its identity (record.h):
 *
 *      time_ms    when the rules saw the message
 *      n          bit 63: the rule selects its own `timestamp` | bit 62: set | 20 bits: the digits
 *
 * Threads    any.
 */
#include "bridge/rules/action.h"

struct point_time {
    uint64_t time_ms;
    uint32_t nanoseconds;     /* within that millisecond */
    bool     has_own_time;    /* `timestamp` and `publish_received_at` may be the user's */
};

/* For the current result of call->event. False: the evaluation has failed. */
MUST_USE bool point_identity_of(const struct action_call *call, uint64_t *time_ms, uint64_t *n);
/* A record of a fallback action or of an older release has no such identity. Its time and number in the queue stand in. */
struct point_time point_time_of(struct view record, uint64_t queued_ms, uint64_t queue_number);
