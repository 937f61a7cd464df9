/*
 * queues_plan.c - the plan of a queue's latest segment (bridge/delivery/segment.h).
 *
 *      row:  layout1 serial8 end8 text          command:  serial8 end8 text
 *
 * The row stays when its segment is done, because the next plan continues from it.
 */
#include "storage/queue/queues_parts.h"

/* In TABLE_O, behind all runs and parts, so that snapshots and queue_put_forget() include it. */
static struct state_key plan_key(const struct queues *all, const struct queue *q)
{
    return queue_row_key(all, TABLE_O, q, UINT64_MAX);
}

void queue_read_plan(struct queues *all, const struct queue *q, struct queue_plan *out)
{
    struct state_key key = plan_key(all, q);
    struct buffer    room = { 0 };
    struct view      row;

    out->serial = out->end = 0;
    buffer_clear(&out->text);
    if (rows_get(all->rows, state_key_view(&key), &room, &row)) {
        struct cursor c = cursor_of(row);

        (void)read_u8(&c);
        out->serial = read_le(&c, 8);
        out->end = read_le(&c, 8);
        buffer_append_view(&out->text, read_bytes(&c, cursor_left(&c)));
    }
    buffer_fini(&room);
}

void queue_load_plan(struct queues *all, struct queue *q)
{
    struct queue_plan plan = { 0 };

    queue_read_plan(all, q, &plan);
    q->_plan_end = plan.end;
    atomic_store(&q->has_open_plan, q->_head < plan.end);
    buffer_fini(&plan.text);
}

void queue_put_plan(struct buffer *out, const struct queue *q, const struct queue_plan *plan)
{
    queue_begin_command(out, QUEUE_PLAN, q);
    put_le(out, plan->serial, 8);
    put_le(out, plan->end, 8);
    buffer_append_view(out, buffer_view(&plan->text));
}

enum status queue_apply_plan(struct queues *all, struct queue *q, struct cursor *c)
{
    struct state_key  key = plan_key(all, q);
    struct view       command = { (const char *)c->p, cursor_left(c) };
    uint64_t          serial = read_le(c, 8), end = read_le(c, 8);
    struct queue_plan stored = { 0 };
    struct buffer     row = { 0 };

    queue_read_plan(all, q, &stored);
    buffer_fini(&stored.text);
    if (serial != stored.serial + 1 || end > q->_next)
        return ST_EXISTS;
    put_le(&row, STATE_LAYOUT, 1);
    buffer_append_view(&row, command);
    rows_put(all->rows, state_key_view(&key), buffer_view(&row));
    buffer_fini(&row);
    q->_plan_end = end;
    atomic_store(&q->has_open_plan, q->_head < end);
    return ST_OK;
}
