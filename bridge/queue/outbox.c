/*
 * outbox.c - what a worker's rules put into sinks, a turn at a time.
 *
 * All of a turn is one proposal to the queues' group. Those who wait for it are told when it is on disk.
 */
#include <stdlib.h>

#include "bridge/queue/sink.h"
#include "bridge/sql/record.h"
#include "broker/core/hold.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "cluster/consensus/cluster.h"

enum {
    FLUSH_BYTES = 256 * 1024,                  /* more is not gathered: readers take a whole run */
    PART_MAX = PROPOSAL_MAX - 64 * 1024,       /* bytes of a record in one entry; larger ones go in parts */
    PARTS_MAX = 1024,
};

/* Of one sink. */
struct part {
    struct sink  *sink;
    unsigned      count;
    struct buffer records;    /* { len4 record } */
};

/* On its way to the disk. A large record is several: its parts stay until it is stored, since a part that went again came
 * too late, and then all of them go again. */
struct shipment {
    struct proposal  proposal;
    struct answer    answer;        /* of `record` alone */
    struct shipment *record;        /* it, or what it is a part of */
    struct shipment *parts;         /* of a record, in order; owned */
    struct shipment *next_part;
    unsigned         under_way;     /* of a record: it and its parts, as far as they are not answered */
    bool             closed;        /* ... one of them by a node that stops */
    struct buffer    commands;
    struct hold    **holds;
    size_t           hold_count;
};

/* A worker's. */
static _Thread_local struct {
    struct part     *parts;
    size_t           part_count, part_room;
    size_t           bytes;
    struct hold    **holds;
    size_t           hold_count, hold_room;
    struct letter   *retries;      /* shipments that found no leader, newest first */
    uint64_t         upload_ms;    /* of the last record in parts */
} box;

static struct part *part_of(struct sink *s)
{
    for (size_t i = 0; i < box.part_count; i++)
        if (box.parts[i].sink == s)
            return &box.parts[i];
    if (box.part_count == box.part_room) {
        box.part_room = max_size(8, 2 * box.part_room);
        box.parts = mem_realloc(box.parts, box.part_room * sizeof(*box.parts));
    }
    box.parts[box.part_count] = (struct part){ .sink = s };
    buffer_init(&box.parts[box.part_count].records);
    return &box.parts[box.part_count++];
}

/* Whoever waits joins once, however many records its message makes. */
static void join(struct worker *w)
{
    struct hold *h;

    if (!w->holding || (box.hold_count > 0 && box.holds[box.hold_count - 1] == w->hold))
        return;
    h = hold_join(w);
    if (box.hold_count == box.hold_room) {
        box.hold_room = max_size(64, 2 * box.hold_room);
        box.holds = mem_realloc(box.holds, box.hold_room * sizeof(*box.holds));
    }
    box.holds[box.hold_count++] = h;
}

static void put_in_parts(struct worker *w, struct sink *s, struct view record);

/* The record that lies at the end of its part, behind room for its length. */
static void keep(struct worker *w, struct part *p, size_t before)
{
    size_t len = buffer_len(&p->records) - before;

    if (UNLIKELY(before + len > PART_MAX)) {    /* alone or with those before it more than an entry takes */
        struct sink  *s = p->sink;
        struct buffer large;

        buffer_init(&large);
        buffer_append_view(&large, view_skip(buffer_view(&p->records), before + 4));
        p->records.end = p->records.start + before;
        put_in_parts(w, s, buffer_view(&large));
        buffer_fini(&large);
        return;
    }
    (void)le_put((uint8_t *)p->records.data + p->records.start + before, len - 4, 4);
    p->count++;
    join(w);
    box.bytes += len;
    if (box.bytes >= FLUSH_BYTES)
        outbox_flush(w);
}

enum sink_outcome sink_put(struct worker *w, struct sink *s, struct view key, const struct value *selected)
{
    struct part *p;
    size_t       before;

    sink_count(&s->matched, 1);
    if (!atomic_load_explicit(&s->in_service, memory_order_relaxed)) {
        sink_count(&s->dropped, 1);
        sink_count(atomic_load(&s->is_known) ? &s->dropped_resource_stopped : &s->dropped_resource_not_found, 1);
        return SINK_OUT_OF_SERVICE;
    }
    if (atomic_load_explicit(&s->full, memory_order_relaxed) &&
        (atomic_load_explicit(&s->overflow, memory_order_relaxed) == SINK_DROP_NEW ||
         (atomic_load_explicit(&s->overflow, memory_order_relaxed) == SINK_DROP_OLDEST && sinks_disk_is_full()))) {
        sink_count(&s->dropped, 1);
        sink_count(&s->dropped_queue_full, 1);
        return SINK_FULL;
    }
    p = part_of(s);
    before = buffer_len(&p->records);
    put_le(&p->records, 0, 4);
    if (!record_put(&p->records, key, selected) || buffer_len(&p->records) - before > (size_t)PART_MAX * PARTS_MAX) {
        p->records.end = p->records.start + before;
        sink_count(&s->dropped, 1);
        sink_count(&s->dropped_other, 1);
        return SINK_TOO_LARGE;
    }
    sink_count(&s->received, 1);
    keep(w, p, before);
    return SINK_TAKEN;
}

void sink_take(struct worker *w, struct sink *s, struct view record)
{
    struct part *p = part_of(s);
    size_t       before = buffer_len(&p->records);

    put_le_view(&p->records, record, 4);
    keep(w, p, before);
}

/* ---- to the disk ---- */

static void shipment_free(struct shipment *x)
{
    while (x->parts) {
        struct shipment *part = x->parts;

        x->parts = part->next_part;
        shipment_free(part);
    }
    buffer_fini(&x->commands);
    free(x->holds);
    free(x);
}

static void leave(struct shipment *x, bool stored)
{
    for (size_t i = 0; i < x->hold_count; i++)
        hold_leave(x->holds[i], stored);
    shipment_free(x);
}

static void open_answered(struct letter *l, void *owner);

static void propose(struct worker *w, struct shipment *x)
{
    w->parked_bytes += buffer_len(&x->commands);
    x->proposal.commands = buffer_view(&x->commands);
    x->proposal.answers = x->parts ? &x->answer : NULL;
    x->proposal.reply_to = &w->mailbox;
    x->proposal.answered = open_answered;
    cluster_propose(sinks_cluster(), &x->proposal);
}

/* All that belongs to the record, in order. */
static void ship(struct worker *w, struct shipment *record)
{
    record->under_way = 1;
    for (struct shipment *part = record->parts; part; part = part->next_part)
        record->under_way++;
    for (struct shipment *part = record->parts; part; part = part->next_part)
        propose(w, part);
    propose(w, record);
}

static void answered(struct worker *w, struct shipment *record, bool closed)
{
    bool lacks_part = record->answer.status == ST_NOT_FOUND;

    record->closed |= closed;
    if (--record->under_way > 0)
        return;
    if (lacks_part && !record->closed && !w->ending)
        ship(w, record);
    else
        leave(record, !lacks_part && !record->closed);
}

static struct shipment *shipment_of(struct letter *l)
{
    return CONTAINER_OF(proposal_of(l), struct shipment, proposal);
}

/* In doubt it goes again: rather twice than never. */
static void open_answered(struct letter *l, void *owner)
{
    struct shipment *x = shipment_of(l);
    struct worker   *w = owner;
    enum status      st = x->proposal.status;

    w->parked_bytes -= buffer_len(&x->commands);
    if (st == ST_OK || st == ST_CLOSED || w->ending) {
        answered(w, x->record, st != ST_OK);
    } else {
        l->next = box.retries;
        box.retries = l;
    }
}

static struct shipment *shipment_new(void)
{
    struct shipment *x = mem_zalloc(sizeof(*x));

    buffer_init(&x->commands);
    x->record = x;
    x->proposal.group = queues_group(sinks_queues());
    return x;
}

static size_t begin_command(struct shipment *x)
{
    size_t at = buffer_len(&x->commands);

    put_le(&x->commands, 0, COMMAND_HEAD);
    x->proposal.count++;
    return at;
}

static void end_command(struct shipment *x, size_t at)
{
    char *head = x->commands.data + x->commands.start + at;

    (void)le_put((uint8_t *)head, buffer_len(&x->commands) - at - COMMAND_HEAD, COMMAND_HEAD);
}

static void add_command(struct shipment *x, const struct part *p)
{
    size_t at = begin_command(x);

    queue_put_append(&x->commands, p->sink->queue, p->count, buffer_view(&p->records));
    end_command(x, at);
}

static struct shipment *part_new(struct shipment *record, const struct sink *s, uint64_t upload, uint16_t number,
                                 struct view bytes)
{
    struct shipment *x = shipment_new();
    size_t           at = begin_command(x);

    x->record = record;
    queue_put_part(&x->commands, s->queue, upload, number, bytes);
    end_command(x, at);
    return x;
}

/* Whoever waits now waits for it. */
static void ship_alone(struct worker *w, struct shipment *x)
{
    if (w->holding) {
        x->holds = mem_alloc(sizeof(*x->holds));
        x->holds[x->hold_count++] = hold_join(w);
    }
    ship(w, x);
}

/* Behind all that was put before; the last proposal makes one record of them. */
static void put_in_parts(struct worker *w, struct sink *s, struct view record)
{
    struct shipment  *x = shipment_new();
    struct shipment **last = &x->parts;
    uint64_t          upload;
    uint16_t          parts = 0;
    size_t            at;

    outbox_flush(w);
    box.upload_ms = max_u64(box.upload_ms + 1, clock_unix_ms());
    upload = QUEUE_UPLOAD(box.upload_ms, w->index);
    while (record.len > 0) {
        struct view bytes = { record.p, min_size(record.len, PART_MAX) };

        *last = part_new(x, s, upload, parts++, bytes);
        last = &(*last)->next_part;
        record = view_skip(record, bytes.len);
    }
    at = begin_command(x);
    queue_put_parted(&x->commands, s->queue, upload, parts);
    end_command(x, at);
    ship_alone(w, x);
}

void sink_take_aside(struct worker *w, struct sink *s, const struct queue_failure *f)
{
    struct shipment *x = shipment_new();
    size_t           at = begin_command(x);

    queue_put_aside(&x->commands, s->queue, f);
    end_command(x, at);
    ship_alone(w, x);
}

/* The last of them has all who wait: they are answered in the order of proposing. */
void outbox_flush(struct worker *w)
{
    struct shipment *x;

    if (LIKELY(box.bytes == 0))
        return;
    x = shipment_new();
    for (size_t i = 0; i < box.part_count; i++) {
        struct part *p = &box.parts[i];

        if (buffer_len(&x->commands) && buffer_len(&x->commands) + buffer_len(&p->records) + 1024 > PROPOSAL_MAX) {
            ship(w, x);
            x = shipment_new();
        }
        if (p->count > 0)
            add_command(x, p);
        buffer_fini(&p->records);
        if (!atomic_load_explicit(&p->sink->full, memory_order_relaxed))
            sink_weigh(p->sink);
    }
    x->hold_count = box.hold_count;
    x->holds = mem_alloc(max_size(box.hold_count, 1) * sizeof(*x->holds));
    if (box.hold_count)
        memcpy(x->holds, box.holds, box.hold_count * sizeof(*x->holds));
    box.part_count = box.hold_count = box.bytes = 0;
    ship(w, x);
}

void outbox_tick(struct worker *w)
{
    struct letter *next = letters_oldest_first(box.retries);

    box.retries = NULL;
    while (next) {
        struct shipment *x = shipment_of(next);

        next = next->next;
        propose(w, x);
    }
}

void outbox_stop(struct worker *w)
{
    while (box.retries) {
        struct shipment *x = shipment_of(box.retries);

        box.retries = box.retries->next;
        answered(w, x->record, true);
    }
    for (size_t i = 0; i < box.part_count; i++)
        buffer_fini(&box.parts[i].records);
    free(box.parts);
    free(box.holds);
    box.parts = NULL;
    box.holds = NULL;
    box.part_count = box.part_room = box.hold_count = box.hold_room = 0;
}
