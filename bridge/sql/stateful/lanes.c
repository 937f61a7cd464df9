/*
 * lanes.c - a watermark for each key.
 *
 * A lane holds the timers of all rows with the same lane keys (sql_lane_keys.c), and follows the slowest of the devices that send
 * them. A lane is always in one of five heaps, so neither a row nor a tick looks at lanes that have nothing to do:
 *
 *   a row ─► TOUCHED ─► READY ⇄ WAITS_FOR_TICK, WAITS_FOR_SITES        without timers: IDLE ─► forgotten
 *
 * The passing of time alone makes no row late. Only a timer that has fired does, or a newer row of the same device.
 */
#include <stdlib.h>

#include "bridge/sql/record.h"
#include "bridge/sql/stateful/engine_parts.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"

enum {
    IDLE_MS = 3600 * 1000,    /* so long a key without state still recognises its late rows */
    DEVICES_PER_ROW = 8,      /* a lane with many devices is surveyed less often than it gets rows */
    STALE_MS = 100,           /* ... but after so long */
};

/* ---- life ---- */

static struct lane *lane_of(struct engine_timer *place)
{
    return CONTAINER_OF(place, struct lane, place);
}

static size_t lane_bytes(struct view key)
{
    return keyed_bytes(sizeof(struct lane), key) + ALLOCATION_BYTES;
}

static struct lane *lane_new(struct engine *g, struct view key, enum lane_state state, int64_t due_ms)
{
    struct lane *l = mem_zalloc(sizeof(*l) + key.len);

    l->keyed.key = (struct view){ memcpy(l + 1, key.p, key.len), key.len };
    table_add(&g->lanes, &l->keyed.item, hash_view(key));
    list_init(&l->devices);
    list_init(&l->kept);
    l->state = state;
    l->place = (struct engine_timer){ .due_ms = due_ms, .serial = ++g->serial, .kind = TIMER_LANE };
    l->first_ms = PLAN_TIME_MAX_MS;
    l->active_ms = g->logged_ms;
    heap_add(&g->lane_heaps[state], &l->place);
    g->status.clock_bytes += lane_bytes(key);
    return l;
}

static void remove_timers(struct engine *g, struct lane *l)
{
    while (l->timers.count > 0) {
        struct engine_timer *last = l->timers.items[l->timers.count - 1];

        timer_ops[last->kind]->remove(g, last);
    }
    free(l->timers.items);
    l->timers = (struct timer_heap){ .count = 0 };
}

static void lane_free(struct engine *g, struct lane *l)
{
    remove_timers(g, l);
    devices_clear(g, l);
    lane_marks_clear(g, l);
    lane_sites_clear(g, l);
    resend_clear(g, l);
    heap_remove(&g->lane_heaps[l->state], &l->place);
    table_remove(&g->lanes, &l->keyed.item);
    g->status.clock_bytes -= lane_bytes(l->keyed.key);
    g->lane = &g->shared;
    free(l);
}

void lanes_clear(struct engine *g)
{
    remove_timers(g, &g->shared);
    for (struct timer_heap *h = g->lane_heaps; h < g->lane_heaps + LANE_STATES; h++) {
        while (h->count > 0)
            lane_free(g, lane_of(h->items[h->count - 1]));
        free(h->items);
        *h = (struct timer_heap){ .count = 0 };
    }
}

/* A site that is waited for may still bring rows for an idle lane. */
static void forget_idle_lanes(struct engine *g)
{
    struct timer_heap *idle = &g->lane_heaps[LANE_IDLE];

    while (idle->count > 0 && (heap_first_ms(idle) <= earlier(g->logged_ms, g->keys_held_ms) ||
                               g->status.clock_bytes > g->status.max_bytes)) {
        struct lane *l = lane_of(idle->items[0]);

        g->forgotten.from_ms =
            earlier(g->forgotten.from_ms, l->first_ms - (g->plan->group ? g->plan->group->length_ms : 0));
        g->forgotten.to_ms = later(g->forgotten.to_ms, l->watermark_ms - 1);
        lane_free(g, l);
    }
}

/* ---- where a lane waits ---- */

static void move_lane(struct engine *g, struct lane *l, enum lane_state state, int64_t due_ms)
{
    if (l->state == state && l->place.due_ms == due_ms)
        return;
    heap_remove(&g->lane_heaps[l->state], &l->place);
    l->state = state;
    l->place.due_ms = due_ms;
    heap_add(&g->lane_heaps[state], &l->place);
}

/* One topic's rows come in order even from a backlog. */
static void compute_reach(const struct engine *g, struct lane *l)
{
    int64_t          held_ms = lane_site_bounds(g, l).held_ms;
    int64_t          sent_ms = g->plan->has_lane_per_topic ? l->floor_ms : earlier(l->floor_ms, held_ms);

    if (g->keeps_time_order)
        l->reach_ms = g->status.watermark_ms;
    else
        l->reach_ms = later(sent_ms, earlier(g->status.clock_ms, held_ms) - l->delay_ms) - g->status.late_ms;
}

static bool is_due(const struct engine *g, const struct lane *l, int64_t reach_ms)
{
    return l->timers.count > 0 && (heap_first_ms(&l->timers) <= reach_ms || engine_is_closing(g) ||
                                   (g->phase == PHASE_FLUSHING && l->waiting_rows > 0));
}

static void place_waiting_lane(struct engine *g, struct lane *l)
{
    int64_t needed_ms = heap_first_ms(&l->timers) + g->status.late_ms, tick_ms = needed_ms + l->delay_ms;
    int64_t survey_ms = later(g->status.clock_ms, g->logged_ms) + STALE_MS;
    bool    needs_tick = l->floor_ms < needed_ms && tick_ms > g->status.clock_ms;

    if (l->unsurveyed > 0)
        move_lane(g, l, LANE_WAITS_FOR_TICK, needs_tick ? earlier(tick_ms, survey_ms) : survey_ms);
    else if (needs_tick)
        move_lane(g, l, LANE_WAITS_FOR_TICK, tick_ms);
    else
        move_lane(g, l, LANE_WAITS_FOR_SITES, l->floor_ms < needed_ms ? tick_ms : needed_ms);
}

static void place_lane(struct engine *g, struct lane *l)
{
    compute_reach(g, l);
    if (is_due(g, l, l->reach_ms))
        move_lane(g, l, LANE_READY, heap_first_ms(&l->timers));
    else if (l->timers.count == 0)
        move_lane(g, l, LANE_IDLE, later(l->active_ms, earlier(l->watermark_ms, g->logged_ms)) + IDLE_MS);
    else if (g->keeps_time_order)
        move_lane(g, l, LANE_WAITS_FOR_TICK, heap_first_ms(&l->timers));
    else
        place_waiting_lane(g, l);
}

static void wake_lanes(struct engine *g, enum lane_state state, int64_t until_ms)
{
    while (g->lane_heaps[state].count > 0 && heap_first_ms(&g->lane_heaps[state]) <= until_ms) {
        struct lane *l = lane_of(g->lane_heaps[state].items[0]);

        if (state != LANE_TOUCHED || l->unsurveyed * DEVICES_PER_ROW >= l->device_count)
            devices_survey(g, l);
        place_lane(g, l);
    }
}

void lanes_touch_all(struct engine *g)
{
    for (struct timer_heap *h = &g->lane_heaps[LANE_WAITS_FOR_TICK]; h <= &g->lane_heaps[LANE_WAITS_FOR_SITES]; h++) {
        while (h->count > 0)
            move_lane(g, lane_of(h->items[h->count - 1]), LANE_TOUCHED, 0);
    }
}

/* The heap changes while its lanes are touched, so they are chosen first. */
void lanes_touch_site(struct engine *g, const struct engine_site *site)
{
    const struct timer_heap *waiting = &g->lane_heaps[LANE_WAITS_FOR_SITES];
    struct lane            **chosen;
    size_t                   count = 0;

    if (heap_first_ms(waiting) > site->until_ms)
        return;
    chosen = mem_alloc(waiting->count * sizeof(struct lane *));
    for (size_t i = 0; i < waiting->count; i++) {
        struct lane *l = lane_of(waiting->items[i]);

        if (l->place.due_ms <= site->until_ms && lane_depends_on_site(g, l, site->id))
            chosen[count++] = l;
    }
    while (count > 0)
        move_lane(g, chosen[--count], LANE_TOUCHED, 0);
    free(chosen);
}

void lanes_settle(struct engine *g)
{
    if (!g->status.has_device_clocks)
        return;
    wake_lanes(g, LANE_TOUCHED, INT64_MAX);
    wake_lanes(g, LANE_WAITS_FOR_TICK, g->keeps_time_order ? g->status.watermark_ms : g->status.clock_ms);
    wake_lanes(g, LANE_WAITS_FOR_SITES, g->keys_held_ms);
    forget_idle_lanes(g);
}

/* ---- work ---- */

void lane_put_key(struct engine *g, struct value *keys)
{
    struct value list = { .type = VALUE_LIST, .items = keys, .count = g->plan->lane_key_count };

    if (list.count > 0 && !record_put(&g->key, VIEW(""), &list))
        buffer_clear(&g->key);
}

void lane_touch(struct engine *g, struct view key)
{
    struct lane *l = (struct lane *)keyed_find(&g->lanes, key);

    g->lane = l ? l : lane_new(g, key, LANE_TOUCHED, 0);
    move_lane(g, g->lane, LANE_TOUCHED, 0);
}

void lane_note_row(struct engine *g, int64_t time_ms)
{
    struct lane *l = g->lane;

    if (l->first_ms == PLAN_TIME_MAX_MS && time_ms >= g->forgotten.from_ms && time_ms <= g->forgotten.to_ms)
        lane_mark(g, (struct gap){ time_ms, g->forgotten.to_ms, LACK_LATE, 0 }, g->origin.topic, false);
    l->first_ms = earlier(l->first_ms, time_ms);
    l->active_ms = g->logged_ms;
}

static void fire_first(struct engine *g, struct lane *l, int64_t *watermark_ms)
{
    struct engine_timer *first = l->timers.items[0];

    g->lane = l;
    g->open_from_ms = 0;
    if (!engine_is_closing(g))
        *watermark_ms = later(*watermark_ms, first->due_ms);
    timer_ops[first->kind]->fire(g, first);
}

bool lanes_fire_next(struct engine *g)
{
    struct timer_heap *ready = &g->lane_heaps[LANE_READY];
    struct lane       *l;

    if (is_due(g, &g->shared, g->status.watermark_ms)) {
        fire_first(g, &g->shared, &g->status.watermark_ms);
        return true;
    }
    if (ready->count == 0)
        return false;
    l = lane_of(ready->items[0]);
    if (is_due(g, l, l->reach_ms))
        fire_first(g, l, &l->watermark_ms);
    place_lane(g, l);
    return true;
}

/* ---- from the shared clock to one for each key ---- */

static void move_to_own_lane(struct engine *g, struct engine_timer *t, bool has_site_rows)
{
    const struct engine_status *s = &g->status;

    buffer_clear(&g->key);
    if (t->kind == TIMER_GROUP)
        window_put_lane_key(g, t);
    else
        rows_put_lane_key(g, t);
    lane_touch(g, buffer_len(&g->key) > 0 ? buffer_view(&g->key) : VIEW(""));
    timer_adopt(g, t);
    g->lane->unknown_site_ms = has_site_rows ? g->logged_ms : 0;
    g->lane->first_ms = g->lane->watermark_ms = s->watermark_ms;
    g->lane->floor_ms = s->newest_ms;
    g->lane->delay_ms = g->plan->sides[SIDE_LEFT].time ? later(0, s->newest_logged_ms - s->newest_ms) : 0;
}

/* A partition's key may not tell its lane, so it moves with its next row. */
void lanes_start(struct engine *g, bool has_site_rows)
{
    size_t                count = g->shared.timers.count;
    struct engine_timer **timers = timers_by_serial(g->shared.timers.items, count);

    g->status.has_device_clocks = true;
    if (g->status.results > 0)
        g->forgotten = (struct gap){ .to_ms = g->status.watermark_ms - 1 };
    for (size_t i = 0; i < count; i++) {
        if (timers[i]->kind != TIMER_PARTITION)
            move_to_own_lane(g, timers[i], has_site_rows);
    }
    free(timers);
}

/* ---- saved: len4 key state1 due8 unsurveyed4 floor8 delay8 reach8 watermark8 first8 active8 devices sites marks ---- */

struct engine_timer **lanes_in_order(const struct engine *g)
{
    struct engine_timer **all = mem_alloc((g->lanes.count + 1) * sizeof(struct engine_timer *)), **sorted;
    size_t                count = 0;

    for (const struct timer_heap *h = g->lane_heaps; h < g->lane_heaps + LANE_STATES; h++) {
        for (size_t i = 0; i < h->count; i++)
            all[count++] = h->items[i];
    }
    sorted = timers_by_serial(all, count);
    free(all);
    return sorted;
}

void lane_save(const struct lane *l, struct buffer *out)
{
    const int64_t times[] = { l->floor_ms, l->delay_ms, l->reach_ms, l->watermark_ms, l->first_ms, l->active_ms };

    put_le_view(out, l->keyed.key, 4);
    put_le(out, l->state, 1);
    put_signed(out, l->place.due_ms);
    put_le(out, l->unsurveyed, 4);
    for (size_t i = 0; i < ARRAY_LEN(times); i++)
        put_signed(out, times[i]);
    devices_save(l, out);
    lane_sites_save(l, out);
    lane_marks_save(l, out);
}

bool lane_load(struct engine *g, struct cursor *c)
{
    struct view  key = read_le_view(c, 4);
    unsigned     state = read_u8(c);
    int64_t      due_ms = read_signed(c);
    struct lane *l;

    if (cursor_failed(c) || state >= LANE_TOUCHED)
        return false;
    l = g->lane = lane_new(g, key, (enum lane_state)state, due_ms);
    l->unsurveyed = (uint32_t)read_le(c, 4);
    l->floor_ms = read_signed(c);
    l->delay_ms = read_signed(c);
    l->reach_ms = read_signed(c);
    l->watermark_ms = read_signed(c);
    l->first_ms = read_signed(c);
    l->active_ms = read_signed(c);
    if (!devices_load(g, c))
        return false;
    lane_sites_load(g, c);
    lane_marks_load(g, c);
    return !cursor_failed(c);
}

static int64_t first_timer_ms(const struct lane *l)
{
    bool has_wrong_clock = l->timers.count > 0 && l->delay_ms > SLOW_CLOCK_MS;

    return heap_first_ms(&l->timers) + (has_wrong_clock ? l->delay_ms : 0);
}

int64_t engine_earliest_timer_ms(const struct engine *g, int64_t *of_sites_ms)
{
    int64_t earliest_ms = heap_first_ms(&g->shared.timers);

    for (size_t i = 0; i < g->status.site_count; i++)
        of_sites_ms[i] = INT64_MAX;
    for (unsigned state = 0; state < LANE_STATES; state++) {
        for (uint32_t i = 0; i < g->lane_heaps[state].count; i++) {
            const struct lane *l = lane_of(g->lane_heaps[state].items[i]);

            if (!lane_limit_site_times(g, l, first_timer_ms(l), of_sites_ms))
                earliest_ms = earlier(earliest_ms, first_timer_ms(l));
        }
    }
    return earliest_ms;
}
