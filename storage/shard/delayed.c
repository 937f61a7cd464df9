/* delayed.c - stored until due, then as if published. */
#include "storage/shard/delayed.h"

#include "broker/lib/base/little_endian.h"
#include "broker/lib/mqtt/message.h"
#include "storage/shard/producers.h"
#include "storage/shard/retained.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_db.h"

enum { DUE_BYTES = 6, SEQ_BYTES = 8, ROW_BYTES = DUE_BYTES + SEQ_BYTES };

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
    if (item->due_ms <= s->delayed_from.due_ms)
        s->delayed_from = (struct ddrop){ .due_ms = item->due_ms };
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
static void fire_one(struct shard *s, const struct apply_context *at, const struct state_key *key, struct cursor c)
{
    struct buffer         copy = { 0 };
    struct stored_message m;

    buffer_append_view(&copy, read_bytes(&c, cursor_left(&c))); /* publishing changes rows */
    c = cursor_of(buffer_view(&copy));
    if (!stored_message_get(&c, &m))
        state_db_fatal("fire a delayed message", ST_CORRUPT);
    rows_delete(s->rows, state_key_view(key));
    count(s, -1);
    buffer_clear(&s->annex);
    if (m.arrival) { /* it arrives when it is due */
        m.arrival = producers_take_arrival(s, at, max_u64(key_due_ms(state_key_view(key)) * STAMPS_PER_MS, 1));
        producers_save_arrival(s);
    }
    (void)index_message(s, at, &m, VIEW_NONE);
    if (buffer_len(&s->annex) > 0) /* rules get the stamps that a replay will find */
        m.sender = buffer_view(&s->annex);
    tell_fired(s, at, &m);
    if (m.flags & STORED_BLOB)
        blobs_let_go(s, &m);
    buffer_fini(&copy);
}

static struct rows_iter *open_rows_from(struct shard *s, struct ddrop first)
{
    struct ddrop      lowest = s->delayed_from;
    bool              is_below = first.due_ms != lowest.due_ms ? first.due_ms < lowest.due_ms : first.seq < lowest.seq;
    struct state_key  from = is_below ? key_d(s->t, lowest.due_ms, lowest.seq) : key_d(s->t, first.due_ms, first.seq);
    struct state_key  prefix = key_table(TABLE_D, s->t);
    struct rows_iter *it = rows_iter_open(s->rows, state_key_view(&prefix));

    rows_iter_seek(it, state_key_view(&from));
    return it;
}

/* When the next one is due, if there is one. */
static void tell_next(struct shard *s)
{
    struct rows_iter *it = open_rows_from(s, s->delayed_from);
    struct view       row;
    struct view       value;

    if (rows_iter_next(it, &row, &value)) {
        s->delayed_from = (struct ddrop){ .due_ms = key_due_ms(row), .seq = key_d_seq(row) };
        if (s->events.delayed_waits)
            s->events.delayed_waits(s->owner, s, s->delayed_from.due_ms);
    }
    rows_iter_close(it);
}

static unsigned fire_oldest(struct shard *s, const struct apply_context *at, uint64_t until_ms)
{
    struct rows_iter *it = open_rows_from(s, s->delayed_from);
    struct view       row;
    struct view       value;
    unsigned          fired = 0;

    for (; fired < DELAYED_FIRE_MAX && rows_iter_next(it, &row, &value) && key_due_ms(row) <= until_ms; fired++) {
        struct state_key key = key_d(s->t, key_due_ms(row), key_d_seq(row));
        struct cursor    c = cursor_of(value);

        if (read_u8(&c) != STATE_LAYOUT)
            state_db_fatal("fire a delayed message", ST_CORRUPT);
        fire_one(s, at, &key, c);
    }
    rows_iter_close(it);
    return fired;
}

void fire_add(struct buffer *b, const struct ddrop *row)
{
    put_le(b, row->due_ms, DUE_BYTES);
    put_le(b, row->seq, SEQ_BYTES);
}

static unsigned fire_named(struct shard *s, const struct apply_context *at, uint64_t until_ms, struct cursor *rows)
{
    unsigned fired = 0;

    while (cursor_left(rows) > 0) {
        uint64_t         due_ms = read_le(rows, DUE_BYTES);
        struct state_key key = key_d(s->t, due_ms, read_le(rows, SEQ_BYTES));
        struct cursor    value;

        if (due_ms <= until_ms && shard_get(s, state_key_view(&key), &value)) {
            fire_one(s, at, &key, value);
            fired++;
        }
    }
    return fired;
}

void delayed_fire(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct cursor head = cursor_of(read_bytes(body, DUE_BYTES));
    size_t        named = cursor_left(body) / ROW_BYTES;
    uint64_t      due_ms;

    if (!fire_get(&head, &due_ms) || cursor_left(body) % ROW_BYTES != 0 || named > DELAYED_FIRE_MAX) {
        out->status = ST_INVALID;
        return;
    }
    due_ms = min_u64(due_ms, at->time_ms);
    out->value = named > 0 ? fire_named(s, at, due_ms, body) : fire_oldest(s, at, due_ms);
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
    s->delayed_from = (struct ddrop){ 0 };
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
    delayed_each_from(s, &(struct ddrop){ 0 }, fn, arg);
}

void delayed_each_from(struct shard *s, const struct ddrop *first, delayed_row_fn *fn, void *arg)
{
    struct rows_iter *it = open_rows_from(s, *first);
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
