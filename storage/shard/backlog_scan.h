#pragma once
/*
 * backlog_scan.h - finds the largest and the oldest backlogs of a shard, a bounded number of filters at a time.
 *
 * Ownership  the scan is the caller's, and all zero at first. What a backlog points to is valid until the shard changes.
 * Threads    the state thread.
 */
#include "storage/shard/shard.h"

enum { BACKLOG_SCAN_KEPT = 16 };

struct backlog_scan {
    uint64_t largest[BACKLOG_SCAN_KEPT]; /* filter IDs; 0: none */
    uint64_t oldest[BACKLOG_SCAN_KEPT];
    uint64_t messages; /* of sessions and shared groups, by the last complete pass */
    size_t   old_at;   /* for limits_find_old_unwatched() */
    uint64_t _counted;
    size_t   _at;
};

struct filter_backlog {
    struct filter_name name;
    uint64_t           bytes;
    uint64_t           messages;
    uint64_t           oldest_ms;     /* store time; too late by at most the interval of checkpoints */
    uint64_t           job_done_ms;   /* of a queue: store time of the last acknowledgement, on any node; 0: unknown */
    bool               is_collection; /* a stream or a queue */
    bool               is_read_here;
    bool               is_qos0; /* no subscription has a higher QoS */
};

void backlog_scan_step(struct shard *s, struct backlog_scan *scan);
/* The ID of a subscription's filter, with its $share/GROUP/; 0: the shard does not have it. */
MUST_USE uint64_t backlog_filter_id(struct shard *s, struct view filter);
/* False: there is no such filter, or it has no messages. */
MUST_USE bool backlog_of_filter(struct shard *s, uint64_t fid, struct filter_backlog *out);
/* The exact store time of the oldest message, which may be read from disk for it. 0: unknown. */
MUST_USE uint64_t backlog_read_oldest_ms(struct shard *s, uint64_t fid);
/* The client shard of the filter's reader number `i`. False: it has no more. */
MUST_USE bool backlog_reader_shard(struct shard *s, uint64_t fid, unsigned i, uint16_t *out);
