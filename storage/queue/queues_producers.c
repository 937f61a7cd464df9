/*
 * queues_producers.c - deduplication of numbered commands. Table H holds the highest number that a queue has taken from each
 * producer.
 */
#include "storage/queue/queues_parts.h"
#include "storage/state/state_db.h"

#define PRODUCER_TTL_MS (UINT64_C(30) * 24 * 3600 * 1000)

struct producer_mark {
    uint64_t number;
    uint64_t used_ms;
};

static struct producer_mark parse_mark(struct view value)
{
    struct cursor        c = cursor_of(view_skip(value, 1));
    struct producer_mark mark = { .number = read_le(&c, 8) };

    mark.used_ms = read_le(&c, 6);
    if (cursor_failed(&c))
        state_db_fatal("read the number of a queue's producer", ST_CORRUPT);
    return mark;
}

/* A producer that died between the parts of a record has left them behind. */
static void drop_uploads(struct queues *all, const struct queue *q, uint64_t producer)
{
    uint64_t          last = queue_part_number(QUEUE_UPLOAD_OF(producer, UINT16_MAX), UINT16_MAX);
    struct rows_iter *it = queue_runs(all, q, queue_part_number(QUEUE_UPLOAD_OF(producer, 0), 0));
    struct view       key, value;

    while (rows_iter_next(it, &key, &value) && key_queued_n(key) <= last) {
        struct state_key part = queue_row_key(all, TABLE_O, q, key_queued_n(key));

        rows_delete(all->rows, state_key_view(&part));
    }
    rows_iter_close(it);
}

static void expire_producers(struct queues *all, const struct queue *q)
{
    struct state_key  prefix = queue_prefix(all, TABLE_H, q);
    struct rows_iter *it = rows_iter_open(all->rows, state_key_view(&prefix));
    struct view       key, value;

    while (rows_iter_next(it, &key, &value)) {
        uint64_t         producer = key_queued_n(key);
        struct state_key row = queue_row_key(all, TABLE_H, q, producer);

        if (parse_mark(value).used_ms + PRODUCER_TTL_MS > all->time_ms)
            continue;
        rows_delete(all->rows, state_key_view(&row));
        if (q->replicated)
            drop_uploads(all, q, producer);
    }
    rows_iter_close(it);
}

bool queue_read_numbers(struct cursor *c, struct queue_numbers *out)
{
    uint64_t previous = 0;

    out->producer = read_le(c, 8);
    out->numbers = read_le_view(c, 4);
    out->count = (uint32_t)(out->numbers.len / 8);
    out->repeated = 0;
    if (cursor_failed(c) || out->count == 0 || out->numbers.len % 8 != 0)
        return false;
    for (uint32_t i = 0; i < out->count; i++) {
        if (i > 0 && queue_number(out, i) <= previous)
            return false;
        previous = queue_number(out, i);
    }
    return true;
}

void queue_find_repeats(struct queues *all, const struct queue *q, struct queue_numbers *n)
{
    struct state_key key = queue_row_key(all, TABLE_H, q, n->producer);
    struct buffer    room;
    struct view      value;

    buffer_init(&room);
    n->is_known = rows_get(all->rows, state_key_view(&key), &room, &value);
    if (n->is_known) {
        uint64_t highest = parse_mark(value).number;

        while (n->repeated < n->count && queue_number(n, n->repeated) <= highest)
            n->repeated++;
    }
    buffer_fini(&room);
}

void queue_save_numbers(struct queues *all, const struct queue *q, const struct queue_numbers *n)
{
    struct state_key key = queue_row_key(all, TABLE_H, q, n->producer);
    uint8_t          row[15] = { STATE_LAYOUT };

    if (n->repeated == n->count)
        return;
    if (!n->is_known)
        expire_producers(all, q);
    (void)le_put(row + 1, queue_number(n, n->count - 1), 8);
    (void)le_put(row + 9, all->time_ms, 6);
    rows_put(all->rows, state_key_view(&key), (struct view){ (const char *)row, sizeof(row) });
}
