#pragma once
/*
 * lane_record.h - the records of a federation lane. They have one form on disk and on the wire.
 *
 *   message   flags1 time6 [deadline6] [id8 visited covered] topic sender props payload [parts_bytes4 blob8]
 *   gap       0x80|reason1 count bytes from6 to6
 *
 * Counts and the lengths before each field are varints. Sequence numbers are implicit: a message takes one, and a gap takes
 * one for each message that it replaces.
 *
 * A payload that is in parts is not in the record. On disk it is a blob (blobs.h), from feature level 12 on. On the wire it precedes
 * the record in frames of its own, and `blob` is 0.
 *
 * Ownership  decoding yields views into the input.
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/cursor.h"

enum lane { LANE_HIGH, LANE_NORMAL, LANE_LOW, LANES };

enum {
    LANE_RECORD_MAX = 1000 * 1000,    /* bytes: one record must fit into a Raft entry */
    LANE_HOPS_MAX = 8,
    LANE_COVERED_MAX = 16,
};
#define LANE_SEQ_MAX ((uint64_t)1 << 44)

/* The numbers are on disk and on the wire. */
enum gap_reason {
    GAP_QUEUE_FULL,
    GAP_MAX_AGE,
    GAP_SUPERSEDED,
    GAP_EXPIRED,
    GAP_NOT_AUTHORIZED,
    GAP_REFUSED,      /* by the receiver's validation */
    GAP_TOO_LARGE,
    GAP_LOST,         /* acknowledged, but the receiver was restored from a backup since; or damaged on the sender's disk */
    GAP_REASONS
};

struct lane_gap {
    enum gap_reason reason;
    uint64_t        count;    /* messages; 0: this is no gap */
    uint64_t        bytes;
    uint64_t        from_ms, to_ms;    /* when the first and the last were received, UTC */
};

struct lane_record {
    struct lane_gap gap;            /* if it has a count, only `encoded` is set besides */
    uint8_t         qos;
    bool            retain;
    bool            is_sync;        /* repeats retained state; not a new publication */
    bool            has_default_expiry; /* mqtt/message.h; the highest bit of the deadline, from feature level 15 on */
    bool            is_part;        /* a part's record, which no limit drops; the highest bit of the time, from feature level 18 on */
    uint64_t        time_ms;        /* first receipt; UTC on the link and if `visited` is set, else the store time */
    uint64_t        deadline_ms;    /* Message Expiry in the sender's store time; 0: none */
    uint64_t        id;             /* set where a message is sent to several brokers; else 0 */
    struct view     visited;        /* brokers that it passed before the sender, 8 bytes each */
    struct view     covered;        /* brokers that it has been queued for */
    struct view     topic, sender, props, payload;
    uint32_t        parts_bytes;    /* not 0: the size of a payload that is in parts */
    uint64_t        blob;
    struct view     encoded;        /* set by decoding: the whole record */
};

const char *lane_name(enum lane lane);
const char *gap_reason_name(enum gap_reason reason);

void lane_record_put(struct buffer *b, const struct lane_record *r);
/* False at the end, and for a malformed record: then the cursor has failed. */
MUST_USE bool lane_record_next(struct cursor *c, struct lane_record *out);

/* How many sequence numbers the record takes. */
static inline uint64_t lane_record_span(const struct lane_record *r)
{
    return r->gap.count ? r->gap.count : 1;
}

/* The gap that replaces a decoded message. */
static inline struct lane_gap lane_gap_of(const struct lane_record *r, enum gap_reason reason)
{
    return (struct lane_gap){ reason, 1, r->encoded.len + r->parts_bytes, r->time_ms, r->time_ms };
}

/* Extends `to` by the gap that follows it. False, and no change: their reasons differ. */
MUST_USE bool lane_gap_extend(struct lane_gap *to, const struct lane_gap *next);

/* Collects records, and merges adjacent gaps. All zero is empty. */
struct lane_writer {
    struct buffer   records;      /* complete after lane_writer_finish() */
    struct lane_gap open_gap;
    uint64_t        span;
    uint64_t        messages;
    uint64_t        oldest_ms;    /* of the first message; 0: there is none */
};

/* `r` was decoded. */
void lane_writer_add(struct lane_writer *w, const struct lane_record *r);
void lane_writer_add_gap(struct lane_writer *w, const struct lane_gap *gap);
void lane_writer_finish(struct lane_writer *w);
