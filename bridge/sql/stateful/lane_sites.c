/*
 * lane_sites.c - the federation sites that a lane waits for: those that have sent its key.
 *
 * It waits for all sites if the statement has no keys or asks for that, and while the senders of its rows are not known.
 * A key that only one site sends can go on waiting for it when the other keys have stopped (enum site_wait).
 */
#include <stdlib.h>

#include "bridge/sql/stateful/engine_parts.h"
#include "broker/lib/base/mem.h"

enum {
    LANE_SITES_MAX = 32,
    LOCAL_SENDER = 0,             /* stands among the sites if local clients send the key too */
    LEARNING_MS = 3600 * 1000,    /* after so long, each site that still sends the key has done so again */
};

struct lane_site {
    uint64_t id;
    size_t   position;    /* in status.sites, when it was last looked for */
};

static bool waits_for_all(const struct engine *g, const struct lane *l)
{
    return l == &g->shared || g->plan->lane_key_count == 0 || g->plan->waits_for_all_sites || l->unknown_site_ms > 0;
}

static bool has_site(const struct lane *l, uint64_t id)
{
    for (uint32_t i = 0; i < l->site_count; i++) {
        if (l->sites[i].id == id)
            return true;
    }
    return false;
}

bool lane_depends_on_site(const struct engine *g, const struct lane *l, uint64_t id)
{
    return waits_for_all(g, l) || (id == 0 ? l->site_count > 0 : has_site(l, id));
}

/* NULL: the rule does not wait for this peer. */
static struct engine_site *find_status(const struct engine_status *s, struct lane_site *site)
{
    if (site->id == LOCAL_SENDER)
        return NULL;
    if (site->position >= s->site_count || s->sites[site->position].id != site->id)
        site->position = watermark_find_site(s, site->id, 0);
    return site->position < s->site_count ? &s->sites[site->position] : NULL;
}

struct engine_site *lane_sole_site(const struct engine *g, const struct lane *l)
{
    struct engine_site *sole = NULL;

    for (uint32_t i = 0; i < l->site_count && l->unknown_site_ms == 0; i++) {
        struct engine_site *site = find_status(&g->status, &l->sites[i]);

        if (l->sites[i].id == LOCAL_SENDER || (site && sole))
            return NULL;
        if (site)
            sole = site;
    }
    return sole;
}

/* NULL unless the lane has a sole site, and that is in this state. */
static struct engine_site *overdue_sole_site(const struct engine *g, const struct lane *l, enum site_wait wait)
{
    struct engine_site *sole = LIKELY(g->missing_from_ms == INT64_MAX) ? NULL : lane_sole_site(g, l);

    return sole && sole->wait == wait ? sole : NULL;
}

static struct site_bounds bounds_of_own_key(const struct engine *g, const struct lane *l,
                                            const struct engine_site *sole)
{
    struct site_bounds bounds = { sole->until_ms, INT64_MAX };

    for (size_t i = 0; waits_for_all(g, l) && i < g->status.site_count; i++) {
        if (&g->status.sites[i] != sole)
            site_bounds_add(&bounds, &g->status.sites[i]);
    }
    return bounds;
}

struct site_bounds lane_site_bounds(const struct engine *g, const struct lane *l)
{
    const struct engine_site *sole = overdue_sole_site(g, l, SITE_AWAITED_BY_OWN_KEYS);
    struct site_bounds bounds = { INT64_MAX, INT64_MAX };

    if (sole)
        return bounds_of_own_key(g, l, sole);
    if (waits_for_all(g, l))
        return (struct site_bounds){ g->status.held_ms, g->missing_from_ms };
    for (uint32_t i = 0; i < l->site_count; i++) {
        const struct engine_site *site = find_status(&g->status, &l->sites[i]);

        if (site)
            site_bounds_add(&bounds, site);
    }
    return bounds;
}

bool lane_limit_site_times(const struct engine *g, const struct lane *l, int64_t time_ms, int64_t *of_sites_ms)
{
    for (uint32_t i = 0; i < l->site_count; i++) {
        struct lane_site *site = &l->sites[i];

        if (!find_status(&g->status, site))
            return false;
        of_sites_ms[site->position] = earlier(of_sites_ms[site->position], time_ms);
    }
    return l->site_count > 0 && l->site_count < LANE_SITES_MAX && !waits_for_all(g, l);
}

static void add_site(struct engine *g, struct lane *l, uint64_t id)
{
    l->sites = mem_realloc(l->sites, (l->site_count + 1) * sizeof(*l->sites));
    l->sites[l->site_count++] = (struct lane_site){ id, 0 };
    g->status.clock_bytes += sizeof(*l->sites);
}

/* Whether the current row is the first to mix rows of sites and of local clients in the lane. A statement with keys gets its
 * lanes with the first row of a site, so state from before is local too. */
static bool begins_mixed_input(const struct engine *g, const struct lane *l)
{
    bool knows_senders = l->unknown_site_ms == 0 && (l->device_count > 0 || g->plan->lane_key_count > 0);

    if (g->origin.is_from_site)
        return knows_senders && l->site_count == 0 && l->timers.count > 0;
    return l->site_count > 0 && !has_site(l, LOCAL_SENDER);
}

static void note_sender(struct engine *g)
{
    struct lane *l = g->lane;

    if (l->unknown_site_ms + LEARNING_MS <= earlier(g->logged_ms, g->status.held_ms))
        l->unknown_site_ms = 0;
    if (begins_mixed_input(g, l) && l->site_count < LANE_SITES_MAX)
        add_site(g, l, LOCAL_SENDER);
    if (!g->origin.is_from_site || has_site(l, g->origin.site))
        return;
    if (g->origin.site == 0 || l->site_count == LANE_SITES_MAX)
        l->unknown_site_ms = later(g->logged_ms, 1);
    else
        add_site(g, l, g->origin.site);
}

void lane_note_site(struct engine *g)
{
    struct engine_site *returned;

    note_sender(g);
    returned = overdue_sole_site(g, g->lane, SITE_SILENT);
    if (!returned)
        return;
    returned->wait = SITE_AWAITED_BY_OWN_KEYS;
    returned->waited = (struct site_wait_time){ 0 };
    watermark_weigh_sites(g);
}

void lane_sites_clear(struct engine *g, struct lane *l)
{
    g->status.clock_bytes -= l->site_count * sizeof(*l->sites);
    free(l->sites);
}

/* ---- saved: unknown_site8 count1 { id8 } ---- */

void lane_sites_save(const struct lane *l, struct buffer *out)
{
    put_signed(out, l->unknown_site_ms);
    put_le(out, l->site_count, 1);
    for (uint32_t i = 0; i < l->site_count; i++)
        put_le(out, l->sites[i].id, 8);
}

void lane_sites_load(struct engine *g, struct cursor *c)
{
    g->lane->unknown_site_ms = read_signed(c);
    for (unsigned left = read_u8(c); left > 0; left--)
        add_site(g, g->lane, read_le(c, 8));
}
