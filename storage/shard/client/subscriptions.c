/* subscriptions.c - table U: what a session has subscribed to; SUBC, UNSUB and the slices of SWEEP. */
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "storage/shard/client/client_tables.h"
#include "storage/shard/client/skip_ranges.h"
#include "storage/shard/placement.h"

/*
 * U  21 c2 sid8 hash8 collision1    layout1 options1 wants1 id4 version4 since6 places2 flen2 filter | with conditions: len2 them
 *                                   | places x { t2 fid8 } | while it is owed retained messages: since6 at8
 *
 * id4 may be followed by skip ranges (skip_ranges.h). Places ascend by topic shard: a filter has one index in each.
 */

enum { ROWS_MAX = 500, SWEEP_SUBSCRIPTIONS = 100 };    /* in one command (I16) */
enum { WANTS_AT = 2, PLACE_LEN = 2 + 8 };

/* ---- reading ---- */

struct subscription_value {
    uint8_t       options;
    uint8_t       wants;
    uint32_t      id;
    uint32_t      version;        /* of its options: how often it was replaced */
    uint64_t      since_ms;
    uint16_t      place_count;
    struct view   filter;
    struct view   conditions;
    struct view   skips;
    struct cursor places;
    uint64_t      retained_since_ms;
    uint64_t      retained_at;
};

static struct subscription_value subscription_value_read(struct view value)
{
    struct cursor             c = row_open(value);
    struct subscription_value u;

    u.options = (uint8_t)read_le(&c, 1);
    u.wants = (uint8_t)read_le(&c, 1);
    u.id = skip_ranges_get_with_id(&c, &u.skips);
    u.version = (uint32_t)read_le(&c, 4);
    u.since_ms = read_le(&c, 6);
    u.place_count = (uint16_t)read_le(&c, 2);
    u.filter = read_le_view(&c, 2);
    u.conditions = u.wants & WANTS_CONDITIONS ? read_le_view(&c, 2) : VIEW_NONE;
    u.places = c;
    (void)read_bytes(&c, (size_t)u.place_count * PLACE_LEN);
    row_check(&c);
    u.retained_since_ms = cursor_left(&c) ? read_le(&c, 6) : 0;
    u.retained_at = cursor_left(&c) ? read_le(&c, 8) : 0;
    row_check(&c);
    return u;
}

void place_get(struct cursor *c, uint16_t *t, uint64_t *fid)
{
    *t = (uint16_t)read_le(c, 2);
    *fid = read_le(c, 8);
}

static struct index_reader reader_of(uint64_t sid, uint8_t wants, struct view skips, uint16_t t, uint64_t fid)
{
    return (struct index_reader){ .t = t, .fid = fid, .sid = sid, .last_owed = skip_ranges_last_owed(skips, t), .wants = wants };
}

bool subscription_reads(struct client_shard *cs, uint64_t sid, const struct cursor_name *name,
                        struct index_reader *reader)
{
    struct state_key key = key_subscription(TABLE_U, cs->shard, sid, name->hash, name->collision);
    struct buffer    room;
    struct view      value;
    uint16_t         t = 0;
    uint64_t         fid = 0;

    buffer_init(&room);
    if (rows_get(cs->rows, state_key_view(&key), &room, &value)) {
        struct subscription_value u = subscription_value_read(value);

        (void)read_bytes(&u.places, name->place * (size_t)PLACE_LEN);
        if (name->place < u.place_count)
            place_get(&u.places, &t, &fid);
        *reader = reader_of(sid, u.wants, u.skips, t, fid);
    }
    buffer_fini(&room);
    return fid != 0 && fid == name->fid && t == name->t;
}

/* ---- names ---- */

struct subscription_name {
    uint64_t sid;
    uint64_t hash;
    unsigned collision;    /* of filters of this session with that hash; above UINT8_MAX: all are taken */
    bool     exists;
};

static struct state_key key_of(struct client_shard *cs, enum state_table table, const struct subscription_name *name)
{
    return key_subscription(table, cs->shard, name->sid, name->hash, (uint8_t)name->collision);
}

/* The subscription's own collision number, or the lowest that is free. */
static struct subscription_name subscription_find(struct client_shard *cs, uint64_t sid, struct view filter)
{
    struct subscription_name name = { .sid = sid, .hash = stable_hash(filter) };
    struct state_key         prefix = key_subscription(TABLE_U, cs->shard, sid, name.hash, 0);
    struct rows_iter        *it;
    struct view              key, value;

    prefix.len--;
    it = rows_iter_open(cs->rows, state_key_view(&prefix));
    while (!name.exists && rows_iter_next(it, &key, &value)) {    /* in their order, with gaps */
        uint8_t collision = key_subscription_collision(key);

        name.exists = view_eq(subscription_value_read(value).filter, filter);
        if (name.exists || collision == name.collision)
            name.collision = name.exists ? collision : name.collision + 1;
    }
    rows_iter_close(it);
    return name;
}

/* ---- a subscription with its cursors, out of the rows ---- */

struct loaded_place {
    struct index_reader  reader;
    struct loaded_cursor cursor;
};

struct loaded_subscription {
    uint32_t             version;
    uint64_t             since_ms;
    uint64_t             now_ms;    /* of the entry that changes it */
    uint16_t             place_count;
    struct loaded_place *places;    /* owned */
};

static struct loaded_place *new_places(uint16_t count)
{
    return mem_zalloc(max_size(count, 1) * sizeof(struct loaded_place));
}

static void load_cursors(struct client_shard *cs, const struct subscription_name *name, struct loaded_subscription *s)
{
    struct state_key key = key_of(cs, TABLE_V, name);
    struct buffer    room;
    struct view      value;

    buffer_init(&room);
    if (rows_get(cs->rows, state_key_view(&key), &room, &value)) {
        struct cursor in = row_open(value);

        for (unsigned i = 0; i < s->place_count; i++) {
            s->places[i].cursor = cursor_read(&in);
            s->places[i].reader.base = s->places[i].cursor.base;
        }
    }
    buffer_fini(&room);
}

/* One without places when there is none. */
static struct loaded_subscription subscription_load(struct client_shard *cs, const struct subscription_name *name)
{
    struct loaded_subscription s = { 0 };
    struct state_key           key = key_of(cs, TABLE_U, name);
    struct buffer              room;
    struct view                value;

    buffer_init(&room);
    if (name->exists && rows_get(cs->rows, state_key_view(&key), &room, &value)) {
        struct subscription_value u = subscription_value_read(value);

        s.version = u.version;
        s.since_ms = u.since_ms;
        s.place_count = u.place_count;
        s.places = new_places(s.place_count);
        for (unsigned i = 0; i < s.place_count; i++) {
            uint16_t t;
            uint64_t fid;

            place_get(&u.places, &t, &fid);
            s.places[i].reader = reader_of(name->sid, u.wants, u.skips, t, fid);
        }
        row_check(&u.places);
        load_cursors(cs, name, &s);
    }
    buffer_fini(&room);
    return s;
}

static void subscription_store(struct client_shard *cs, const struct subscription_name *name,
                               const struct subc_item *item, const struct loaded_subscription *s)
{
    struct state_key u_key = key_of(cs, TABLE_U, name);
    struct state_key v_key = key_of(cs, TABLE_V, name);
    struct buffer    u, v;

    buffer_init(&u);
    buffer_init(&v);
    row_begin(&u);
    row_begin(&v);
    put_le(&u, item->options, 1);
    put_le(&u, item->wants, 1);
    skip_ranges_put_with_id(&u, item->subscription_id, item->skips);
    put_le(&u, s->version, 4);
    put_le(&u, s->since_ms, 6);
    put_le(&u, s->place_count, 2);
    put_le_view(&u, item->filter, 2);
    if (item->wants & WANTS_CONDITIONS)
        put_le_view(&u, item->conditions, 2);
    for (unsigned i = 0; i < s->place_count; i++) {
        put_le(&u, s->places[i].reader.t, 2);
        put_le(&u, s->places[i].reader.fid, 8);
        cursor_write(&v, &s->places[i].cursor);
    }
    if (item->wants & WANTS_RETAINED) {
        put_le(&u, s->now_ms, 6);
        put_le(&u, 0, 8);
    }
    row_put(cs, &u_key, &u);
    row_put(cs, &v_key, &v);
    buffer_fini(&v);
    buffer_fini(&u);
}

/* ---- SUBC ---- */

/* The cursor stays (§7.4). The new reader comes first, so that the X row stays too. */
static void keep_place(struct client_shard *cs, struct loaded_place *to, const struct loaded_place *old, uint64_t token)
{
    to->cursor = old->cursor;
    to->reader.base = old->reader.base;
    if (to->reader.last_owed == old->reader.last_owed &&
        interest_counts(&to->reader) == interest_counts(&old->reader)) {
        interest_renew(cs, &to->reader, token);
        return;
    }
    (void)interest_add(cs, &to->reader, token);
    interest_remove(cs, &old->reader, nullptr);
}

/* A place that both have is kept. Others come and go. */
static void take_places(struct client_shard *cs, uint64_t sid, const struct subc_item *item, struct cursor *body,
                        struct loaded_subscription *s, const struct loaded_subscription *old, struct buffer *freed)
{
    unsigned o = 0;

    for (unsigned i = 0; i < s->place_count; i++) {
        struct loaded_place *to = &s->places[i];
        struct sub_place     p;

        if (!sub_place_get(body, &p))
            state_db_fatal("read a command that was whole", ST_CORRUPT);
        while (o < old->place_count && old->places[o].reader.t < p.t)
            interest_remove(cs, &old->places[o++].reader, freed);
        to->reader = reader_of(sid, item->wants, item->skips, p.t, p.fid);
        to->reader.base = p.start;
        if (o < old->place_count && old->places[o].reader.t == p.t && old->places[o].reader.fid == p.fid)
            keep_place(cs, to, &old->places[o++], p.token);
        else
            to->cursor.base = interest_add(cs, &to->reader, p.token);
    }
    while (o < old->place_count)
        interest_remove(cs, &old->places[o++].reader, freed);
}

static void answer_subscription(struct buffer *more, const struct subscription_name *name,
                                const struct loaded_subscription *s)
{
    put_le(more, name->hash, 8);
    put_le(more, name->collision, 1);
    put_le(more, !name->exists, 1);
    for (unsigned i = 0; i < s->place_count; i++)
        put_le(more, s->places[i].cursor.base, 8);
}

/* What one SUBC does; the next of its subscriptions stands in `body`. */
struct subscribing {
    struct client_shard *cs;
    uint64_t             time_ms;
    uint64_t             sid;
    int                  added;
    bool                 in_memory;
    struct buffer       *more;     /* may be NULL */
    struct buffer        freed;
};

/* False: 256 other filters have its hash, which is no accident. */
static bool subscribe_one(struct subscribing *job, const struct subc_item *item, struct cursor *body)
{
    struct subscription_name   name = subscription_find(job->cs, job->sid, item->filter);
    struct loaded_subscription old = subscription_load(job->cs, &name);
    struct loaded_subscription s = { .version = old.version + 1,
                                     .since_ms = name.exists ? old.since_ms : job->time_ms,
                                     .now_ms = job->time_ms,
                                     .place_count = item->place_count };

    if (name.collision > UINT8_MAX)
        return false;
    s.places = new_places(s.place_count);
    take_places(job->cs, job->sid, item, body, &s, &old, &job->freed);
    subscription_store(job->cs, &name, item, &s);
    job->added += !name.exists;
    job->in_memory |= (item->wants & WANTS_PRESENCE) != 0;
    if (job->more)
        answer_subscription(job->more, &name, &s);
    free(s.places);
    free(old.places);
    return true;
}

static bool places_are_whole(struct cursor *body, uint16_t count)
{
    struct sub_place p;
    int              last = -1;

    for (unsigned i = 0; i < count; i++) {
        if (!sub_place_get(body, &p) || p.t <= last || p.fid == 0)
            return false;
        last = p.t;
    }
    return true;
}

static bool subc_is_whole(struct cursor body)
{
    struct subc_item item;

    while (subc_next(&body, &item)) {
        if (!places_are_whole(&body, item.place_count))
            return false;
    }
    return !cursor_failed(&body);
}

void apply_subc(struct client_shard *cs, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct subscribing job = { .cs = cs, .time_ms = at->time_ms, .more = out->more };
    struct session_ref s;
    struct subc_item   item;

    if (!subc_get(body, &s) || !subc_is_whole(*body)) {
        out->status = ST_CORRUPT;
        return;
    }
    if (!session_admits(cs, &s, out))
        return;
    job.sid = s.sid;
    buffer_init(&job.freed);
    while (out->status == ST_OK && subc_next(body, &item)) {
        if (!subscribe_one(&job, &item, body))
            out->status = ST_LIMIT;
    }
    session_count_subscriptions(cs, &s, job.added);
    if (job.in_memory)
        session_keep_in_memory(cs, &s);
    if (out->more)
        buffer_append_view(out->more, buffer_view(&job.freed));
    buffer_fini(&job.freed);
}

void subscription_set_suspended(struct client_shard *cs, uint64_t sid, const struct cursor_name *name, bool is_set)
{
    struct state_key key = key_subscription(TABLE_U, cs->shard, sid, name->hash, name->collision);
    struct buffer    room = { 0 }, changed = { 0 };
    struct view      value;

    if (rows_get(cs->rows, state_key_view(&key), &room, &value)) {
        int others = subscription_value_read(value).wants & ~WANTS_SUSPENDED;

        buffer_append_view(&changed, value);
        changed.data[changed.start + WANTS_AT] = (char)(others | (is_set ? WANTS_SUSPENDED : 0));
        row_put(cs, &key, &changed);
    }
    buffer_fini(&changed);
    buffer_fini(&room);
}

/* The row with another end. at NULL: it is owed nothing any more. */
static void change_owed(struct client_shard *cs, uint64_t sid, const struct cursor_name *name, const uint64_t *at)
{
    struct state_key key = key_subscription(TABLE_U, cs->shard, sid, name->hash, name->collision);
    struct buffer    room, changed;
    struct view      value;

    buffer_init(&room);
    buffer_init(&changed);
    if (rows_get(cs->rows, state_key_view(&key), &room, &value)) {
        struct subscription_value u = subscription_value_read(value);
        size_t                    len = (size_t)((const char *)u.places.p - value.p) + (size_t)u.place_count * PLACE_LEN;

        if (u.wants & WANTS_RETAINED && !(at && *at <= u.retained_at)) {
            buffer_append_view(&changed, (struct view){ value.p, len });
            if (at) {
                put_le(&changed, u.retained_since_ms, 6);
                put_le(&changed, *at, 8);
            } else {
                changed.data[changed.start + WANTS_AT] &= (char)~WANTS_RETAINED;
            }
            row_put(cs, &key, &changed);
        }
    }
    buffer_fini(&changed);
    buffer_fini(&room);
}

void subscription_retained_done(struct client_shard *cs, uint64_t sid, const struct cursor_name *name)
{
    change_owed(cs, sid, name, NULL);
}

void subscription_retained_at(struct client_shard *cs, uint64_t sid, const struct cursor_name *name, uint64_t at)
{
    change_owed(cs, sid, name, &at);
}

/* ---- removal ---- */

/* Returns how many rows that were. */
static unsigned subscription_remove(struct client_shard *cs, const struct subscription_name *name, struct buffer *freed)
{
    struct loaded_subscription s = subscription_load(cs, name);
    struct state_key           u_key = key_of(cs, TABLE_U, name);
    struct state_key           v_key = key_of(cs, TABLE_V, name);

    for (unsigned i = 0; i < s.place_count; i++)
        interest_remove(cs, &s.places[i].reader, freed);
    rows_delete(cs->rows, state_key_view(&u_key));
    rows_delete(cs->rows, state_key_view(&v_key));
    free(s.places);
    return 2u + s.place_count;
}

void apply_unsub(struct client_shard *cs, struct cursor *body, struct answer *out)
{
    struct subscription_name name;
    struct session_ref       s;
    struct view              filter;

    if (!unsub_get(body, &s, &filter) || !progress_is_whole(*body)) {
        out->status = ST_CORRUPT;
        return;
    }
    if (!session_admits(cs, &s, out))
        return;
    name = subscription_find(cs, s.sid, filter);
    out->value = name.exists;
    if (!name.exists)
        return;
    progress_apply(cs, s.sid, body);
    (void)subscription_remove(cs, &name, out->more);
    session_count_subscriptions(cs, &s, -1);
}

bool subscriptions_remove_some(struct client_shard *cs, uint64_t sid, struct answer *out)
{
    struct state_key  prefix = key_session(TABLE_U, cs->shard, sid);
    struct rows_iter *it = rows_iter_open(cs->rows, state_key_view(&prefix));
    struct view       key, value;
    struct state_key *swept = &cs->swept[sid % SWEEPS];
    unsigned          rows = 0, count = 0;
    bool              more;

    if (view_starts_with(state_key_view(swept), state_key_view(&prefix)))    /* else each slice walks over all before it */
        rows_iter_seek(it, state_key_view(swept));
    while ((more = rows_iter_next(it, &key, &value)) && count < SWEEP_SUBSCRIPTIONS && rows < ROWS_MAX) {
        struct subscription_name name = { .sid = sid, .exists = true };

        name.hash = key_subscription_hash(key);
        name.collision = key_subscription_collision(key);
        *swept = key_of(cs, TABLE_U, &name);
        rows += subscription_remove(cs, &name, out->more);
        count++;
    }
    rows_iter_close(it);
    if (count)
        sessions_count(cs, 0, -(long long)count);
    return more;
}

/* ---- all of a session ---- */

void client_each_subscription(struct client_shard *cs, uint64_t sid,
                              void (*fn)(void *arg, struct subscription_row *row), void *arg)
{
    struct subscription_mark at = { 0 };

    (void)client_some_subscriptions(cs, sid, &at, UINT32_MAX, fn, arg);
}

struct some_subscriptions {
    unsigned left;
    void (*fn)(void *arg, struct subscription_row *row);
    void *arg;
};

static bool take_some(void *arg, struct subscription_row *row)
{
    struct some_subscriptions *some = arg;

    some->fn(some->arg, row);
    return --some->left > 0;
}

/* Reads the V rows of a session in order: the first few by lookups, and the rest with an iterator, which costs more to open. */
struct cursor_rows {
    unsigned          lookups;
    struct buffer     room;
    struct rows_iter *it;
};

static bool next_cursor_row(struct client_shard *cs, struct cursor_rows *c, struct view key, struct view *value)
{
    enum { LOOKUPS_MAX = 4 };
    struct view found;

    if (c->it && rows_iter_next(c->it, &found, value) && view_eq(found, key))
        return true;
    if (++c->lookups == LOOKUPS_MAX) {
        struct state_key prefix = key_session(TABLE_V, cs->shard, key_id_of(key));

        c->it = rows_iter_open(cs->rows, state_key_view(&prefix));
        rows_iter_seek(c->it, key);
        return rows_iter_next(c->it, &found, value) && view_eq(found, key);
    }
    return rows_get(cs->rows, key, &c->room, value);
}

static bool subscriptions_from(struct client_shard *cs, uint64_t sid, struct subscription_mark *at, bool wants,
                               client_subscription_fn *fn, void *arg)
{
    struct state_key  prefix = key_session(TABLE_U, cs->shard, sid);
    struct state_key  from = key_subscription(TABLE_U, cs->shard, sid, at->hash, (uint8_t)at->collision);
    struct rows_iter *it = rows_iter_open(cs->rows, state_key_view(&prefix));
    struct cursor_rows v_rows = { 0 };
    struct view       key, value, cursors;
    bool              more;

    rows_iter_seek(it, state_key_view(&from));
    while ((more = rows_iter_next(it, &key, &value)) && wants) {
        struct subscription_value u = subscription_value_read(value);
        struct subscription_row   row = { .hash = key_subscription_hash(key),
                                          .collision = key_subscription_collision(key),
                                          .options = u.options,
                                          .wants = u.wants,
                                          .subscription_id = u.id,
                                          .retained_at = u.retained_at,
                                          .retained_since_ms = u.retained_since_ms,
                                          .filter = u.filter,
                                          .conditions = u.conditions,
                                          .skips = u.skips,
                                          .place_count = u.place_count,
                                          .places = u.places };
        struct state_key          v_key = key_subscription(TABLE_V, cs->shard, sid, row.hash, row.collision);

        if (!next_cursor_row(cs, &v_rows, state_key_view(&v_key), &cursors))
            state_db_fatal("find the cursors of a subscription", ST_CORRUPT);
        row.cursors = row_open(cursors);
        wants = fn(arg, &row);
    }
    if (more)
        *at = (struct subscription_mark){ key_subscription_hash(key), key_subscription_collision(key) };
    buffer_fini(&v_rows.room);
    rows_iter_close(v_rows.it);
    rows_iter_close(it);
    return more;
}

bool client_some_subscriptions(struct client_shard *cs, uint64_t sid, struct subscription_mark *at, unsigned max,
                               void (*fn)(void *arg, struct subscription_row *row), void *arg)
{
    return subscriptions_from(cs, sid, at, max > 0, take_some, &(struct some_subscriptions){ max, fn, arg });
}

bool client_subscriptions_from(struct client_shard *cs, uint64_t sid, struct subscription_mark *at,
                               client_subscription_fn *fn, void *arg)
{
    return subscriptions_from(cs, sid, at, true, fn, arg);
}

bool client_some_filters(struct client_shard *cs, struct filter_mark *at, unsigned max,
                         void (*fn)(void *arg, uint64_t sid, struct view filter), void *arg)
{
    struct state_key  prefix = key_table(TABLE_U, cs->shard);
    struct state_key  from = key_subscription(TABLE_U, cs->shard, at->sid, at->hash, 0);
    struct rows_iter *it = rows_iter_open(cs->rows, state_key_view(&prefix));
    struct view       key, value;
    bool              more;

    assert(max > UINT8_MAX + 1);    /* filters with one hash */
    rows_iter_seek(it, state_key_view(&from));
    while ((more = rows_iter_next(it, &key, &value)) && max-- > 0)
        fn(arg, key_id_of(key), subscription_value_read(value).filter);
    if (more)
        *at = (struct filter_mark){ key_id_of(key), key_subscription_hash(key) };
    rows_iter_close(it);
    return more;
}
