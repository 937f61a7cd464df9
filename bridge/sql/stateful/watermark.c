/* watermark.c - up to which time the input counts as complete, and where it is known not to be. */
#include <stdlib.h>

#include "bridge/sql/stateful/engine_parts.h"
#include "broker/lib/base/mem.h"

enum {
    GAP_MERGE_MS = 1000,
    BEHIND_MS = 30000,    /* more than a site is behind between two heartbeats */
    SITES_MAX = 100000,
    SITE_LACKS = LACK_SITE_MISSING | LACK_SITE_DROPPED,
    CLOCK_LACKS = SITE_LACKS | LACK_RULE_STOPPED | LACK_TABLE_MISSING,    /* their gaps are in a broker's time */
};

/* ---- gaps ---- */

void gap_widen(struct gap *gap, const struct gap *by)
{
    gap->from_ms = earlier(gap->from_ms, by->from_ms);
    gap->to_ms = later(gap->to_ms, by->to_ms);
    gap->lacks |= by->lacks;
    gap->site = gap->site == by->site ? gap->site : 0;
}

/* The two that end first become one, which marks more results than needed, but hardly any that are still to come. */
static void merge_earliest_gaps(struct engine *g)
{
    size_t first = g->gaps[0].to_ms <= g->gaps[1].to_ms ? 0 : 1, second = 1 - first;

    for (size_t i = 2; i < g->gap_count; i++) {
        if (g->gaps[i].to_ms < g->gaps[first].to_ms) {
            second = first;
            first = i;
        } else if (g->gaps[i].to_ms < g->gaps[second].to_ms) {
            second = i;
        }
    }
    gap_widen(&g->gaps[first], &g->gaps[second]);
    g->gaps[second] = g->gaps[--g->gap_count];
}

void gaps_insert(struct engine *g, const struct gap *added)
{
    if (added->from_ms > added->to_ms)
        return;
    for (size_t i = g->gap_count; i-- > 0;) {
        struct gap *gap = &g->gaps[i];

        if (gap->lacks == added->lacks && gap->site == added->site && added->from_ms <= gap->to_ms + GAP_MERGE_MS &&
            added->to_ms >= gap->from_ms - GAP_MERGE_MS) {
            gap_widen(gap, added);
            return;
        }
    }
    if (g->gap_count == GAPS_MAX)
        merge_earliest_gaps(g);
    g->gaps[g->gap_count++] = *added;
}

void gaps_add(struct engine *g, int64_t from_ms, int64_t to_ms, unsigned lacks)
{
    gaps_insert(g, &(struct gap){ from_ms, to_ms, lacks, 0 });
}

/* A site's own key has waited for the backlog, so the site's past absence takes nothing from it. */
static unsigned lacks_for_lane(const struct engine *g, const struct gap *gap)
{
    const struct engine_site *sole = g->plan->site_wait_ms < 0 ? lane_sole_site(g, g->lane) : NULL;

    if (!lane_depends_on_site(g, g->lane, gap->site))
        return gap->lacks & ~(unsigned)SITE_LACKS;
    return sole && sole->id == gap->site ? gap->lacks & ~(unsigned)LACK_SITE_MISSING : gap->lacks;
}

static unsigned find_shared_gaps(const struct engine *g, int64_t from_ms, int64_t to_ms)
{
    unsigned lacks = 0;

    for (const struct gap *gap = g->gaps; gap < g->gaps + g->gap_count; gap++) {
        if (gap->from_ms <= to_ms && gap->to_ms >= from_ms)
            lacks |= lacks_for_lane(g, gap);
    }
    if (to_ms >= g->missing_from_ms && to_ms >= lane_site_bounds(g, g->lane).missing_from_ms)
        lacks |= LACK_SITE_MISSING;
    if (g->status.paused_ms > 0 && to_ms >= g->status.paused_ms)
        lacks |= LACK_RULE_STOPPED;
    return lacks;
}

unsigned gaps_find(const struct engine *g, int64_t from_ms, int64_t to_ms)
{
    const struct lane *l = g->lane;
    unsigned           lacks = g->status.lacks | find_shared_gaps(g, from_ms, to_ms);

    if (l->delay_ms > 0 && l->delay_ms <= SLOW_CLOCK_MS)
        lacks |= find_shared_gaps(g, from_ms, to_ms + l->delay_ms) & CLOCK_LACKS;
    if (l->marks && l->marks->gap.from_ms <= to_ms && l->marks->gap.to_ms >= from_ms)
        lacks |= l->marks->gap.lacks;
    if (g->phase == PHASE_REWINDING)
        lacks |= LACK_CLOCK_STEP;
    if (g->phase == PHASE_FLUSHING && l != &g->shared && to_ms > l->floor_ms)    /* a slower device is not waited for */
        lacks |= LACK_RULE_CHANGED;
    return g->phase == PHASE_GIVING_OUT ? lacks | LACK_RULE_CHANGED : lacks;
}

/* ---- sites ---- */

void watermark_weigh_sites(struct engine *g)
{
    struct site_bounds all = { INT64_MAX, INT64_MAX };

    g->keys_held_ms = INT64_MAX;
    for (size_t i = 0; i < g->status.site_count; i++) {
        const struct engine_site *site = &g->status.sites[i];

        site_bounds_add(&all, site);
        if (site->wait == SITE_AWAITED || site->wait == SITE_AWAITED_BY_OWN_KEYS)
            g->keys_held_ms = earlier(g->keys_held_ms, site->until_ms);
    }
    g->status.held_ms = all.held_ms;
    g->missing_from_ms = all.missing_from_ms;
}

static void advance_watermark(struct engine_status *s)
{
    s->watermark_ms = later(s->watermark_ms, earlier(s->newest_ms, s->held_ms) - s->late_ms);
}

size_t watermark_find_site(const struct engine_status *s, uint64_t id, size_t from)
{
    while (from < s->site_count && s->sites[from].id != id)
        from++;
    return from;
}

/* A new site holds the watermark where it is, until it has reported. */
static void add_site(struct engine_status *s, uint64_t id)
{
    s->sites = mem_realloc(s->sites, (s->site_count + 1) * sizeof(*s->sites));
    s->sites[s->site_count++] = (struct engine_site){ .id = id };
}

static void shorten_wait(struct engine *g, struct engine_site *site, enum site_wait wait)
{
    const struct engine_status *s = &g->status;

    if (!site_wait_is_shorter(wait, site->wait))
        return;
    lanes_touch_all(g);
    if (site->wait == SITE_AWAITED)
        site->missing_from_ms = later(s->watermark_ms, site->until_ms - s->late_ms);
    site->wait = wait;
}

/* Another site may hold the shared watermark behind the times that this one's keys have acted on. */
static void end_absence(struct engine *g, struct engine_site *site)
{
    const struct engine_status *s = &g->status;
    int64_t until_ms = s->has_device_clocks ? later(s->watermark_ms, s->newest_ms - s->late_ms) : s->watermark_ms;

    if (site->wait != SITE_AWAITED)
        gaps_insert(g, &(struct gap){ site->missing_from_ms, until_ms - 1, LACK_SITE_MISSING, site->id });
    site->wait = SITE_AWAITED;
}

void watermark_take_site(struct engine *g, struct cursor *c)
{
    struct engine_status *s = &g->status;
    uint64_t              id = read_le(c, 8);
    int64_t               until_ms = read_time(c);
    bool                  is_current = read_u8(c) != 0;
    size_t                i = watermark_find_site(s, id, 0);

    if (cursor_failed(c) || i == SITES_MAX)
        return;
    if (i == s->site_count)
        add_site(s, id);
    s->sites[i].until_ms = later(s->sites[i].until_ms, until_ms);
    if (is_current) {
        end_absence(g, &s->sites[i]);
        s->sites[i].waited = (struct site_wait_time){ 0 };
    }
    lanes_touch_site(g, &s->sites[i]);
    watermark_weigh_sites(g);
    advance_watermark(s);
}

void watermark_take_waited(struct engine *g, struct cursor *c)
{
    struct engine_status *s = &g->status;

    while (cursor_left(c) > 0 && !cursor_failed(c)) {
        size_t   i = watermark_find_site(s, read_le(c, 8), 0);
        uint64_t duration_ms = read_le(c, 6);

        if (i < s->site_count)
            s->sites[i].waited.recorded_ms += duration_ms;
    }
}

/* The sites take the order of the tick, so that the next one finds each at once. */
static void take_site_list(struct engine *g, struct cursor *c)
{
    struct engine_status *s = &g->status;
    size_t                count = 0;

    for (; cursor_left(c) >= 9 && count < SITES_MAX; count++) {
        uint64_t           id = read_le(c, 8);
        size_t             i = watermark_find_site(s, id, count);
        struct engine_site site;

        if (i == s->site_count)
            add_site(s, id);
        site = s->sites[i];
        s->sites[i] = s->sites[count];
        s->sites[count] = site;
        shorten_wait(g, &s->sites[count], read_site_wait(c));
    }
    if (s->site_count > count)
        lanes_touch_all(g);
    while (s->site_count > count)
        end_absence(g, &s->sites[--s->site_count]);
    watermark_weigh_sites(g);
}

/* It is better to close windows without the slowest site than to drop the messages of all others. */
static void relieve_memory(struct engine *g)
{
    struct engine_status *s = &g->status;

    if (LIKELY(s->bytes < s->max_bytes - s->max_bytes / 8 || g->keys_held_ms >= s->newest_ms - BEHIND_MS))
        return;
    for (size_t i = 0; i < s->site_count; i++) {
        if (s->sites[i].until_ms == g->keys_held_ms)
            shorten_wait(g, &s->sites[i], SITE_MISSING);
    }
    watermark_weigh_sites(g);
}

/* ---- time ---- */

static bool raise_newest(struct engine *g, int64_t time_ms)
{
    if (time_ms <= g->status.newest_ms)
        return false;
    g->status.newest_ms = time_ms;
    g->status.newest_logged_ms = g->logged_ms;
    return true;
}

void watermark_follow_rows(struct engine *g)
{
    g->status.advances += raise_newest(g, g->newest_row_ms);
    relieve_memory(g);
    advance_watermark(&g->status);
}

/* Without TIMESTAMP BY, a lane frees a key from the wait for other sites, or names the device whose counter has jumped. */
void watermark_choose_clocks(struct engine *g, bool has_site_rows)
{
    const struct engine_status *s = &g->status;

    if (!s->has_device_clocks && s->allows_device_clocks &&
        (g->plan->sides[SIDE_LEFT].time || (s->site_count > 0 && g->plan->lane_key_count > 0) ||
         window_has_counter(g->plan)))
        lanes_start(g, has_site_rows);
}

void watermark_take_tick(struct engine *g, struct cursor *c, bool is_for_0_3)
{
    struct engine_status *s = &g->status;
    uint32_t              shape = (uint32_t)read_le(c, 4);
    struct input_tick     tick = { .reached_ms = read_time(c) };
    bool                  had_sites = s->is_for_0_3 && s->site_count > 0;
    unsigned              clocks;

    tick.running_since_ms = read_time(c);
    tick.late_ms = (int64_t)read_le(c, 4);
    tick.max_bytes = read_le(c, 8);
    tick.lacks = (unsigned)read_le(c, 2);
    clocks = is_for_0_3 ? 0 : read_u8(c);
    tick.has_device_clocks = clocks > 0;
    tick.follows_sole_site = clocks > 1;
    if (cursor_failed(c) || shape != g->plan->shape)
        return;
    if (s->late_ms != tick.late_ms)
        lanes_touch_all(g);
    s->is_for_0_3 &= is_for_0_3;
    s->allows_device_clocks |= tick.has_device_clocks;
    s->follows_sole_site = tick.follows_sole_site;
    s->late_ms = tick.late_ms;
    s->max_bytes = tick.max_bytes;
    s->lacks = tick.lacks;
    if (s->paused_ms > 0 && tick.running_since_ms >= s->paused_ms) {
        gaps_add(g, s->paused_ms, tick.running_since_ms, LACK_RULE_STOPPED);
        s->paused_ms = 0;
    }
    take_site_list(g, c);
    watermark_choose_clocks(g, had_sites);
    if (tick.follows_sole_site && s->site_count == 1 && !s->has_device_clocks)
        lanes_start(g, false);
    if (!is_for_0_3)
        s->clock_ms = later(s->clock_ms, tick.reached_ms);
    (void)raise_newest(g, tick.reached_ms);
    advance_watermark(s);
}

/* One from before the creation of the state concerns an earlier rule of this name. */
void watermark_take_pause(struct engine *g, struct cursor *c)
{
    int64_t from_ms = read_time(c);

    if (g->status.paused_ms == 0 && g->logged_ms >= g->status.since_ms)
        g->status.paused_ms = from_ms;
}

void watermark_rewind(struct engine *g)
{
    struct engine_status *s = &g->status;
    int64_t               now_ms = engine_present_ms(g);

    lanes_clear(g);
    g->phase = PHASE_RUNNING;
    g->forgotten = GAP_NONE;
    s->clock_ms = s->watermark_ms = s->newest_ms = s->paused_ms = 0;
    s->since_ms = earlier(s->since_ms, now_ms);
    g->gap_count = 0;
    gaps_add(g, 0, now_ms, LACK_CLOCK_STEP);
    for (size_t i = 0; i < s->site_count; i++)
        s->sites[i].until_ms = s->sites[i].missing_from_ms = 0;
    watermark_weigh_sites(g);
}
