/* source_progress.c - see source_progress.h. */
#include "storage/queue/source_progress.h"

#include <string.h>

#define REASON_BIT(reason) (UINT64_C(1) << (reason))

enum {
    CLOCK_SKEW_MS = 3000,          /* between nodes */
    UNMARKED_MS = 30 * 60 * 1000,  /* far more than the markers that a crash can lose */
};

/* ---- markers ---- */

static uint64_t time_before(const struct source_progress *p, uint64_t position)
{
    uint64_t until_ms = p->until_ms;

    for (size_t i = 0; i < p->waiting_count && p->waiting[i].position <= position; i++)
        until_ms = p->waiting[i].until_ms;
    return until_ms;
}

static uint64_t newest_time(const struct source_progress *p)
{
    return time_before(p, UINT64_MAX);
}

static void remove_marker(struct source_progress *p, size_t at)
{
    assert(at < p->waiting_count);
    memmove(&p->waiting[at], &p->waiting[at + 1], (size_t)(--p->waiting_count - at) * sizeof(p->waiting[0]));
    p->waiting[p->waiting_count] = (struct waiting_marker){ 0, 0 };
}

static uint64_t span_around(const struct source_progress *p, size_t at)
{
    return p->waiting[at + 1].until_ms - p->waiting[at - 1].until_ms;
}

/* With one marker less, the time advances later and a gap begins earlier. */
static void thin_out_markers(struct source_progress *p)
{
    size_t densest = 1;

    for (size_t i = 2; i + 1 < p->waiting_count; i++) {
        if (span_around(p, i) < span_around(p, densest))
            densest = i;
    }
    remove_marker(p, densest);
}

static void add_marker(struct source_progress *p, uint64_t position, uint64_t until_ms)
{
    if (until_ms <= newest_time(p))
        return;
    if (p->waiting_count > 0 && p->waiting[p->waiting_count - 1].position == position)
        p->waiting_count--;
    if (p->waiting_count == PROGRESS_MARKERS_MAX)
        thin_out_markers(p);
    p->waiting[p->waiting_count++] = (struct waiting_marker){ position, until_ms };
}

static void limit_times(struct source_progress *p, uint64_t until_ms)
{
    p->until_ms = min_u64(p->until_ms, until_ms);
    for (size_t i = 0; i < p->waiting_count; i++)
        p->waiting[i].until_ms = min_u64(p->waiting[i].until_ms, until_ms);
}

/* ---- gaps ---- */

static void begin_gap(struct source_progress *p, uint64_t from_ms, enum loss_reason reason)
{
    p->open_gap.from_ms = p->open_gap.reasons ? min_u64(p->open_gap.from_ms, from_ms) : from_ms;
    p->open_gap.reasons |= REASON_BIT(reason);
}

/* If no message has arrived since the gap began, none is missing. */
static void end_gap(struct source_progress *p, uint64_t last_arrival_ms)
{
    p->open_gap.to_ms = last_arrival_ms;
    if (last_arrival_ms > p->open_gap.from_ms)
        known_gaps_insert(&p->gaps, p->open_gap);
    p->open_gap = (struct known_gap){ 0, 0, 0 };
}

/* After gaps were changed in place. */
static void tidy_gaps(struct source_progress *p)
{
    const struct known_gaps changed = p->gaps;

    memset(&p->gaps, 0, sizeof(p->gaps));
    for (size_t i = 0; i < KNOWN_GAPS_MAX; i++)
        known_gaps_insert(&p->gaps, changed.items[i]);
}

static bool close_dead_letter_gaps(struct source_progress *p)
{
    bool had_some = false;

    for (size_t i = 0; i < KNOWN_GAPS_MAX; i++) {
        had_some |= (p->gaps.items[i].reasons & REASON_BIT(LOSS_DEAD_LETTER)) != 0;
        p->gaps.items[i].reasons &= ~REASON_BIT(LOSS_DEAD_LETTER);
    }
    if (had_some)
        tidy_gaps(p);
    return had_some;
}

/* ---- repairs ---- */

static struct source_repair *find_repair(struct source_progress *p, uint64_t id)
{
    for (size_t i = 0; i < PROGRESS_REPAIRS_MAX; i++) {
        if (p->repairs[i].id == id)
            return &p->repairs[i];
    }
    return NULL;
}

static void cancel_repairs(struct source_progress *p)
{
    for (size_t i = 0; i < PROGRESS_REPAIRS_MAX; i++)
        p->repairs[i].is_live = false;
}

static void begin_repair(struct source_progress *p, uint64_t id, uint64_t next)
{
    if (find_repair(p, id))
        return;
    memmove(&p->repairs[1], &p->repairs[0], sizeof(p->repairs) - sizeof(p->repairs[0]));
    p->repairs[0] = (struct source_repair){ .id = id, .is_live = true, .first = next };
}

static void end_repair(struct source_progress *p, const struct marker *m, uint64_t next)
{
    struct source_repair *r = find_repair(p, m->repair);

    if (!r || m->feed != p->feed)
        return;
    r->end = next;
    r->from_ms = m->from_ms <= p->first_arrival_ms ? 0 : m->from_ms;
    r->until_ms = m->until_ms;
}

/* A missing message may have arrived as late as the end of its gap, so a repair that stops before that end proves nothing. The
 * same holds for the start of the period. */
static void close_repaired_gaps(struct source_progress *p, const struct source_repair *r)
{
    for (struct known_gap *gap = p->gaps.items; gap < p->gaps.items + KNOWN_GAPS_MAX; gap++) {
        if (gap->to_ms > r->until_ms)
            continue;
        if (gap->from_ms >= r->from_ms)
            gap->reasons = 0;
        else
            gap->to_ms = min_u64(gap->to_ms, r->from_ms - 1);
    }
    tidy_gaps(p);
    if (p->from_ms <= r->until_ms)
        p->from_ms = max_u64(min_u64(p->from_ms, r->from_ms), p->intake_from_ms);
}

/* ---- periods ---- */

static void begin_period(struct source_progress *p, uint64_t from_ms)
{
    p->from_ms = max_u64(p->from_ms, from_ms);
    cancel_repairs(p);
}

/* The recorded times were of a clock that was ahead, so they say nothing about the past. */
static void follow_clock_back(struct source_progress *p, uint64_t now_ms)
{
    p->from_ms = p->intake_from_ms = now_ms;
    p->last_arrival_ms = min_u64(p->last_arrival_ms, now_ms);
    p->first_arrival_ms = 0;
    p->recorded_from_ms = min_u64(p->recorded_from_ms, now_ms);
    p->open_gap.from_ms = min_u64(p->open_gap.from_ms, now_ms);
    for (struct known_gap *gap = p->gaps.items; gap < p->gaps.items + KNOWN_GAPS_MAX; gap++) {
        gap->from_ms = min_u64(gap->from_ms, now_ms);
        gap->to_ms = min_u64(gap->to_ms, now_ms);
    }
    tidy_gaps(p);
    cancel_repairs(p);
}

static void follow_feed(struct source_progress *p, const struct marker *m)
{
    uint64_t last_arrival_ms = p->source == SOURCE_DIRECT ? p->last_arrival_ms : m->from_ms;

    if (m->feed != p->feed)
        begin_period(p, last_arrival_ms);
    p->feed = m->feed;
    p->is_paused = m->reason != LOSS_NONE;
    if (p->is_paused)
        begin_gap(p, newest_time(p), m->reason);
    else
        end_gap(p, last_arrival_ms);
}

/* A site applies its filters when it queues a message, so a backlog may be of the old ones. */
static void follow_intake(struct source_progress *p, const struct marker *m)
{
    if (p->intake != 0 && m->intake != p->intake) {
        p->intake_from_ms = m->now_ms;
        begin_period(p, m->now_ms);
    }
    p->intake = m->intake;
}

static void open_source(struct source_progress *p, const struct marker *m, uint64_t next)
{
    bool was_running = p->marked_ms > 0 && p->feed != 0 && !p->is_paused;

    if (newest_time(p) > m->now_ms + CLOCK_SKEW_MS)
        follow_clock_back(p, m->now_ms);
    else if (was_running &&
             m->until_ms > p->marked_ms + UNMARKED_MS) /* as on a node that was in a cluster for a while */
        begin_gap(p, newest_time(p), LOSS_UNRECORDED);
    limit_times(p, m->until_ms);
    if (p->open_gap.reasons == 0 || m->reason == LOSS_NONE)
        add_marker(p, next, m->until_ms);
    follow_intake(p, m);
    follow_feed(p, m);
    p->marked_ms = m->now_ms;
}

static void advance_source(struct source_progress *p, const struct marker *m, uint64_t next)
{
    if (m->feed != p->feed || p->is_paused)
        return;
    end_gap(p, m->now_ms);
    limit_times(p, m->now_ms + CLOCK_SKEW_MS);
    add_marker(p, next, m->until_ms);
    p->marked_ms = m->now_ms;
}

/* A queue with records is older than the recording. That time is no gap and begins no period, or jobs written for release 0.5.0
 * would reject every earlier day. An empty queue of a broker with direct publishers has missed the leases so far. */
static void begin_direct_source(struct source_progress *p, const struct marker *m, uint64_t next)
{
    p->recorded_from_ms = m->now_ms;
    if (next > 1) {
        p->feed = m->feed;
        p->last_arrival_ms = m->kind == MARKER_DIRECT ? m->now_ms : 0;
    } else if (m->kind == MARKER_DIRECT) {
        p->last_arrival_ms = m->now_ms + DIRECT_LEASE_MS;
    }
}

/* A marker may have waited for a leader, so an old `now_ms` does not show that the clock went back. */
static void mark_direct_source(struct source_progress *p, const struct marker *m, uint64_t next)
{
    if (p->recorded_from_ms == 0)
        begin_direct_source(p, m, next);
    limit_times(p, m->now_ms + CLOCK_SKEW_MS);
    if (p->open_gap.reasons == 0 || m->reason == LOSS_NONE)
        add_marker(p, next, m->until_ms);
    follow_intake(p, m);
    follow_feed(p, m);
    if (p->last_arrival_ms == 0 && m->from_ms > DIRECT_LEASE_MS)
        p->first_arrival_ms = m->from_ms - DIRECT_LEASE_MS;
    p->last_arrival_ms = max_u64(p->last_arrival_ms, m->from_ms);
    p->marked_ms = m->now_ms;
}

static void mark_loss(struct source_progress *p, const struct marker *m, uint64_t next)
{
    source_progress_lose(p, next, m->now_ms, m->reason);
    if (m->from_ms > 0)
        known_gaps_add(&p->gaps, m->from_ms, m->now_ms, m->reason);
}

/* ---- public ---- */

void source_progress_mark(struct source_progress *p, const struct marker *m, uint64_t next)
{
    switch (m->kind) {
    case MARKER_OPEN: open_source(p, m, next); break;
    case MARKER_ADVANCE: advance_source(p, m, next); break;
    case MARKER_DIRECT:
    case MARKER_DIRECT_UNUSED: mark_direct_source(p, m, next); break;
    case MARKER_LOSS: mark_loss(p, m, next); break;
    case MARKER_REPAIR_LOSS: source_progress_lose_replayed(p, next); break;
    case MARKER_REPAIR_END: end_repair(p, m, next); break;
    case MARKER_REPAIR_BEGIN:
        follow_feed(p, m);
        begin_repair(p, m->repair, next);
        break;
    }
}

bool source_progress_pass(struct source_progress *p, uint64_t head, bool has_dead_letters)
{
    bool has_changed = !has_dead_letters && head >= p->retried_end && close_dead_letter_gaps(p);

    while (p->waiting_count > 0 && p->waiting[0].position <= head) {
        p->until_ms = p->waiting[0].until_ms;
        remove_marker(p, 0);
        has_changed = true;
    }
    for (size_t i = PROGRESS_REPAIRS_MAX; i-- > 0;) {
        struct source_repair *r = &p->repairs[i];

        if (!r->is_live || r->end == 0 || r->end > head)
            continue;
        close_repaired_gaps(p, r);
        r->is_live = false;
        has_changed = true;
    }
    return has_changed;
}

void source_progress_lose(struct source_progress *p, uint64_t position, uint64_t arrived_ms, enum loss_reason reason)
{
    known_gaps_add(&p->gaps, time_before(p, position), arrived_ms, reason);
}

void source_progress_lose_replayed(struct source_progress *p, uint64_t position)
{
    for (struct source_repair *r = p->repairs; r < p->repairs + PROGRESS_REPAIRS_MAX; r++) {
        if (position >= r->first && (r->end == 0 || position < r->end))
            r->is_live = false;
    }
}

void source_progress_lose_dead_letter(struct source_progress *p, enum loss_reason reason)
{
    for (size_t i = 0; i < KNOWN_GAPS_MAX; i++) {
        if (p->gaps.items[i].reasons & REASON_BIT(LOSS_DEAD_LETTER))
            p->gaps.items[i].reasons |= REASON_BIT(reason);
    }
}

void source_progress_lose_all(struct source_progress *p)
{
    begin_gap(p, p->until_ms, LOSS_DISCARDED);
    while (p->waiting_count > 0)
        remove_marker(p, 0);
    cancel_repairs(p);
}
