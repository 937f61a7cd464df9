/*
 * group.c - a shared group that every subscriber is a member of (sessions.md §7.8).
 *
 *   QoS 1   PUBLISH ─► PUBACK ─► GDONE
 *   QoS 2   WPUT ‖, with the message ─► GASSIGN ‖ ─► PUBLISH ─► PUBREC ─► WREL ‖ ─► PUBREL ─► PUBCOMP ─► GDONE
 *
 * There is no dispatcher: each owner takes what it finds open in the group's
 * index, as if every node believed to be the dispatcher. So members compete for
 * a message all the time, and only GASSIGN keeps QoS 2 from going out twice.
 */
#include <inttypes.h>
#include <stdio.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/mqtt/message.h"
#include "tests/sim/client_parts.h"

/* ---- the group's index ---- */

static void added(struct connection *c, struct errand *e)
{
    struct clients *all = c->all;

    if (e->status != ST_OK)
        trace_fail(&all->run->trace, "interest_is_added", "group: status %u", (unsigned)e->status);
    all->shared.fids[e->group] = e->value;
    if (--all->shared.waiting == 0)
        all->shared.since_us = now_us(all);
}

void group_begins(struct clients *all)
{
    all->shared.waiting = all->cluster->groups;
    for (unsigned g = 1; g <= all->cluster->groups; g++) {
        struct errand *e = errand_new(all->keeper, g, added, (struct packet){ 0 });

        iadd_put(&e->command, &(struct iadd){ .kind = KIND_SHARED,
                                              .wide = true,
                                              .client_shard = CLIENT_SHARD_GROUP,
                                              .filter = VIEW("$share/g/+/a") });
        errand_send(e);
    }
}

bool group_owns(const struct clients *all, const struct cursor_name *row)
{
    return row->fid && row->t <= all->cluster->groups && row->fid == all->shared.fids[row->t];
}

/* ---- taking ---- */

/* One that is open; not always the oldest, or all would want the same. */
struct choice {
    struct clients     *all;
    struct group_state *state;
    unsigned            t;
    uint64_t            n;
    uint32_t            message;
    uint8_t             qos;
};

static bool choose(void *arg, uint64_t n, struct message *m, uint64_t deadline_ms)
{
    struct choice *k = arg;
    uint64_t       i = n - k->state->base - 1;

    (void)deadline_ms;
    if (n <= k->state->base || k->state->bits[i / 8] >> i % 8 & 1 || k->all->shared.completed[k->t][n])
        return true;
    k->n = n;
    k->message = message_number(message_payload(m));
    k->qos = m->qos;
    return dice_chance(&k->all->dice, 400);
}

static bool has_it(const struct connection *c, unsigned t, uint64_t n)
{
    for (unsigned id = 1; id <= IDS; id++)
        if (c->sendings[id].state && c->sendings[id].row.t == t && c->sendings[id].n == n &&
            group_owns(c->all, &c->sendings[id].row))
            return true;
    return false;
}

static void store(struct connection *c, uint16_t id);

void group_take(struct connection *c, uint16_t id)
{
    struct clients    *all = c->all;
    unsigned           t = (unsigned)dice_between(&all->dice, 1, all->cluster->groups);
    uint64_t           fid = all->shared.fids[t];
    struct shard      *s = all->shared.since_us ? any_replica(all, t) : NULL;
    struct group_state state;
    struct choice      k = { .all = all, .state = &state, .t = t };

    if (!s || !shard_group_state(s, fid, &state))
        return;
    (void)shard_read(s, fid, state.base + 1, 4096, choose, &k);
    if (k.n == 0 || has_it(c, t, k.n))
        return;
    c->sendings[id] = (struct sending){ .state = k.qos == 2 ? SENDING_STORED : SENDING_SENT,
                                        .qos = k.qos,
                                        .subscription = SHARED,
                                        .message = k.message,
                                        .n = k.n,
                                        .since_us = now_us(all),
                                        .row = { .t = (uint16_t)t, .fid = fid } };
    if (k.qos == 2)
        store(c, id);
    else
        delivery_send(c, id);
}

/* ---- whose is it? ---- */

static bool waits(const struct connection *c, const struct errand *e)
{
    const struct sending *s = &c->sendings[e->about.packet_id];

    return s->state == SENDING_STORED && s->subscription == SHARED && s->n == e->n;
}

static void told(struct connection *c, struct errand *e)
{
    c->over = c->over || e->status == ST_DENIED;
}

/* At once: the identifier is used again before the next progress. */
static void give_up(struct connection *c, uint16_t id)
{
    struct sending *s = &c->sendings[id];
    struct errand  *e = errand_new(c, c->device->group, told, (struct packet){ 0 });

    prog_begin(&e->command, &c->session);
    progress_add(&e->command, &(struct progress_item){ .kind = PROGRESS_WINDOW_DELETE,
                                                       .window = { .packet_id = id, .n = s->n, .cursor = s->row } });
    errand_send(e);
    *s = (struct sending){ 0 };
}

static void assigned(struct connection *c, struct errand *e)
{
    uint16_t        id = e->about.packet_id;
    struct sending *s = &c->sendings[id];

    if (!waits(c, e))
        return;
    if (e->value == 0 && !rule_is_off(c->all, RULE_GASSIGN_BEFORE_PUBLISH)) {    /* another member has it, or has had it */
        give_up(c, id);
        return;
    }
    if (e->about.flag && c->device->before && c->device->before->life != c->device->before->site->life.number)
        MET(c->all, group_qos2_once_over_dispatcher_kill_b);
    s->state = SENDING_SENT;
    delivery_send(c, id);
}

void group_ask(struct connection *c, uint16_t id, bool again)
{
    struct sending *s = &c->sendings[id];
    struct errand  *e = errand_new(c, s->row.t, assigned, (struct packet){ .packet_id = id, .flag = again });

    s->state = SENDING_STORED;
    e->n = s->n;
    gassign_put(&e->command, &(struct gassign){ .fid = s->row.fid, .n = s->n, .sid = c->session.sid });
    c->all->shared.asked[s->message] |= (uint8_t)(1u << c->device->number);
    /* The group's shard hears of the end of a session later than its owner may ask: that message goes with the session. */
    c->all->shared.discarded[s->message] |= c->device->sid != c->session.sid;
    errand_send(e);
}

static void stored(struct connection *c, struct errand *e)
{
    if (e->status == ST_DENIED)
        c->over = true;
    else if (waits(c, e))
        group_ask(c, e->about.packet_id, false);
}

static void store(struct connection *c, uint16_t id)
{
    const struct sending *s = &c->sendings[id];
    struct errand        *e = errand_new(c, c->device->group, stored, (struct packet){ .packet_id = id });
    char                  payload[4];
    struct stored_message m = stored_of(c->all, s->message, payload);
    struct window_row     w = { .packet_id = id,
                                .kind = WINDOW_QOS2_SENT,
                                .qos = 2,
                                .is_inline = true,
                                .n = s->n,
                                .cursor = s->row,
                                .subscription_id = SHARED };
    struct buffer         room;

    e->n = s->n;
    buffer_init(&room);
    stored_message_put(&room, &m);
    w.message = buffer_view(&room);
    wput_put(&e->command, &c->session, &w);
    buffer_fini(&room);
    errand_send(e);
}

static void forgotten(struct connection *c, struct errand *e)
{
    (void)c;
    (void)e;
}

void group_completed(struct connection *c, const struct sending *s)
{
    struct errand *e = errand_new(c->all->keeper, s->row.t, forgotten, (struct packet){ 0 });

    assert(s->n < ORDINALS_MAX);
    c->all->shared.completed[s->row.t][s->n] = true;
    gdone_begin(&e->command);
    gdone_add(&e->command, &(struct gdone_item){ s->qos == 2, s->row.fid, s->n, s->n, false });
    errand_send(e);
}

/* ---- the devices ---- */

void group_taken(struct device *d, const struct packet *p)
{
    struct clients *all = d->all;
    uint8_t        *times = &all->shared.times[p->message];

    if (*times < UINT8_MAX)
        ++*times;
    if (*times > 1 && p->qos == 2)
        trace_fail(&all->run->trace, "once_in_a_group", "subscriber %u message %u of publisher %u", d->number,
                   p->message, all->messages[p->message].publisher);
}

/* What was its for good is nobody's now [MQTT-4.8.2-5]; which of those it asked for that are, only the log knows. */
void group_session_ended(struct device *d)
{
    struct clients *all = d->all;

    for (uint32_t m = 1; m <= all->message_count; m++)
        all->shared.discarded[m] |= (all->shared.asked[m] >> d->number & 1) != 0;
}

/* ---- the verdict ---- */

static bool is_through(struct clients *all, unsigned t)
{
    struct site       *leader = site_leading(all->nodes, all->node_count, t);
    struct shard      *s = leader ? machine_inner_shard(leader->replicas[t].machine) : NULL;
    struct group_state state;
    uint64_t           floor, head;

    if (!s || !shard_group_state(s, all->shared.fids[t], &state) ||
        !shard_bounds(s, all->shared.fids[t], &floor, &head))
        return false;
    return floor == head;
}

bool group_is_through(struct clients *all)
{
    if (!all->shared.since_us)
        return false;
    for (unsigned t = 1; t <= all->cluster->groups; t++)
        if (!is_through(all, t))
            return false;
    for (uint32_t i = 1; i <= all->message_count; i++) {
        const struct published *m = &all->messages[i];

        if (m->acknowledged && m->topic != TOPICS && m->sent_us > all->shared.since_us && !all->shared.times[i] &&
            !all->shared.discarded[i])
            trace_fail(&all->run->trace, "a_group_swallows_nothing", "message %u of publisher %u, topic %u, QoS %u", i,
                       m->publisher, m->topic, m->qos);
    }
    return true;
}

void group_explain(const struct clients *all)
{
    for (unsigned t = 1; t <= all->cluster->groups; t++) {
        const struct site *leader = site_leading(all->nodes, all->node_count, t);
        uint64_t           floor = 0, head = 0;

        if (leader &&
            shard_bounds(machine_inner_shard(leader->replicas[t].machine), all->shared.fids[t], &floor, &head))
            fprintf(stderr, "shared group in shard %u: done to %" PRIu64 " of %" PRIu64 "\n", t, floor, head);
    }
}
