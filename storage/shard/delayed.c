/* delayed.c - stored until due, then as if published. */
#include "storage/shard/delayed.h"

#include "broker/lib/base/little_endian.h"
#include "broker/lib/mqtt/message.h"
#include "storage/shard/retained.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_db.h"

static void count(struct shard *s, long long by)
{
    s->delayed += by;
    if (s->events.delayed_counted && by)
        s->events.delayed_counted(s->owner, s, by);
}

enum pub_result delayed_put(struct shard *s, const struct apply_context *at, const struct pub_item *item)
{
    struct state_key key = key_d(s->t, item->due_ms, index_next_seq(s, at));
    struct buffer   *v = shard_value(s);

    stored_message_put(v, &item->message);
    shard_put(s, state_key_view(&key));
    if ((item->message.flags & STORED_BLOB) && !blobs_hold(s, &item->message))
        state_db_fatal("hold a blob", ST_CORRUPT);
    count(s, 1);
    if (s->events.delayed_waits)
        s->events.delayed_waits(s->owner, s, item->due_ms);
    return PUB_STORED;
}

static void tell_fired(struct shard *s, const struct apply_context *at, const struct stored_message *m)
{
    struct message *message;

    if (!s->events.delayed_fired || (m->deadline_ms && m->deadline_ms <= at->time_ms))
        return;
    message = stored_message_new(m);
    if (retained_wants(m))
        message->flags |= MESSAGE_RETAINED;
    s->events.delayed_fired(s->owner, s, message, m->deadline_ms);
    message_unref(message);
}

/* The row goes and the message is published, in one command: never neither, never twice. */
static void fire_one(struct shard *s, const struct apply_context *at, const struct state_key *key, struct view value)
{
    struct cursor         c = cursor_of(value);
    uint8_t               layout = read_u8(&c);
    struct stored_message m;

    if (!stored_message_get(&c, &m) || layout != STATE_LAYOUT)
        state_db_fatal("fire a delayed message", ST_CORRUPT);
    rows_delete(s->rows, state_key_view(key));
    count(s, -1);
    (void)index_message(s, at, &m, VIEW_NONE);
    tell_fired(s, at, &m);
    if (m.flags & STORED_BLOB)
        blobs_let_go(s, &m);
}

/* When the next one is due, if there is one. */
static void tell_next(struct shard *s)
{
    struct state_key  prefix = key_table(TABLE_D, s->t);
    struct rows_iter *it;
    struct view       row;
    struct view       value;

    if (!s->events.delayed_waits)
        return;
    it = rows_iter_open(s->rows, state_key_view(&prefix));
    if (rows_iter_next(it, &row, &value))
        s->events.delayed_waits(s->owner, s, key_due_ms(row));
    rows_iter_close(it);
}

void delayed_fire(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct state_key  prefix = key_table(TABLE_D, s->t);
    struct rows_iter *it;
    struct buffer     copy;
    struct view       row;
    struct view       value;
    uint64_t          due_ms;

    if (!fire_get(body, &due_ms)) {
        out->status = ST_INVALID;
        return;
    }
    due_ms = min_u64(due_ms, at->time_ms);
    buffer_init(&copy);
    it = rows_iter_open(s->rows, state_key_view(&prefix));
    while (out->value < DELAYED_FIRE_MAX && rows_iter_next(it, &row, &value) && key_due_ms(row) <= due_ms) {
        struct state_key key = key_d(s->t, key_due_ms(row), key_d_seq(row));

        buffer_clear(&copy);    /* publishing changes rows */
        buffer_append_view(&copy, value);
        fire_one(s, at, &key, buffer_view(&copy));
        out->value++;
    }
    rows_iter_close(it);
    buffer_fini(&copy);
    tell_next(s);
}

void delayed_drop(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct ddrop          d;
    struct state_key      key;
    struct cursor         value;
    struct stored_message m;

    (void)at;
    if (!ddrop_get(body, &d)) {
        out->status = ST_INVALID;
        return;
    }
    key = key_d(s->t, d.due_ms, d.seq);
    if (!shard_get(s, state_key_view(&key), &value))
        return;
    if (!stored_message_get(&value, &m))
        state_db_fatal("drop a delayed message", ST_CORRUPT);
    if (m.flags & STORED_BLOB)
        blobs_let_go(s, &m);
    rows_delete(s->rows, state_key_view(&key));
    count(s, -1);
    out->value = 1;
}

void delayed_load(struct shard *s)
{
    struct state_key  prefix = key_table(TABLE_D, s->t);
    struct rows_iter *it = rows_iter_open(s->rows, state_key_view(&prefix));
    struct view       row;
    struct view       value;
    long long         all = 0;

    while (rows_iter_next(it, &row, &value))
        all++;
    rows_iter_close(it);
    s->delayed = all;
    delayed_tell_all(s);
}

void delayed_tell_all(struct shard *s)
{
    if (s->events.delayed_counted && s->delayed)
        s->events.delayed_counted(s->owner, s, s->delayed);
    tell_next(s);
}

void delayed_unload(struct shard *s)
{
    count(s, -s->delayed);
}

void delayed_each(struct shard *s, delayed_row_fn *fn, void *arg)
{
    struct state_key  prefix = key_table(TABLE_D, s->t);
    struct rows_iter *it = rows_iter_open(s->rows, state_key_view(&prefix));
    struct view       row;
    struct view       value;
    bool              more = true;

    while (more && rows_iter_next(it, &row, &value)) {
        struct cursor         c = cursor_of(value);
        struct stored_message m;

        if (read_u8(&c) == STATE_LAYOUT && stored_message_get(&c, &m))
            more = fn(arg, key_due_ms(row), key_d_seq(row), &m);
    }
    rows_iter_close(it);
}
