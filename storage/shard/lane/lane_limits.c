/*
 * lane_limits.c - replaces the messages that exceed a lane's limits with gap records.
 *
 * The newest retained message of a topic is never dropped, and neither is its deletion. Retained state therefore converges
 * whatever the limits are. The record of a part is never dropped either, because its PLC has been acknowledged.
 */
#include "broker/lib/base/little_endian.h"
#include "storage/shard/lane/lane_rows.h"

enum {
    SCAN_BYTES = 16 * MIB,     /* read by one pass, so that the state thread is not held for long */
    HEADROOM_BYTES = 8 * MIB,  /* a full lane is cut to this much, or a tenth, below its limit */
    SMALL_RUN_BYTES = 4 * KIB, /* a smaller run is merged with its neighbours even if it loses nothing */
    LISTED_BYTES = 256 * KIB,
};

struct pass {
    const struct lane_id *id;
    struct lane_backlog  *backlog;
    struct buffer        *listed;
    enum gap_reason       reason;
    bool                  keeps_newest;    /* of each topic, also if it is not retained */
    uint64_t              before_ms;       /* ends at the first message that is not older */
    uint64_t              wanted_bytes;    /* ends when it has freed so much */
    uint64_t              at;              /* the next sequence number to examine */
    uint64_t              at_ms;           /* where it ended: the time of a message at or before `at` */
    uint64_t              freed_bytes;
    bool                  is_done;
    uint64_t              first;           /* of `writer` */
    struct lane_writer    writer;
};

static bool is_exempt(const struct pass *p, const struct lane_record *r, uint64_t seq)
{
    return r->is_part || ((r->retain || p->keeps_newest) && lane_topic_newest(p->id, r) <= seq);
}

static void drop_record(struct pass *p, const struct lane_record *r)
{
    struct lane_gap gap = lane_gap_of(r, p->reason);

    lane_writer_add_gap(&p->writer, &gap);
    p->freed_bytes += gap.bytes;
    if (p->listed && buffer_len(p->listed) + r->encoded.len < LISTED_BYTES) {
        put_le(p->listed, p->reason, 1);
        buffer_append_view(p->listed, r->encoded);
    }
    if (r->parts_bytes) {
        lane_parts_release(p->id->shard, r);
        p->backlog->bytes -= r->parts_bytes;
    }
}

static void examine(struct pass *p, const struct lane_record *r, uint64_t seq)
{
    bool is_candidate = !r->gap.count && seq >= p->at && !p->is_done;

    if (is_candidate) {
        p->at_ms = r->time_ms;
        p->is_done = r->time_ms >= p->before_ms || p->freed_bytes >= p->wanted_bytes;
    }
    if (!p->is_done)
        p->at = max_u64(p->at, seq + lane_record_span(r));
    if (is_candidate && !p->is_done && !is_exempt(p, r, seq))
        drop_record(p, r);
    else
        lane_writer_add(&p->writer, r);
}

static void rewrite_run(struct pass *p, const struct lane_run *run)
{
    struct lane_writer before = p->writer;
    size_t             len_before = buffer_len(&p->writer.records);
    uint64_t           freed_before = p->freed_bytes, seq = run->first;
    struct cursor      c = cursor_of(run->records);
    struct lane_record r;

    if (p->writer.span == 0)
        p->first = run->first;
    for (; lane_record_next(&c, &r); seq += lane_record_span(&r))
        examine(p, &r, seq);
    if (p->freed_bytes == freed_before && run->records.len >= SMALL_RUN_BYTES) {    /* the row stays as it is */
        before.records = p->writer.records;
        before.records.end = before.records.start + len_before;
        p->writer = before;
        lane_run_write(p->id, p->backlog, p->first, &p->writer);
        return;
    }
    lane_run_delete(p->id, p->backlog, run);
    if (buffer_len(&p->writer.records) >= LANE_RUN_BYTES)
        lane_run_write(p->id, p->backlog, p->first, &p->writer);
}

/* Begins with the run before `at`, so that a gap at its end is extended. */
static void run_pass(struct pass *p)
{
    struct rows_iter *it;
    struct lane_run   run;
    struct buffer     copy = { 0 };

    p->at = max_u64(p->at, p->backlog->head);
    it = lane_runs(p->id, max_u64(p->at - 1, p->backlog->head));
    for (size_t scanned = 0; !p->is_done && scanned < SCAN_BYTES && lane_run_next(it, &run);
         scanned += run.records.len) {
        buffer_clear(&copy);
        buffer_append_view(&copy, run.records);
        run.records = buffer_view(&copy);
        rewrite_run(p, &run);
    }
    rows_iter_close(it);
    buffer_fini(&copy);
    lane_run_write(p->id, p->backlog, p->first, &p->writer);
}

static void sweep(struct pass p)
{
    run_pass(&p);
    p.backlog->swept = p.at;
    p.backlog->unswept_ms = p.at < p.backlog->next ? max_u64(p.at_ms, 1) : 0;
}

static bool is_too_old(const struct lane_backlog *lane, const struct lane_limits *limits, uint64_t now_ms)
{
    return lane->unswept_ms && limits->max_age_ms < now_ms && lane->unswept_ms < now_ms - limits->max_age_ms;
}

static bool is_too_large(const struct lane_backlog *lane, const struct lane_limits *limits)
{
    return limits->overflow != LANE_REJECT_NEW && lane->bytes > limits->max_bytes;
}

bool lane_exceeds(const struct lane_backlog *lane, const struct lane_limits *limits, uint64_t now_ms)
{
    return is_too_old(lane, limits, now_ms) || is_too_large(lane, limits);
}

/* `p` has the lane, its backlog and the list. */
static struct pass size_pass(struct pass p, const struct lane_limits *limits)
{
    p.reason = GAP_QUEUE_FULL;
    p.before_ms = UINT64_MAX;
    p.wanted_bytes = p.backlog->bytes - limits->max_bytes + min_u64(limits->max_bytes / 10, HEADROOM_BYTES);
    return p;
}

/* False: a whole round through the lane has freed too little. */
static bool drop_superseded(struct pass p, const struct lane_limits *limits)
{
    struct lane_backlog *lane = p.backlog;
    bool                 has_helped;

    p.reason = GAP_SUPERSEDED;
    p.keeps_newest = true;
    p.at = lane->compacted;
    run_pass(&p);
    lane->compacted = p.at;
    lane->compacted_bytes += p.freed_bytes;
    if (p.at < lane->next)
        return true;
    has_helped = lane->compacted_bytes >= limits->max_bytes / 10;
    lane->compacted = lane->compacted_bytes = 0;
    return has_helped;
}

static void drop_oldest(struct pass p, const struct lane_limits *limits)
{
    const struct lane_backlog *lane = p.backlog;

    /* What was exempt may have been superseded since. */
    p.at = limits->overflow == LANE_DROP_OLDEST && lane->swept < lane->next ? lane->swept : 0;
    sweep(p);
}

void lane_apply_limits(const struct lane_id *id, struct lane_backlog *backlog, const struct lane_limits *limits,
                       uint64_t now_ms, struct buffer *listed)
{
    const struct pass lane = { .id = id, .backlog = backlog, .listed = listed };
    bool              keeps_newest = limits->overflow == LANE_LATEST_PER_TOPIC;

    if (!lane_exceeds(backlog, limits, now_ms))
        return;
    if (is_too_old(backlog, limits, now_ms))
        sweep((struct pass){ .id = id,
                             .backlog = backlog,
                             .listed = listed,
                             .reason = GAP_MAX_AGE,
                             .keeps_newest = keeps_newest,
                             .before_ms = now_ms - limits->max_age_ms,
                             .wanted_bytes = UINT64_MAX,
                             .at = backlog->swept });
    if (is_too_large(backlog, limits) && !(keeps_newest && drop_superseded(size_pass(lane, limits), limits)) &&
        is_too_large(backlog, limits))
        drop_oldest(size_pass(lane, limits), limits);
    lane_find_oldest(id, backlog);
}
