/* windows.c - table W: packet identifiers a client has, or may have, and what they stand for. */
#include "storage/shard/client/client_tables.h"

/*
 * W  23 c2 sid8 pid2          layout1 | struct window_row as in client_command.h [parts2]
 *    23 c2 sid8 pid2 part2    layout1 | bytes
 *
 *   WPUT ──► QOS2_SENT ── WREL ──► QOS2_RELEASED ── PROG ──► (gone)      I7: 2 -> 3 -> gone, done in V iff 3 or gone
 *   PROG ──► QOS1 ──────────────── PROG ──────────────────► (gone)
 */
static struct state_key part_key(const struct client_shard *cs, uint64_t sid, uint16_t packet_id, uint16_t number)
{
    struct state_key key = key_w(cs->shard, sid, packet_id);

    state_key_add(&key, number, 2);
    return key;
}

static void delete_parts(struct client_shard *cs, uint64_t sid, const struct window_row *w)
{
    for (uint16_t i = 0; i < w->part_count; i++) {
        struct state_key key = part_key(cs, sid, w->packet_id, i);

        rows_delete(cs->rows, state_key_view(&key));
    }
}

static void window_store(struct client_shard *cs, uint64_t sid, const struct window_row *w, uint16_t part_count)
{
    struct state_key key = key_w(cs->shard, sid, w->packet_id);
    struct buffer    b;

    buffer_init(&b);
    row_begin(&b);
    window_row_put(&b, w);
    if (part_count > 0)
        put_le(&b, part_count, 2);
    row_put(cs, &key, &b);
    buffer_fini(&b);
}

static struct window_row window_read(struct view value)
{
    struct cursor     c = row_open(value);
    struct window_row w;

    if (!window_row_get(&c, &w))
        state_db_fatal("read a damaged row", ST_CORRUPT);
    if (cursor_left(&c) > 0)
        w.part_count = (uint16_t)read_le(&c, 2);
    return w;
}

/* Without a row *w is all zero. */
static bool window_find(struct client_shard *cs, uint64_t sid, uint16_t packet_id, struct buffer *room,
                        struct window_row *w)
{
    struct state_key key = key_w(cs->shard, sid, packet_id);
    struct view      value;

    *w = (struct window_row){ 0 };
    if (!rows_get(cs->rows, state_key_view(&key), room, &value))
        return false;
    *w = window_read(value);
    return true;
}

/* What leaves QOS2_SENT is done, in the same command. False: its cursor is too far behind; nothing has changed. */
static bool window_release(struct client_shard *cs, uint64_t sid, const struct window_row *w)
{
    return w->kind != WINDOW_QOS2_SENT || w->is_inline || cursor_done(cs, sid, &w->cursor, w->n);
}

/* ---- with progress ---- */

/* Exchanges of QoS 2 are begun by WPUT and released by WREL; progress, which may be older, undoes neither (I7). */
static bool may_follow(const struct window_row *old, const struct window_row *w)
{
    switch (old->kind) {
    case WINDOW_QOS2_SENT:     return w->kind == WINDOW_QOS2_RELEASED || (w->kind == WINDOW_QOS2_SENT && w->is_inline);
    case WINDOW_QOS2_RELEASED: return w->kind != WINDOW_QOS2_SENT;
    default:                   return true;
    }
}

static void window_put(struct client_shard *cs, uint64_t sid, const struct window_row *w)
{
    struct window_row old;
    struct buffer     room;

    buffer_init(&room);
    (void)window_find(cs, sid, w->packet_id, &room, &old);
    if (may_follow(&old, w) && (w->kind == WINDOW_QOS2_SENT || window_release(cs, sid, &old)))
        window_store(cs, sid, w, old.part_count);
    buffer_fini(&room);
}

static void store_part(struct client_shard *cs, uint64_t sid, const struct window_part *part)
{
    struct state_key  key = part_key(cs, sid, part->packet_id, part->number);
    struct window_row w;
    struct buffer     room = { 0 };

    if (window_find(cs, sid, part->packet_id, &room, &w) && part->number <= w.part_count) {
        window_store(cs, sid, &w, (uint16_t)max_u32(w.part_count, part->number + 1u));
        buffer_clear(&room);
        row_begin(&room);
        buffer_append_view(&room, part->bytes);
        row_put(cs, &key, &room);
    }
    buffer_fini(&room);
}

bool client_window_part(struct client_shard *cs, uint64_t sid, struct window_part *part, struct buffer *room)
{
    struct state_key key = part_key(cs, sid, part->packet_id, part->number);

    if (!rows_get(cs->rows, state_key_view(&key), room, &part->bytes))
        return false;
    part->bytes = view_skip(part->bytes, 1);
    return true;
}

/* The same message: an ordinal of an index, and a fid is unique in its topic shard only. */
static bool is_same_entry(const struct window_row *a, const struct window_row *b)
{
    return a->n == b->n && a->cursor.fid == b->cursor.fid && a->cursor.t == b->cursor.t;
}

/* Only the exchange that is meant: the identifier may be in use again. */
static void window_delete(struct client_shard *cs, uint64_t sid, const struct window_row *meant)
{
    struct state_key  key = key_w(cs->shard, sid, meant->packet_id);
    struct window_row w;
    struct buffer     room;

    buffer_init(&room);
    if (window_find(cs, sid, meant->packet_id, &room, &w) && is_same_entry(&w, meant) && window_release(cs, sid, &w)) {
        rows_delete(cs->rows, state_key_view(&key));
        delete_parts(cs, sid, &w);
    }
    buffer_fini(&room);
}

bool progress_is_whole(struct cursor items)
{
    struct progress_item item;

    while (progress_next(&items, &item)) {}
    return !cursor_failed(&items);
}

void progress_apply(struct client_shard *cs, uint64_t sid, struct cursor *items)
{
    struct progress_item item;

    while (progress_next(items, &item)) {
        switch ((enum progress_kind)item.kind) {
        case PROGRESS_CURSOR:        cursor_advance(cs, sid, &item.name, &item.cursor); break;
        case PROGRESS_WINDOW_PUT:    window_put(cs, sid, &item.window); break;
        case PROGRESS_WINDOW_PART:   store_part(cs, sid, &item.part); break;
        case PROGRESS_WINDOW_DELETE: window_delete(cs, sid, &item.window); break;
        case PROGRESS_RETAINED:      subscription_retained_done(cs, sid, &item.name); break;
        case PROGRESS_RETAINED_AT:   subscription_retained_at(cs, sid, &item.name, item.at); break;
        case PROGRESS_SUSPENDED:     subscription_set_suspended(cs, sid, &item.name, item.at != 0); break;
        case PROGRESS_COUNTERS: break; /* the caller has the session's row */
        }
    }
}

struct view progress_counters(struct cursor items)
{
    struct progress_item item;

    while (progress_next(&items, &item)) {
        if (item.kind == PROGRESS_COUNTERS)
            return item.counters;
    }
    return VIEW_NONE;
}

void apply_prog(struct client_shard *cs, struct cursor *body, struct answer *out)
{
    struct session_ref s;

    if (!prog_get(body, &s) || !progress_is_whole(*body)) {
        out->status = ST_CORRUPT;
    } else if (session_admits(cs, &s, out)) {
        session_set_counters(cs, &s, progress_counters(*body));
        progress_apply(cs, s.sid, body);
    }
}

/* ---- QoS 2 ---- */

void apply_wput(struct client_shard *cs, struct cursor *body, struct answer *out)
{
    struct session_ref s;
    struct window_row  w, old;
    struct buffer      room;

    if (!wput_get(body, &s, &w) || !progress_is_whole(*body)) {
        out->status = ST_CORRUPT;
        return;
    }
    if (!session_admits(cs, &s, out))
        return;
    buffer_init(&room);
    if (window_find(cs, s.sid, w.packet_id, &room, &old) && old.kind == WINDOW_QOS2_SENT) {
        out->status = ST_EXISTS;
    } else {
        window_store(cs, s.sid, &w, old.part_count);
        progress_apply(cs, s.sid, body);
    }
    buffer_fini(&room);
}

static enum status release(struct client_shard *cs, uint64_t sid, struct window_row *w)
{
    if (w->kind == WINDOW_QOS2_RELEASED)
        return ST_OK;    /* told twice */
    if (w->kind != WINDOW_QOS2_SENT)
        return ST_NOT_FOUND;
    if (!window_release(cs, sid, w))
        return ST_AGAIN;
    w->kind = WINDOW_QOS2_RELEASED;
    w->is_inline = false;    /* the message is the client's now */
    w->subscription_id = 0;
    w->message = VIEW_NONE;
    delete_parts(cs, sid, w);
    window_store(cs, sid, w, 0);
    return ST_OK;
}

void apply_wrel(struct client_shard *cs, struct cursor *body, struct answer *out)
{
    struct session_ref s;
    struct window_row  w;
    struct buffer      room;
    uint16_t           packet_id;

    if (!wrel_get(body, &s, &packet_id) || !progress_is_whole(*body)) {
        out->status = ST_CORRUPT;
        return;
    }
    if (!session_admits(cs, &s, out))
        return;
    progress_apply(cs, s.sid, body);
    buffer_init(&room);
    (void)window_find(cs, s.sid, packet_id, &room, &w);
    out->status = release(cs, s.sid, &w);
    buffer_fini(&room);
}

struct each_window {
    void (*fn)(void *arg, const struct window_row *row);
    void *arg;
};

static bool take_window(void *arg, const struct window_row *row)
{
    const struct each_window *each = arg;

    each->fn(each->arg, row);
    return true;
}

void client_each_window(struct client_shard *cs, uint64_t sid, void (*fn)(void *arg, const struct window_row *row),
                        void *arg)
{
    client_windows_from(cs, sid, 0, take_window, &(struct each_window){ fn, arg });
}

void client_windows_from(struct client_shard *cs, uint64_t sid, uint16_t packet_id, client_window_fn *fn, void *arg)
{
    struct state_key  prefix = key_session(TABLE_W, cs->shard, sid);
    struct state_key  from = key_w(cs->shard, sid, packet_id);
    struct rows_iter *it = rows_iter_open(cs->rows, state_key_view(&prefix));
    struct view       key, value;
    bool              more = true;

    rows_iter_seek(it, state_key_view(&from));
    while (more && rows_iter_next(it, &key, &value)) {
        struct window_row w;

        if (key.len > prefix.len + sizeof(packet_id)) /* a part whose row was lost in a damaged block */
            continue;
        w = window_read(value);
        more = fn(arg, &w);
        if (w.part_count > 0) {
            from = part_key(cs, sid, w.packet_id, w.part_count);
            rows_iter_seek(it, state_key_view(&from));
        }
    }
    rows_iter_close(it);
}
