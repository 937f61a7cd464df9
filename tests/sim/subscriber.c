/*
 * subscriber.c - sessions and their subscriptions (sessions.md §7.3 to §7.5), at both ends.
 *
 *   CONNECT ─► CLAIM ‖ ─► rows of the session ─► CONNACK
 *   SUBSCRIBE ─► IADD ‖ in each shard of the filter ─► SUBC ‖ ─► SUBACK
 *   UNSUBSCRIBE ─► UNSUB ‖, with what is on its way ─► UNSUBACK, and IDEL where nobody is left
 */
#include <string.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "tests/sim/client_parts.h"

#define MS 1000u

static const struct packet nothing;

/* ---- the device ---- */

void subscriber_turn(struct device *d)
{
    struct clients *all = d->all;

    for (uint8_t i = 0; i < SUBSCRIPTIONS; i++) {
        struct subscription *s = &d->subscriptions[i];

        if (s->granted && !s->asked && (s->leaving || (!all->ending && dice_chance(&all->dice, 4)))) {
            s->asked = s->leaving = true;
            packet_to_owner(d->connection, (struct packet){ .type = PACKET_UNSUBSCRIBE, .subscription = i });
        } else if (!s->granted && !s->asked && (all->ending || dice_chance(&all->dice, 200))) {
            s->asked = true;
            packet_to_owner(d->connection, (struct packet){ .type = PACKET_SUBSCRIBE, .subscription = i, .qos = s->qos });
        }
    }
}

static void forget_session(struct device *d)
{
    group_session_ended(d);
    memset(d->taken, 0, sizeof(d->taken));
    memset(d->times, 0, sizeof(d->times));
    memset(d->newest, 0, sizeof(d->newest));
    for (unsigned i = 0; i < SUBSCRIPTIONS; i++)
        d->subscriptions[i].granted = d->subscriptions[i].leaving = false;
}

static bool is_owed(const struct device *d, unsigned i, const struct published *m)
{
    const struct subscription *s = &d->subscriptions[i];

    return s->granted && !s->leaving && m->acknowledged && m->sent_us > s->granted_us && m->topic != TOPICS &&
           (s->topic == TOPICS || s->topic == m->topic);
}

/* A message came that is new to the device as far as the protocol can tell. */
static void take_own(struct device *d, const struct packet *p)
{
    struct clients         *all = d->all;
    const struct published *m = &all->messages[p->message];
    uint8_t                *times = &d->times[p->subscription][p->message];
    bool                    after_suback = m->sent_us > d->subscriptions[p->subscription].granted_us;
    uint32_t               *newest;

    if (p->message == 0 || m->topic == TOPICS)
        trace_fail(&all->run->trace, "only_what_is_subscribed_to", "subscriber %u message %u", d->number, p->message);
    if (*times < UINT8_MAX)
        ++*times;
    if (*times > 1 && p->qos == 2)
        trace_fail(&all->run->trace, "once_at_qos_2", "subscriber %u subscription %u message %u of publisher %u",
                   d->number, p->subscription, p->message, m->publisher);
    newest = &d->newest[p->subscription][m->publisher][m->topic][m->qos];
    if (*times > 1 || !after_suback || !d->subscriptions[p->subscription].granted)
        return;
    if (p->message < *newest)
        trace_fail(&all->run->trace, "order_within_a_topic", "subscriber %u subscription %u: message %u after %u",
                   d->number, p->subscription, p->message, *newest);
    *newest = p->message;
    if (m->by && !connection_lives(m->by) && m->by->site && m->by->life != m->by->site->life.number)
        MET(all, pub_ack_after_commit_b);
    if (m->sent_us < d->subscriptions[p->subscription].granted_us + 50 * MS)
        MET(all, sub_boundary_no_loss_after_suback_b);
    if (d->times[0][p->message] && d->times[1][p->message])
        MET(all, wide_and_narrow_same_session_b);
}

static void take(struct device *d, const struct packet *p)
{
    if (p->subscription == SHARED)
        group_taken(d, p);
    else
        take_own(d, p);
}

static void hears_publish(struct device *d, struct connection *c, const struct packet *p)
{
    struct packet answer = { .type = p->qos == 2 ? PACKET_PUBREC : PACKET_PUBACK, .packet_id = p->packet_id };

    if (p->qos < 2) {
        take(d, p);
    } else if (d->taken[p->packet_id] == 0) {
        d->taken[p->packet_id] = p->message;
        take(d, p);
    } else if (d->taken[p->packet_id] == p->message) {
        MET(d->all, q2out_crash_after_publish_same_pid_b);
    }    /* else the identifier is mixed up, the client cannot know, and the message is lost: subscriber_is_done() */
    packet_to_owner(c, answer);
}

void subscriber_hears(struct device *d, struct connection *c, const struct packet *p)
{
    struct subscription *s = &d->subscriptions[p->subscription % SUBSCRIPTIONS];

    switch (p->type) {
    case PACKET_CONNACK:
        if (d->sid && d->sid != c->session.sid && !d->clean && !d->haunted)
            trace_fail(&d->all->run->trace, "session_is_kept", "subscriber %u", d->number);
        if (d->sid != c->session.sid)
            forget_session(d);
        d->sid = c->session.sid;
        d->clean = false;
        break;
    case PACKET_SUBACK:
        s->asked = false;
        s->granted = true;
        s->granted_us = now_us(d->all);
        break;
    case PACKET_UNSUBACK:
        s->asked = s->granted = s->leaving = false;
        for (unsigned i = 0; i <= MESSAGES_MAX; i++)
            d->times[p->subscription][i] = 0;    /* the next subscription is another one */
        break;
    case PACKET_PUBLISH:
        hears_publish(d, c, p);
        break;
    case PACKET_PUBREL:
        d->taken[p->packet_id] = 0;
        packet_to_owner(c, (struct packet){ .type = PACKET_PUBCOMP, .packet_id = p->packet_id });
        break;
    default:
        break;
    }
}

/* ---- CONNECT ---- */

static void send_connack(struct connection *c, bool present)
{
    c->up = true;
    packet_to_device(c, (struct packet){ .type = PACKET_CONNACK, .flag = present });
    if (!c->device->publishes)
        delivery_start(c);
}

static void add_subscription(void *arg, struct subscription_row *row)
{
    struct connection *c = arg;

    for (uint16_t i = 0; i < row->place_count; i++) {
        struct reader       r = { .subscription = (uint8_t)row->subscription_id, .qos = row->options };
        struct cursor_state state = { 0 };

        r.name = (struct cursor_name){ .hash = row->hash, .collision = row->collision, .place = i };
        place_get(&row->places, &r.name.t, &r.name.fid);
        if (!cursor_state_get(&row->cursors, &state))
            trace_fail(&c->all->run->trace, "rows_are_whole", "client %s", c->device->client_id);
        r.base = r.next = state.base;
        r.next++;
        for (unsigned b = 0; b < state.bitmap.len * 8; b++)
            if ((uint8_t)state.bitmap.p[b / 8] >> b % 8 & 1)
                r.done[state.base + 1 + b] = true;
        (void)delivery_add_reader(c, &r);
    }
}

static struct reader *reader_of(struct connection *c, const struct cursor_name *name)
{
    for (unsigned i = 0; i < c->reader_count; i++)
        if (c->readers[i]->name.t == name->t && c->readers[i]->name.fid == name->fid)
            return c->readers[i];
    return NULL;
}

static void add_window(void *arg, const struct window_row *row)
{
    static const uint8_t states[] = {
        [WINDOW_QOS1] = SENDING_SENT, [WINDOW_QOS2_SENT] = SENDING_SENT, [WINDOW_QOS2_RELEASED] = SENDING_RELEASED
    };
    struct connection    *c = arg;
    struct sending       *s = &c->sendings[row->packet_id];
    struct cursor         message = cursor_of(row->message);
    struct stored_message m;

    *s = (struct sending){ .state = states[row->kind],
                           .qos = row->kind == WINDOW_QOS1 ? 1 : 2,
                           .again = true,
                           .noted = row->kind == WINDOW_QOS1,
                           .is_inline = row->is_inline,
                           .n = row->n,
                           .subscription = (uint8_t)row->subscription_id };
    if (row->is_inline && stored_message_get(&message, &m))
        s->message = message_number(m.payload);
    if (!row->is_inline) {
        s->row = row->cursor;
        s->reader = reader_of(c, &row->cursor);
        if (s->reader)
            s->subscription = s->reader->subscription;
    }
    if (group_owns(c->all, &row->cursor)) {
        s->row = row->cursor;
        s->subscription = SHARED;
    }
}

static void count_takeover(struct connection *c)
{
    const struct connection *before = c->device->before;
    bool                     in_flight = false;

    for (unsigned id = 1; id <= IDS; id++)
        in_flight = in_flight || c->sendings[id].state != SENDING_NONE;
    if (!before || !before->site)
        return;
    if (!before->site->up || before->site->life.number != before->life ||
        life_sleeps(&before->site->life, now_us(c->all)))
        MET(c->all, takeover_owner_silent_b);
    else if (in_flight)
        MET(c->all, takeover_mid_backlog_pids_kept_b);
}

/* Any replica that has applied the claim knows the session's rows: nobody else changes them from then on. */
static bool load_session(struct connection *c)
{
    struct clients *all = c->all;
    unsigned        g = c->device->group;

    for (unsigned i = 1; i <= all->node_count; i++) {
        struct site *n = all->nodes[i];

        if (n->up && !n->life.over && !n->restoring && n->replicas[g].applied_index >= c->claim_index) {
            struct client_shard *cs = shard_client(machine_inner_shard(n->replicas[g].machine));

            client_each_subscription(cs, c->session.sid, add_subscription, c);
            client_each_window(cs, c->session.sid, add_window, c);
            count_takeover(c);
            return true;
        }
    }
    return false;
}

static void check_claim(struct connection *c)
{
    struct clients *all = c->all;

    for (size_t i = 0; i < all->claim_count; i++)
        if (all->claims[i].sid == c->session.sid && all->claims[i].epoch == c->session.epoch)
            trace_fail(&all->run->trace, "one_owner_in_an_epoch", "client %s epoch %u", c->device->client_id,
                       c->session.epoch);
    all->claims = mem_realloc(all->claims, (all->claim_count + 1) * sizeof(*all->claims));
    all->claims[all->claim_count++] = (struct claim){ c->session.sid, c->session.epoch };
}

static void claimed(struct connection *c, struct errand *e)
{
    struct cursor       in = cursor_of(buffer_view(&e->more));
    struct claim_answer answer;

    if (e->status != ST_OK || !claim_answer_get(&in, &answer))
        trace_fail(&c->all->run->trace, "claim_is_answered", "client %s: status %u", c->device->client_id,
                   (unsigned)e->status);
    c->claiming = false;
    c->session.sid = e->value;
    c->session.epoch = answer.epoch;
    c->claim_index = e->index;
    check_claim(c);
    if (answer.present && !c->device->publishes && !load_session(c)) {
        c->over = true;    /* no replica can be read: the client comes again */
        return;
    }
    send_connack(c, answer.present);
}

void owner_connect(struct connection *c, const struct packet *p)
{
    struct device *d = c->device;
    struct errand *e = errand_new(c, d->group, claimed, *p);

    if (d->before && d->before->claiming && connection_lives(d->before))
        MET(c->all, two_claims_at_once_one_wins_s);
    c->claiming = true;
    c->session.client_id = view_of(d->client_id);
    claim_put(&e->command, &(struct claim_command){ .client_id = c->session.client_id,
                                                    .site = c->site->id,
                                                    .incarnation = c->life,
                                                    .clean = p->flag,
                                                    .version = 5,
                                                    .expiry_s = UINT32_MAX,
                                                    .receive_max = IDS });
    errand_send(e);
}

/* ---- the end of a connection ---- */

static void detached(struct connection *c, struct errand *e)
{
    (void)e;
    c->over = true;
}

void owner_disconnect(struct connection *c)
{
    struct errand *e;

    if (!c->up) {
        c->over = true;
        return;
    }
    e = errand_new(c, c->device->group, detached, nothing);
    detach_begin(&e->command, &c->session, UINT32_MAX, false);
    delivery_put_progress(c, &e->command);
    c->up = false;
    errand_send(e);
}

/* ---- SUBSCRIBE ---- */

static struct view filter_of(const struct device *d, unsigned i)
{
    return d->subscriptions[i].topic == TOPICS ? VIEW("+/a") : topic_name(d->subscriptions[i].topic);
}

/* A place that stays keeps its reader; the cursor of a new one begins where the answer says. */
static void subscribed(struct connection *c, struct errand *e)
{
    uint8_t             i = e->about.subscription;
    struct subscribing *job = &c->subscribing[i];
    struct cursor       in = cursor_of(buffer_view(&e->more));
    struct reader       r = { .subscription = i, .qos = e->about.qos };
    bool                is_new;

    if (e->status == ST_DENIED) {
        c->over = true;
        return;
    }
    r.name.hash = read_le(&in, 8);
    r.name.collision = (uint8_t)read_le(&in, 1);
    is_new = read_le(&in, 1) != 0;
    if (is_new)
        delivery_drop_readers(c, i);
    for (unsigned k = 0; k < job->count; k++) {
        r.name.place = (uint16_t)k;
        r.name.t = job->places[k].t;
        r.name.fid = job->places[k].fid;
        r.base = read_le(&in, 8);
        r.next = r.base + 1;
        if (is_new || !reader_of(c, &r.name))
            (void)delivery_add_reader(c, &r);
    }
    keeper_free_interest(c->all, c->device->group, (struct view){ (const char *)in.p, cursor_left(&in) });
    packet_to_device(c, (struct packet){ .type = PACKET_SUBACK, .subscription = i });
}

static void commit_subscription(struct connection *c, const struct packet *about)
{
    struct subscribing *job = &c->subscribing[about->subscription];
    struct errand      *e = errand_new(c, c->device->group, subscribed, *about);

    subc_begin(&e->command, &c->session);
    subc_add(&e->command, &(struct subc_item){ .options = about->qos,
                                               .wants = WANTS_QOS12,
                                               .subscription_id = about->subscription,
                                               .filter = filter_of(c->device, about->subscription),
                                               .place_count = (uint16_t)job->count,
                                               .places = job->places });
    errand_send(e);
}

static void wanted(struct connection *c, struct errand *e)
{
    struct subscribing *job = &c->subscribing[e->about.subscription];
    struct cursor       in = cursor_of(buffer_view(&e->more));
    struct sub_place   *place = &job->places[e->n];

    if (e->status != ST_OK)
        trace_fail(&c->all->run->trace, "interest_is_added", "status %u", (unsigned)e->status);
    place->t = e->group;
    place->fid = e->value;
    place->token = read_le(&in, 8);
    place->start = read_le(&in, 8);
    if (--job->waiting == 0)
        commit_subscription(c, &e->about);
}

static void want(struct connection *c, unsigned group, const struct packet *about)
{
    struct subscribing *job = &c->subscribing[about->subscription];
    struct errand      *e = errand_new(c, group, wanted, *about);

    e->n = job->count++;
    job->waiting++;
    iadd_put(&e->command, &(struct iadd){ .wants = WANTS_QOS12,
                                          .wide = c->device->subscriptions[about->subscription].topic == TOPICS,
                                          .client_shard = c->device->group,
                                          .filter = filter_of(c->device, about->subscription) });
    errand_send(e);
}

void owner_subscribe(struct connection *c, const struct packet *p)
{
    unsigned topic = c->device->subscriptions[p->subscription].topic;

    c->subscribing[p->subscription] = (struct subscribing){ 0 };
    if (topic != TOPICS) {
        want(c, topic_group(c->all, topic), p);
        return;
    }
    for (unsigned g = 1; g <= c->all->cluster->groups; g++)
        want(c, g, p);
}

/* ---- UNSUBSCRIBE ---- */

static void unsubscribed(struct connection *c, struct errand *e)
{
    if (e->status == ST_DENIED) {
        c->over = true;
        return;
    }
    keeper_free_interest(c->all, c->device->group, buffer_view(&e->more));
    packet_to_device(c, (struct packet){ .type = PACKET_UNSUBACK, .subscription = e->about.subscription });
}

void owner_unsubscribe(struct connection *c, const struct packet *p)
{
    struct errand *e;

    if (delivery_must_read(c)) {    /* what goes inline must be known */
        packet_to_owner(c, *p);
        return;
    }
    e = errand_new(c, c->device->group, unsubscribed, *p);
    unsub_begin(&e->command, &c->session, filter_of(c->device, p->subscription));
    delivery_put_inline(c, p->subscription, &e->command);
    delivery_drop_readers(c, p->subscription);
    errand_send(e);
}

/* ---- the verdict ---- */

/* Everything its cursors can see is done. */
static bool has_read_all(const struct device *d)
{
    const struct connection *c = d->connection;

    for (unsigned i = 0; i < c->reader_count; i++) {
        const struct cursor_name *name = &c->readers[i]->name;

        for (unsigned n = 1; n <= d->all->node_count; n++) {
            struct site *site = d->all->nodes[n];
            uint64_t     floor = 0, head = 0;

            if (site->up && !site->life.over &&
                shard_bounds(machine_inner_shard(site->replicas[name->t].machine), name->fid, &floor, &head) &&
                head > c->readers[i]->base)
                return false;
        }
    }
    return true;
}

static void check_owed(const struct device *d)
{
    for (unsigned i = 0; i < SUBSCRIPTIONS; i++)
        for (uint32_t m = 1; m <= d->all->message_count; m++)
            if (is_owed(d, i, &d->all->messages[m]) && !d->times[i][m])
                trace_fail(&d->all->run->trace, "acknowledged_is_delivered",
                           "subscriber %u subscription %u: message %u of publisher %u, topic %u, QoS %u", d->number, i,
                           m, d->all->messages[m].publisher, d->all->messages[m].topic, d->all->messages[m].qos);
}

/* All publishers are done. */
bool subscriber_is_done(struct device *d)
{
    for (unsigned i = 0; i < SUBSCRIPTIONS; i++)
        if (!d->subscriptions[i].granted || d->subscriptions[i].leaving)
            return false;
    if (!d->welcome || !connection_lives(d->connection) || !delivery_is_idle(d->connection) || !has_read_all(d))
        return false;
    check_owed(d);
    return true;
}
