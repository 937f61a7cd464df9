#pragma once
/*
 * blob_periods.h - divides a segment by the records' own time, so that each record lies in the folder of that time.
 *
 * A part is the records of one period, and becomes one blob. Records of different periods may alternate, as when one site
 * sends a backlog and another its current values. The division is a JSON object, which the segment's plan stores:
 *
 *      field               the member of a record that has its time in Unix milliseconds
 *      earliest, latest    the times that are believed; any other record counts as having the time `fallback`
 *      fallback
 *      own_arrival         [behind, ahead, UTC minus store time], from level 15. For a record that has its message's arrival, the
 *                          believed times lie around that arrival, which is also the fallback. So a repair finds the same folder.
 *      period              the length of a period in milliseconds
 *      parts               [[start of the period, first record, last record, has a repair], ...], ascending by first record
 *
 * The part of a record depends only on the record and this object, so every attempt finds the same parts.
 *
 * Ownership  embedded; blob_parts_fini() frees what the other functions have filled.
 * Threads    its owner.
 */
#include <jansson.h>

#include "bridge/delivery/segment.h"

enum { BLOB_PARTS_MAX = 256 }; /* each costs a pass over its range of the queue */

/* An action's settings. */
struct blob_filing {
    char    *field; /* NULL: records are filed under the time at which they were queued */
    uint64_t max_behind_ms, max_ahead_ms;
    uint64_t period_ms;
};

struct blob_part {
    uint64_t start_ms;
    uint64_t first, last; /* record numbers; records of other parts may lie between them */
    bool     has_repair;  /* a repair has queued some of its records */
};

struct blob_parts {
    struct view       field; /* borrowed from the filing or the JSON */
    uint64_t          earliest_ms, latest_ms, fallback_ms, period_ms;
    bool              uses_own_arrival;
    uint64_t          max_behind_ms, max_ahead_ms;
    int64_t           clock_offset_ms;
    struct blob_part *items;
    size_t            count;
};

/* Begins without parts. */
void blob_parts_init(struct blob_parts *p, const struct blob_filing *filing, const struct segment *g);
/* False: the JSON is no division. */
MUST_USE bool blob_parts_read(struct blob_parts *p, const json_t *json);
void          blob_parts_fini(struct blob_parts *p);

/* Records are added in ascending order. False: the record would need more than BLOB_PARTS_MAX parts, and is not added. */
MUST_USE bool    blob_parts_add(struct blob_parts *p, struct segment_job *job, const struct value *record);
MUST_USE json_t *blob_parts_json(const struct blob_parts *p);
/* The start of the period of the job's current record. */
uint64_t blob_parts_period_of(const struct blob_parts *p, struct segment_job *job, const struct value *record);
