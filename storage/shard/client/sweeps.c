/*
 * sweeps.c - table Y: sessions that have ended, and whose rows SWEEP has not yet removed.
 *
 * Y  27 c2 sid8    layout1 [version1 expiry_s4 len2 client_id len2 attributes]
 *
 * The part in brackets marks a session that has expired, so that any leader can report its backlog. It needs no feature level,
 * because no command depends on it, and releases before 0.6.0 read only the key. The row of sid 0 belongs to sessions.c.
 */
#include "storage/shard/client/client_tables.h"

enum { PLAIN_ROW_SIZE = 1 };

/* 0: the session is not being removed. */
static size_t row_size(struct client_shard *cs, uint64_t sid)
{
    struct state_key key = key_session(TABLE_Y, cs->shard, sid);
    struct buffer room = { 0 };
    struct view value;
    bool is_found = sid != 0 && rows_get(cs->rows, state_key_view(&key), &room, &value);

    buffer_fini(&room);
    return is_found ? value.len : 0;
}

static void tell_due(void *shard, UNUSED struct view client_id, UNUSED const struct session_row *row)
{
    const struct client_shard *cs = shard;

    if (cs->events->waits)
        cs->events->waits(cs->owner, cs->shard, 0);
}

void sweep_begin(struct client_shard *cs, struct view client_id, const struct session_row *row, bool has_expired)
{
    struct state_key key = key_session(TABLE_Y, cs->shard, row->sid);
    struct buffer b = { 0 };

    row_begin(&b);
    if (has_expired) {
        put_le(&b, row->version, 1);
        put_le(&b, row->expiry_s, 4);
        put_le_view(&b, client_id, 2);
        put_le_view(&b, row->attributes, 2);
        cs->expired_max++;
        tell_due(cs, client_id, row);
    }
    row_put(cs, &key, &b);
    buffer_fini(&b);
}

void client_each_sweep(struct client_shard *cs, void (*fn)(void *arg, uint64_t sid), void *arg)
{
    struct state_key  prefix = key_table(TABLE_Y, cs->shard);
    struct rows_iter *it = rows_iter_open(cs->rows, state_key_view(&prefix));
    struct view       key, value;

    while (rows_iter_next(it, &key, &value)) {
        if (key_id_of(key) != 0)
            fn(arg, key_id_of(key));
    }
    rows_iter_close(it);
}

unsigned client_each_expired(struct client_shard *cs, unsigned max,
                             void (*fn)(void *arg, struct view client_id, const struct session_row *row), void *arg)
{
    struct state_key prefix = key_table(TABLE_Y, cs->shard);
    struct rows_iter *it;
    struct view key, value;
    unsigned count = 0;

    if (cs->expired_max == 0)
        return 0;
    it = rows_iter_open(cs->rows, state_key_view(&prefix));
    while (count < max && rows_iter_next(it, &key, &value)) {
        struct cursor c = row_open(value);
        struct session_row row = { .sid = key_id_of(key) };
        struct view client_id;

        if (row.sid == 0 || value.len == PLAIN_ROW_SIZE)
            continue;
        row.version = (uint8_t)read_le(&c, 1);
        row.expiry_s = (uint32_t)read_le(&c, 4);
        client_id = read_le_view(&c, 2);
        row.attributes = read_le_view(&c, 2);
        row_check(&c);
        fn(arg, client_id, &row);
        count++;
    }
    rows_iter_close(it);
    if (count < max)
        cs->expired_max = count;
    return count;
}

bool client_has_expired(struct client_shard *cs, uint64_t sid)
{
    return row_size(cs, sid) > PLAIN_ROW_SIZE;
}

void sweeps_tell_expired(struct client_shard *cs)
{
    (void)client_each_expired(cs, 1, tell_due, cs);
}

void apply_sweep(struct client_shard *cs, struct cursor *body, struct answer *out)
{
    struct state_key key;
    uint64_t         sid;

    if (!sweep_get(body, &sid)) {
        out->status = ST_CORRUPT;
        return;
    }
    if (row_size(cs, sid) == 0)    /* done, or not ended: nothing of a living session goes */
        return;
    out->value = subscriptions_remove_some(cs, sid, out);
    if (out->value)
        return;
    if (client_has_expired(cs, sid)) {
        assert(cs->expired_max > 0);
        cs->expired_max--;
    }
    key = key_session(TABLE_W, cs->shard, sid);
    rows_delete_prefix(cs->rows, state_key_view(&key));
    key = key_session(TABLE_Y, cs->shard, sid);
    rows_delete(cs->rows, state_key_view(&key));
}
