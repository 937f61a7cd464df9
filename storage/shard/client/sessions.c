/* sessions.c - table S: who has a session. */
#include "storage/shard/client/client_tables.h"

#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

/*
 * S  20 c2 client_id
 *    layout1 state1 version1 in_memory1 epoch4 sid8 owner_site8 owner_inc4 expiry4 detached6 created6 receive_max2
 *    subscriptions4 will_delay4 will_due6 will_len4 attr_len2 | will | attributes [ | len1 counters [ | cutoff6 ] ]
 * Y  27 c2 0       layout1 next8 sessions8 subscriptions8      the number the next session gets; how many there are
 */
static struct view session_key(const struct client_shard *cs, struct view client_id, struct buffer *room)
{
    return key_named(TABLE_S, cs->shard, client_id, buffer_reserve(room, STATE_PREFIX_LEN + client_id.len));
}

static void session_row_put(struct client_shard *cs, struct view client_id, const struct session_row *r)
{
    struct buffer b, key;

    buffer_init(&b);
    buffer_init(&key);
    row_begin(&b);
    put_le(&b, r->state, 1);
    put_le(&b, r->version, 1);
    put_le(&b, r->in_memory, 1);
    put_le(&b, r->epoch, 4);
    put_le(&b, r->sid, 8);
    put_le(&b, r->owner_site, 8);
    put_le(&b, r->owner_incarnation, 4);
    put_le(&b, r->expiry_s, 4);
    put_le(&b, r->detached_ms, 6);
    put_le(&b, r->created_ms, 6);
    put_le(&b, r->receive_max, 2);
    put_le(&b, r->subscriptions, 4);
    put_le(&b, r->will_delay_s, 4);
    put_le(&b, r->will_due_ms, 6);
    put_le(&b, r->will.len, 4);
    put_le(&b, r->attributes.len, 2);
    buffer_append_view(&b, r->will);
    buffer_append_view(&b, r->attributes);
    if (r->counters.len || r->cutoff_ms)
        put_le_view(&b, r->counters, 1);
    if (r->cutoff_ms)
        put_le(&b, r->cutoff_ms, 6);
    rows_put(cs->rows, session_key(cs, client_id, &key), buffer_view(&b));
    buffer_fini(&key);
    buffer_fini(&b);
}

static struct session_row session_row_read(struct view value)
{
    struct cursor      c = row_open(value);
    struct session_row r;
    size_t             will_len, attr_len;

    r.state = (uint8_t)read_le(&c, 1);
    r.version = (uint8_t)read_le(&c, 1);
    r.in_memory = read_le(&c, 1) != 0;
    r.epoch = (uint32_t)read_le(&c, 4);
    r.sid = read_le(&c, 8);
    r.owner_site = read_le(&c, 8);
    r.owner_incarnation = (uint32_t)read_le(&c, 4);
    r.expiry_s = (uint32_t)read_le(&c, 4);
    r.detached_ms = read_le(&c, 6);
    r.created_ms = read_le(&c, 6);
    r.receive_max = (uint16_t)read_le(&c, 2);
    r.subscriptions = (uint32_t)read_le(&c, 4);
    r.will_delay_s = (uint32_t)read_le(&c, 4);
    r.will_due_ms = read_le(&c, 6);
    will_len = (size_t)read_le(&c, 4);
    attr_len = (size_t)read_le(&c, 2);
    r.will = read_bytes(&c, will_len);
    r.attributes = read_bytes(&c, attr_len);
    r.counters = cursor_left(&c) > 0 ? read_le_view(&c, 1) : VIEW_NONE;
    r.cutoff_ms = cursor_left(&c) > 0 ? read_le(&c, 6) : 0;
    row_check(&c);
    return r;
}

bool client_session(struct client_shard *cs, struct view client_id, struct buffer *room, struct session_row *row)
{
    struct buffer key;
    struct view   value;
    bool          found;

    buffer_init(&key);
    found = rows_get(cs->rows, session_key(cs, client_id, &key), room, &value);
    if (found)
        *row = session_row_read(value);
    buffer_fini(&key);
    return found;
}

static void session_row_delete(struct client_shard *cs, struct view client_id)
{
    struct buffer key;

    buffer_init(&key);
    rows_delete(cs->rows, session_key(cs, client_id, &key));
    buffer_fini(&key);
}

/* As session_row_find(), for the owner a command names. */
static bool session_current(struct client_shard *cs, const struct session_ref *s, struct buffer *room,
                            struct session_row *row)
{
    return client_session(cs, s->client_id, room, row) && row->sid == s->sid && row->epoch == s->epoch;
}

bool session_admits(struct client_shard *cs, const struct session_ref *s, struct answer *out)
{
    struct session_row row;
    struct buffer      room;
    bool               current;

    buffer_init(&room);
    current = session_current(cs, s, &room, &row);
    buffer_fini(&room);
    if (!current)
        out->status = ST_DENIED;
    return current;
}

void session_count_subscriptions(struct client_shard *cs, const struct session_ref *s, int by)
{
    struct session_row row;
    struct buffer      room;

    if (by == 0)
        return;
    buffer_init(&room);
    if (session_current(cs, s, &room, &row)) {
        row.subscriptions = (uint32_t)((int64_t)row.subscriptions + by);
        session_row_put(cs, s->client_id, &row);
        sessions_count(cs, 0, by);
    }
    buffer_fini(&room);
}

void session_keep_in_memory(struct client_shard *cs, const struct session_ref *s)
{
    struct session_row row;
    struct buffer      room;

    buffer_init(&room);
    if (session_current(cs, s, &room, &row) && !row.in_memory) {
        row.in_memory = true;
        session_row_put(cs, s->client_id, &row);
    }
    buffer_fini(&room);
}

void session_set_counters(struct client_shard *cs, const struct session_ref *s, struct view counters)
{
    struct session_row row;
    struct buffer      room;

    if (counters.len == 0)
        return;
    buffer_init(&room);
    if (session_current(cs, s, &room, &row)) {
        row.counters = counters;
        session_row_put(cs, s->client_id, &row);
    }
    buffer_fini(&room);
}

/* The row, and what follows from it; NULL: there was none, or is to be none. What `now` points to may lie in the rows. */
static void session_change(struct client_shard *cs, struct view client_id, const struct session_row *before,
                           const struct session_row *now)
{
    int by = (now && now->expiry_s > 0) - (before && before->expiry_s > 0);

    if (now)
        session_row_put(cs, client_id, now);
    else
        session_row_delete(cs, client_id);
    timers_change(cs, client_id, before, now);
    if (by)
        sessions_count(cs, by, 0);
}

/* ---- Y ---- */

/* ---- numbers of the whole table ---- */

struct totals {
    uint64_t next;    /* sid */
    uint64_t sessions;
    uint64_t subscriptions;
};

static struct totals totals_load(struct client_shard *cs)
{
    struct state_key key = key_session(TABLE_Y, cs->shard, 0);
    struct totals    t = { .next = 1 };
    struct buffer    room;
    struct view      value;

    buffer_init(&room);
    if (rows_get(cs->rows, state_key_view(&key), &room, &value)) {
        struct cursor c = row_open(value);

        t.next = read_le(&c, 8);
        t.sessions = read_le(&c, 8);
        t.subscriptions = read_le(&c, 8);
        row_check(&c);
    }
    buffer_fini(&room);
    return t;
}

static void totals_store(struct client_shard *cs, const struct totals *t)
{
    struct state_key key = key_session(TABLE_Y, cs->shard, 0);
    struct buffer    b;

    buffer_init(&b);
    row_begin(&b);
    put_le(&b, t->next, 8);
    put_le(&b, t->sessions, 8);
    put_le(&b, t->subscriptions, 8);
    row_put(cs, &key, &b);
    buffer_fini(&b);
}

static void tell_count(const struct client_shard *cs, long long sessions, long long subscriptions)
{
    if (cs->events->counted)
        cs->events->counted(cs->owner, cs->shard, sessions, subscriptions);
}

void sessions_count(struct client_shard *cs, long long sessions, long long subscriptions)
{
    struct totals t = totals_load(cs);

    t.sessions += (uint64_t)sessions;
    t.subscriptions += (uint64_t)subscriptions;
    totals_store(cs, &t);
    tell_count(cs, sessions, subscriptions);
}

void sessions_tell_count(struct client_shard *cs)
{
    struct totals t = totals_load(cs);

    tell_count(cs, (long long)t.sessions, (long long)t.subscriptions);
}

void sessions_tell_gone(struct client_shard *cs)
{
    struct totals t = totals_load(cs);

    tell_count(cs, -(long long)t.sessions, -(long long)t.subscriptions);
}

/* Never given twice: a cursor or receipt of an older session of the same client is not this one's. */
static uint64_t next_sid(struct client_shard *cs)
{
    struct totals t = totals_load(cs);
    uint64_t      next = t.next++;

    totals_store(cs, &t);
    return (uint64_t)cs->shard << 48 | next;
}

uint64_t sessions_peek_sid(struct client_shard *cs)
{
    return (uint64_t)cs->shard << 48 | totals_load(cs).next;
}

void client_each_session(struct client_shard *cs,
                         void (*fn)(void *arg, struct view client_id, const struct session_row *row), void *arg)
{
    struct state_key   prefix = key_table(TABLE_S, cs->shard);
    struct rows_iter  *it = rows_iter_open(cs->rows, state_key_view(&prefix));
    struct view        key, value;

    while (rows_iter_next(it, &key, &value)) {
        struct session_row row = session_row_read(value);

        fn(arg, key_name_of(key), &row);
    }
    rows_iter_close(it);
}

bool client_some_sessions(struct client_shard *cs, struct session_mark *at, unsigned max,
                          void (*fn)(void *arg, struct view client_id, const struct session_row *row), void *arg)
{
    struct state_key  prefix = key_table(TABLE_S, cs->shard);
    struct rows_iter *it = rows_iter_open(cs->rows, state_key_view(&prefix));
    struct buffer     from;
    struct view       key, value;
    bool              more;

    buffer_init(&from);
    rows_iter_seek(it, session_key(cs, buffer_view(&at->client_id), &from));
    while ((more = rows_iter_next(it, &key, &value)) && max-- > 0) {
        struct session_row row = session_row_read(value);

        fn(arg, key_name_of(key), &row);
    }
    if (more) {
        buffer_clear(&at->client_id);
        buffer_append_view(&at->client_id, key_name_of(key));
    }
    buffer_fini(&from);
    rows_iter_close(it);
    return more;
}

/* ---- CLAIM ---- */

bool client_session_is_over(struct client_shard *cs, const struct session_row *row, uint64_t now_ms)
{
    struct session_row away = *row;

    if (!session_row_is_away(row))
        away.detached_ms = lost_since(cs, row);
    return away.detached_ms && now_ms >= session_end_ms(&away);
}

/* The owner is new; the session, and what it has subscribed to, may be old. */
static void take_over(struct session_row *row, const struct claim_command *c)
{
    row->state = SESSION_ROW_ATTACHED;
    row->epoch++;
    row->version = c->version;
    row->owner_site = c->site;
    row->owner_incarnation = c->incarnation;
    row->expiry_s = c->expiry_s;
    row->detached_ms = 0;
    row->will_due_ms = 0;
    row->receive_max = c->receive_max;
    row->will_delay_s = c->will_delay_s;
    row->will = c->will;
    row->attributes = c->attributes;
}

/* A CLAIM can be applied twice after a change of leader. The attributes have the connection's address and time. */
static bool is_repeated(const struct session_row *row, const struct claim_command *c)
{
    return row->state == SESSION_ROW_ATTACHED && row->owner_site == c->site &&
           row->owner_incarnation == c->incarnation && view_eq(row->attributes, c->attributes);
}

void apply_claim(struct client_shard *cs, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct claim_command c;
    struct session_row   row, before;
    struct buffer        room;
    struct claim_answer  answer = { 0 };
    bool                 exists;

    if (!claim_get(body, &c)) {
        out->status = ST_CORRUPT;
        return;
    }
    buffer_init(&room);
    exists = client_session(cs, c.client_id, &room, &row);
    answer.present = exists && !c.clean && !client_session_is_over(cs, &row, at->time_ms);
    if (answer.present && row.state != SESSION_ROW_DETACHED)
        answer.again = row.receive_max;
    before = row;
    if (c.sets_cutoff && answer.present && row.state != SESSION_ROW_DETACHED && !is_repeated(&row, &c))
        row.cutoff_ms = at->time_ms;
    if (exists && !answer.present) {    /* what it holds goes in slices (H11) */
        bool has_expired = c.records_expiry && row.expiry_s > 0 && client_session_is_over(cs, &row, at->time_ms);

        answer.ended_sid = has_expired ? 0 : row.sid;
        sweep_begin(cs, c.client_id, &row, has_expired);
    }
    if (!answer.present)
        row = (struct session_row){ .sid = next_sid(cs), .created_ms = at->time_ms };
    take_over(&row, &c);
    if (exists && cs->events->taken &&
        (before.owner_site != row.owner_site || before.owner_incarnation != row.owner_incarnation))
        cs->events->taken(cs->owner, c.client_id, &before);
    session_change(cs, c.client_id, exists ? &before : NULL, &row);
    buffer_fini(&room);
    answer.epoch = row.epoch;
    answer.created_ms = row.created_ms;
    answer.cutoff_ms = c.sets_cutoff ? row.cutoff_ms : 0;
    out->value = row.sid;
    if (out->more)
        claim_answer_put(out->more, &answer);
}

/* ---- DETACH ---- */

/* Told twice, it left once. */
static void leave(struct client_shard *cs, struct session_row *row, uint64_t time_ms)
{
    uint64_t lost_ms = lost_since(cs, row);

    if (session_row_is_away(row))
        return;
    row->detached_ms = lost_ms ? lost_ms : time_ms;
    row->state = lost_ms ? SESSION_ROW_LOST : SESSION_ROW_DETACHED;
}

/* After its delay, but not after the session's end [MQTT-3.1.3-9]. Of a client whose node went, not before it had the time
 * to come back (sessions.md §7.10). */
static uint64_t will_due(const struct session_row *row, uint64_t time_ms)
{
    enum { LOST_MS = 5000 };
    uint64_t due_ms = min_u64(row->detached_ms + (uint64_t)row->will_delay_s * 1000, session_end_ms(row));

    if (row->will.len == 0)
        return 0;
    return row->state == SESSION_ROW_LOST ? max_u64(due_ms, time_ms + FAILURE_TIMEOUT_MS(LOST_MS)) : due_ms;
}

void apply_detach(struct client_shard *cs, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct session_ref s;
    struct session_row row, before;
    struct buffer      room;
    uint32_t           expiry_s;
    bool               will_stays;

    if (!detach_get(body, &s, &expiry_s, &will_stays) || !progress_is_whole(*body)) {
        out->status = ST_CORRUPT;
        return;
    }
    buffer_init(&room);
    if (!session_current(cs, &s, &room, &row)) {
        out->status = ST_DENIED;
    } else {
        struct view counters = progress_counters(*body);

        before = row;
        if (counters.len)
            row.counters = counters;
        leave(cs, &row, at->time_ms);
        row.expiry_s = expiry_s;
        if (!will_stays)
            row.will = VIEW_NONE;
        row.will_due_ms = will_due(&row, at->time_ms);
        if (row.state == SESSION_ROW_LOST && before.state == SESSION_ROW_ATTACHED && cs->events->taken)
            cs->events->taken(cs->owner, s.client_id, &before);
        session_change(cs, s.client_id, &before, &row);
        progress_apply(cs, s.sid, body);
    }
    buffer_fini(&room);
}

void apply_wdone(struct client_shard *cs, struct cursor *body, struct answer *out)
{
    struct session_ref s;
    struct session_row row, before;
    struct buffer      room;

    if (!wdone_get(body, &s)) {
        out->status = ST_CORRUPT;
        return;
    }
    buffer_init(&room);
    if (!session_current(cs, &s, &room, &row)) {
        out->status = ST_DENIED;
    } else {
        before = row;
        row.will = VIEW_NONE;
        row.will_due_ms = 0;
        session_change(cs, s.client_id, &before, &row);
    }
    buffer_fini(&room);
}

/* ---- EXPIRE ---- */

void apply_expire(struct client_shard *cs, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct session_ref s;
    struct session_row row;
    struct buffer      room;
    enum expire_mode   mode;

    if (!expire_get(body, &s, &mode)) {
        out->status = ST_CORRUPT;
        return;
    }
    buffer_init(&room);
    if (!client_session(cs, s.client_id, &room, &row))
        out->status = ST_NOT_FOUND;
    else if (s.sid ? row.sid != s.sid || row.epoch != s.epoch : mode != EXPIRE_FORCE)
        out->status = ST_DENIED;
    else if (mode == EXPIRE_IF_DUE && (row.will.len || !client_session_is_over(cs, &row, at->time_ms)))
        out->status = ST_AGAIN;    /* the will is due before, and published first */
    else {
        out->value = row.sid;
        sweep_begin(cs, s.client_id, &row, mode != EXPIRE_FORCE && row.expiry_s > 0);
        session_change(cs, s.client_id, &row, NULL);
    }
    buffer_fini(&room);
}
