/*
 * row_query.c - see row_query.h.
 *
 *   question   ends1 len2 client_id
 *   answer     presence1, then for a row: sid8 epoch4 len4 due_will len4 attributes
 *              state1 site8 expiry4 will_delay4 will_due8 unrecorded8 len4 other_will len1 counters
 */
#include "broker/core/durable/session/row_query.h"

#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/os/store_clock.h"

enum presence { NO_ANSWER, ROW_NONE, ROW_IS_THERE, ROW_IS_OVER };

void row_query_put(struct buffer *question, struct view client_id, bool ends)
{
    put_le(question, ends, 1);
    put_le_view(question, client_id, 2);
}

static uint64_t unrecorded_until(const struct session_row *row, uint64_t now_ms)
{
    uint64_t earlier_ms = session_attributes_get(row->attributes).unrecorded_ms;

    if (row->state == SESSION_ROW_DETACHED)
        return earlier_ms;
    return max_u64(earlier_ms, row->state == SESSION_ROW_LOST ? row->detached_ms : now_ms);
}

static void put_row(struct buffer *b, struct client_shard *cs, struct session_row *row, bool ends)
{
    uint64_t now_ms = store_clock_ms();
    uint64_t lost_ms = client_session_lost_ms(cs, row);
    bool     over = client_session_is_over(cs, row, now_ms);
    bool     will_is_due = row->state == SESSION_ROW_DETACHED && (over || ends);

    if (lost_ms) {
        row->state = SESSION_ROW_LOST;
        row->detached_ms = lost_ms;
    }
    put_le(b, over ? ROW_IS_OVER : ROW_IS_THERE, 1);
    put_le(b, row->sid, 8);
    put_le(b, row->epoch, 4);
    put_le_view(b, will_is_due ? row->will : VIEW_NONE, 4);
    put_le_view(b, row->attributes, 4);
    put_le(b, row->state, 1);
    put_le(b, row->owner_site, 8);
    put_le(b, row->expiry_s, 4);
    put_le(b, row->will_delay_s, 4);
    put_le(b, row->will_due_ms, 8);
    put_le(b, unrecorded_until(row, now_ms), 8);
    put_le_view(b, will_is_due ? VIEW_NONE : row->will, 4);
    put_le_view(b, row->counters, 1);
}

/* On the state thread. */
void session_answer_is_there(struct far_asked *a, struct cursor *c)
{
    struct client_shard *cs = shard_client(a->durable->shards[a->shard]);
    bool                 ends = read_le(c, 1) != 0;
    struct session_row   row;
    struct buffer        room;

    buffer_init(&room);
    if (client_session(cs, read_le_view(c, 2), &room, &row))
        put_row(&a->answer, cs, &row, ends);
    else
        put_le(&a->answer, ROW_NONE, 1);
    buffer_fini(&room);
}

static void read_row(struct cursor *c, struct row_answer *out)
{
    struct session_row *row = &out->row;
    struct view         other_will;

    row->sid = read_le(c, 8);
    row->epoch = (uint32_t)read_le(c, 4);
    row->will = read_le_view(c, 4);
    row->attributes = read_le_view(c, 4);
    row->state = (uint8_t)read_le(c, 1);
    row->owner_site = read_le(c, 8);
    row->expiry_s = (uint32_t)read_le(c, 4);
    row->will_delay_s = (uint32_t)read_le(c, 4);
    row->will_due_ms = read_le(c, 8);
    out->unrecorded_ms = read_le(c, 8);
    other_will = read_le_view(c, 4);
    if (row->will.len == 0)
        row->will = other_will;
    row->counters = read_le_view(c, 1);
}

bool row_query_read(struct view answer, struct row_answer *out)
{
    struct cursor c = cursor_of(answer);
    uint64_t      presence = read_le(&c, 1);

    *out = (struct row_answer){ .found = presence > ROW_NONE, .is_over = presence == ROW_IS_OVER };
    out->row.state = SESSION_ROW_DETACHED;
    if (out->found)
        read_row(&c, out);
    return presence != NO_ANSWER;
}
