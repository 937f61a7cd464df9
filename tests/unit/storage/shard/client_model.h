#pragma once
/*
 * client_model.h - a client shard as arrays that are walked from end to end: dull, and obviously right (sessions.md §5.2).
 *
 * A cursor is a flag for each ordinal; what a filter's floor may be is looked
 * up in all its cursors. Sessions that ended stay until they are swept.
 */
#include <stdlib.h>

#include "storage/shard/client/client_command.h"
#include "storage/shard/placement.h"

enum {
    M_IDS = 24,
    M_FILTERS = 6,
    M_PLACES = 3,
    M_SESSIONS = 400,
    M_PIDS = 6,
    M_ORDINALS = 6000,
    M_INTERESTS = 64,
    M_FREED = 64,
};

/* The first two have one hash. */
static const char *const m_filters[M_FILTERS] = { "8yn0iYCKYHlIj4-BwPqk", "GReLUrM4wMqfg9yzV3KQ", "a", "a/+", "#", "b" };

struct m_cursor {
    uint16_t t;
    uint64_t fid;
    uint64_t base;
    bool     done[M_ORDINALS];
};

struct m_sub {
    bool            there;
    uint8_t         collision;
    uint8_t         options;
    uint32_t        id;
    unsigned        place_count;
    struct m_cursor places[M_PLACES];
};

struct m_session {
    uint64_t          sid;
    uint32_t          epoch;
    unsigned          client;
    bool              lives;      /* else it waits to be swept, or is gone */
    bool              ended;
    bool              detached;
    uint64_t          detached_ms;
    uint64_t          created_ms;
    uint32_t          expiry_s;
    bool              will;
    struct m_sub      subs[M_FILTERS];
    struct window_row windows[M_PIDS];    /* kind 0: none */
};

struct m_interest {
    uint16_t t;
    uint64_t fid;
    unsigned count;      /* 0: gone */
    uint64_t token;
    uint64_t reported;
    bool     coarse;
};

struct client_model {
    struct m_session     *sessions[M_SESSIONS];
    unsigned              session_count;
    struct m_interest     interests[M_INTERESTS];
    unsigned              interest_count;
    struct freed_interest freed[M_FREED];    /* by the last command */
    unsigned              freed_count;
};

static inline struct m_session *m_living(struct client_model *m, unsigned client)
{
    for (unsigned i = 0; i < m->session_count; i++) {
        if (m->sessions[i]->lives && m->sessions[i]->client == client)
            return m->sessions[i];
    }
    return NULL;
}

static inline struct m_session *m_by_sid(struct client_model *m, uint64_t sid)
{
    for (unsigned i = 0; i < m->session_count; i++) {
        if (m->sessions[i]->sid == sid)
            return m->sessions[i];
    }
    return NULL;
}

/* The session a command may change; NULL: fenced. */
static inline struct m_session *m_admitted(struct client_model *m, unsigned client, const struct session_ref *s)
{
    struct m_session *living = m_living(m, client);

    return living && living->sid == s->sid && living->epoch == s->epoch ? living : NULL;
}

/* ---- interest ---- */

static inline struct m_interest *m_interest_of(struct client_model *m, uint16_t t, uint64_t fid)
{
    for (unsigned i = 0; i < m->interest_count; i++) {
        if (m->interests[i].t == t && m->interests[i].fid == fid)
            return &m->interests[i];
    }
    assert(m->interest_count < M_INTERESTS);
    m->interests[m->interest_count] = (struct m_interest){ .t = t, .fid = fid };
    return &m->interests[m->interest_count++];
}

static inline uint64_t m_interest_enter(struct client_model *m, const struct sub_place *p)
{
    struct m_interest *x = m_interest_of(m, p->t, p->fid);

    if (x->count == 0)
        *x = (struct m_interest){ .t = p->t, .fid = p->fid };
    x->token = max_u64(x->token, p->token);
    if (++x->count > 16)
        x->coarse = true;
    return max_u64(p->start, x->reported);
}

static inline void m_interest_leave(struct client_model *m, const struct m_cursor *c)
{
    struct m_interest *x = m_interest_of(m, c->t, c->fid);

    if (--x->count == 0) {
        assert(m->freed_count < M_FREED);
        m->freed[m->freed_count++] = (struct freed_interest){ c->t, c->fid, x->token };
    }
}

/* The lowest base of all who read the index. */
static inline uint64_t m_lowest(struct client_model *m, const struct m_interest *x)
{
    uint64_t lowest = UINT64_MAX;

    for (unsigned i = 0; i < m->session_count; i++) {
        for (unsigned f = 0; f < M_FILTERS; f++) {
            struct m_sub *sub = &m->sessions[i]->subs[f];

            for (unsigned k = 0; sub->there && k < sub->place_count; k++) {
                if (sub->places[k].t == x->t && sub->places[k].fid == x->fid)
                    lowest = min_u64(lowest, sub->places[k].base);
            }
        }
    }
    return lowest;
}

/* What FLOORTICK answers: 0: nothing. */
static inline uint64_t m_tick(struct client_model *m, uint16_t t, uint64_t fid)
{
    struct m_interest *x = m_interest_of(m, t, fid);
    uint64_t           floor;

    if (x->count == 0)
        return 0;
    floor = m_lowest(m, x);
    if (x->coarse)
        floor -= floor % 1024;
    if (floor <= x->reported)
        return 0;
    x->reported = floor;
    return floor;
}

/* ---- cursors ---- */

static inline void m_cursor_start(struct m_cursor *c, uint16_t t, uint64_t fid, uint64_t base)
{
    memset(c, 0, sizeof(*c));
    c->t = t;
    c->fid = fid;
    c->base = base;
}

static inline bool m_mark(struct m_cursor *c, uint64_t n)
{
    if (n > c->base + CURSOR_BITMAP_MAX * 8)
        return false;
    c->done[n] = true;
    while (c->done[c->base + 1])
        c->base++;
    return true;
}

static inline void m_advance(struct m_cursor *c, const struct cursor_state *s)
{
    c->base = max_u64(c->base, s->base);
    for (unsigned i = 0; i < s->bitmap.len * 8; i++) {
        if (((uint8_t)s->bitmap.p[i / 8] >> i % 8 & 1) && !m_mark(c, s->base + 1 + i))
            abort();    /* it fits: the base is no lower than s->base */
    }
    while (c->done[c->base + 1])
        c->base++;
}

/* NULL: the session does not read that index under that name. */
static inline struct m_cursor *m_cursor_named(struct m_session *s, const struct cursor_name *name)
{
    for (unsigned f = 0; f < M_FILTERS; f++) {
        struct m_sub *sub = &s->subs[f];

        if (sub->there && sub->collision == name->collision && stable_hash(view_of(m_filters[f])) == name->hash &&
            name->place < sub->place_count && sub->places[name->place].t == name->t &&
            sub->places[name->place].fid == name->fid)
            return &sub->places[name->place];
    }
    return NULL;
}

/* ---- windows ---- */

/* A message of QoS 2 that is no longer to be sent is done; false: it cannot be marked. */
static inline bool m_settle(struct m_session *s, const struct window_row *w)
{
    struct m_cursor *c = m_cursor_named(s, &w->cursor);

    return w->kind != WINDOW_QOS2_SENT || w->is_inline || !c || m_mark(c, w->n);
}

static inline void m_window_put(struct m_session *s, const struct window_row *w)
{
    struct window_row *old = &s->windows[w->packet_id];

    if (old->kind == WINDOW_QOS2_RELEASED && w->kind == WINDOW_QOS2_SENT)
        return;
    if (old->kind == WINDOW_QOS2_SENT) {
        if (w->kind == WINDOW_QOS1 || (w->kind == WINDOW_QOS2_SENT && !w->is_inline))
            return;
        if (w->kind == WINDOW_QOS2_RELEASED && !m_settle(s, old))
            return;
    }
    *old = *w;
}

static inline void m_window_delete(struct m_session *s, const struct window_row *w)
{
    struct window_row *old = &s->windows[w->packet_id];

    if (old->kind && old->n == w->n && old->cursor.fid == w->cursor.fid && old->cursor.t == w->cursor.t &&
        m_settle(s, old))
        old->kind = 0;
}

static inline enum status m_wrel(struct m_session *s, uint16_t packet_id)
{
    struct window_row *w = &s->windows[packet_id];

    if (w->kind != WINDOW_QOS2_SENT)
        return w->kind == WINDOW_QOS2_RELEASED ? ST_OK : ST_NOT_FOUND;
    if (!m_settle(s, w))
        return ST_AGAIN;
    w->kind = WINDOW_QOS2_RELEASED;
    w->is_inline = false;
    return ST_OK;
}

static inline void m_progress(struct m_session *s, const struct progress_item *item)
{
    struct m_cursor *c = m_cursor_named(s, &item->name);

    if (item->kind == PROGRESS_CURSOR && c)
        m_advance(c, &item->cursor);
    else if (item->kind == PROGRESS_WINDOW_PUT)
        m_window_put(s, &item->window);
    else if (item->kind == PROGRESS_WINDOW_DELETE)
        m_window_delete(s, &item->window);
}

/* ---- subscriptions ---- */

static inline uint8_t m_free_collision(struct m_session *s, unsigned filter)
{
    uint8_t collision = 0;

    if (filter < 2 && s->subs[1 - filter].there && s->subs[1 - filter].collision == 0)
        collision = 1;
    return collision;
}

static inline void m_subscribe(struct client_model *m, struct m_session *s, unsigned filter,
                               const struct subc_item *item)
{
    struct m_sub *sub = &s->subs[filter];
    struct m_sub *old = malloc(sizeof(*old));
    bool          kept[M_PLACES] = { false };

    *old = *sub;
    if (!old->there)
        sub->collision = m_free_collision(s, filter);
    sub->there = true;
    sub->options = item->options;
    sub->id = item->subscription_id;
    sub->place_count = item->place_count;
    for (unsigned i = 0; i < item->place_count; i++) {
        const struct sub_place *p = &item->places[i];
        int                     had = -1;

        for (unsigned k = 0; old->there && k < old->place_count; k++) {
            if (old->places[k].t == p->t && old->places[k].fid == p->fid)
                had = (int)k;
        }
        if (had >= 0) {
            struct m_interest *x = m_interest_of(m, p->t, p->fid);

            kept[had] = true;
            sub->places[i] = old->places[had];
            x->token = max_u64(x->token, p->token);
        } else {
            m_cursor_start(&sub->places[i], p->t, p->fid, m_interest_enter(m, p));
        }
    }
    for (unsigned k = 0; old->there && k < old->place_count; k++) {
        if (!kept[k])
            m_interest_leave(m, &old->places[k]);
    }
    free(old);
}

static inline bool m_unsubscribe(struct client_model *m, struct m_session *s, unsigned filter)
{
    struct m_sub *sub = &s->subs[filter];

    if (!sub->there)
        return false;
    for (unsigned k = 0; k < sub->place_count; k++)
        m_interest_leave(m, &sub->places[k]);
    sub->there = false;
    return true;
}

/* ---- sessions ---- */

static inline bool m_due(const struct m_session *s, uint64_t time_ms)
{
    return s->detached && s->expiry_s != UINT32_MAX && s->detached_ms + 1000ull * s->expiry_s <= time_ms;
}

static inline void m_end(struct m_session *s)
{
    s->lives = false;
    s->ended = true;
}

static inline struct m_session *m_claim(struct client_model *m, unsigned client, const struct claim_command *c,
                                        uint64_t time_ms, uint64_t *ended_sid)
{
    struct m_session *s = m_living(m, client);

    *ended_sid = 0;
    if (s && (c->clean || m_due(s, time_ms))) {
        *ended_sid = s->sid;
        m_end(s);
        s = NULL;
    }
    if (!s) {
        assert(m->session_count < M_SESSIONS);
        s = m->sessions[m->session_count++] = calloc(1, sizeof(*s));
        s->client = client;
        s->lives = true;
        s->created_ms = time_ms;
    }
    s->epoch++;
    s->detached = false;
    s->expiry_s = c->expiry_s;
    s->will = c->will.len > 0;
    return s;
}

static inline void m_sweep(struct client_model *m, uint64_t sid)
{
    struct m_session *s = m_by_sid(m, sid);

    if (!s || !s->ended)
        return;
    for (unsigned f = 0; f < M_FILTERS; f++)
        (void)m_unsubscribe(m, s, f);
    for (unsigned i = 0; i < M_PIDS; i++)
        s->windows[i].kind = 0;
    s->ended = false;
}

static inline void m_free(struct client_model *m)
{
    for (unsigned i = 0; i < m->session_count; i++)
        free(m->sessions[i]);
    free(m);
}
