/* pacing.c - see pacing.h. */
#include "bridge/federation/lanes/pacing.h"

#include <limits.h>

#include "broker/core/broker.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

enum {
    BACKLOG_MESSAGES = 1000,    /* fewer are not paced */
    ACTIVE_MS = 60 * 1000,      /* clients count for so long after a publish */
    ALONE_MS = 1000,            /* a backlog that has been the node's only one for so long is not paced */
    SMALLEST_RECORDS = 32,
    LARGEST_RECORDS = 1024,
    PROBE_EVERY = 8,            /* slices; such a one is the smallest, and measures what the disk takes anyway */
    ALLOWANCE_NS = 300 * 1000,
    PAUSE_FACTOR = 3,           /* the pause after a slice, relative to the time that the slice took */
    PAUSE_MAX_NS = 50 * 1000 * 1000,
    PRESSURE_MAX = 5,           /* doublings of the smallest slice; with this many nothing is paced */
    PRESSURE_STEP_MS = 10 * 1000,
    PRESSURE_LASTS_MS = 60 * 1000,
};

/* ---- whether anybody would notice ---- */

static atomic_ullong client_seen_ms;    /* monotonic */
static atomic_bool   has_active_node;

void fed_pacing_note_client(const struct worker *w)
{
    if (UNLIKELY(atomic_load_explicit(&client_seen_ms, memory_order_relaxed) + 1000 < w->now_ms))
        atomic_store_explicit(&client_seen_ms, w->now_ms, memory_order_relaxed);
}

static bool has_client_within(uint64_t now_ms, uint64_t ms)
{
    uint64_t seen_ms = atomic_load_explicit(&client_seen_ms, memory_order_relaxed);

    return seen_ms != 0 && seen_ms + ms > now_ms;
}

/* The row has a time of day, up to which some node counts as active. */
void fed_pacing_tick(struct worker *w)
{
    struct buffer value = { 0 };
    uint64_t      now_ms = clock_unix_ms(), until_ms = 0;

    if (!fed.broker->state->membership)
        return;
    if (tables_get(fed.broker->state->tables, TABLES_FEDERATION, VIEW("a"), &value) && buffer_len(&value) >= 8)
        until_ms = le_get((const uint8_t *)buffer_view(&value).p, 8);
    atomic_store(&has_active_node, until_ms > now_ms);
    if (until_ms < now_ms + ACTIVE_MS / 2 && has_client_within(w->now_ms, 3000)) {
        buffer_clear(&value);
        put_le(&value, now_ms + ACTIVE_MS, 8);
        fed_row_put(w, VIEW("a"), buffer_view(&value));
    }
    buffer_fini(&value);
}

/* ---- the size of a slice ---- */

static _Thread_local struct {
    unsigned records;          /* of the next slice; 0: none was paced yet */
    unsigned count;
    uint64_t began_ns;         /* 0: none is on its way */
    uint64_t resume_ns;        /* no slice begins earlier */
    uint64_t base_ns;          /* what the smallest slices take, smoothed */
    unsigned pressure;
    uint64_t pressed_ms, drained_ms;
} local;

static unsigned smallest_records(void)
{
    return SMALLEST_RECORDS << local.pressure;
}

static bool is_probe(void)
{
    return local.count % PROBE_EVERY == 1;
}

uint64_t fed_pacing_pause_ms(void)
{
    uint64_t now_ns = clock_monotonic_ns();

    return now_ns < local.resume_ns ? (local.resume_ns - now_ns) / 1000000 + 1 : 0;
}

bool fed_pacing_is_busy(void)
{
    return local.began_ns != 0 || fed_pacing_pause_ms() > 0;
}

unsigned fed_pacing_begin(void)
{
    local.began_ns = clock_monotonic_ns();
    local.count++;
    local.records = max_u32(local.records, smallest_records());
    return is_probe() ? smallest_records() : local.records;
}

void fed_pacing_end(void)
{
    uint64_t took_ns = clock_monotonic_ns() - local.began_ns;

    local.resume_ns = local.began_ns + took_ns + (min_u64(PAUSE_FACTOR * took_ns, PAUSE_MAX_NS) >> local.pressure);
    local.began_ns = 0;
    if (is_probe())
        local.base_ns = local.base_ns ? (3 * local.base_ns + min_u64(took_ns, 2 * local.base_ns)) / 4 : took_ns;
    else if (took_ns > local.base_ns + local.base_ns / 4 + ALLOWANCE_NS)
        local.records -= local.records / 8;
    else
        local.records = min_u32(local.records + local.records / 32, LARGEST_RECORDS);
}

/* ---- backlogs ---- */

static bool is_draining(const struct fed_session *s, enum lane lane)
{
    return lane != LANE_HIGH && lane != LANES && s->draining.left[lane] > 0;
}

static atomic_uint   draining_sessions;     /* of this node */
static atomic_ullong draining_changed_ms;    /* monotonic */

static void count_as_draining(struct fed_session *s, bool is_counted)
{
    if (s->draining.is_counted == is_counted)
        return;
    s->draining.is_counted = is_counted;
    atomic_store(&draining_changed_ms, s->link.now.clock_ms);
    (void)atomic_fetch_add(&draining_sessions, is_counted ? 1 : UINT_MAX);
}

static void recount(struct fed_session *s)
{
    count_as_draining(s, !s->has_ended && (is_draining(s, LANE_NORMAL) || is_draining(s, LANE_LOW)));
}

void fed_pacing_note_end(struct fed_session *s)
{
    count_as_draining(s, false);
}

/* Sites that return one after the other with short backlogs stay paced. */
static bool drains_alone(const struct fed_session *s)
{
    return atomic_load(&draining_sessions) == 1 && s->link.now.clock_ms >= atomic_load(&draining_changed_ms) + ALONE_MS;
}

bool fed_pacing_applies(const struct fed_session *s)
{
    return is_draining(s, fed_link_next_lane(&s->link)) && local.pressure < PRESSURE_MAX && !drains_alone(s) &&
           (atomic_load_explicit(&has_active_node, memory_order_relaxed) ||
            has_client_within(s->link.now.clock_ms, ACTIVE_MS));
}

static void raise_pressure(uint64_t now_ms)
{
    if (now_ms < local.pressed_ms + PRESSURE_STEP_MS)
        return;
    local.pressed_ms = now_ms;
    local.pressure++;
}

void fed_pacing_note_heartbeat(struct fed_session *s, const struct fed_heartbeat *h)
{
    uint64_t now_ms = s->link.now.clock_ms;
    bool     is_first = s->draining.sampled_ms == 0;
    bool     samples = is_first || now_ms >= s->draining.sampled_ms + PRESSURE_STEP_MS / 2;

    if (now_ms > local.drained_ms + PRESSURE_LASTS_MS)
        local.pressure = 0;
    for (unsigned lane = 0; lane < LANES; lane++) {
        uint64_t messages = h->backlog[lane].messages;

        if (!is_first && !is_draining(s, (enum lane)lane))
            continue;
        if (samples && !is_first && messages >= s->draining.sampled[lane] && fed_pacing_applies(s))
            raise_pressure(now_ms);
        s->draining.left[lane] = messages >= BACKLOG_MESSAGES || !is_first ? messages : 0;
        s->draining.sampled[lane] = samples ? messages : s->draining.sampled[lane];
    }
    if (samples)
        s->draining.sampled_ms = max_u64(now_ms, 1);
    recount(s);
}

void fed_pacing_note_passed(struct fed_session *s, enum lane lane)
{
    if (LIKELY(s->draining.left[lane] == 0))
        return;
    if (--s->draining.left[lane] == 0)
        recount(s);
    local.drained_ms = s->link.now.clock_ms;
}
