/*
 * snapshot.c - the saved form of an engine. Numbers have 8 bytes unless another width is given.
 *
 *   version1 shape4 [len4 statement, in version 2] id results since watermark newest newest_logged paused late max_bytes lacks2
 *   count1 { from to lacks2 [site, in version 2] }    count4 { site until missing_from [255 waited] wait1 }
 *   version 1:   timers to the end
 *   version 2:   clocks1 (input.h) has_device_clocks1 clock edited forgotten_from forgotten_to
 *                the shared lane's timers, 255, count4 { lane timers 255 }, the kept results
 *   timer:       kind1 due, the kind's own
 *
 * Version 1 is that of release 0.3.0, and is written until a tick says that all nodes can read version 2. Lanes and timers are
 * saved in the order of their creation, and get that order again. A site has `waited` only after a WAITED record,
 * so releases before 0.6.0 never read it.
 */
#include <stdlib.h>

#include "bridge/sql/stateful/engine_parts.h"
#include "broker/lib/base/mem.h"

enum { VERSION_0_3 = 1, VERSION_LANES = 2, SITE_BYTES = 25, END_OF_TIMERS = 255, WAITED_FOLLOWS = 255 };

/* ---- saving ---- */

static void save_status(const struct engine_status *s, struct buffer *out)
{
    put_le(out, s->id, 8);
    put_le(out, s->results, 8);
    put_signed(out, s->since_ms);
    put_signed(out, s->watermark_ms);
    put_signed(out, s->newest_ms);
    put_signed(out, s->newest_logged_ms);
    put_signed(out, s->paused_ms);
    put_signed(out, s->late_ms);
    put_le(out, s->max_bytes, 8);
    put_le(out, s->lacks, 2);
}

static void save_gaps_and_sites(const struct engine *g, struct buffer *out)
{
    put_le(out, g->gap_count, 1);
    for (size_t i = 0; i < g->gap_count; i++) {
        put_signed(out, g->gaps[i].from_ms);
        put_signed(out, g->gaps[i].to_ms);
        put_le(out, g->gaps[i].lacks, 2);
        if (!g->status.is_for_0_3)
            put_le(out, g->gaps[i].site, 8);
    }
    put_le(out, g->status.site_count, 4);
    for (size_t i = 0; i < g->status.site_count; i++) {
        const struct engine_site *site = &g->status.sites[i];

        put_le(out, site->id, 8);
        put_signed(out, site->until_ms);
        put_signed(out, site->missing_from_ms);
        if (site->waited.recorded_ms > 0) {
            put_le(out, WAITED_FOLLOWS, 1);
            put_le(out, site->waited.recorded_ms, 8);
        }
        put_le(out, site->wait, 1);
    }
}

void snapshot_begin_timer(const struct engine_timer *t, struct buffer *out)
{
    put_le(out, t->kind, 1);
    put_signed(out, t->due_ms);
}

/* A timer whose kind saves nothing has no use for the next statement. */
static void save_timers(const struct engine *g, const struct lane *l, struct buffer *out)
{
    struct engine_timer **timers = timers_by_serial(l->timers.items, l->timers.count);
    struct buffer         own = { 0 };

    for (size_t i = 0; i < l->timers.count; i++) {
        buffer_clear(&own);
        timer_ops[timers[i]->kind]->save(g, timers[i], &own);
        if (buffer_len(&own) == 0)
            continue;
        snapshot_begin_timer(timers[i], out);
        buffer_append_view(out, buffer_view(&own));
    }
    buffer_fini(&own);
    free(timers);
}

void snapshot_save_lanes(const struct engine *g, struct buffer *out)
{
    struct engine_timer **places = lanes_in_order(g);

    save_timers(g, &g->shared, out);
    put_le(out, END_OF_TIMERS, 1);
    put_le(out, g->lanes.count, 4);
    for (size_t i = 0; i < g->lanes.count; i++) {
        const struct lane *l = CONTAINER_OF(places[i], const struct lane, place);

        lane_save(l, out);
        save_timers(g, l, out);
        put_le(out, END_OF_TIMERS, 1);
    }
    free(places);
}

void engine_save(const struct engine *g, struct buffer *out)
{
    assert(g->phase == PHASE_RUNNING);
    put_le(out, g->status.is_for_0_3 ? VERSION_0_3 : VERSION_LANES, 1);
    put_le(out, g->plan->shape, 4);
    if (!g->status.is_for_0_3)
        put_le_view(out, g->sql->text, 4);
    save_status(&g->status, out);
    save_gaps_and_sites(g, out);
    if (g->status.is_for_0_3) {
        save_timers(g, &g->shared, out);
        return;
    }
    put_le(out, g->status.follows_sole_site ? 2 : g->status.allows_device_clocks, 1);
    put_le(out, g->status.has_device_clocks, 1);
    put_signed(out, g->status.clock_ms);
    put_signed(out, g->edited_ms);
    put_signed(out, g->forgotten.from_ms);
    put_signed(out, g->forgotten.to_ms);
    snapshot_save_lanes(g, out);
    resend_save(g, out);
}

/* ---- loading ---- */

static void load_status(struct engine_status *s, struct cursor *c)
{
    s->id = read_le(c, 8);
    s->results = read_le(c, 8);
    s->since_ms = read_signed(c);
    s->watermark_ms = read_signed(c);
    s->newest_ms = read_signed(c);
    s->newest_logged_ms = read_signed(c);
    s->paused_ms = read_signed(c);
    s->late_ms = read_signed(c);
    s->max_bytes = read_le(c, 8);
    s->lacks = (unsigned)read_le(c, 2);
}

static bool load_gaps(struct engine *g, struct cursor *c)
{
    size_t count = read_u8(c);

    for (; g->gap_count < min_size(count, GAPS_MAX); g->gap_count++) {
        g->gaps[g->gap_count].from_ms = read_signed(c);
        g->gaps[g->gap_count].to_ms = read_signed(c);
        g->gaps[g->gap_count].lacks = (unsigned)read_le(c, 2);
        g->gaps[g->gap_count].site = g->status.is_for_0_3 ? 0 : read_le(c, 8);
    }
    return count <= GAPS_MAX;
}

static bool load_sites(struct engine *g, struct cursor *c)
{
    size_t count = (size_t)read_le(c, 4);

    if (count > cursor_left(c) / SITE_BYTES)
        return false;
    g->status.sites = mem_zalloc((count + 1) * sizeof(struct engine_site));
    g->status.site_count = count;
    for (size_t i = 0; i < count; i++) {
        struct engine_site *site = &g->status.sites[i];

        site->id = read_le(c, 8);
        site->until_ms = read_signed(c);
        site->missing_from_ms = read_signed(c);
        if (cursor_left(c) > 0 && *c->p == WAITED_FOLLOWS) {
            (void)read_u8(c);
            site->waited.recorded_ms = read_le(c, 8);
        }
        site->wait = read_site_wait(c);
    }
    watermark_weigh_sites(g);
    return true;
}

/* Into g->lane. */
static bool load_timers(struct engine *g, struct cursor *c)
{
    while (cursor_left(c) > 0) {
        uint8_t kind = read_u8(c);

        if (kind == END_OF_TIMERS)
            return true;
        if (kind >= TIMER_KINDS || !timer_ops[kind]->load(g, c, read_signed(c)))
            return false;
    }
    return !cursor_failed(c) && g->status.is_for_0_3;
}

bool snapshot_load_lanes(struct engine *g, struct cursor *c)
{
    g->lane = &g->shared;
    if (!load_timers(g, c))
        return false;
    for (uint64_t left = read_le(c, 4); left > 0; left--) {
        if (!lane_load(g, c) || !load_timers(g, c))
            return false;
    }
    return !cursor_failed(c);
}

static bool load_state(struct engine *g, struct cursor *c)
{
    load_status(&g->status, c);
    if (!load_gaps(g, c) || !load_sites(g, c))
        return false;
    if (g->status.is_for_0_3)
        return load_timers(g, c);
    unsigned clocks = read_u8(c);

    g->status.allows_device_clocks = clocks > 0;
    g->status.follows_sole_site = clocks > 1;
    g->status.has_device_clocks = read_u8(c) != 0;
    g->status.clock_ms = read_signed(c);
    g->edited_ms = read_signed(c);
    g->forgotten.from_ms = read_signed(c);
    g->forgotten.to_ms = read_signed(c);
    return snapshot_load_lanes(g, c) && resend_load(g, c);
}

/* An empty engine for the statement that the state belongs to. NULL: that is not known. */
static struct engine *engine_for_shape(const struct sql *s, uint32_t shape, struct view text)
{
    struct engine *g = NULL;
    struct sql    *earlier_sql;
    char           unused[8];

    if (shape == s->plan->shape)
        return engine_new(s, 0, 0, 0);
    if (text.len == 0 || sql_parse(text, unused, sizeof(unused), &earlier_sql) != ST_OK)
        return NULL;
    if (earlier_sql->is_stateful && sql_shape(earlier_sql) == shape)
        g = engine_new(earlier_sql, 0, 0, 0);
    sql_free(earlier_sql);
    return g;
}

enum status engine_load(const struct sql *s, struct view saved, struct engine **out)
{
    struct cursor  c = cursor_of(saved);
    unsigned       version = read_u8(&c);
    uint32_t       shape = (uint32_t)read_le(&c, 4);
    struct view    text = version == VERSION_LANES ? read_le_view(&c, 4) : VIEW("");
    struct engine *g;

    if (cursor_failed(&c) || (version != VERSION_0_3 && version != VERSION_LANES))
        return ST_CORRUPT;
    g = engine_for_shape(s, shape, text);
    if (!g)
        return ST_NOT_FOUND;
    g->status.is_for_0_3 = version == VERSION_0_3;
    if (!load_state(g, &c)) {
        engine_free(g);
        return ST_CORRUPT;
    }
    engine_use(g, s);
    *out = g;
    return ST_OK;
}
