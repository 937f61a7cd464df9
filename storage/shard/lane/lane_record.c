/* lane_record.c - lane records to bytes and back. */
#include "storage/shard/lane/lane_record.h"

#include "broker/lib/base/little_endian.h"

enum record_flags {
    RECORD_QOS = 3,
    RECORD_RETAIN = 1 << 2,
    RECORD_SYNC = 1 << 3,
    RECORD_EXPIRES = 1 << 4,
    RECORD_ROUTED = 1 << 5,
    RECORD_IN_PARTS = 1 << 6,
    RECORD_GAP = 1 << 7,
};

static const uint64_t default_expiry_bit = (uint64_t)1 << 47;
constexpr uint64_t    PART_BIT = (uint64_t)1 << 47;

const char *lane_name(enum lane lane)
{
    static const char *const names[LANES] = { "high", "normal", "low" };

    return names[lane];
}

const char *gap_reason_name(enum gap_reason reason)
{
    static const char *const names[GAP_REASONS] = { "queue_full",     "max_age", "superseded", "expired",
                                                    "not_authorized", "refused", "too_large",  "lost" };

    return names[reason];
}

static void put_field(struct buffer *b, struct view field)
{
    put_le_varint(b, field.len);
    if (field.len)
        buffer_append_view(b, field);
}

static struct view read_field(struct cursor *c, size_t max)
{
    uint64_t len = read_le_varint(c);

    return read_bytes(c, len <= max ? (size_t)len : SIZE_MAX);
}

static void put_gap(struct buffer *b, const struct lane_gap *gap)
{
    put_le(b, RECORD_GAP | (unsigned)gap->reason, 1);
    put_le_varint(b, gap->count);
    put_le_varint(b, gap->bytes);
    put_le(b, gap->from_ms, 6);
    put_le(b, gap->to_ms, 6);
}

void lane_record_put(struct buffer *b, const struct lane_record *r)
{
    bool is_routed = r->id || r->visited.len || r->covered.len;

    if (r->gap.count) {
        put_gap(b, &r->gap);
        return;
    }
    put_le(b,
           r->qos | (r->retain ? RECORD_RETAIN : 0) | (r->is_sync ? RECORD_SYNC : 0) |
               (r->deadline_ms ? RECORD_EXPIRES : 0) | (is_routed ? RECORD_ROUTED : 0) |
               (r->parts_bytes ? RECORD_IN_PARTS : 0),
           1);
    put_le(b, (r->time_ms & ~PART_BIT) | (r->is_part ? PART_BIT : 0), 6);
    if (r->deadline_ms)
        put_le(b, r->deadline_ms | (r->has_default_expiry ? default_expiry_bit : 0), 6);
    if (is_routed) {
        put_le(b, r->id, 8);
        put_field(b, r->visited);
        put_field(b, r->covered);
    }
    put_field(b, r->topic);
    put_field(b, r->sender);
    put_field(b, r->props);
    put_field(b, r->parts_bytes ? VIEW_NONE : r->payload);
    if (r->parts_bytes) {
        put_le(b, r->parts_bytes, 4);
        put_le(b, r->blob, 8);
    }
}

static bool read_gap(struct cursor *c, unsigned reason, struct lane_gap *gap)
{
    gap->reason = (enum gap_reason)reason;
    gap->count = read_le_varint(c);
    gap->bytes = read_le_varint(c);
    gap->from_ms = read_le(c, 6);
    gap->to_ms = read_le(c, 6);
    return reason < GAP_REASONS && gap->count > 0 && gap->count < LANE_SEQ_MAX;
}

static bool read_message(struct cursor *c, unsigned flags, struct lane_record *r)
{
    r->qos = flags & RECORD_QOS;
    r->retain = flags & RECORD_RETAIN;
    r->is_sync = flags & RECORD_SYNC;
    r->time_ms = read_le(c, 6);
    r->is_part = r->time_ms & PART_BIT;
    r->time_ms &= ~PART_BIT;
    r->deadline_ms = flags & RECORD_EXPIRES ? read_le(c, 6) : 0;
    r->has_default_expiry = r->deadline_ms & default_expiry_bit;
    r->deadline_ms &= ~default_expiry_bit;
    if (flags & RECORD_ROUTED) {
        r->id = read_le(c, 8);
        r->visited = read_field(c, (size_t)LANE_HOPS_MAX * 8);
        r->covered = read_field(c, (size_t)LANE_COVERED_MAX * 8);
    }
    r->topic = read_field(c, UINT16_MAX);
    r->sender = read_field(c, UINT16_MAX);
    r->props = read_field(c, LANE_RECORD_MAX);
    r->payload = read_field(c, LANE_RECORD_MAX);
    if (flags & RECORD_IN_PARTS) {
        r->parts_bytes = (uint32_t)read_le(c, 4);
        r->blob = read_le(c, 8);
        if (r->parts_bytes == 0 || r->payload.len > 0)
            return false;
    }
    return r->qos <= 2 && (r->retain || !r->is_sync) && r->topic.len > 0 && r->visited.len % 8 == 0 &&
           r->covered.len % 8 == 0;
}

bool lane_record_next(struct cursor *c, struct lane_record *out)
{
    const uint8_t *start = c->p;
    unsigned       flags;
    bool           is_valid;

    if (cursor_left(c) == 0)
        return false;
    *out = (struct lane_record){ .qos = 0 };
    flags = read_u8(c);
    is_valid = flags & RECORD_GAP ? read_gap(c, flags & ~(unsigned)RECORD_GAP, &out->gap) : read_message(c, flags, out);
    out->encoded = (struct view){ (const char *)start, (size_t)(c->p - start) };
    if (!is_valid || out->encoded.len > LANE_RECORD_MAX)
        (void)cursor_need(c, SIZE_MAX);
    return !cursor_failed(c);
}

bool lane_gap_extend(struct lane_gap *to, const struct lane_gap *next)
{
    if (to->count == 0) {
        *to = *next;
        return true;
    }
    if (to->reason != next->reason)
        return false;
    to->count += next->count;
    to->bytes += next->bytes;
    to->to_ms = next->to_ms;
    return true;
}

void lane_writer_finish(struct lane_writer *w)
{
    if (w->open_gap.count)
        put_gap(&w->records, &w->open_gap);
    w->open_gap.count = 0;
}

void lane_writer_add_gap(struct lane_writer *w, const struct lane_gap *gap)
{
    w->span += gap->count;
    if (lane_gap_extend(&w->open_gap, gap))
        return;
    lane_writer_finish(w);
    w->open_gap = *gap;
}

void lane_writer_add(struct lane_writer *w, const struct lane_record *r)
{
    if (r->gap.count) {
        lane_writer_add_gap(w, &r->gap);
        return;
    }
    lane_writer_finish(w);
    buffer_append_view(&w->records, r->encoded);
    w->span++;
    if (w->messages++ == 0)
        w->oldest_ms = r->time_ms;
}
