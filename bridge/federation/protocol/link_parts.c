/*
 * link_parts.c - a large payload crosses in PART frames, ahead of a batch that has its record alone. Frames of other lanes go in
 * between, and the sender never holds more than one stored part.
 */
#include <stdlib.h>

#include "bridge/federation/protocol/link.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/placement.h"

enum { WHOLE_BYTES = 32 * KIB };    /* a payload up to this size is never split */

/* ---- sending ---- */

static bool goes_in_parts(const struct lane_record *r, uint32_t batch_bytes, uint64_t now_ms)
{
    return UNLIKELY(r->parts_bytes || r->payload.len > max_u32(batch_bytes, WHOLE_BYTES)) &&
           !(r->deadline_ms && r->deadline_ms <= now_ms);
}

static void begin_parts(struct fed_outgoing_parts *parts, uint64_t seq, const struct lane_record *r)
{
    buffer_fini(&parts->bytes);
    *parts = (struct fed_outgoing_parts){ .seq = seq,
                                          .check = stable_hash(r->encoded),
                                          .blob = r->blob,
                                          .total = r->parts_bytes + (uint32_t)r->payload.len };
    buffer_append_view(&parts->bytes, r->payload);
}

/* The record is read again when its parts are sent, because it may have expired or been dropped meanwhile. */
void fed_parts_cut(struct fed_link *l, enum lane lane, struct lane_reading *reading, uint32_t batch_bytes,
                   uint64_t now_ms)
{
    struct fed_outgoing_parts *parts = &l->_out.lanes[lane].parts;
    struct cursor              c = cursor_of(reading->records);
    struct lane_record         r;

    while (lane_record_next(&c, &r)) {
        size_t before = (size_t)(r.encoded.p - reading->records.p);

        if (before == 0 && reading->first == parts->seq) {
            reading->records.len = r.encoded.len;
            return;
        }
        if (goes_in_parts(&r, batch_bytes, now_ms)) {
            reading->records.len = before;
            if (before == 0)
                begin_parts(parts, reading->first, &r);
            return;
        }
    }
}

static void advance(struct fed_outgoing_parts *parts, uint64_t to)
{
    parts->sent = (uint32_t)min_u64(max_u64(parts->sent, to), parts->total);
    if (parts->sent == parts->total)
        buffer_fini(&parts->bytes);
}

void fed_parts_send(struct fed_link *l, enum lane lane, uint32_t max_bytes)
{
    struct fed_out_lane       *out = &l->_out.lanes[lane];
    struct fed_outgoing_parts *parts = &out->parts;
    struct fed_frame           f = { .type = FED_PART };
    struct view                bytes = buffer_view(&parts->bytes);
    struct buffer              room = { 0 };

    if (parts->sent >= parts->bytes_at + bytes.len) {
        buffer_clear(&parts->bytes);
        parts->bytes_at = parts->sent - parts->sent % FED_STORED_PART_BYTES;
        l->_out.is_reading = true;
        l->ops->read_part(l, parts->blob, parts->sent / FED_STORED_PART_BYTES);
        return;
    }
    bytes = view_skip(bytes, parts->sent - parts->bytes_at);
    bytes.len = min_size(min_size(bytes.len, max_bytes), parts->total - parts->sent);
    f.part = (struct fed_part){ { .lane = lane, .first = parts->seq }, parts->check, parts->total, parts->sent };
    fed_batch_pack(l->codec, &l->_out.history, l->settings.compress, bytes, &room, &f.part.bytes);
    fed_link_send(l, &f);
    fed_sender_take_off(l, lane, &out->part_flights,
                        (struct fed_flight){ .last = parts->seq,
                                             .wire_bytes = (uint32_t)f.part.bytes.data.len,
                                             .raw_bytes = f.part.bytes.raw_len });
    advance(parts, parts->sent + bytes.len);
    buffer_fini(&room);
}

/* A blob goes when a limit drops its record. The gap is then read in place of the record. */
void fed_link_part_read(struct fed_link *l, const struct view *bytes)
{
    struct fed_outgoing_parts *parts = &l->_out.lanes[l->_out.read_lane].parts;

    l->_out.is_reading = false;
    if (!bytes)
        fed_link_close(l, "the queue cannot be read");
    else if (bytes->len == 0)
        advance(parts, parts->total);
    else if (parts->sent < parts->total)
        buffer_append_view(&parts->bytes, *bytes);
}

void fed_parts_acked(struct fed_link *l, struct fed_lane_number ack)
{
    struct fed_out_lane *out = &l->_out.lanes[ack.lane];
    struct fed_flight    f;

    if (buffer_len(&out->part_flights) == 0) {
        fed_link_fail(l, "acknowledgement of what was not sent");
        return;
    }
    memcpy(&f, buffer_view(&out->part_flights).p, sizeof(f));
    buffer_consume(&out->part_flights, sizeof(f));
    fed_sender_land(l, &f);
    if (f.last == out->parts.seq)
        advance(&out->parts, ack.number);
}

/* ---- receiving ---- */

void fed_incoming_parts_fini(struct fed_incoming_parts *parts)
{
    free(parts->bytes);
    *parts = (struct fed_incoming_parts){ .seq = 0 };
}

static const char *begin_incoming(struct fed_link *l, const struct fed_part *part)
{
    struct fed_incoming_parts *parts = &l->incoming[part->bytes.lane];
    bool                       fits = part->total <= l->payload_max;

    fed_incoming_parts_fini(parts);
    if (l->_in.lanes[part->bytes.lane].parts_bytes >= FED_PARTS_AHEAD_BYTES)
        return "window exceeded";
    *parts = (struct fed_incoming_parts){ .seq = part->bytes.first,
                                          .check = part->check,
                                          .total = part->total,
                                          .have = fits ? 0 : part->total,
                                          .bytes = fits ? mem_alloc(part->total) : NULL };
    return NULL;
}

/* A part that is not needed is still expanded, because the next frame is compressed against it. */
static const char *store_part(struct fed_link *l, const struct fed_part *part)
{
    struct fed_incoming_parts *parts = &l->incoming[part->bytes.lane];
    struct buffer              unused = { 0 };
    const char                *error;

    if (part->offset > parts->have)
        return "part out of sequence";
    error = fed_batch_expand(l->codec, &l->_in.history, &part->bytes,
                             parts->bytes ? parts->bytes + part->offset : buffer_reserve(&unused, part->bytes.raw_len));
    parts->have = max_u32(parts->have, part->offset + part->bytes.raw_len);
    buffer_fini(&unused);
    return error;
}

void fed_parts_receive(struct fed_link *l, const struct fed_part *part)
{
    struct fed_incoming_parts *parts = &l->incoming[part->bytes.lane];
    const char                *error = NULL;

    if (parts->seq != part->bytes.first || parts->check != part->check || parts->total != part->total)
        error = begin_incoming(l, part);
    if (!error)
        error = store_part(l, part);
    if (error) {
        fed_incoming_parts_fini(parts);
        fed_link_fail(l, error);
        return;
    }
    l->received.raw_bytes += part->bytes.raw_len;
    l->received.wire_bytes += part->bytes.data.len;
    fed_link_send(l, &(struct fed_frame){ .type = FED_PART_ACK, .of_lane = { part->bytes.lane, parts->have } });
}
