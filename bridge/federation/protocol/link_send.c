/* link_send.c - from the lanes to batches: which lane is next, the window and the rate. */
#include "bridge/federation/protocol/link.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/store_clock.h"

enum {
    TIME_WAIT_MS = 1000, /* between two looks at a message that waits until the time is known */
    WINDOW_MIN = 32 * KIB,     /* bytes on the wire that are not acknowledged */
    WINDOW_MAX = 4 * MIB,      /* also before compression: the receiver holds them in memory */
    HIGH_EXTRA = 256 * KIB,    /* high priority may exceed both by this */
    QUEUEING_MS = 500,         /* the window grows until acknowledgements take this much longer than the fastest */
    BATCH_MIN = 2 * KIB,
    BURST_MS = 250,
    LINGER_MS = 20,            /* between batches of a lane that has no backlog */
    TRIM_MS = 500,             /* a lost trim costs nothing, so trims are rare */
    NORMAL_TURNS = 4,          /* for each turn of low priority */
};

void fed_sender_start(struct fed_link *l)
{
    struct fed_sender *s = &l->_out;

    s->window = WINDOW_MIN;
    s->min_delay_ms = FED_NEVER;
    s->ratio = 1;
    s->refilled_ms = l->now.clock_ms;
    fed_resume_start(l);
}

void fed_sender_fini(struct fed_sender *s)
{
    for (struct fed_out_lane *out = s->lanes; out < s->lanes + LANES; out++) {
        buffer_fini(&out->flights);
        buffer_fini(&out->part_flights);
        buffer_fini(&out->parts.bytes);
        buffer_fini(&out->timelines);
    }
    buffer_fini(&s->receipts);
    buffer_fini(&s->history);
}

void fed_sender_trim(struct fed_link *l, enum lane lane, uint64_t seq, uint64_t newest_ms)
{
    if (seq <= l->progress.acked[lane])
        return;
    l->progress.acked[lane] = seq;
    l->progress.notes.acked_ms[lane] = max_u64(l->progress.notes.acked_ms[lane], newest_ms);
    fed_link_commit_in(l, TRIM_MS);
}

static void encode_again(struct lane_record *r, struct buffer *room)
{
    buffer_clear(room);
    lane_record_put(room, r);
    r->encoded = buffer_view(room);
}

bool fed_record_restate(struct lane_record *r, uint64_t (*to_unix_ms)(uint64_t stored_ms), struct buffer *room)
{
    uint64_t time_ms = r->time_ms;

    if (r->gap.count) {
        r->gap.from_ms = to_unix_ms(r->gap.from_ms);
        r->gap.to_ms = to_unix_ms(r->gap.to_ms);
        return true;
    }
    r->time_ms = to_unix_ms(time_ms);
    if (LIKELY(r->time_ms == time_ms))
        return false;
    encode_again(r, room);
    return true;
}

/* ---- the window ---- */

void fed_sender_take_off(struct fed_link *l, enum lane lane, struct buffer *flights, struct fed_flight flight)
{
    struct fed_sender *s = &l->_out;

    flight.sent_ms = l->now.clock_ms;
    buffer_append(flights, &flight, sizeof(flight));
    s->wire_in_flight += flight.wire_bytes;
    s->raw_in_flight += flight.raw_bytes;
    s->ratio += ((double)flight.raw_bytes / flight.wire_bytes - s->ratio) / 4;
    if (lane == LANE_HIGH && s->high_tokens >= 0)
        s->high_tokens -= flight.wire_bytes;
    l->sent.raw_bytes += flight.raw_bytes;
    l->sent.wire_bytes += flight.wire_bytes;
}

void fed_sender_land(struct fed_link *l, const struct fed_flight *f)
{
    struct fed_sender *s = &l->_out;
    uint64_t           delay_ms = l->now.clock_ms - f->sent_ms;

    s->min_delay_ms = min_u64(s->min_delay_ms, delay_ms);
    if (delay_ms > s->min_delay_ms + QUEUEING_MS)
        s->window = max_u64(s->window - min_u64(s->window, f->wire_bytes / 2), WINDOW_MIN);
    else if (s->wire_in_flight >= s->window / 2)
        s->window = min_u64(s->window + f->wire_bytes, WINDOW_MAX);
    s->wire_in_flight -= f->wire_bytes;
    s->raw_in_flight -= f->raw_bytes;
    metric_add(METRIC_MESSAGES_ACKED, (long long)f->promised);
}

/* Returns a time that no acknowledged message is newer than. */
static uint64_t land_batches(struct fed_link *l, struct fed_out_lane *out, uint64_t acked)
{
    uint64_t          newest_ms = 0;
    struct fed_flight f;

    while (buffer_len(&out->flights) > 0) {
        memcpy(&f, buffer_view(&out->flights).p, sizeof(f));
        if (f.first <= acked)
            newest_ms = max_u64(newest_ms, f.newest_ms);
        if (f.last > acked)
            break;
        fed_sender_land(l, &f);
        out->unacked_parts_bytes -= f.parts_bytes;
        buffer_consume(&out->flights, sizeof(f));
    }
    return newest_ms;
}

/* An ACK that comes before we have sent anything says no more than the HELLO did. */
void fed_sender_acked(struct fed_link *l, const uint64_t acked[LANES])
{
    for (unsigned lane = 0; lane < LANES && l->_out.stage != FED_AWAITING_HISTORY; lane++) {
        struct fed_out_lane *out = &l->_out.lanes[lane];

        if (acked[lane] >= out->next) {
            fed_link_fail(l, "acknowledgement of what was not sent");
            return;
        }
        if (!out->unverified.seq)
            fed_sender_trim(l, (enum lane)lane, acked[lane], land_batches(l, out, acked[lane]));
    }
    if (l->_out.stage == FED_SENDING)
        fed_resume_note_brokers(l);
}

/* ---- the rate ---- */

static double refilled(double tokens, double bytes_per_ms, uint64_t elapsed_ms)
{
    tokens += bytes_per_ms * (double)elapsed_ms;
    return tokens < bytes_per_ms * BURST_MS ? tokens : bytes_per_ms * BURST_MS;
}

static void refill(struct fed_link *l)
{
    struct fed_sender *s = &l->_out;
    double             bytes_per_ms = (double)l->settings.max_rate / 1000;
    uint64_t           elapsed_ms = l->now.clock_ms - s->refilled_ms;

    s->tokens = refilled(s->tokens, bytes_per_ms, elapsed_ms);
    s->high_tokens = refilled(s->high_tokens, bytes_per_ms * l->settings.high_share, elapsed_ms);
    s->refilled_ms = l->now.clock_ms;
}

static uint64_t repaid_ms(double tokens, double bytes_per_second)
{
    return tokens >= 0 ? 0 : (uint64_t)(-tokens * 1000 / bytes_per_second) + 1;
}

/* Whether the lane has reached the fence, and a record before the fence is not acknowledged yet. */
static bool waits_at_fence(const struct fed_link *l, enum lane lane)
{
    const uint64_t *fence = l->stored.extension.fence;

    for (unsigned i = 0; i < LANES && l->_out.lanes[lane].next >= fence[lane]; i++) {
        if (max_u64(l->progress.acked[i] + 1, l->stored.out[i].head) < fence[i])
            return true;
    }
    return false;
}

static bool has_parts_to_send(const struct fed_out_lane *out)
{
    return out->parts.sent < out->parts.total;
}

/* How long until the lane may send. */
static uint64_t wait_ms(const struct fed_link *l, enum lane lane)
{
    const struct fed_sender   *s = &l->_out;
    const struct fed_out_lane *out = &s->lanes[lane];
    uint64_t                   extra = lane == LANE_HIGH ? HIGH_EXTRA : 0, ms = 0;
    double                     rate = (double)l->settings.max_rate;

    if (s->stage != FED_SENDING)
        return out->unverified.seq ? 0 : FED_NEVER;
    if (!out->may_have_more || s->wire_in_flight >= s->window + extra || s->raw_in_flight >= WINDOW_MAX + extra)
        return FED_NEVER;
    if (!fed_resume_is_handed_over(l) || waits_at_fence(l, lane) ||
        (has_parts_to_send(out) && out->unacked_parts_bytes >= FED_PARTS_AHEAD_BYTES))
        return FED_NEVER;
    if (l->settings.max_rate != FED_NEVER) {
        ms = repaid_ms(s->tokens, rate);
        if (lane == LANE_HIGH && l->settings.high_share > 0)
            ms = min_u64(ms, repaid_ms(s->high_tokens, rate * l->settings.high_share));
    }
    return max_u64(ms, out->linger_until_ms - min_u64(out->linger_until_ms, l->now.clock_ms));
}

/* ---- batches ---- */

/* A quarter of the window or of a second, so that high priority never waits long behind a batch. */
static uint32_t batch_bytes(const struct fed_link *l)
{
    uint64_t wire_bytes = min_u64(l->_out.window, l->settings.max_rate) / 4;
    double   ratio = l->_out.ratio < 4 ? l->_out.ratio : 4;

    return (uint32_t)min_u64(max_u64((uint64_t)((double)wire_bytes * ratio), BATCH_MIN), l->settings.batch_max);
}

uint64_t fed_sender_run(struct fed_link *l)
{
    struct fed_sender *s = &l->_out;
    bool               low_first = s->turn % (NORMAL_TURNS + 1) == NORMAL_TURNS;
    const enum lane    order[LANES] = { LANE_HIGH, low_first ? LANE_LOW : LANE_NORMAL, low_first ? LANE_NORMAL : LANE_LOW };
    uint64_t           soonest_ms = FED_NEVER;

    refill(l);
    for (unsigned i = 0; i < LANES && !s->is_reading; i++) {
        struct fed_out_lane *out = &s->lanes[order[i]];
        uint64_t             ms = wait_ms(l, order[i]);

        soonest_ms = min_u64(soonest_ms, ms);
        if (ms > 0)
            continue;
        s->read_lane = order[i];
        s->turn += order[i] != LANE_HIGH;
        if (has_parts_to_send(out)) {
            fed_parts_send(l, order[i], batch_bytes(l));
            break;
        }
        s->is_reading = true;
        out->may_have_more = false;
        if (out->unverified.seq)
            l->ops->read(l, order[i], out->unverified.seq, 1);
        else
            l->ops->read(l, order[i], out->next, batch_bytes(l));
    }
    return s->is_reading || soonest_ms == FED_NEVER ? FED_NEVER : l->now.clock_ms + soonest_ms;
}

/* The answer to any read has the state of all lanes. */
void fed_link_wake(struct fed_link *l)
{
    l->_out.lanes[LANE_HIGH].may_have_more = true;
}

static void count_sent(uint8_t qos)
{
    metric_inc(METRIC_MESSAGES_DELIVERED);
    metric_inc(METRIC_MESSAGES_SENT);
    metric_inc(qos == 0 ? METRIC_MESSAGES_QOS0_SENT : qos == 1 ? METRIC_MESSAGES_QOS1_SENT : METRIC_MESSAGES_QOS2_SENT);
}

/* The records that can go into one batch now. A batch states one time for all its deadlines, so it ends where the downtime
 * since a record changes. It also ends before a message that may have expired while the time is unknown. */
static struct view sendable_records(const struct fed_link *l, struct view records, uint64_t *downtime_ms)
{
    struct cursor      c = cursor_of(records);
    struct lane_record r;
    bool               has_deadline = false;

    *downtime_ms = 0;
    if (LIKELY(!store_clock_age_is_unknown(1) && store_clock_downtime_ms(1) == 0))
        return records;
    while (lane_record_next(&c, &r)) {
        uint64_t stored_ms =
            r.visited.len ? 0 : r.time_ms; /* another broker's stamp says nothing of this one's starts */

        if (!r.deadline_ms)
            continue;
        if ((has_deadline && store_clock_downtime_ms(stored_ms) != *downtime_ms) ||
            (r.deadline_ms > l->now.unix_ms && store_clock_age_is_unknown(stored_ms)))
            return (struct view){ records.p, (size_t)(r.encoded.p - records.p) };
        has_deadline = true;
        *downtime_ms = store_clock_downtime_ms(stored_ms);
    }
    return records;
}

/* Decides what becomes of a record on the link. The receiver needs an expired retained message to delete the one before it. */
static void choose_form(struct lane_record *r, uint64_t seq, uint64_t from, uint64_t now_ms)
{
    uint64_t end = seq + lane_record_span(r);

    if (r->gap.count && seq < from) {    /* a gap that has grown, or has replaced messages in flight */
        r->gap.bytes = r->gap.bytes / r->gap.count * (end - from);
        r->gap.count = end - from;
    } else if (r->deadline_ms && r->deadline_ms <= now_ms && !r->retain) {
        r->gap = lane_gap_of(r, GAP_EXPIRED);
    }
}

static void leave_out_payload(struct lane_record *r, struct buffer *room)
{
    r->parts_bytes += (uint32_t)r->payload.len;
    r->blob = 0;
    encode_again(r, room);
}

/* Leaves out what was sent before, and completes `flight`. */
static void select_records(struct fed_link *l, enum lane lane, const struct lane_reading *reading, uint64_t now_ms,
                           struct lane_writer *w, struct fed_flight *flight)
{
    const struct fed_out_lane *out = &l->_out.lanes[lane];
    struct cursor              c = cursor_of(reading->records);
    struct lane_record         r;
    struct buffer              room = { 0 };

    for (uint64_t seq = reading->first, end; lane_record_next(&c, &r); seq = end) {
        end = seq + lane_record_span(&r);
        choose_form(&r, seq, out->next, now_ms);
        flight->newest_ms = max_u64(flight->newest_ms, r.gap.count ? r.gap.to_ms : r.time_ms);
        if (!r.gap.count) {
            count_sent(r.qos);
            flight->promised += r.qos > 0;
        }
        if (r.visited.len == 0)
            (void)fed_record_restate(&r, store_clock_to_unix_ms, &room);
        if (l->ops->sent)
            l->ops->sent(l, lane, seq, &r);
        if (UNLIKELY(r.parts_bytes || seq == out->parts.seq) && !r.gap.count) {
            leave_out_payload(&r, &room);
            flight->parts_bytes += r.parts_bytes;
        }
        if (UNLIKELY(r.has_default_expiry) && !r.gap.count && !fed_link_can(l, FED_CAN_DEFAULT_EXPIRY)) {
            r.has_default_expiry = false;
            encode_again(&r, &room);
        }
        if (UNLIKELY(r.is_part) && !r.gap.count && !fed_link_can(l, FED_CAN_MARK_PARTS)) {
            r.is_part = false;
            encode_again(&r, &room);
        }
        lane_writer_add(w, &r);
    }
    buffer_fini(&room);
    lane_writer_finish(w);
}

void fed_sender_send_batch(struct fed_link *l, enum lane lane, const struct lane_reading *reading, uint64_t downtime_ms)
{
    struct fed_out_lane *out = &l->_out.lanes[lane];
    struct fed_frame     f = { .type = FED_BATCH };
    struct lane_writer   w = { .span = 0 };
    struct buffer        room = { 0 };
    struct fed_flight    flight = { .first = max_u64(reading->first, out->next) };

    if (reading->timeline != out->timeline && fed_link_can(l, FED_CAN_TIMELINES))
        fed_link_send(l, &(struct fed_frame){ .type = FED_TIMELINE, .of_lane = { lane, reading->timeline } });
    out->timeline = reading->timeline;
    f.batch = (struct fed_batch){
        .lane = lane, .first = flight.first, .clock_ms = l->now.clock_ms, .unix_ms = l->now.unix_ms + downtime_ms
    };
    select_records(l, lane, reading, f.batch.unix_ms, &w, &flight);
    fed_batch_pack(l->codec, &l->_out.history, l->settings.compress, buffer_view(&w.records), &room, &f.batch);
    fed_link_send(l, &f);
    out->next = flight.first + w.span;
    out->parts.seq = 0;
    out->unacked_parts_bytes += flight.parts_bytes;
    flight.last = out->next - 1;
    flight.wire_bytes = (uint32_t)f.batch.data.len;
    flight.raw_bytes = f.batch.raw_len;
    fed_sender_take_off(l, lane, &out->flights, flight);
    buffer_fini(&room);
    buffer_fini(&w.records);
}

static void send_reading(struct fed_link *l, enum lane lane, struct lane_reading reading)
{
    struct fed_out_lane *out = &l->_out.lanes[lane];
    uint64_t             downtime_ms;

    reading.records = sendable_records(l, reading.records, &downtime_ms);
    if (reading.records.len == 0) {
        out->linger_until_ms = l->now.clock_ms + TIME_WAIT_MS;
        return;
    }
    fed_parts_cut(l, lane, &reading, batch_bytes(l), l->now.unix_ms + downtime_ms);
    if (reading.records.len > 0)
        fed_sender_send_batch(l, lane, &reading, downtime_ms);
    if (lane != LANE_HIGH && out->next >= l->stored.out[lane].next)
        out->linger_until_ms = l->now.clock_ms + LINGER_MS;
}

void fed_link_read_done(struct fed_link *l, const struct lanes_state *state, const struct lane_reading *reading)
{
    struct fed_sender *s = &l->_out;

    s->is_reading = false;
    if (!state)
        fed_link_close(l, "the queue cannot be read");
    if (!state || l->phase != FED_LINK_RUNNING)
        return;
    memcpy(l->stored.out, state->out, sizeof(state->out));
    memcpy(l->stored.extension.fence, state->extension.fence, sizeof(state->extension.fence));
    if (s->stage == FED_VERIFYING)
        fed_resume_verify(l, s->read_lane, reading);
    else if (reading->records.len > 0 && !waits_at_fence(l, s->read_lane))
        send_reading(l, s->read_lane, *reading);
    for (unsigned lane = 0; lane < LANES; lane++)
        s->lanes[lane].may_have_more |= state->out[lane].next > s->lanes[lane].next;
}
