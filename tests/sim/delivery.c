/*
 * delivery.c - an owner reads its subscriptions' indexes and delivers (sessions.md §7.6).
 *
 *   QoS 1   PUBLISH ─► PUBACK ─► done                                     ┐ with the next PROG,
 *   QoS 2   WPUT ‖ ─► PUBLISH ─► PUBREC ─► WREL ‖, done ─► PUBREL ─► PUBCOMP ┘ as late as it likes
 */
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "tests/sim/client_parts.h"

#define MS       1000u
#define NOTED_US (50 * MS)

/* ---- readers ---- */

struct reader *delivery_add_reader(struct connection *c, const struct reader *r)
{
    struct reader *own = mem_alloc(sizeof(*own));

    assert(c->reader_count < READERS_MAX);
    *own = *r;
    c->readers[c->reader_count++] = own;
    return own;
}

void delivery_drop_readers(struct connection *c, unsigned subscription)
{
    unsigned kept = 0;

    for (unsigned id = 1; id <= IDS; id++)
        if (c->sendings[id].reader && c->sendings[id].reader->subscription == subscription)
            c->sendings[id].reader = NULL;
    for (unsigned i = 0; i < c->reader_count; i++) {
        struct reader *r = c->readers[i];

        if (r->subscription != subscription) {
            c->readers[kept++] = r;
            continue;
        }
        r->older = c->old_readers;
        c->old_readers = r;
    }
    c->reader_count = kept;
}

void readers_free(struct connection *c)
{
    for (unsigned i = 0; i < c->reader_count; i++)
        free(c->readers[i]);
    while (c->old_readers) {
        struct reader *r = c->old_readers;

        c->old_readers = r->older;
        free(r);
    }
}

static void done(struct reader *r, uint64_t n)
{
    if (!r)
        return;
    r->done[n] = true;
    r->moved = true;
    while (r->done[r->base + 1])
        r->base++;
}

/* ---- sending ---- */

void delivery_send(struct connection *c, uint16_t id)
{
    const struct sending *s = &c->sendings[id];

    packet_to_device(c, (struct packet){ .type = PACKET_PUBLISH,
                                         .qos = s->qos,
                                         .subscription = s->subscription,
                                         .packet_id = id,
                                         .message = s->message });
}

static void send_pubrel(struct connection *c, uint16_t id)
{
    packet_to_device(c, (struct packet){ .type = PACKET_PUBREL, .packet_id = id });
}

static void stored(struct connection *c, struct errand *e)
{
    uint16_t        id = e->about.packet_id;
    struct sending *s = &c->sendings[id];

    if (e->status == ST_DENIED) {
        c->over = true;
        return;
    }
    if (e->status == ST_EXISTS && !e->doubted && !c->all->run->sabotage.client_rules)
        trace_fail(&c->all->run->trace, "identifier_is_free", "client %s identifier %u", c->device->client_id, id);
    if (rule_is_off(c->all, RULE_WPUT_BEFORE_PUBLISH) || s->state != SENDING_STORED)
        return;
    s->state = SENDING_SENT;
    delivery_send(c, id);    /* I8, H3 */
}

static void put_inline(struct buffer *room, struct clients *all, struct window_row *w, uint32_t message)
{
    char                  payload[4];
    struct stored_message m = stored_of(all, message, payload);

    stored_message_put(room, &m);
    w->is_inline = true;
    w->cursor = (struct cursor_name){ 0 };
    w->message = buffer_view(room);
}

static void store(struct connection *c, uint16_t id)
{
    struct sending   *s = &c->sendings[id];
    struct errand    *e = errand_new(c, c->device->group, stored, (struct packet){ .packet_id = id });
    struct window_row w = { .packet_id = id,
                            .kind = WINDOW_QOS2_SENT,
                            .qos = 2,
                            .n = s->n,
                            .cursor = s->row,
                            .subscription_id = s->subscription };
    struct buffer     room;

    buffer_init(&room);
    if (rule_is_off(c->all, RULE_DONE_WITH_WREL))    /* an inline row knows no cursor: WREL marks nothing as done */
        put_inline(&room, c->all, &w, s->message);
    for (unsigned i = 0; i < c->gone_count; i++)
        if (c->gone[i].window.packet_id == id)
            MET(c->all, q2out_pid_reused_after_pubcomp_before_progress_s);
    wput_put(&e->command, &c->session, &w);
    buffer_fini(&room);
    errand_send(e);
    if (rule_is_off(c->all, RULE_WPUT_BEFORE_PUBLISH)) {
        s->state = SENDING_SENT;
        delivery_send(c, id);
    }
}

static void start(struct connection *c, uint16_t id, struct reader *r, uint64_t n, const struct message *m)
{
    struct sending *s = &c->sendings[id];

    *s = (struct sending){ .state = SENDING_SENT,
                           .qos = min_u32(m->qos, r->qos) == 2 ? 2 : 1,
                           .subscription = r->subscription,
                           .message = message_number(message_payload(m)),
                           .n = n,
                           .since_us = now_us(c->all),
                           .row = r->name,
                           .reader = r };
    if (s->qos == 2) {
        s->state = SENDING_STORED;
        store(c, id);
    } else {
        delivery_send(c, id);
    }
}

/* ---- reading ---- */

struct reading {
    struct connection *c;
    struct reader     *reader;
};

static bool is_in_flight(const struct connection *c, const struct reader *r, uint64_t n)
{
    for (unsigned id = 1; id <= IDS; id++)
        if (c->sendings[id].state != SENDING_NONE && c->sendings[id].reader == r && c->sendings[id].n == n)
            return true;
    return false;
}

static uint16_t free_id(const struct connection *c)
{
    for (uint16_t id = 1; id <= IDS; id++)
        if (c->sendings[id].state == SENDING_NONE)
            return id;
    return 0;
}

static bool read_one(void *arg, uint64_t n, struct message *m, uint64_t deadline_ms)
{
    struct connection *c = ((struct reading *)arg)->c;
    struct reader     *r = ((struct reading *)arg)->reader;

    (void)deadline_ms;
    assert(n + 1 < ORDINALS_MAX);
    if (n < r->next)
        return true;
    if (!r->done[n] && !is_in_flight(c, r, n)) {
        uint16_t id = free_id(c);

        if (!id)
            return false;
        start(c, id, r, n, m);
    }
    r->next = n + 1;
    return true;
}

/* What went before the subscription was acknowledged: the ledger knows better than we whether it was owed. */
static void skip_to(struct reader *r, uint64_t floor)
{
    while (r->base < floor)
        done(r, r->base + 1);
    r->next = max_u64(r->next, r->base + 1);
}

static void read_new(struct connection *c)
{
    for (unsigned i = 0; i < c->reader_count; i++) {
        struct reader *r = c->readers[i];
        struct shard  *s = any_replica(c->all, r->name.t);
        uint64_t       floor, head;

        if (!s || !shard_bounds(s, r->name.fid, &floor, &head))
            continue;
        skip_to(r, floor);
        if (head >= r->next)
            (void)shard_read(s, r->name.fid, r->next, 4096, read_one, &(struct reading){ c, r });
    }
}

/* ---- what an owner before had on its way ---- */

struct lookup {
    uint64_t n;
    uint32_t message;
};

static bool find_one(void *arg, uint64_t n, struct message *m, uint64_t deadline_ms)
{
    struct lookup *l = arg;

    (void)deadline_ms;
    if (n == l->n)
        l->message = message_number(message_payload(m));
    return n < l->n;
}

static uint16_t next_again(const struct connection *c)
{
    uint16_t next = 0;

    for (uint16_t id = 1; id <= IDS; id++)
        if (c->sendings[id].again && (!next || c->sendings[id].n < c->sendings[next].n))
            next = id;
    return next;
}

bool delivery_must_read(const struct connection *c)
{
    return next_again(c) != 0;
}

/* In the order of their ordinals, before anything new. False: one cannot be read yet. */
static bool send_again(struct connection *c)
{
    uint16_t id;

    while ((id = next_again(c)) != 0) {
        struct sending *s = &c->sendings[id];

        if (s->state == SENDING_SENT && s->subscription == SHARED) {
            s->again = false;
            group_ask(c, id, true);
            continue;
        }
        if (s->state == SENDING_SENT && s->message == 0) {
            struct shard *shard = any_replica(c->all, s->row.t);
            struct lookup l = { .n = s->n };

            if (shard)
                (void)shard_read(shard, s->row.fid, s->n, 4096, find_one, &l);
            if (l.message == 0)
                return false;
            s->message = l.message;
        }
        s->again = false;
        if (s->state == SENDING_SENT) {
            delivery_send(c, id);
        } else {
            MET(c->all, q2out_crash_between_pubrec_and_pubrel_b);
            send_pubrel(c, id);
        }
    }
    return true;
}

/* ---- progress ---- */

static void put_cursor(struct buffer *b, struct reader *r)
{
    uint8_t              bits[CURSOR_BITMAP_MAX] = { 0 };
    struct progress_item item = { .kind = PROGRESS_CURSOR, .name = r->name, .cursor = { .base = r->base } };

    for (uint64_t i = 0; i < sizeof(bits) * 8 && r->base + 1 + i < ORDINALS_MAX; i++) {
        if (r->done[r->base + 1 + i]) {
            bits[i / 8] |= (uint8_t)(1u << i % 8);
            item.cursor.bitmap.len = i / 8 + 1;
        }
    }
    item.cursor.bitmap.p = (const char *)bits;
    progress_add(b, &item);
    r->moved = false;
}

static void put_noted(struct connection *c, struct buffer *b, uint16_t id)
{
    struct sending      *s = &c->sendings[id];
    struct progress_item item = { .kind = PROGRESS_WINDOW_PUT,
                                  .window = { .packet_id = id,
                                              .kind = WINDOW_QOS1,
                                              .qos = 1,
                                              .n = s->n,
                                              .cursor = s->row,
                                              .subscription_id = s->subscription } };

    progress_add(b, &item);
    s->noted = true;
}

void delivery_put_progress(struct connection *c, struct buffer *b)
{
    for (unsigned i = 0; i < c->reader_count; i++)
        if (c->readers[i]->moved)
            put_cursor(b, c->readers[i]);
    for (unsigned i = 0; i < c->gone_count; i++)
        progress_add(b, &c->gone[i]);
    c->gone_count = 0;
    for (uint16_t id = 1; id <= IDS; id++) {
        const struct sending *s = &c->sendings[id];

        if (s->state == SENDING_SENT && s->qos == 1 && s->subscription != SHARED && !s->noted &&
            s->since_us + NOTED_US < now_us(c->all))
            put_noted(c, b, id);
    }
}

void delivery_put_inline(struct connection *c, unsigned subscription, struct buffer *b)
{
    for (uint16_t id = 1; id <= IDS; id++) {
        struct sending      *s = &c->sendings[id];
        struct progress_item item = { .kind = PROGRESS_WINDOW_PUT };
        struct buffer        room;

        if (s->subscription != subscription || s->is_inline || !s->message ||
            (s->state != SENDING_SENT && s->state != SENDING_STORED))
            continue;
        s->n = s->message | (subscription + 1ull) << 32;    /* without its index an ordinal may name two */
        item.window = (struct window_row){ .packet_id = id,
                                           .kind = s->qos == 2 ? WINDOW_QOS2_SENT : WINDOW_QOS1,
                                           .qos = s->qos,
                                           .n = s->n,
                                           .subscription_id = subscription };
        buffer_init(&room);
        put_inline(&room, c->all, &item.window, s->message);
        progress_add(b, &item);
        buffer_fini(&room);
        s->row = (struct cursor_name){ 0 };
        s->is_inline = s->noted = true;
    }
}

static void progressed(struct connection *c, struct errand *e)
{
    c->progressing = false;
    if (e->status == ST_DENIED)
        c->over = true;
}

static bool has_moved(const struct connection *c)
{
    for (unsigned i = 0; i < c->reader_count; i++)
        if (c->readers[i]->moved)
            return true;
    return c->gone_count > 0;
}

static void report_progress(struct connection *c)
{
    struct errand *e = errand_new(c, c->device->group, progressed, (struct packet){ 0 });

    prog_begin(&e->command, &c->session);
    delivery_put_progress(c, &e->command);
    c->progressing = true;
    errand_send(e);
}

/* ---- turns ---- */

static void turn(struct event *event)
{
    struct connection *c = CONTAINER_OF(event, struct connection, turn);
    struct clients    *all = c->all;
    uint64_t           sleeps_us = life_sleeps(&c->site->life, now_us(all));

    if (!connection_lives(c) || !c->up || all->stopped)
        return;
    if (!sleeps_us) {
        if (send_again(c)) {
            read_new(c);
            if (free_id(c) && dice_chance(&all->dice, 300))
                group_take(c, free_id(c));
        }
        if (!c->progressing && has_moved(c) && (c->gone_count > GONE_MAX / 2 || dice_chance(&all->dice, 50)))
            report_progress(c);
    }
    timeline_add(&all->run->timeline, event, sleeps_us + dice_between(&all->dice, 2 * MS, 20 * MS));
}

void delivery_start(struct connection *c)
{
    c->turn.fire = turn;
    timeline_add(&c->all->run->timeline, &c->turn, 1);
}

bool delivery_is_idle(const struct connection *c)
{
    for (unsigned id = 1; id <= IDS; id++)
        if (c->sendings[id].state != SENDING_NONE)
            return false;
    return c->up && !c->progressing && !has_moved(c);
}

/* ---- acknowledgements ---- */

static void forget_row(struct connection *c, uint16_t id)
{
    const struct sending *s = &c->sendings[id];

    assert(c->gone_count < GONE_MAX);
    c->gone[c->gone_count++] = (struct progress_item){ .kind = PROGRESS_WINDOW_DELETE,
                                                       .window = { .packet_id = id, .n = s->n, .cursor = s->row } };
}

static void released(struct connection *c, struct errand *e)
{
    uint16_t        id = e->about.packet_id;
    struct sending *s = &c->sendings[id];

    if (e->status == ST_DENIED) {
        MET(c->all, q2out_half_dead_owner_cannot_pubrel_s);
        c->over = true;
        return;
    }
    if (e->status != ST_OK && !c->all->run->sabotage.client_rules)
        trace_fail(&c->all->run->trace, "released_was_sent", "client %s identifier %u: status %u", c->device->client_id,
                   id, (unsigned)e->status);
    if (rule_is_off(c->all, RULE_WREL_BEFORE_PUBREL) || s->state != SENDING_RELEASING)
        return;
    s->state = SENDING_RELEASED;
    send_pubrel(c, id);    /* I8 */
}

static void release(struct connection *c, uint16_t id)
{
    struct sending *s = &c->sendings[id];
    struct errand  *e = errand_new(c, c->device->group, released, (struct packet){ .packet_id = id });

    wrel_put(&e->command, &c->session, id);
    errand_send(e);
    s->state = SENDING_RELEASING;
    done(s->reader, s->n);
    if (rule_is_off(c->all, RULE_WREL_BEFORE_PUBREL)) {
        s->state = SENDING_RELEASED;
        send_pubrel(c, id);
    }
}

void delivery_hears(struct connection *c, const struct packet *p)
{
    struct sending *s = &c->sendings[p->packet_id];

    if (p->type == PACKET_PUBACK && s->state == SENDING_SENT && s->qos == 1) {
        done(s->reader, s->n);
        if (s->noted)
            forget_row(c, p->packet_id);
        if (s->subscription == SHARED)
            group_completed(c, s);
        *s = (struct sending){ 0 };
    } else if (p->type == PACKET_PUBREC && s->state == SENDING_SENT && s->qos == 2) {
        release(c, p->packet_id);
    } else if (p->type == PACKET_PUBCOMP && s->state == SENDING_RELEASED) {
        forget_row(c, p->packet_id);
        if (s->subscription == SHARED)
            group_completed(c, s);
        *s = (struct sending){ 0 };
    }
}
