/* clients.c - devices that come and go, packets between them and their owners, and the verdict. */
#include "tests/sim/clients.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/invariants.h"
#include "tests/sim/client_parts.h"

#define MS 1000u
#define S  1000000u

/* ---- topics and messages ---- */

struct view topic_name(unsigned topic)
{
    static const char *const names[TOPICS + 1] = { "t0/a", "t1/a", "t2/a", "t3/a", "nobody/b" };

    return view_of(names[topic]);
}

unsigned topic_group(const struct clients *all, unsigned topic)
{
    return 1 + topic % all->cluster->groups;
}

struct stored_message stored_of(const struct clients *all, uint32_t message, char number[4])
{
    const struct published *m = &all->messages[message];

    (void)le_put((uint8_t *)number, message, 4);
    return (struct stored_message){ .flags = m->qos, .time_ms = 1, .topic = topic_name(m->topic), .payload = { number, 4 } };
}

uint32_t message_number(struct view payload)
{
    struct cursor c = cursor_of(payload);

    return (uint32_t)read_le(&c, 4);
}

struct shard *any_replica(struct clients *all, unsigned group)
{
    struct site *n = all->nodes[dice_between(&all->dice, 1, all->node_count)];

    if (!n->up || n->life.over || n->restoring || life_sleeps(&n->life, now_us(all)))
        return NULL;
    return machine_inner_shard(n->replicas[group].machine);
}

/* ---- packets ---- */

/* One packet arrives: the first on the way, also when nodes that stood still have shuffled the events. */
struct arrival {
    struct event       event;
    struct connection *c;
};

static void arrival_drop(struct event *event)
{
    free(CONTAINER_OF(event, struct arrival, event));
}

static void carry(struct connection *c, struct packet p, bool to_owner, void (*fire)(struct event *event))
{
    struct arrival *a = mem_alloc(sizeof(*a));
    uint64_t       now = now_us(c->all);
    uint64_t       at = max_u64(c->arrival_us[to_owner], now + dice_skewed(&c->all->dice, 50, 30 * MS));

    buffer_append(&c->way[to_owner], &p, sizeof(p));
    *a = (struct arrival){ { .fire = fire, .drop = arrival_drop }, c };
    c->arrival_us[to_owner] = at;
    timeline_add(&c->all->run->timeline, &a->event, at - now);
}

static struct packet first_on_the_way(struct connection *c, bool to_owner)
{
    struct packet p;

    memcpy(&p, buffer_view(&c->way[to_owner]).p, sizeof(p));
    buffer_consume(&c->way[to_owner], sizeof(p));
    return p;
}

static void device_hears(struct event *event)
{
    struct connection *c = CONTAINER_OF(event, struct arrival, event)->c;
    struct device     *d = c->device;
    struct packet      p = first_on_the_way(c, false);

    if (!c->left) {
        trace_note(&c->all->run->trace, TRACE_TO_DEVICE, c->site->id, d->number, p.type, p.packet_id,
                   p.message ? p.message : p.subscription);
        d->heard_us = now_us(c->all);
        d->welcome = d->welcome || p.type == PACKET_CONNACK;
        if (d->publishes)
            publisher_hears(d, c, &p);
        else
            subscriber_hears(d, c, &p);
    }
    arrival_drop(event);
}

static void owner_hears(struct connection *c, const struct packet *p)
{
    switch (p->type) {
    case PACKET_CONNECT:     owner_connect(c, p); break;
    case PACKET_DISCONNECT:  owner_disconnect(c); break;
    case PACKET_PUBLISH:     owner_publish(c, p); break;
    case PACKET_PUBREL:      owner_pubrel(c, p); break;
    case PACKET_SUBSCRIBE:   owner_subscribe(c, p); break;
    case PACKET_UNSUBSCRIBE: owner_unsubscribe(c, p); break;
    default:                 delivery_hears(c, p); break;
    }
}

static void reaches_owner(struct event *event)
{
    struct connection *c = CONTAINER_OF(event, struct arrival, event)->c;
    uint64_t           sleeps_us = life_sleeps(&c->site->life, now_us(c->all));
    struct packet      p;

    if (connection_lives(c) && sleeps_us) {
        timeline_add(&c->all->run->timeline, event, sleeps_us);
        return;
    }
    if (connection_lives(c)) {
        p = first_on_the_way(c, true);
        trace_note(&c->all->run->trace, TRACE_TO_OWNER, c->site->id, c->device->number, p.type, p.packet_id,
                   p.message ? p.message : p.subscription);
        owner_hears(c, &p);
    }
    arrival_drop(event);
}

void packet_to_device(struct connection *c, struct packet p) { carry(c, p, false, device_hears); }
void packet_to_owner(struct connection *c, struct packet p) { carry(c, p, true, reaches_owner); }

/* ---- connections ---- */

struct connection *connection_new(struct clients *all, struct device *d, struct site *site)
{
    struct connection *c = mem_zalloc(sizeof(*c));

    c->all = all;
    c->device = d;
    c->site = site;
    c->life = site ? site->life.number : 0;
    c->serial = all->connections ? all->connections->serial + 1 : 1;
    c->older = all->connections;
    all->connections = c;
    buffer_init(&c->way[0]);
    buffer_init(&c->way[1]);
    for (unsigned g = 0; g <= GROUPS_MAX; g++)
        list_init(&c->lanes[g].waiting);
    return c;
}

bool connection_lives(const struct connection *c)
{
    return !c->over && (!c->site || (c->site->up && !c->site->life.over && c->site->life.number == c->life));
}

/* ---- devices come and go ---- */

static void comes(struct device *d)
{
    struct clients *all = d->all;
    struct site    *n = all->nodes[dice_between(&all->dice, 1, all->node_count)];

    if (!n->up || n->life.over)
        return;
    if (!d->publishes && !all->ending && dice_chance(&all->dice, 60))
        d->clean = true;
    d->connection = connection_new(all, d, n);
    d->heard_us = now_us(all);
    d->patience_us = dice_between(&all->dice, 1 * S, 4 * S);
    for (unsigned i = 0; i < SUBSCRIPTIONS; i++)
        d->subscriptions[i].asked = false;
    packet_to_owner(d->connection, (struct packet){ .type = PACKET_CONNECT, .flag = d->clean });
}

/* Its node may hear of it, or believe for ever that it is there. */
static void leaves(struct device *d)
{
    if (dice_chance(&d->all->dice, 600))
        packet_to_owner(d->connection, (struct packet){ .type = PACKET_DISCONNECT });
    for (unsigned id = 1; id <= IDS; id++)
        d->outgoing[id].interrupted |= (uint8_t)(d->outgoing[id].state ? 1u << d->outgoing[id].state : 0);
    trace_note(&d->all->run->trace, TRACE_LEFT_OWNER, d->connection->site->id, d->number, d->connection->serial, 0, 0);
    d->haunted = d->haunted || (d->clean && !d->welcome);
    d->connection->left = true;
    d->before = d->connection;
    d->connection = NULL;
    d->welcome = false;
}

/* A subscriber that has all it wants hears nothing, too. */
static bool is_impatient(const struct device *d)
{
    bool waits = !d->welcome || (d->publishes && !publisher_is_done(d));

    for (unsigned i = 0; i < SUBSCRIPTIONS; i++)
        waits = waits || d->subscriptions[i].asked;
    return waits && now_us(d->all) > d->heard_us + d->patience_us;
}

static void device_turn(struct event *event)
{
    struct device  *d = CONTAINER_OF(event, struct device, event);
    struct clients *all = d->all;

    if (all->stopped)
        return;
    if (d->connection &&
        (!connection_lives(d->connection) || is_impatient(d) || (!all->ending && dice_chance(&all->dice, 15))))
        leaves(d);
    if (!d->connection && dice_chance(&all->dice, 500))
        comes(d);
    else if (d->welcome && d->publishes)
        publisher_turn(d);
    else if (d->welcome)
        subscriber_turn(d);
    timeline_add(&all->run->timeline, event, dice_between(&all->dice, 5 * MS, 60 * MS));
}

static void device_init(struct clients *all, unsigned number, bool publishes)
{
    struct device *d = &all->devices[number];

    d->all = all;
    d->number = number;
    d->publishes = publishes;
    (void)snprintf(d->client_id, sizeof(d->client_id), "%s%u", publishes ? "pub" : "sub", number);
    d->group = (uint16_t)dice_between(&all->dice, 1, all->cluster->groups);
    d->subscriptions[0] = (struct subscription){ .topic = (uint8_t)dice_below(&all->dice, TOPICS),
                                                 .qos = (uint8_t)dice_between(&all->dice, 1, 2) };
    d->subscriptions[1] = (struct subscription){ .topic = TOPICS, .qos = (uint8_t)dice_between(&all->dice, 1, 2) };
    d->event.fire = device_turn;
    timeline_add(&all->run->timeline, &d->event, dice_between(&all->dice, 100 * MS, 500 * MS));
}

/* ---- all of them ---- */

struct clients *clients_new(struct cluster *cluster, struct site *const *nodes, unsigned node_count, struct dice dice)
{
    struct clients *all = mem_zalloc(sizeof(*all));
    unsigned        publishers;

    all->cluster = cluster;
    all->run = cluster->run;
    all->nodes = nodes;
    all->node_count = node_count;
    all->dice = dice;
    publishers = (unsigned)dice_between(&all->dice, 1, 3);
    all->device_count = publishers + (unsigned)dice_between(&all->dice, 1, 3);
    keeper_start(all);
    for (unsigned i = 0; i < all->device_count; i++)
        device_init(all, i, i < publishers);
    return all;
}

void clients_free(struct clients *all)
{
    if (!all)
        return;
    while (all->connections) {
        struct connection *c = all->connections;

        all->connections = c->older;
        lanes_free(c);
        buffer_fini(&c->way[0]);
        buffer_fini(&c->way[1]);
        readers_free(c);
        free(c);
    }
    free(all->claims);
    free(all);
}

void clients_end(struct clients *all)
{
    all->ending = true;
}

/* ---- the verdict ---- */

struct audit {
    struct clients *all;
    uint16_t        client_shard;
};

/* I4: each X has its N. */
static void check_interest(void *arg, const struct freed_interest *x, uint32_t readers)
{
    struct audit *a = arg;
    struct site  *leader = site_leading(a->all->nodes, a->all->node_count, x->t);

    (void)readers;
    if (leader && !shard_is_wanted(machine_inner_shard(leader->replicas[x->t].machine), x->fid, a->client_shard))
        trace_fail(&a->all->run->trace, "interest_is_known_to_its_topics",
                   "client shard %u wants filter %" PRIu64 " of topic shard %u", a->client_shard, x->fid, x->t);
}

static bool check_all_interest(struct clients *all)
{
    for (unsigned g = 1; g <= all->cluster->groups; g++) {
        struct audit a = { all, (uint16_t)g };
        struct site *leader = site_leading(all->nodes, all->node_count, g);

        if (!leader)
            return false;
        client_each_interest(shard_client(machine_inner_shard(leader->replicas[g].machine)), check_interest, &a);
    }
    return true;
}

/* Equal state over images of different age; equal hashes are asserted where they are taken. */
static void compare_layouts(struct clients *all)
{
    const struct replica *first = NULL;

    for (unsigned i = 1; i <= all->node_count; i++) {
        const struct replica *r = &all->nodes[i]->replicas[1];

        if (!all->nodes[i]->up || all->nodes[i]->restoring || r->applied_index == 0)
            continue;
        if (first && first->applied_index == r->applied_index &&
            first->machine->ops->image_index(first->machine) != r->machine->ops->image_index(r->machine)) {
            if (first->machine->ops->hash(first->machine) != r->machine->ops->hash(r->machine))
                trace_fail(&all->run->trace, "equal_hash_at_equal_index", "node %u", i);
            MET(all, replica_physical_layout_differs_logical_hash_equal_s);
        }
        first = r;
    }
}

static bool publishers_are_done(const struct clients *all)
{
    for (unsigned i = 0; i < all->device_count; i++)
        if (all->devices[i].publishes && (!all->devices[i].welcome || !publisher_is_done(&all->devices[i])))
            return false;
    return true;
}

bool clients_done(struct clients *all)
{
    if (all->errands > 0 || !publishers_are_done(all))
        return false;
    for (unsigned i = 0; i < all->device_count; i++)
        if (!all->devices[i].publishes && !subscriber_is_done(&all->devices[i]))
            return false;
    if (!group_is_through(all) || !check_all_interest(all) || !keeper_knows_no_orphans(all))
        return false;
    compare_layouts(all);
    MET(all, sums_of_I15_after_chaos_b);
    all->stopped = true;
    return true;
}

static const char *whereabouts(const struct device *d)
{
    if (!d->connection)
        return "away";
    if (!connection_lives(d->connection))
        return "left alone";
    return d->welcome ? "connected" : "not accepted";
}

void clients_explain(const struct clients *all)
{
    fprintf(stderr, "%u errands on their way, %u filters without a reader\n", all->errands, all->orphan_count);
    group_explain(all);
    for (unsigned i = 0; i < all->device_count; i++) {
        const struct device     *d = &all->devices[i];
        const struct connection *c = d->connection;

        fprintf(stderr, "%s: %s%s%s%s\n", d->client_id, whereabouts(d), c && !c->up ? ", detached" : "",
                c && c->progressing ? ", its progress not answered" : "",
                d->publishes && !publisher_is_done(d) ? ", not acknowledged" : "");
        for (unsigned k = 0; c && k < SUBSCRIPTIONS && !d->publishes; k++)
            fprintf(stderr, "  subscription %u: %s%s%s\n", k, d->subscriptions[k].granted ? "granted" : "none",
                    d->subscriptions[k].asked ? ", asked" : "", d->subscriptions[k].leaving ? ", leaving" : "");
        for (unsigned k = 0; c && k < c->reader_count; k++)
            fprintf(stderr, "  reads %" PRIu64 " of shard %u: done to %" PRIu64 ", next %" PRIu64 "\n",
                    c->readers[k]->name.fid, c->readers[k]->name.t, c->readers[k]->base, c->readers[k]->next);
        for (unsigned id = 1; c && id <= IDS; id++)
            if (c->sendings[id].state)
                fprintf(stderr, "  identifier %u: state %u, ordinal %" PRIu64 ", message %u\n", id,
                        c->sendings[id].state, c->sendings[id].n, c->sendings[id].message);
    }
}
