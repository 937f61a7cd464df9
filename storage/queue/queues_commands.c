/* queues_commands.c - commands as bytes; queues_apply.c reads them. */
#include "storage/queue/queues_parts.h"

void queue_put_failure_row(struct buffer *row, const struct queue_failure *f)
{
    put_le(row, STATE_LAYOUT, 1);
    put_le(row, f->first_ms, 6);
    put_le(row, f->last_ms, 6);
    put_le(row, f->attempts, 4);
    put_le_view(row, f->reason, 2);
    buffer_append_view(row, f->record);
}

void queue_begin_command(struct buffer *out, unsigned kind, const struct queue *q)
{
    if (q->replicated)
        put_le(out, QUEUE_IN_SHARD, 1);
    put_le(out, kind, 1);
    put_le_view(out, view_of(q->name), 2);
}

void queue_put_numbers(struct buffer *out, const struct queue *q, uint64_t producer, struct view numbers)
{
    if (q->replicated)
        put_le(out, QUEUE_IN_SHARD, 1);
    put_le(out, QUEUE_NUMBERED, 1);
    put_le(out, producer, 8);
    put_le_view(out, numbers, 4);
}

void queue_add_mark(struct buffer *marks, uint32_t position, const struct queue_mark *mark)
{
    put_le(marks, position, 4);
    put_le(marks, mark->publisher, 8);
    put_le(marks, mark->series, 8);
    put_le(marks, mark->index, 4);
    put_le(marks, mark->recent, 2);
}

void queue_put_marks(struct buffer *out, const struct queue *q, struct view marks)
{
    if (q->replicated)
        put_le(out, QUEUE_IN_SHARD, 1);
    put_le(out, QUEUE_MARKED, 1);
    put_le_view(out, marks, 4);
}

void queue_put_append(struct buffer *out, const struct queue *q, unsigned records, struct view bodies)
{
    queue_begin_command(out, QUEUE_APPEND, q);
    put_le(out, records, 4);
    buffer_append_view(out, bodies);
}

void queue_put_done(struct buffer *out, const struct queue *q, uint64_t upto)
{
    queue_begin_command(out, QUEUE_DONE, q);
    put_le(out, upto, 8);
}

void queue_put_remove(struct buffer *out, const struct queue *q, struct view places)
{
    queue_begin_command(out, QUEUE_REMOVE, q);
    put_le_view(out, places, 4);
}

void queue_add_place(struct buffer *out, uint64_t run_n, uint64_t n)
{
    put_le(out, run_n, 8);
    put_le(out, n, 8);
}

void queue_add_failure(struct buffer *out, const struct queue_failure *f, struct queue *const *to, size_t to_count)
{
    put_le(out, f->n, 8);
    put_le(out, f->first_ms, 6);
    put_le(out, f->last_ms, 6);
    put_le(out, f->attempts, 4);
    put_le_view(out, f->reason, 2);
    put_le(out, to_count, 1);
    for (size_t i = 0; i < to_count; i++)
        put_le_view(out, view_of(to[i]->name), 2);
}

void queue_put_part(struct buffer *out, const struct queue *q, uint64_t upload, uint16_t part, struct view bytes)
{
    queue_begin_command(out, QUEUE_PART, q);
    put_le(out, upload, 8);
    put_le(out, part, 2);
    buffer_append_view(out, bytes);
}

void queue_put_parted(struct buffer *out, const struct queue *q, uint64_t upload, uint16_t parts)
{
    queue_begin_command(out, QUEUE_PARTED, q);
    put_le(out, upload, 8);
    put_le(out, parts, 2);
}

void queue_put_parted_run(struct buffer *out, const struct queue *q, uint64_t upload, uint16_t parts, unsigned count)
{
    queue_put_parted(out, q, upload, parts);
    put_le(out, count, 4);
}

void queue_put_retry(struct buffer *out, const struct queue *q, uint64_t n)
{
    queue_begin_command(out, QUEUE_RETRY, q);
    put_le(out, n, 8);
}

void queue_put_purge(struct buffer *out, const struct queue *q, uint64_t n)
{
    queue_begin_command(out, QUEUE_PURGE, q);
    put_le(out, n, 8);
}

void queue_put_purge_oldest(struct buffer *out, const struct queue *q, uint64_t bytes)
{
    assert(!q->replicated);
    queue_put_purge(out, q, QUEUE_PURGE_OLDEST);
    put_le(out, bytes, 8);
}

void queue_put_aside(struct buffer *out, const struct queue *q, const struct queue_failure *f)
{
    queue_begin_command(out, QUEUE_ASIDE, q);
    queue_put_failure_row(out, f);
}

void queue_put_forget(struct buffer *out, const struct queue *q)
{
    queue_begin_command(out, QUEUE_FORGET, q);
}
