/* link_receive.c - from batches to deliveries, and from stored slices to the high-water marks. */
#include "bridge/federation/protocol/link.h"

enum {
    WAITING_MAX = 16 * MIB,    /* far more than a sender's window */
    BATCHES_MAX = 32768,       /* of a lane */
    BUSY_RETRY_MS = 100,
    DRIFT = 1000,              /* two clocks may differ by one part in so many */
};

struct waiting_batch {
    struct buffer records;    /* those not yet delivered */
    uint64_t      seq;        /* of the first of them */
    uint64_t      clock_ms, unix_ms;
};

enum slice_state { SLICE_PENDING, SLICE_STORED, SLICE_FAILED };

struct slice {
    enum lane          lane;
    enum slice_state   state;
    struct lane_mark   mark;
    struct lane_totals totals;
};

static struct waiting_batch *oldest_batch(const struct fed_in_lane *in)
{
    return buffer_len(&in->batches) ? (struct waiting_batch *)(void *)(in->batches.data + in->batches.start) : NULL;
}

static void drop_oldest_batch(struct fed_in_lane *in)
{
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
}

void fed_receiver_start(struct fed_link *l)
{
    l->_in.offset_aged_ms = l->now.clock_ms;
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

void fed_receiver_batch(struct fed_link *l, const struct fed_batch *batch)
{
    struct fed_receiver *r = &l->_in;
    struct fed_in_lane  *in = &r->lanes[batch->lane];
    uint64_t             mark = l->progress.in.marks[batch->lane].seq, span = 0;
    struct waiting_batch b = { .seq = batch->first, .clock_ms = batch->clock_ms, .unix_ms = batch->unix_ms };
    const char          *error = NULL;

    if (in->expected ? batch->first != in->expected : batch->first <= mark) {
        error = "batch out of sequence";
    } else if (r->waiting_bytes + batch->raw_len > WAITING_MAX || buffer_len(&in->batches) / sizeof(b) >= BATCHES_MAX) {
        error = "window exceeded";
    } else if (!in->expected && mark > 0 && batch->first > mark + 1) {    /* we acknowledged more than our disk shows */
        lane_record_put(&b.records, &(struct lane_record){ .gap = { GAP_LOST, batch->first - mark - 1, 0, 0, 0 } });
        b.seq = mark + 1;
    }
    if (!error)
        error = fed_batch_unpack(l->codec, &r->history, batch, &b.records, &span);
    if (error) {
        buffer_fini(&b.records);
        fed_link_fail(l, error);
        return;
    }
    fed_receiver_note_clock(l, batch->clock_ms);
    in->expected = batch->first + span;
    r->waiting_bytes += buffer_len(&b.records);
    buffer_append(&in->batches, &b, sizeof(b));
    l->received.raw_bytes += batch->raw_len;
    l->received.wire_bytes += batch->data.len;
}

/* ---- slices ---- */

static void settle_slices(struct fed_link *l)
{
    struct fed_receiver *r = &l->_in;
    struct lane_totals  *totals = &l->progress.in.totals;

    while (buffer_len(&r->slices) > 0) {
        struct slice s;

        memcpy(&s, buffer_view(&r->slices).p, sizeof(s));
        if (s.state == SLICE_PENDING)
            return;
        buffer_consume(&r->slices, sizeof(s));
        r->first_slice++;
        r->has_failed |= s.state == SLICE_FAILED;
        if (r->has_failed || s.mark.seq == 0)
            continue;
        l->progress.in.marks[s.lane] = s.mark;
        totals->messages += s.totals.messages;
        totals->gaps += s.totals.gaps;
        for (unsigned reason = 0; reason < GAP_REASONS; reason++)
            totals->dropped[reason] += s.totals.dropped[reason];
        fed_link_save(l);
    }
    r->awaits_slices = false;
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

static enum fed_delivery deliver_record(struct delivery *d, uint64_t seq, const struct lane_record *r, uint64_t now_ms)
{
    bool              has_expired = r->deadline_ms && r->deadline_ms <= now_ms;
    enum fed_delivery result;

    if (r->gap.count) {
        add_gap(d, seq, r->gap);
        return FED_IGNORED;
    }
    result = has_expired ? deliver_expired(d, seq, r)
                         : d->link->ops->deliver(d->link, d->slice.lane, seq, r,
                                                 r->deadline_ms ? r->deadline_ms - now_ms : FED_NEVER);
    if (result == FED_BUSY)
        return result;
    if (has_expired)
        add_gap(d, seq, lane_gap_of(r, GAP_EXPIRED));
    else if (result == FED_NOT_AUTHORIZED || result == FED_REFUSED)
        add_gap(d, seq, lane_gap_of(r, result == FED_REFUSED ? GAP_REFUSED : GAP_NOT_AUTHORIZED));
    else if (result != FED_IGNORED)
        d->slice.totals.messages++;
    return result;
}

static void deliver_batch(struct delivery *d, struct waiting_batch *b, unsigned max)
{
    struct fed_receiver *in = &d->link->_in;
    struct cursor        c = cursor_of(buffer_view(&b->records));
    uint64_t             now_ms = sender_unix_ms(d->link, b);
    size_t               taken = 0;
    struct lane_record   r, last = { .qos = 0 };

    for (; max > 0 && !in->awaits_slices && lane_record_next(&c, &r); max--) {
        enum fed_delivery result = deliver_record(d, b->seq, &r, now_ms);

        if (result == FED_BUSY) {
            in->retry_ms = d->link->now.clock_ms + BUSY_RETRY_MS;
            break;
        }
        in->awaits_slices = result == FED_DELIVERED_SLOWLY;
        last = r;
        taken += r.encoded.len;
        b->seq += lane_record_span(&r);
        d->slice.mark.seq = b->seq - 1;
    }
    if (taken > 0)
        d->slice.mark.check = fed_mark_check(&last);
    buffer_consume(&b->records, taken);
    in->waiting_bytes -= taken;
}

bool fed_link_can_deliver(const struct fed_link *l)
{
    return l->phase == FED_LINK_RUNNING && l->_in.waiting_bytes > 0 && !l->_in.awaits_slices &&
           l->_in.retry_ms <= l->now.clock_ms;
}

void fed_link_deliver(struct fed_link *l, unsigned max)
{
    struct fed_receiver *r = &l->_in;
    struct delivery      d = { .link = l, .slice.lane = LANE_HIGH };
    struct fed_in_lane  *in;

    if (!fed_link_can_deliver(l))
        return;
    while (!oldest_batch(&r->lanes[d.slice.lane]))
        d.slice.lane++;
    in = &r->lanes[d.slice.lane];
    deliver_batch(&d, oldest_batch(in), max);
    if (buffer_len(&oldest_batch(in)->records) == 0)
        drop_oldest_batch(in);
    report_gap(&d);
    if (!l->ops->seal(l, r->first_slice + buffer_len(&r->slices) / sizeof(d.slice)))
        d.slice.state = SLICE_STORED;
    buffer_append(&r->slices, &d.slice, sizeof(d.slice));
    settle_slices(l);
}
