/* cursor_schedule.c - see cursor_schedule.h. */
#include "broker/core/durable/session/cursor_schedule.h"

#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/cursor_stragglers.h"
#include "broker/core/durable/session/durable_queue.h"
#include "broker/core/durable/session/qos0_order.h"
#include "broker/core/limits/memory_budget.h"
#include "broker/core/worker.h"

enum {
    READS_MAX = 64,     /* under way for one session */
    READ_OVERDUE_S = 2, /* a shard that does not answer must not keep the others from being read */
};

/* ---- the lists ---- */

void cursor_schedule_init(struct cursor_schedule *schedule)
{
    *schedule = (struct cursor_schedule){ .read_bytes = BLOB_PART_MAX };
    for (unsigned i = 0; i < CURSOR_IDLE; i++)
        list_init(&schedule->waiting[i]);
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
    list_remove(&c->scheduled);
    c->wait = (uint8_t)wait;
    if (wait != CURSOR_IDLE)
        list_push_back(&c->sub->owner->schedule.waiting[wait], &c->scheduled);
    if (wait == CURSOR_FOR_TICK || wait == CURSOR_FOR_BIG_ACK)
        pump_at_next_tick(c->sub->owner);
}

static enum cursor_wait wait_of(const struct durable_cursor *c)
{
    bool waits_for_room = c->wait == CURSOR_FOR_WINDOW || c->wait == CURSOR_FOR_SOCKET;

    if (!c->filter || (c->held_count == 0 && c->next > c->head))
        return CURSOR_IDLE;
    if (!cursor_in_reach(c, c->next))
        return CURSOR_STALLED;
    if (c->held_count > 0)
        return waits_for_room ? (enum cursor_wait)c->wait : CURSOR_DUE;
    if (c->reading)
        return CURSOR_STALLED;
    if (c->big == FEED_BIG_NEXT)
        return CURSOR_FOR_BIG_ACK;
    return c->big == FEED_BIG_LATER ? CURSOR_FOR_TICK : CURSOR_FOR_READ;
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
    if (UNLIKELY(ds->queue != NULL))
        durable_queue_update(c);
    if (UNLIKELY(c->qos0_until != 0))
        qos0_order_cursor_moved(c);
    cursor_check_caught_up(c);
    wait = wait_of(c);
    if (wait != c->wait)
        move_to_end(c, wait);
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
    bool                          is_needed =
        schedule->needed[NEEDED_TO_SEND] == c || schedule->needed[NEEDED_TO_DROP] == c || c->sub->is_import;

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

/* ---- sending ---- */

static enum cursor_wait room_wanted_by(const struct durable_cursor *c)
{
    uint8_t granted = subscription_options(c->sub->sub).qos;

    return cursor_qos(c->sub->owner->session, c->held[c->held_first].message, granted) > 0 ? CURSOR_FOR_WINDOW
                                                                                           : CURSOR_FOR_SOCKET;
}

/* A cursor that has sent something goes behind the others. False: nothing has changed. */
static bool take_turn(struct durable_cursor *c)
{
    uint64_t next = c->next;
    uint8_t  wait = c->wait;

    do
        cursor_send_held(c);
    while (UNLIKELY(c->done != NULL) && cursor_pass_stragglers(c, c->next));
    if (c->held_count > 0 && (c->next != next || room_wanted_by(c) != wait))
        move_to_end(c, room_wanted_by(c));
    cursor_reschedule(c);
    assert(c->wait != CURSOR_DUE);
    return c->next != next || c->wait != wait;
}

void cursors_send(struct durable_session *ds)
{
    struct durable_cursor *c;

    while ((c = first_waiting(ds, CURSOR_FOR_WINDOW)) != NULL && session_window_is_open(ds->session) && take_turn(c))
        continue;
    while ((c = first_waiting(ds, CURSOR_FOR_SOCKET)) != NULL && session_socket_has_room(ds->session) && take_turn(c))
        continue;
    while ((c = first_waiting(ds, CURSOR_DUE)) != NULL)
        (void)take_turn(c);
}

void cursor_pump(struct durable_cursor *c)
{
    (void)take_turn(c);
    if (c->held_count == 0 && c->next <= c->head && cursor_may_read(c))
        cursor_read_more(c);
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
        schedule->read_bytes = max_u32((uint32_t)max_size(bytes, READ_BYTES), schedule->read_bytes / 2);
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

bool cursors_may_start_read(struct durable_session *ds)
{
    return another_read_fits(ds, memory_client_budget() / 4);
}

void cursor_read_needed(struct durable_cursor *c, enum cursor_need why)
{
    struct durable_cursor **needed = &c->sub->owner->schedule.needed[why], *previous = *needed;

    assert(c->held_count == 0 && c->wait != CURSOR_IDLE);
    *needed = c;
    if (previous)
        cursor_keep_budget(previous);
    if (cursor_may_read(c))
        cursor_read_more(c);
}

static struct durable_cursor *next_to_read(const struct durable_session *ds)
{
    static const enum cursor_wait lists[] = { CURSOR_FOR_BIG_ACK, CURSOR_FOR_READ };

    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        struct durable_cursor *c = first_waiting(ds, lists[i]);

        if (c && cursor_may_read(c))
            return c;
    }
    return NULL;
}

/* The client has room, but the budget is taken by messages that cannot be sent. */
static bool is_starved(const struct durable_session *ds)
{
    return !first_waiting(ds, CURSOR_DUE) && !first_waiting(ds, CURSOR_FOR_WINDOW) &&
           !first_waiting(ds, CURSOR_FOR_SOCKET) && session_window_is_open(ds->session);
}

void cursors_read_ahead(struct durable_session *ds)
{
    struct durable_cursor *c;

    while ((c = next_to_read(ds)) != NULL) {
        size_t room = read_ahead_room(ds);

        if ((room == 0 && !is_starved(ds)) || !another_read_fits(ds, room))
            return;
        if (room == 0)
            cursor_read_needed(c, NEEDED_TO_SEND);
        else
            cursor_read_more(c);
    }
}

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

void cursors_retry_reads(struct durable_session *ds)
{
    struct durable_cursor *c;

    uncount_largest_straggler(ds);
    retry_behind_open_messages(ds);
    while ((c = first_waiting(ds, CURSOR_FOR_TICK)) != NULL) {
        c->big = FEED_BIG_NONE;
        cursor_reschedule(c);
    }
}
