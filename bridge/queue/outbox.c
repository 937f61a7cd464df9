/* outbox.c - gathers the records that a worker's rules make in one event-loop iteration; shipment.h proposes them. */
#include <stdlib.h>

#include "bridge/queue/exactly_once.h"
#include "bridge/queue/markers.h"
#include "bridge/queue/shared_members.h"
#include "bridge/queue/shipment.h"
#include "bridge/queue/sink_loss.h"
#include "bridge/sql/record.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/receipts/sync_pace.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "cluster/consensus/cluster.h"

enum {
    FLUSH_BYTES = 256 * 1024,    /* more is not gathered: readers take a whole run */
    PARTS_MAX = 1024,            /* of a large record */
    ORDINAL_BITS = 20,           /* of a record's number: which record of its message it is */
};

/* A worker's. */
static _Thread_local struct {
    struct cargo **open;         /* one for each sink and producer */
    size_t         count, room;
    size_t         bytes;
    uint64_t       due_ms;       /* the earliest of the records, if there are any (sync_pace.h) */
    uint64_t       producer;     /* outbox_set_origin() */
    uint64_t       sequence;
    uint64_t       ordinal;
    uint64_t       identity_ms, identity_n;    /* outbox_set_identity() */
} box;

/* A record's producer and number; 0: it has none. */
struct origin {
    uint64_t producer, number;
    struct record_source source;
};

void outbox_set_origin(uint64_t producer, uint64_t sequence)
{
    box.producer = sequence >> (64 - ORDINAL_BITS) ? 0 : producer;
    box.sequence = sequence;
    box.ordinal = 0;
}

void outbox_set_identity(uint64_t time_ms, uint64_t n)
{
    box.identity_ms = time_ms;
    box.identity_n = n;
}

static struct origin next_origin(void)
{
    if (LIKELY(box.producer == 0) || box.ordinal >> ORDINAL_BITS)
        return (struct origin){ .producer = 0 };
    return (struct origin){ .producer = box.producer, .number = box.sequence << ORDINAL_BITS | box.ordinal++ };
}

/* The numbers of a cargo ascend. A message that comes again goes into the next one, and the queue ignores it. */
static bool takes_number(const struct cargo *c, uint64_t number)
{
    struct view numbers = buffer_view(&c->numbers);

    return numbers.len == 0 || number > le_get((const uint8_t *)numbers.p + numbers.len - 8, 8);
}

static bool has_source(const struct cargo *c, struct record_source source)
{
    return c->source.id == source.id && c->source.is_repair == source.is_repair;
}

static struct cargo *add_open_cargo(struct cargo *c)
{
    if (box.count == box.room) {
        box.room = max_size(8, 2 * box.room);
        box.open = mem_realloc(box.open, box.room * sizeof(struct cargo *));
    }
    box.open[box.count++] = c;
    return c;
}

static struct cargo *open_cargo(struct worker *w, struct sink *s, struct origin origin)
{
    struct cargo *c;

    for (size_t i = 0; i < box.count; i++) {
        if (box.open[i]->sink != s || box.open[i]->producer != origin.producer)
            continue;
        if (takes_number(box.open[i], origin.number) && has_source(box.open[i], origin.source))
            return box.open[i];
        outbox_flush(w);
    }
    c = cargo_new(s, CARGO_RECORDS, origin.producer);
    c->source = origin.source;
    return add_open_cargo(c);
}

/* Behind all that was put before. */
static void ship_alone(struct worker *w, struct cargo *c)
{
    cargo_join(w, c);
    outbox_flush(w);
    shipments_add(w, c);
    shipments_dispatch(w);
}

static bool exceeds_shipment(const struct cargo *c)
{
    return buffer_len(&c->bytes) + buffer_len(&c->numbers) + buffer_len(&c->marks) > SHIPMENT_BYTES_MAX;
}

/* Rewrites the record at `before` so that it refers to its shared members, which the cargo gets unless it has them. */
static void add_shared_members(struct cargo *c, size_t before, const struct new_record *record)
{
    struct view   latest = c->shared ? buffer_view(&c->shared->bytes) : VIEW_NONE;
    struct buffer own = { 0 };

    buffer_append_view(&own, view_skip(buffer_view(&c->bytes), before + 4));
    c->bytes.end = c->bytes.start + before;
    run_add_record(&c->bytes, &latest, &(struct queue_record){ buffer_view(&own), buffer_view(&record->shared->bytes), record->after });
    buffer_fini(&own);
    shared_members_unref(c->shared); /* the caller has a reference to the record's */
    c->shared = shared_members_ref(record->shared);
    if (exceeds_shipment(c))
        c->kind = CARGO_LARGE_RUN;
}

/* The next run needs the shared members again, so a run takes at least as many bytes of records as they have. */
static bool is_due_to_flush(const struct cargo *c)
{
    if (LIKELY(!c->shared))
        return box.bytes >= FLUSH_BYTES;
    return box.bytes >= max_size(FLUSH_BYTES, buffer_len(&c->shared->bytes)) || c->count >= SHARING_RECORDS_MAX;
}

static void count_incoming(struct cargo *c, size_t bytes)
{
    if (!sink_add_incoming(c->sink, bytes))
        return;
    c->incoming_records++;
    c->incoming_bytes += bytes;
}

/* An open cargo has got an item of `len` bytes. */
static void note_gathered(struct worker *w, struct cargo *c, size_t len)
{
    c->count++;
    cargo_join(w, c);
    box.due_ms = min_u64(box.bytes > 0 ? box.due_ms : UINT64_MAX, sync_pace_due_ms(w));
    box.bytes += len;
    if (is_due_to_flush(c))
        outbox_flush(w);
}

/* The record's own bytes lie at the end of the cargo, at `before`, behind room for their length. mark and hold as in
 * sink_take_waited(). */
static void keep_record(struct worker *w, struct cargo *c, size_t before, const struct new_record *record,
                        struct origin origin, const struct queue_mark *mark, struct hold *hold)
{
    size_t        len = buffer_len(&c->bytes) - before;
    bool          is_large = !record->shared && (c->kind == CARGO_LARGE_RUN ? len > SHIPMENT_BYTES_MAX : exceeds_shipment(c));
    struct cargo *to = is_large ? cargo_new(c->sink, CARGO_LARGE_RECORD, origin.producer) : c;

    if (origin.producer)
        put_le(&to->numbers, origin.number, 8);
    if (mark)
        queue_add_mark(&to->marks, to->count, mark);
    cargo_take_hold(to, hold);
    if (UNLIKELY(is_large)) {
        to->source = origin.source;
        buffer_append_view(&to->bytes, view_skip(buffer_view(&c->bytes), before + 4));
        c->bytes.end = c->bytes.start + before;
        count_incoming(to, len);
        ship_alone(w, to);
        return;
    }
    if (UNLIKELY(record->shared))
        add_shared_members(c, before, record);
    else
        (void)le_put((uint8_t *)c->bytes.data + c->bytes.start + before, len - 4, 4);
    count_incoming(c, buffer_len(&c->bytes) - before);
    note_gathered(w, c, len);
}

/* Dropping the oldest records makes no room on a full disk, or without a leader. */
static bool drops_new_records(struct sink *s)
{
    unsigned overflow = atomic_load_explicit(&s->overflow, memory_order_relaxed);

    return atomic_load_explicit(&s->full, memory_order_relaxed) &&
           (overflow == SINK_DROP_NEW || (overflow == SINK_DROP_OLDEST && sink_is_blocked(s)));
}

static struct record_source source_for(struct worker *w, struct sink *s)
{
    if (LIKELY(current_source.id == 0) || !sink_has_markers(s))
        return (struct record_source){ .id = 0 };
    if (sink_bypasses_markers(s))
        markers_note_loss(w, s, LOSS_UNRECORDED);
    return current_source;
}

/* Appends the record's own bytes, and sets `own` and `after`. False: it is too large. */
static bool put_record(struct buffer *out, struct view key, const struct value *selected, struct new_record *r)
{
    size_t before = buffer_len(out);

    if (r->shared ? !record_put_without(out, key, selected, r->shared->span, &r->after)
                  : !record_put(out, key, selected))
        return false;
    r->own = view_skip(buffer_view(out), before);
    return r->own.len < (size_t)SHIPMENT_BYTES_MAX * PARTS_MAX;
}

enum sink_outcome sink_put_of_rule(struct worker *w, struct sink *s, const char *rule_id, struct view key,
                                   const struct value *selected, struct shared_members *shared)
{
    struct new_record record = { .shared = shared };
    struct origin origin = next_origin();    /* also for a record that is dropped, so that a replay has the same numbers */
    struct cargo *c;
    size_t        before;
    uint64_t      line;
    bool          is_point = UNLIKELY(box.identity_ms) && sink_stores_points(s);

    sink_count(&s->matched, 1);
    if (!atomic_load_explicit(&s->in_service, memory_order_relaxed)) {
        sink_report_loss(s, atomic_load(&s->is_known) ? SINK_LOSS_DISABLED : SINK_LOSS_NOT_FOUND, 1);
        return SINK_OUT_OF_SERVICE;
    }
    if (drops_new_records(s)) {
        sink_report_loss(s, SINK_LOSS_NEWEST, 1);
        return SINK_FULL;
    }
    origin.source = source_for(w, s);
    c = open_cargo(w, s, origin);
    before = buffer_len(&c->bytes);
    put_le(&c->bytes, 0, 4);
    if (!put_record(&c->bytes, key, selected, &record)) {
        c->bytes.end = c->bytes.start + before;
        sink_report_loss(s, SINK_LOSS_TOO_LARGE, 1);
        return SINK_TOO_LARGE;
    }
    if (is_point) {    /* it keeps this identity also if it waits for a receipt */
        record_identify(&c->bytes, before + 4, box.identity_ms, box.identity_n);
        record.own = view_skip(buffer_view(&c->bytes), before + 4);
    }
    sink_count(&s->received, 1);
    if (w->hold && !s->is_rule_input)
        hold_note_receiver(w);
    /* A numbered record never waits: the queue would take it for a repetition once a later one has overtaken it.
     * Neither does one of a site or a repair, which is no repetition of a client. */
    if (origin.producer || (origin.source.id && !source_is_direct_publisher(origin.source)) ||
        !exactly_once_defers(w, s, rule_id, &record, &line)) {
        if (UNLIKELY(box.identity_ms) && !is_point)
            record_identify(&c->bytes, before + 4, box.identity_ms, box.identity_n);
        keep_record(w, c, before, &record, origin, NULL, NULL);
        return SINK_TAKEN;
    }
    c->bytes.end = c->bytes.start + before;
    exactly_once_advance(w, line);    /* a slow rule may end after the ID is known */
    return SINK_TAKEN;
}

enum sink_outcome sink_skip(struct sink *s)
{
    (void)next_origin();
    sink_count(&s->matched, 1);
    sink_report_loss(s, SINK_LOSS_NEWEST, 1);
    return SINK_FULL;
}

enum sink_outcome sink_put(struct worker *w, struct sink *s, struct view key, const struct value *selected)
{
    return sink_put_of_rule(w, s, NULL, key, selected, NULL);
}

void sink_take_waited(struct worker *w, struct sink *s, struct new_record record, const struct queue_mark *mark,
                      struct hold *hold)
{
    struct origin origin = { .source = source_for(w, s) };
    struct cargo *c = open_cargo(w, s, origin);
    size_t        before = buffer_len(&c->bytes);

    put_le_view(&c->bytes, record.own, 4);
    keep_record(w, c, before, &record, origin, mark, hold);
}

void sink_take(struct worker *w, struct sink *s, struct view record)
{
    struct origin origin = next_origin();
    struct cargo *c = open_cargo(w, s, origin);
    size_t        before = buffer_len(&c->bytes);

    put_le_view(&c->bytes, record, 4);
    keep_record(w, c, before, &(struct new_record){ .own = record }, origin, NULL, NULL);
}

static struct cargo *dead_letter_cargo(struct sink *s, struct origin origin, const struct queue_failure *f)
{
    struct cargo *c = cargo_new(s, CARGO_DEAD_LETTER, origin.producer);

    if (origin.producer)
        put_le(&c->numbers, origin.number, 8);
    buffer_append_view(&c->bytes, f->reason);
    buffer_append_view(&c->bytes, f->record);
    c->failure = *f;
    c->failure.reason.p = buffer_view(&c->bytes).p;
    c->failure.record = view_skip(buffer_view(&c->bytes), f->reason.len);
    return c;
}

void sink_take_aside(struct worker *w, struct sink *s, const struct queue_failure *f)
{
    ship_alone(w, dead_letter_cargo(s, next_origin(), f));
}

/* It takes no number, so that the other records of a message have the same ones whether a rule fails or not. */
void sink_gather_aside(struct worker *w, struct sink *s, const struct queue_failure *f)
{
    struct cargo *c = add_open_cargo(dead_letter_cargo(s, (struct origin){ .producer = 0 }, f));

    c->is_own = true;
    note_gathered(w, c, buffer_len(&c->bytes));
}

static void close_cargoes(struct worker *w)
{
    for (size_t i = 0; i < box.count; i++) {
        struct cargo *c = box.open[i];

        if (!atomic_load_explicit(&c->sink->full, memory_order_relaxed))
            sink_weigh(c->sink);
        if (c->count > 0)
            shipments_add(w, c);
        else
            cargo_free(c);
    }
    box.count = box.bytes = 0;
}

void outbox_flush(struct worker *w)
{
    close_cargoes(w);
    shipments_dispatch(w);
}

void outbox_end_turn(struct worker *w)
{
    if (box.bytes == 0 || !sync_pace_holds(w, box.due_ms, box.bytes))
        close_cargoes(w);
    shipments_dispatch(w);
}

/* No records are added to a full queue, so no answer would say that it has room again. An empty append asks. */
static void ask_for_size(void *worker, struct sink *s)
{
    if (atomic_load(&s->full) && sink_filling_queue(s) == &s->address &&
        cluster_leader(sinks_cluster(), s->address.group) != 0)
        shipments_add(worker, cargo_new(s, CARGO_RECORDS, 0));
}

void outbox_tick(struct worker *w)
{
    shipments_retry(w);
    if (w->index == 0) {
        sinks_each(ask_for_size, w);
        sinks_each_rule_input(ask_for_size, w);
    }
    shipments_dispatch(w);
}

void outbox_stop(struct worker *w)
{
    exactly_once_stop();
    close_cargoes(w);
    shipments_stop(w);
    free(box.open);
    box.open = NULL;
    box.room = 0;
}
