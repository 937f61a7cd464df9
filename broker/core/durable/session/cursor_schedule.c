/* cursor_schedule.c - see cursor_schedule.h. */
#include "broker/core/durable/session/cursor_schedule.h"

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/arrival_order.h"
#include "broker/core/durable/session/cursor_stragglers.h"
#include "broker/core/durable/session/durable_queue.h"
#include "broker/core/durable/session/qos0_order.h"
#include "broker/core/durable/session/retained_gate.h"
#include "broker/core/limits/memory_budget.h"
#include "broker/core/worker.h"
#include "cluster/consensus/cluster.h"
#include "conf/settings/conf.h"
#include "storage/shard/command.h"

enum {
    READS_MAX = 64,     /* under way for one session */
    READ_OVERDUE_S = 2, /* a shard that does not answer must not keep the others from being read */
    ORDER_WAIT_S = 3,   /* nor from being sent; counted in whole ticks */
    SENT_BEFORE_EARLY_READ = 4, /* after fewer messages, reading one of them twice would cost too much */
};

#define NOT_IMPORTED (UINT64_C(1) << 63)

/* ---- the lists ---- */

void cursor_schedule_init(struct cursor_schedule *schedule)
{
    *schedule = (struct cursor_schedule){ .read_bytes = BLOB_PART_MAX };
    for (unsigned i = 0; i < CURSOR_IDLE; i++)
        list_init(&schedule->waiting[i]);
}

void cursor_schedule_fini(struct cursor_schedule *schedule)
{
    assert(schedule->waiting_count == 0);
    for (unsigned room = 0; room < CURSOR_ROOMS; room++)
        min_heap_fini(&schedule->by_age[room]);
}

static struct durable_cursor *first_waiting(const struct durable_session *ds, enum cursor_wait wait)
{
    struct node *n = list_first(&ds->schedule.waiting[wait]);

    return n ? NODE_OWNER(n, struct durable_cursor, scheduled) : NULL;
}

static void pump_at_next_tick(struct durable_session *ds)
{
    if (ds->session && ds->worker->durable && !node_linked(&ds->later))
        list_push_back(&ds->worker->durable->reading_later, &ds->later);
}

static void move_to_end(struct durable_cursor *c, enum cursor_wait wait)
{
    struct cursor_schedule *schedule = &c->sub->owner->schedule;

    if (c->wait == CURSOR_STALLED && wait == CURSOR_HOLDING)
        schedule->pass_at_s = 0;
    schedule->waiting_count += (uint32_t)(c->wait == CURSOR_IDLE) - (uint32_t)(wait == CURSOR_IDLE);
    list_remove(&c->scheduled);
    c->wait = (uint8_t)wait;
    if (wait != CURSOR_IDLE)
        list_push_back(&schedule->waiting[wait], &c->scheduled);
    if (wait == CURSOR_FOR_TICK || wait == CURSOR_FOR_BIG_ACK)
        pump_at_next_tick(c->sub->owner);
}

static enum cursor_wait wait_of(const struct durable_cursor *c)
{
    if (!c->filter || (c->held_count == 0 && c->next > c->head))
        return CURSOR_IDLE;
    if (!cursor_in_reach(c, c->next))
        return CURSOR_STALLED;
    if (c->held_count > 0)
        return CURSOR_HOLDING;
    if (c->reading)
        return CURSOR_STALLED;
    if (c->is_released)
        return CURSOR_RELEASED;
    if (c->big == FEED_BIG_NEXT)
        return CURSOR_FOR_BIG_ACK;
    return c->big == FEED_BIG_LATER ? CURSOR_FOR_TICK : CURSOR_FOR_READ;
}

uint64_t cursor_rank(const struct durable_cursor *c, const struct feed_message *fm)
{
    return c->sub->is_import ? fm->arrival : fm->arrival | NOT_IMPORTED;
}

static void update_heap(struct cursor_schedule *schedule, struct durable_cursor *c)
{
    const struct feed_message *next;
    enum cursor_room           room;
    bool                       needs_window;

    if (c->wait != CURSOR_HOLDING) {
        if (!c->is_released)
            min_heap_remove(&schedule->by_age[c->room], &c->heap_place);
        return;
    }
    next = &c->held[c->held_first];
    needs_window =
        subscription_options(c->sub->sub).qos > 0 && (next->qos > 0 || c->sub->owner->session->zone->mqtt.upgrade_qos);
    room = needs_window ? ROOM_IN_WINDOW : ROOM_IN_SOCKET;
    if (room != c->room)
        min_heap_remove(&schedule->by_age[c->room], &c->heap_place);
    c->room = (uint8_t)room;
    min_heap_set(&schedule->by_age[room], &c->heap_place, cursor_rank(c, next));
}

/* A wait for the client is like a full window, and ends when its open message becomes a straggler. */
static enum cursor_block block_of(const struct durable_cursor *c)
{
    if (c->wait == CURSOR_IDLE || c->wait == CURSOR_HOLDING || c->is_passed || c->is_released)
        return BLOCKS_NOTHING;
    if (c->wait == CURSOR_FOR_BIG_ACK) /* send_by_age() holds back its own subscription; an import stands for all */
        return c->sub->is_import ? BLOCKS_FOR_CLIENT : BLOCKS_NOTHING;
    if (c->next <= c->base + LOOK_AHEAD)
        return cursor_waits_for_retained(c, c->next) ? BLOCKS_NOTHING : BLOCKS_FOR_LOG;
    if (c->withheld)
        return BLOCKS_NOTHING;
    return c->done ? BLOCKS_FOR_LOG : BLOCKS_FOR_CLIENT;
}

static void update_block(struct cursor_schedule *schedule, struct durable_cursor *c)
{
    if (c->wait == CURSOR_IDLE || c->wait == CURSOR_HOLDING)
        c->is_passed = false;
    schedule->blocking[c->block]--;
    c->block = (uint8_t)block_of(c);
    schedule->blocking[c->block]++;
}

void cursor_reschedule(struct durable_cursor *c)
{
    struct durable_session *ds = c->sub->owner;
    enum cursor_wait        wait;

    if (UNLIKELY(c->done != NULL) && c->filter) {
        (void)cursor_pass_stragglers(c, c->next);
        if (c->next > c->base + LOOK_AHEAD)
            pump_at_next_tick(ds);
    }
    if (UNLIKELY(c->is_released) &&
        (!c->filter || c->held_count > 0 || c->next > c->head || !cursor_in_reach(c, c->next)))
        c->is_released = false;
    if (UNLIKELY(ds->queue != NULL))
        durable_queue_update(c);
    if (UNLIKELY(c->qos0_until != 0))
        qos0_order_cursor_moved(c);
    cursor_check_caught_up(c);
    wait = wait_of(c);
    if (wait != c->wait)
        move_to_end(c, wait);
    update_heap(&ds->schedule, c);
    update_block(&ds->schedule, c);
    for (unsigned why = 0; wait == CURSOR_IDLE && why < CURSOR_NEEDS; why++) {
        if (ds->schedule.needed[why] == c)
            ds->schedule.needed[why] = NULL;
    }
}

void cursors_each_waiting(const struct durable_session *ds, void (*fn)(struct durable_cursor *c, void *arg), void *arg)
{
    for (unsigned i = 0; i < CURSOR_IDLE; i++) {
        LIST_FOREACH(n, &ds->schedule.waiting[i])
            fn(NODE_OWNER(n, struct durable_cursor, scheduled), arg);
    }
}

/* ---- the budget ---- */

static size_t read_ahead_room(const struct durable_session *ds)
{
    size_t limit = memory_client_budget() / 4;

    return limit - min_size(limit, ds->schedule.held_bytes + mqueue_bytes(ds->session->mqueue));
}

bool cursors_may_hold_more(const struct durable_session *ds)
{
    return read_ahead_room(ds) > 0;
}

void cursor_keep_budget(struct durable_cursor *c)
{
    const struct cursor_schedule *schedule = &c->sub->owner->schedule;
    size_t                        limit = memory_client_budget() / 2;
    bool                          is_needed = schedule->needed[NEEDED_TO_SEND] == c || schedule->needed[NEEDED_TO_DROP] == c;

    if (!is_needed && schedule->held_bytes > limit && schedule->held_bytes - cursor_held_bytes(c) > limit)
        cursor_release_held(c);
}

void durable_window_add(struct session *s, const struct message *m)
{
    s->durable->schedule.window_bytes += message_size(m);
}

/* A window that was loaded or imported is counted only when its client connects. */
void durable_window_remove(struct session *s, const struct message *m)
{
    size_t *bytes = &s->durable->schedule.window_bytes;

    *bytes -= min_size(*bytes, message_size(m));
}

void durable_window_recount(struct session *s)
{
    s->durable->schedule.window_bytes = 0;
    for (uint32_t i = 0; i < s->inflight.span; i++) {
        uint16_t              packet_id;
        const struct message *m = inflight_at(&s->inflight, i, &packet_id)->message;

        if (m)
            durable_window_add(s, m);
    }
}

static size_t slot_bytes(const struct inflight_slot *slot)
{
    return slot && slot->message && !slot->withheld ? message_size(slot->message) : 0;
}

static size_t uncounted_bytes(const struct durable_session *ds)
{
    return slot_bytes(inflight_find(&ds->session->inflight, ds->schedule.uncounted_id));
}

bool durable_window_has_room(const struct session *s)
{
    size_t bytes = s->durable->schedule.window_bytes, limit = memory_client_budget() / 2;

    if (LIKELY(s->inflight.count == 0 || bytes < limit) || bytes < limit + uncounted_bytes(s->durable))
        return true;
    if (s->connection)
        pump_at_next_tick(s->durable); /* a message may have become a straggler by then */
    return false;
}

static void uncount_largest_straggler(struct durable_session *ds)
{
    struct session *s = ds->session;
    size_t          largest;

    if (!s || !s->connection || durable_window_has_room(s))
        return;
    largest = max_size(uncounted_bytes(ds), memory_client_budget() / 4); /* a smaller one leaves half of the window */
    for (uint32_t i = 0; i < s->inflight.span; i++) {
        uint16_t                    packet_id;
        const struct inflight_slot *slot = inflight_at(&s->inflight, i, &packet_id);

        if (slot_bytes(slot) > largest && slot_is_straggler(ds, slot)) {
            largest = slot_bytes(slot);
            ds->schedule.uncounted_id = packet_id;
        }
    }
    if (durable_window_has_room(s))
        session_pump(s);
}

size_t durable_held_bytes(const struct session *s)
{
    return s->durable->schedule.held_bytes + qos0_order_bytes(s->durable);
}

/* ---- reading ---- */

uint16_t cursors_read_began(struct durable_session *ds)
{
    ds->schedule.reads++;
    ds->schedule.read_active_s = ds->worker->now_s;
    return ds->schedule.read_generation;
}

void cursors_read_ended(struct durable_session *ds, uint16_t generation, size_t bytes)
{
    struct cursor_schedule *schedule = &ds->schedule;

    if (generation == schedule->read_generation && schedule->reads > 0)
        schedule->reads--;
    schedule->read_active_s = ds->worker->now_s;
    if (bytes > 0)
        schedule->read_bytes = max_u32((uint32_t)max_size(bytes, cursors_read_size(ds)), schedule->read_bytes / 2);
}

/* One read always fits. */
static bool another_read_fits(struct durable_session *ds, size_t room)
{
    struct cursor_schedule *schedule = &ds->schedule;

    if (schedule->reads > 0 && ds->worker->now_s - schedule->read_active_s >= READ_OVERDUE_S) {
        schedule->read_generation++;
        schedule->reads = 0;
    }
    if (schedule->reads < READS_MAX && (uint64_t)schedule->reads * schedule->read_bytes <= room)
        return true;
    pump_at_next_tick(ds);
    return false;
}

size_t cursors_read_size(const struct durable_session *ds)
{
    return min_size(READ_BYTES, memory_client_budget() / 4 / max_u32(ds->schedule.waiting_count, 1) + 1);
}

bool cursor_provide(struct durable_cursor *c, enum cursor_need why)
{
    struct durable_cursor **needed = &c->sub->owner->schedule.needed[why], *previous = *needed;

    if (LIKELY(c->held_count > 0))
        return true;
    *needed = c;
    if (previous && previous != c)
        cursor_keep_budget(previous);
    if (cursor_may_read(c))
        cursor_read_more(c);
    return false;
}

/* A cursor whose next message is not known reads beyond the budget too, and is then released. */
static void read_ahead(struct durable_session *ds)
{
    static const enum cursor_wait lists[] = { CURSOR_FOR_BIG_ACK, CURSOR_FOR_READ, CURSOR_RELEASED };

    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        struct durable_cursor *c;

        while ((c = first_waiting(ds, lists[i])) != NULL && cursor_may_read(c)) {
            size_t room = c->is_released ? read_ahead_room(ds) : memory_client_budget() / 4;

            if (room == 0 || !another_read_fits(ds, room))
                return;
            cursor_read_more(c);
        }
    }
}

/* ---- sending ---- */

void cursor_await_lease(const struct durable_cursor *c)
{
    struct durable_session *ds = c->sub->owner;

    if (!ds->heads_known && ds->cursor_count > 1)
        ds->schedule.awaits_leases |= cluster_lease_lapsed_ms(ds->worker->broker->durable->cluster, c->shard) > 0;
}

bool cursors_are_known(const struct durable_session *ds)
{
    return ds->heads_known && ds->schedule.blocking[BLOCKS_FOR_LOG] == 0 &&
           ds->schedule.blocking[BLOCKS_FOR_CLIENT] == 0;
}

uint64_t cursors_last_rank(struct durable_session *ds, uint64_t wanted)
{
    struct durable_worker *dw = ds->worker->durable;
    uint64_t               last;

    if (LIKELY(!dw || dw->horizon == NO_HORIZON) || ds->cursor_count == 1)
        return UINT64_MAX;
    last = (dw->horizon - 1) | NOT_IMPORTED;
    if (wanted > last) {
        dw->awaits_horizon = true;
        pump_at_next_tick(ds);
    }
    return last;
}

/*
 * A cursor that runs empty blocks the others until its read is done, and cursors with equal traffic run empty one after the other.
 * So it gives its last message up, which keeps its rank, and reads on while the others send. That message is read twice.
 */
static void read_before_empty(struct durable_cursor *c)
{
    bool has_more = c->held_count == 1 && c->held[c->held_first].n < c->head && c->big == FEED_BIG_NONE;

    if (has_more && c->held_first >= SENT_BEFORE_EARLY_READ && c->wait == CURSOR_HOLDING &&
        c->sub->owner->schedule.waiting_count > 1)
        cursor_release_held(c);
}

static bool waits_for_big_ack(const struct durable_sub *sub)
{
    LIST_FOREACH(n, &sub->owner->schedule.waiting[CURSOR_FOR_BIG_ACK]) {
        if (NODE_OWNER(n, struct durable_cursor, scheduled)->sub == sub)
            return true;
    }
    return false;
}

/* Taken out of its heap for one round of sending. */
struct held_back_cursor {
    struct durable_cursor *cursor;
    uint64_t               rank;
};

/* False: it waits for a cursor. Appends struct held_back_cursor to `held_back`. */
static bool send_from_heaps(struct durable_session *ds, struct buffer *held_back)
{
    struct min_heap *heaps = ds->schedule.by_age;
    bool                   has_room[CURSOR_ROOMS] = { true, true };

    while (ds->schedule.waiting_count > 0 && cursors_are_known(ds)) {
        uint64_t               window_rank = has_room[ROOM_IN_WINDOW] ? min_heap_key(&heaps[ROOM_IN_WINDOW], 1) : UINT64_MAX;
        uint64_t               socket_rank = has_room[ROOM_IN_SOCKET] ? min_heap_key(&heaps[ROOM_IN_SOCKET], 1) : UINT64_MAX;
        enum cursor_room       room = socket_rank < window_rank ? ROOM_IN_SOCKET : ROOM_IN_WINDOW;
        uint64_t               rank = min_u64(window_rank, socket_rank), until;
        struct durable_cursor *c;
        bool                   had_room;

        if (rank == UINT64_MAX || rank > (until = cursors_last_rank(ds, rank)))
            return true;
        c = CONTAINER_OF(heaps[room].slots[0].place, struct durable_cursor, heap_place);
        if (UNLIKELY(waits_for_big_ack(c->sub))) {
            buffer_append(held_back, &(struct held_back_cursor){ c, rank }, sizeof(struct held_back_cursor));
            min_heap_remove(&heaps[room], &c->heap_place);
            continue;
        }
        if (!cursor_provide(c, NEEDED_TO_SEND))
            return false;
        until = min_u64(until, min_u64(min_heap_second_key(&heaps[room]), min_heap_key(&heaps[!room], 1)));
        had_room = cursor_send_held(c, max_u64(until, rank));
        cursor_reschedule(c);
        has_room[c->room] &= had_room;
        read_before_empty(c);
        if (!had_room && c->sub->is_import) /* newer QoS 0 must not pass imported QoS 0 */
            return true;
    }
    return cursors_are_known(ds);
}

/* False: it waits for a cursor. */
static bool send_by_age(struct durable_session *ds)
{
    struct buffer           held_back = { 0 };
    struct held_back_cursor one;
    bool                    is_done = send_from_heaps(ds, &held_back);

    if (LIKELY(buffer_len(&held_back) == 0))
        return is_done;
    for (; buffer_len(&held_back) > 0; buffer_consume(&held_back, sizeof(one))) {
        memcpy(&one, buffer_view(&held_back).p, sizeof(one));
        if (one.cursor->wait == CURSOR_HOLDING || one.cursor->is_released)
            min_heap_set(&ds->schedule.by_age[one.cursor->room], &one.cursor->heap_place, one.rank);
    }
    buffer_fini(&held_back);
    return is_done;
}

void cursors_pump(struct durable_session *ds)
{
    struct cursor_schedule *schedule = &ds->schedule;
    bool                    has_priorities = ds->session->zone->mqtt.mqueue_priorities.count > 0;
    bool                    are_all_fed = !ds->settling || ds->settled >= ds->subs.bucket_count;
    bool                    is_done;

    ds->heads_known |= are_all_fed && ds->unknown_heads == 0 && !schedule->awaits_leases;
    is_done = durable_queue_prepare(ds) && (has_priorities ? durable_queue_send_by_priority(ds) : send_by_age(ds));
    if (is_done || schedule->blocking[BLOCKS_FOR_CLIENT] > 0) {
        schedule->pass_at_s = 0;
    } else {
        if (schedule->pass_at_s == 0)
            schedule->pass_at_s = ds->worker->now_s + ORDER_WAIT_S;
        pump_at_next_tick(ds);
    }
    if (schedule->waiting_count == 0)
        return;
    if (durable_queue_awaits_limit(ds)) /* a client that acknowledges nothing would never report what the limit drops */
        pump_at_next_tick(ds);
    read_ahead(ds);
}

/* ---- at a tick ---- */

/* An open message becomes a straggler by its age alone. */
static void retry_behind_open_messages(struct durable_session *ds)
{
    if (!ds->session || !cursors_await_straggler(ds->session))
        return;
    pump_at_next_tick(ds);
    LIST_FOREACH(n, &ds->schedule.waiting[CURSOR_STALLED]) {
        struct durable_cursor *c = NODE_OWNER(n, struct durable_cursor, scheduled);

        if (c->done && cursor_pass_stragglers(c, c->next)) {
            cursor_reschedule(c);
            return;
        }
    }
}

void cursors_forget_released(struct durable_session *ds)
{
    struct durable_cursor *c;

    while ((c = first_waiting(ds, CURSOR_RELEASED)) != NULL) {
        c->is_released = false;
        cursor_reschedule(c);
    }
}

/* Released cursors then read together, so that those of the same shard are passed together. */
static void pass_blocking_cursors(struct durable_session *ds)
{
    for (unsigned wait = CURSOR_FOR_READ; wait < CURSOR_IDLE; wait++) {
        LIST_FOREACH(n, &ds->schedule.waiting[wait]) {
            struct durable_cursor *c = NODE_OWNER(n, struct durable_cursor, scheduled);

            c->is_released = false;
            c->is_passed = true;
            cursor_reschedule(c);
        }
    }
    cursors_forget_released(ds);
    ds->heads_known = true;
    ds->schedule.pass_at_s = 0;
}

static bool has_all_leases(const struct durable *d)
{
    for (uint16_t shard = 0; shard < d->placement.shards; shard++) {
        if (cluster_lease_lapsed_ms(d->cluster, shard) > 0)
            return false;
    }
    return true;
}

void cursors_retry_reads(struct durable_session *ds)
{
    struct durable_cursor *c;

    if (ds->schedule.awaits_leases)
        ds->schedule.awaits_leases = !ds->heads_known && !has_all_leases(ds->worker->broker->durable);
    if (ds->schedule.pass_at_s != 0 && ds->worker->now_s >= ds->schedule.pass_at_s)
        pass_blocking_cursors(ds);
    uncount_largest_straggler(ds);
    retry_behind_open_messages(ds);
    while ((c = first_waiting(ds, CURSOR_FOR_TICK)) != NULL) {
        c->big = FEED_BIG_NONE;
        cursor_reschedule(c);
    }
}
