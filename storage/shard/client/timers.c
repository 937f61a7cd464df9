/* timers.c - table Z: what is due of sessions that are away. */
#include "storage/shard/client/client_tables.h"

/*
 * Z  25 c2 due_ms6 sid8 what1    layout1 epoch4 client_id          what: enum client_due
 *
 * In the order of time, so that nobody keeps a timer for a session that is away. The rows follow the session's own: they
 * are there while that says away, with a will, or an end.
 */

bool session_row_is_away(const struct session_row *row)
{
    return row->state != SESSION_ROW_ATTACHED;
}

uint64_t session_end_ms(const struct session_row *row)
{
    return row->expiry_s == UINT32_MAX ? UINT64_MAX : row->detached_ms + (uint64_t)row->expiry_s * 1000;
}

static uint64_t due_of(const struct session_row *row, enum client_due what)
{
    if (!row || !session_row_is_away(row))
        return UINT64_MAX;
    return what == DUE_END ? session_end_ms(row) : row->will.len ? row->will_due_ms : UINT64_MAX;
}

static void put(struct client_shard *cs, struct view client_id, const struct session_row *row, enum client_due what,
                uint64_t due_ms)
{
    struct state_key key = key_z(cs->shard, due_ms, row->sid, (uint8_t)what);
    struct buffer    b;

    buffer_init(&b);
    row_begin(&b);
    put_le(&b, row->epoch, 4);
    buffer_append_view(&b, client_id);
    row_put(cs, &key, &b);
    buffer_fini(&b);
    cs->first_due_ms = min_u64(cs->first_due_ms, due_ms);
    if (cs->events->waits)
        cs->events->waits(cs->owner, cs->shard, due_ms);
}

void timers_change(struct client_shard *cs, struct view client_id, const struct session_row *before,
                   const struct session_row *now)
{
    for (enum client_due what = DUE_WILL; what <= DUE_END; what++) {
        uint64_t old_ms = due_of(before, what), new_ms = due_of(now, what);

        if (old_ms != UINT64_MAX) {
            struct state_key key = key_z(cs->shard, old_ms, before->sid, (uint8_t)what);

            rows_delete(cs->rows, state_key_view(&key));
        }
        if (new_ms != UINT64_MAX)
            put(cs, client_id, now, what, new_ms);
    }
}

void timers_tell_next(struct client_shard *cs)
{
    struct state_key  prefix = key_table(TABLE_Z, cs->shard);
    struct rows_iter *it;
    struct view       key, value;

    if (!cs->events->waits)
        return;
    it = rows_iter_open(cs->rows, state_key_view(&prefix));
    if (rows_iter_next(it, &key, &value))
        cs->events->waits(cs->owner, cs->shard, key_due_ms(key));
    rows_iter_close(it);
}

uint64_t client_take_due(struct client_shard *cs, uint64_t now_ms, unsigned max,
                         void (*fn)(void *arg, enum client_due what, struct view client_id,
                                    const struct session_row *row),
                         void *arg)
{
    struct state_key  prefix = key_table(TABLE_Z, cs->shard);
    struct state_key  from = key_z(cs->shard, cs->first_due_ms, 0, 0);
    struct rows_iter *it = rows_iter_open(cs->rows, state_key_view(&prefix));
    uint64_t          next_ms = UINT64_MAX;
    struct buffer     room;
    struct view       key, value;

    buffer_init(&room);
    rows_iter_seek(it, state_key_view(&from));
    cs->first_due_ms = UINT64_MAX;
    while (rows_iter_next(it, &key, &value)) {
        struct cursor      c = row_open(value);
        struct session_row row;
        struct view        client_id;

        next_ms = key_due_ms(key);
        cs->first_due_ms = min_u64(cs->first_due_ms, next_ms);
        if (next_ms > now_ms || max-- == 0)
            break;
        (void)read_le(&c, 4);
        client_id = read_bytes(&c, cursor_left(&c));
        if (client_session(cs, client_id, &room, &row) && row.sid == key_z_sid(key))
            fn(arg, (enum client_due)key_z_what(key), client_id, &row);
        next_ms = UINT64_MAX;
    }
    rows_iter_close(it);
    buffer_fini(&room);
    return next_ms;
}
