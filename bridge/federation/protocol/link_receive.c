/* link_receive.c - from batches to deliveries, and from stored slices to the high-water marks. */
#include "bridge/federation/protocol/link.h"

enum {
    WAITING_MAX = 16 * MIB,    /* far more than a sender's window */
    BATCHES_MAX = 32768,       /* of a lane */
    BUSY_RETRY_MS = 100,
    MID_BATCH_MS = 100,        /* the sender's window moves by whole batches, so marks within one are committed later */
    DRIFT = 1000,              /* two clocks may differ by one part in so many */
};

struct waiting_batch {
    struct buffer records;    /* those not yet delivered */
    uint64_t      seq;        /* of the first of them */
    uint64_t      clock_ms, unix_ms;
    uint64_t      timeline;
    struct fed_incoming_parts payload;    /* of one of them */
};

enum slice_state { SLICE_PENDING, SLICE_STORED, SLICE_FAILED };

struct slice {
    enum lane          lane;
    enum slice_state   state;
    struct lane_mark   mark;
    struct lane_totals totals;
    uint64_t           timeline;
    uint64_t           time_ms;    /* of its last message; 0: it has none */
    bool               ends_batch;
};

static struct waiting_batch *oldest_batch(const struct fed_in_lane *in)
{
    return buffer_len(&in->batches) ? (struct waiting_batch *)(void *)(in->batches.data + in->batches.start) : NULL;
}

static void drop_oldest_batch(struct fed_in_lane *in)
{
    in->parts_bytes -= oldest_batch(in)->payload.total;
    fed_incoming_parts_fini(&oldest_batch(in)->payload);
    buffer_fini(&oldest_batch(in)->records);
    buffer_consume(&in->batches, sizeof(struct waiting_batch));
}

void fed_receiver_fini(struct fed_receiver *r)
{
    for (unsigned lane = 0; lane < LANES; lane++) {
        while (oldest_batch(&r->lanes[lane]))
            drop_oldest_batch(&r->lanes[lane]);
        buffer_fini(&r->lanes[lane].batches);
    }
    buffer_fini(&r->slices);
    buffer_fini(&r->history);
    buffer_fini(&r->first_receipts);
    buffer_fini(&r->new_receipts);
}

static void put_receipt(struct buffer *to, const struct lanes_progress *p, enum lane lane)
{
    if (p->notes.timelines[lane])
        lane_receipt_put(to, &(struct lane_receipt){ lane, p->notes.timelines[lane], p->in.incarnation, p->in.marks[lane].seq });
}

void fed_receiver_start(struct fed_link *l)
{
    l->_in.offset_aged_ms = l->now.clock_ms;
    for (unsigned lane = 0; lane < LANES; lane++) {
        put_receipt(&l->_in.first_receipts, &l->progress, (enum lane)lane);
        if (l->progress.in.incarnation == l->_peer.incarnation)
            continue;
        put_receipt(&l->_in.new_receipts, &l->progress, (enum lane)lane);
        l->progress.notes.timelines[lane] = 0;
        fed_incoming_parts_fini(&l->incoming[lane]);
    }
}

/* ---- Message Expiry without synchronised clocks ---- */

void fed_receiver_note_clock(struct fed_link *l, uint64_t peer_clock_ms)
{
    struct fed_receiver *r = &l->_in;
    int64_t              offset_ms = (int64_t)(l->now.clock_ms - peer_clock_ms);
    uint64_t             drift_ms = (l->now.clock_ms - r->offset_aged_ms) / DRIFT;

    r->offset_aged_ms += drift_ms * DRIFT;
    r->min_offset_ms += (int64_t)drift_ms;
    if (offset_ms < r->min_offset_ms && offset_ms > INT64_MIN / 2)
        r->min_offset_ms = offset_ms;
}

/* The sender's time of day: that of the batch, plus what the batch has lost against the fastest frame. */
static uint64_t sender_unix_ms(const struct fed_link *l, const struct waiting_batch *b)
{
    int64_t late_ms = (int64_t)(l->now.clock_ms - b->clock_ms) - l->_in.min_offset_ms;

    return b->unix_ms + (late_ms > 0 ? (uint64_t)late_ms : 0);
}

/* ---- batches in ---- */

/* We have acknowledged more than our disk shows, and the sender has not said so: it has no timelines. */
static void put_lost_gap(struct waiting_batch *b, uint64_t mark)
{
    struct cursor      c = cursor_of(buffer_view(&b->records));
    struct buffer      records = { 0 };
    struct lane_record next = { .qos = 0 };
    struct lane_gap    gap = { .reason = GAP_LOST, .count = b->seq - mark - 1, .to_ms = b->unix_ms };

    if (lane_record_next(&c, &next) && !next.is_sync)
        gap.to_ms = next.gap.count ? next.gap.from_ms : next.time_ms;
    lane_record_put(&records, &(struct lane_record){ .gap = gap });
    buffer_append_view(&records, buffer_view(&b->records));
    buffer_fini(&b->records);
    b->records = records;
    b->seq = mark + 1;
}

static void attach_payload(struct fed_link *l, enum lane lane, struct waiting_batch *b)
{
    struct fed_incoming_parts *parts = &l->incoming[lane];

    if (LIKELY(parts->seq == 0) || parts->seq >= l->_in.lanes[lane].expected)
        return;
    if (parts->bytes && parts->have == parts->total) {
        b->payload = *parts;
        parts->bytes = NULL;    /* now the batch's */
        l->_in.lanes[lane].parts_bytes += parts->total;
    }
    fed_incoming_parts_fini(parts);
}

void fed_receiver_batch(struct fed_link *l, const struct fed_batch *batch)
{
    struct fed_receiver *r = &l->_in;
    struct fed_in_lane  *in = &r->lanes[batch->lane];
    uint64_t             mark = l->progress.in.marks[batch->lane].seq, span = 0;
    struct waiting_batch b = { .seq = batch->first, .clock_ms = batch->clock_ms, .unix_ms = batch->unix_ms, .timeline = in->timeline };
    const char          *error = NULL;

    if (in->expected ? batch->first != in->expected : batch->first <= mark)
        error = "batch out of sequence";
    else if (r->waiting_bytes + batch->raw_len > WAITING_MAX || buffer_len(&in->batches) / sizeof(b) >= BATCHES_MAX)
        error = "window exceeded";
    else
        error = fed_batch_unpack(l->codec, &r->history, batch, &b.records, &span);
    if (error) {
        buffer_fini(&b.records);
        fed_link_fail(l, error);
        return;
    }
    fed_receiver_note_clock(l, batch->clock_ms);
    if (l->first_batch_unix_ms == 0)
        l->first_batch_unix_ms = batch->unix_ms;
    if (!in->expected && mark > 0 && batch->first > mark + 1)
        put_lost_gap(&b, mark);
    in->expected = batch->first + span;
    attach_payload(l, batch->lane, &b);
    r->waiting_bytes += buffer_len(&b.records);
    buffer_append(&in->batches, &b, sizeof(b));
    l->received.raw_bytes += batch->raw_len;
    l->received.wire_bytes += batch->data.len;
}

/* ---- slices ---- */

/* The store keeps no more than these, and a peer can begin any number of timelines during one commit. */
static void add_new_receipt(struct fed_link *l, enum lane lane)
{
    struct buffer *receipts = &l->_in.new_receipts;
    size_t         before = buffer_len(receipts), one;

    put_receipt(receipts, &l->progress, lane);
    one = buffer_len(receipts) - before;
    if (before >= one * LANES * LANE_TIMELINES_MAX)
        buffer_consume(receipts, one);
}

static void advance_mark(struct fed_link *l, const struct slice *s)
{
    struct lanes_progress *p = &l->progress;

    if (s->timeline != p->notes.timelines[s->lane])
        add_new_receipt(l, s->lane);
    p->notes.timelines[s->lane] = s->timeline;
    if (s->time_ms)
        p->notes.received_ms[s->lane] = s->time_ms;
    p->in.marks[s->lane] = s->mark;
    p->in.totals.messages += s->totals.messages;
    p->in.totals.gaps += s->totals.gaps;
    for (unsigned reason = 0; reason < GAP_REASONS; reason++)
        p->in.totals.dropped[reason] += s->totals.dropped[reason];
    fed_link_commit_in(l, s->ends_batch ? 0 : MID_BATCH_MS);
}

static void settle_slices(struct fed_link *l)
{
    struct fed_receiver *r = &l->_in;

    while (buffer_len(&r->slices) > 0) {
        struct slice s;

        memcpy(&s, buffer_view(&r->slices).p, sizeof(s));
        if (s.state == SLICE_PENDING)
            return;
        buffer_consume(&r->slices, sizeof(s));
        r->first_slice++;
        r->has_failed |= s.state == SLICE_FAILED;
        if (!r->has_failed && s.mark.seq > 0)
            advance_mark(l, &s);
    }
}

void fed_link_stored(struct fed_link *l, uint64_t slice, bool is_stored)
{
    struct fed_receiver *r = &l->_in;
    struct slice        *slices = (struct slice *)(void *)(r->slices.data + r->slices.start);

    assert((slice - r->first_slice) * sizeof(*slices) < buffer_len(&r->slices));
    slices[slice - r->first_slice].state = is_stored ? SLICE_STORED : SLICE_FAILED;
    if (!is_stored)
        fed_link_close(l, "messages could not be stored");
    settle_slices(l);
}

/* ---- delivering ---- */

struct delivery {
    struct fed_link *link;
    struct slice     slice;
    struct lane_gap  gap;    /* not reported yet */
    uint64_t         gap_first;
    bool             is_slow;
};

static void report_gap(struct delivery *d)
{
    if (d->gap.count == 0)
        return;
    d->slice.totals.gaps++;
    d->slice.totals.dropped[d->gap.reason] += d->gap.count;
    d->link->ops->report_gap(d->link, d->slice.lane, d->gap_first, &d->gap);
    d->gap.count = 0;
}

static void add_gap(struct delivery *d, uint64_t seq, struct lane_gap gap)
{
    if (d->gap.count > 0 && d->gap_first + d->gap.count == seq && lane_gap_extend(&d->gap, &gap))
        return;
    report_gap(d);
    d->gap = gap;
    d->gap_first = seq;
}

/* An expired retained message has still replaced the one before it. */
static enum fed_delivery deliver_expired(struct delivery *d, uint64_t seq, const struct lane_record *r)
{
    struct lane_record deletion = *r;

    if (!r->retain)
        return FED_IGNORED;
    deletion.is_sync = true;
    deletion.payload = deletion.props = VIEW("");
    deletion.deadline_ms = 0;
    return d->link->ops->deliver(d->link, d->slice.lane, seq, &deletion, FED_NEVER);
}

/* What is missing is newer than the last message that this store has. */
static struct lane_gap narrow_lost(const struct delivery *d, struct lane_gap gap)
{
    uint64_t received_ms = d->link->progress.notes.received_ms[d->slice.lane];

    if (gap.reason == GAP_LOST && received_ms <= gap.to_ms)
        gap.from_ms = max_u64(gap.from_ms, received_ms);
    return gap;
}

/* This cloud's partner has those messages (link_resume.c). A real loss has 0 bytes, even if its times are unknown. */
static bool is_handed_over(const struct fed_link *l, const struct lane_gap *gap)
{
    return fed_link_can(l, FED_CAN_FAIL_OVER) && gap->reason == GAP_LOST && gap->to_ms == 0 && gap->bytes == 1;
}

static void drop_record(struct delivery *d, uint64_t seq, const struct lane_record *r, enum gap_reason reason)
{
    add_gap(d, seq, lane_gap_of(r, reason));
    if (d->link->ops->dropped)
        d->link->ops->dropped(d->link, d->slice.lane, r, reason);
}

static enum fed_delivery deliver_record(struct delivery *d, uint64_t seq, const struct lane_record *r, uint64_t now_ms)
{
    bool              has_expired = r->deadline_ms && r->deadline_ms <= now_ms;
    enum fed_delivery result;

    if (r->gap.count) {
        if (!is_handed_over(d->link, &r->gap))
            add_gap(d, seq, narrow_lost(d, r->gap));
        else if (d->link->ops->handed_over)
            d->link->ops->handed_over(d->link);
        return FED_IGNORED;
    }
    if (UNLIKELY(r->parts_bytes > r->payload.len) && !has_expired) {
        drop_record(d, seq, r, GAP_TOO_LARGE);
        return FED_IGNORED;
    }
    result = has_expired ? deliver_expired(d, seq, r)
                         : d->link->ops->deliver(d->link, d->slice.lane, seq, r,
                                                 r->deadline_ms ? r->deadline_ms - now_ms : FED_NEVER);
    if (result == FED_BUSY)
        return result;
    if (has_expired)
        drop_record(d, seq, r, GAP_EXPIRED);
    else if (result == FED_NOT_AUTHORIZED || result == FED_REFUSED)
        add_gap(d, seq, lane_gap_of(r, result == FED_REFUSED ? GAP_REFUSED : GAP_NOT_AUTHORIZED));
    else if (result != FED_IGNORED)
        d->slice.totals.messages++;
    return result;
}

static void deliver_batch(struct delivery *d, struct waiting_batch *b, unsigned max)
{
    struct fed_receiver *in = &d->link->_in;
    struct view          records = buffer_view(&b->records), last = VIEW("");
    struct cursor        c = cursor_of(records);
    uint64_t             now_ms = sender_unix_ms(d->link, b);
    size_t               taken = 0;
    struct lane_record   r;

    for (; max > 0 && !d->is_slow && lane_record_next(&c, &r); max--) {
        enum fed_delivery result;

        if (UNLIKELY(b->payload.seq == b->seq) && r.parts_bytes == b->payload.total)
            r.payload = (struct view){ b->payload.bytes, b->payload.total };
        result = deliver_record(d, b->seq, &r, now_ms);
        if (result == FED_BUSY) {
            in->lanes[d->slice.lane].retry_ms = d->link->now.clock_ms + BUSY_RETRY_MS;
            break;
        }
        d->is_slow = result == FED_DELIVERED_SLOWLY;
        if (!r.is_sync)
            d->slice.time_ms = r.gap.count ? r.gap.to_ms : r.time_ms;
        last = r.encoded;
        taken += r.encoded.len;
        b->seq += lane_record_span(&r);
        d->slice.mark.seq = b->seq - 1;
    }
    c = cursor_of(last);
    if (lane_record_next(&c, &r))
        d->slice.mark.check = fed_mark_check(&r);
    d->slice.timeline = b->timeline;
    d->slice.ends_batch = taken == records.len;
    buffer_consume(&b->records, taken);
    in->waiting_bytes -= taken;
}

void fed_link_retry_now(struct fed_link *l, enum lane lane)
{
    l->_in.lanes[lane].retry_ms = 0;
}

enum lane fed_link_next_lane(const struct fed_link *l)
{
    for (unsigned lane = 0; lane < LANES && l->phase == FED_LINK_RUNNING; lane++) {
        const struct fed_in_lane *in = &l->_in.lanes[lane];

        if (oldest_batch(in) && in->retry_ms <= l->now.clock_ms && in->resume_slice <= l->_in.first_slice)
            return (enum lane)lane;
    }
    return LANES;
}

bool fed_link_can_deliver(const struct fed_link *l)
{
    return fed_link_next_lane(l) != LANES;
}

uint64_t fed_receiver_due_ms(const struct fed_link *l)
{
    uint64_t due_ms = FED_NEVER;

    for (unsigned lane = 0; lane < LANES; lane++) {
        if (l->_in.lanes[lane].retry_ms > l->now.clock_ms)
            due_ms = min_u64(due_ms, l->_in.lanes[lane].retry_ms);
    }
    return due_ms;
}

bool fed_link_deliver(struct fed_link *l, unsigned max)
{
    struct fed_receiver *r = &l->_in;
    struct delivery      d = { .link = l, .slice.lane = fed_link_next_lane(l) };
    uint64_t             number = r->first_slice + buffer_len(&r->slices) / sizeof(d.slice);
    struct fed_in_lane  *in;

    if (d.slice.lane == LANES)
        return false;
    in = &r->lanes[d.slice.lane];
    deliver_batch(&d, oldest_batch(in), max);
    if (d.slice.ends_batch)
        drop_oldest_batch(in);
    if (d.is_slow)
        in->resume_slice = number + 1;
    report_gap(&d);
    if (!l->ops->seal(l, number))
        d.slice.state = SLICE_STORED;
    buffer_append(&r->slices, &d.slice, sizeof(d.slice));
    settle_slices(l);
    return !d.slice.ends_batch;
}
