/* command_outline.c - see command_outline.h. */
#include "storage/shard/command_outline.h"

#include "broker/lib/base/little_endian.h"
#include "storage/shard/lane/lane_record.h"
#include "storage/shard/stored.h"

enum { LENGTH_BYTES = 4 }; /* before each command */

/* Federation records for the same lanes, which one gap replaces. */
struct gap_run {
    struct pub_item first;
    struct lane_gap gap;
    struct buffer   record;
};

bool stored_is_placeholder(const struct stored *m)
{
    return (m->flags & (STORED_RETAIN | STORED_UNRETAINED)) == STORED_UNRETAINED && m->deadline_ms != 0 &&
           message_payload(m->message).len == 0;
}

/* It expires just after it has got its ordinals, so that a release which knows no placeholders drops it too. */
static void make_placeholder(struct stored_message *m, uint64_t time_ms)
{
    enum { LIFE_MS = 100 };

    m->flags = (uint8_t)((m->flags & ~STORED_RETAIN) | STORED_UNRETAINED);
    m->deadline_ms = min_u64(m->deadline_ms ? m->deadline_ms : UINT64_MAX, time_ms + LIFE_MS);
    m->has_default_expiry = false;
    m->props.len = m->payload.len = 0;
}

/* A delayed placeholder would expire before it gets its ordinals. An empty payload may delete a retained message. */
static bool is_kept_whole(const struct pub_item *item)
{
    return item->flags & PUB_DUE || item->message.flags & (STORED_BLOB | STORED_WILL) || item->message.payload.len == 0;
}

static void end_run(struct gap_run *run, struct buffer *out)
{
    if (run->gap.count == 0)
        return;
    buffer_clear(&run->record);
    lane_record_put(&run->record, &(struct lane_record){ .gap = run->gap });
    run->first.lane_record = buffer_view(&run->record);
    pub_add(out, &run->first);
    run->gap.count = 0;
}

static bool is_unconditional(const struct pub_item *item)
{
    return !item->flags && !item->fence && !item->stream;
}

static void add_lane_item(struct gap_run *run, const struct pub_item *item, struct buffer *out)
{
    struct cursor      c = cursor_of(item->lane_record);
    struct lane_record record;
    struct lane_gap    gap;

    if (!lane_record_next(&c, &record))
        return;
    gap = record.gap.count ? record.gap : lane_gap_of(&record, GAP_LOST);
    if (run->gap.count > 0 && is_unconditional(item) && view_eq(item->lanes, run->first.lanes) &&
        lane_gap_extend(&run->gap, &gap))
        return;
    end_run(run, out);
    run->first = *item;
    run->gap = gap;
    if (!is_unconditional(item)) /* its receipt or fence must keep its place among those of the messages */
        end_run(run, out);
}

static bool put_pub_outline(struct cursor *body, uint64_t time_ms, struct buffer *out)
{
    struct gap_run  run = { 0 };
    struct producer producer;
    struct pub_item item;
    uint64_t        number;

    if (!pub_get(body, &producer, &number))
        return false;
    pub_begin(out, producer, number);
    while (pub_next(body, &item)) {
        if (item.lanes.len) {
            add_lane_item(&run, &item, out);
            continue;
        }
        if (!is_kept_whole(&item))
            make_placeholder(&item.message, time_ms);
        pub_add(out, &item);
    }
    end_run(&run, out);
    buffer_fini(&run.record);
    return !cursor_failed(body);
}

static bool put_outline(struct view command, uint64_t time_ms, struct buffer *out)
{
    struct cursor body = cursor_of(command);

    switch (read_u8(&body)) {
    case CMD_PUB:
        return put_pub_outline(&body, time_ms, out);
    case CMD_BLOB:
        return false;
    default:
        buffer_append_view(out, command);
        return true;
    }
}

bool commands_outline(struct view commands, uint64_t time_ms, struct buffer *out)
{
    for (struct cursor c = cursor_of(commands); cursor_left(&c) > 0;) {
        struct view command = read_le_view(&c, LENGTH_BYTES);
        size_t      at = buffer_len(out);

        put_le(out, 0, LENGTH_BYTES);
        if (cursor_failed(&c) || !put_outline(command, time_ms, out))
            return false;
        (void)le_put((uint8_t *)out->data + out->start + at, buffer_len(out) - at - LENGTH_BYTES, LENGTH_BYTES);
    }
    return true;
}
