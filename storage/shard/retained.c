/* retained.c - the newest message of a topic. */
#include "storage/shard/retained.h"

#include <stdlib.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/command_bytes.h"
#include "storage/shard/shard_state.h"

/* CMD_TEND time6 TEND_IF_TIME1 topic. The other form has retained_life.overrides in that byte. */
enum { TEND_IF_TIME = 2 };

static void tell_gone(struct shard *s, struct view topic, uint64_t time_ms)
{
    blobs_retain(s, topic, NULL);
    if (s->events.retained)
        s->events.retained(s->owner, s, topic, NULL, time_ms);
}

void retained_set(struct shard *s, const struct stored_message *m, const struct stored *one)
{
    char          *room = mem_alloc(STATE_PREFIX_LEN + m->topic.len);
    struct view    key = key_named(TABLE_T, s->t, m->topic, room);
    struct buffer *v;

    if (s->counts_retained)
        s->retained = s->retained + stored_has_payload(m) - retained_has(s, m->topic);
    if (!stored_has_payload(m)) {
        rows_delete(s->rows, key);
        free(room);
        tell_gone(s, m->topic, m->time_ms);
        return;
    }
    v = shard_value(s);
    put_le(v, one->seq, 8);
    put_le(v, m->time_ms, 6);
    put_le(v, m->deadline_ms, 6);
    stored_message_put(v, m);
    shard_put(s, key);
    free(room);
    blobs_retain(s, m->topic, m);
    if (s->events.retained)
        s->events.retained(s->owner, s, m->topic, one->message, m->time_ms);
}

bool retained_has(struct shard *s, struct view topic)
{
    char         *room = mem_alloc(STATE_PREFIX_LEN + topic.len);
    struct cursor row;
    bool          has = shard_get(s, key_named(TABLE_T, s->t, topic, room), &row);

    free(room);
    return has;
}

/* When the life of a row ends; 0: never. */
static uint64_t end_of(struct cursor row, const struct retained_life *life)
{
    uint64_t time_ms, deadline_ms;

    (void)read_le(&row, 8);    /* seq */
    time_ms = read_le(&row, 6);
    deadline_ms = read_le(&row, 6);
    if (deadline_ms && !life->overrides)
        return deadline_ms;
    return life->ms ? time_ms + life->ms : 0;
}

static void delete_row(struct shard *s, struct view key, struct view topic, uint64_t now_ms)
{
    s->retained -= s->counts_retained;
    rows_delete(s->rows, key);
    tell_gone(s, topic, now_ms);
}

static bool end_one(struct shard *s, uint64_t now_ms, const struct retained_life *life, struct view topic)
{
    char         *room = mem_alloc(STATE_PREFIX_LEN + topic.len);
    struct view   key = key_named(TABLE_T, s->t, topic, room);
    struct cursor row;
    uint64_t      end_ms = shard_get(s, key, &row) ? end_of(row, life) : 0;
    bool          is_over = end_ms && end_ms <= now_ms;

    if (is_over)
        delete_row(s, key, topic, now_ms);
    free(room);
    return is_over;
}

static void end_expired(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct retained_life life;
    struct cursor        check;
    struct view          topic;
    bool                 good = tend_get(body, &life);
    unsigned             count = 0;

    for (check = *body; tend_next(&check, &topic); count++) {}
    if (!good || cursor_failed(&check) || count > RETAINED_END_MAX) {
        out->status = ST_INVALID;
        return;
    }
    while (tend_next(body, &topic))
        out->value += end_one(s, at->time_ms, &life, topic);
}

void retained_put_conditional_delete(struct buffer *command, struct view topic, uint64_t time_ms)
{
    command_put_kind(command, CMD_TEND);
    put_le(command, time_ms, 6);
    put_le(command, TEND_IF_TIME, 1);
    tend_add(command, topic);
}

static bool delete_if_time(struct shard *s, uint64_t now_ms, struct view topic, uint64_t time_ms)
{
    char         *room = mem_alloc(STATE_PREFIX_LEN + topic.len);
    struct view   key = key_named(TABLE_T, s->t, topic, room);
    struct cursor row;
    bool          matches = shard_get(s, key, &row);

    if (matches) {
        (void)read_le(&row, 8); /* seq */
        matches = read_le(&row, 6) == time_ms;
    }
    if (matches)
        delete_row(s, key, topic, now_ms);
    free(room);
    return matches;
}

void retained_end(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct cursor c = *body;
    uint64_t      time_ms = read_le(&c, 6);
    struct view   topic;

    if (read_u8(&c) != TEND_IF_TIME)
        end_expired(s, at, body, out);
    else if (tend_next(&c, &topic) && cursor_left(&c) == 0)
        out->value = delete_if_time(s, at->time_ms, topic, time_ms);
    else
        out->status = ST_INVALID;
}

bool retained_row_get(struct view value, struct retained_row *out)
{
    struct cursor c = cursor_of(value);
    uint8_t       layout = read_u8(&c);

    out->seq = read_le(&c, 8);
    (void)read_bytes(&c, 6 + 6);
    return stored_message_get(&c, &out->message) && layout == STATE_LAYOUT;
}

static bool tell(struct shard *s, struct view key, struct view value)
{
    struct retained_row row;
    struct message     *message;

    if (!retained_row_get(value, &row))
        return shard_damaged(s, "T", 0);
    message = stored_message_new(&row.message);
    s->events.retained(s->owner, s, key_name_of(key), message, row.message.time_ms);
    message_unref(message);
    return true;
}

bool retained_tell_all(struct shard *s)
{
    return !s->events.retained || shard_each(s, TABLE_T, tell);
}

static bool count_row(struct shard *s, struct view key, struct view value)
{
    (void)key, (void)value;
    s->retained++;
    return true;
}

uint64_t shard_retained_count(struct shard *s)
{
    if (!s->counts_retained) {
        s->retained = 0;
        s->counts_retained = shard_each(s, TABLE_T, count_row);
    }
    return s->retained;
}
