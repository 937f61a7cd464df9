/* keeper.c - what leaders do by themselves: floors rise, ended sessions are swept, freed interest is removed. */
#include "broker/lib/base/little_endian.h"
#include "storage/shard/invariants.h"
#include "tests/sim/client_parts.h"

#define MS 1000u

static const struct packet nothing;

/* ---- interest ---- */

static void removed(struct connection *c, struct errand *e)
{
    struct cursor  command = cursor_of(view_skip(buffer_view(&e->command), 1));
    struct site   *leader = site_leading(c->all->nodes, c->all->node_count, e->group);
    struct idel    d;

    if (leader && idel_get(&command, &d) &&
        shard_is_wanted(machine_inner_shard(leader->replicas[e->group].machine), d.fid, d.client_shard))
        MET(c->all, interest_stale_removal_refused_s);
}

void keeper_free_interest(struct clients *all, uint16_t client_shard, struct view freed)
{
    struct cursor         in = cursor_of(freed);
    struct freed_interest x;

    while (freed_next(&in, &x)) {
        struct errand *e = errand_new(all->keeper, x.t, removed, nothing);

        idel_put(&e->command, &(struct idel){ .fid = x.fid, .client_shard = client_shard, .token = x.token });
        errand_send(e);
    }
}

/* ---- floors ---- */

static void done(struct connection *c, struct errand *e)
{
    (void)c;
    (void)e;
}

static void ticked(struct connection *c, struct errand *e)
{
    struct cursor in = cursor_of(buffer_view(&e->more));

    while (cursor_left(&in) > 0) {
        uint16_t          t = (uint16_t)read_le(&in, 2);
        struct floor_item f = { .client_shard = e->group };
        struct errand    *floors = errand_new(c, t, done, nothing);

        f.fid = read_le(&in, 8);
        f.n = read_le(&in, 8);
        floors_begin(&floors->command);
        floors_add(&floors->command, &f);
        errand_send(floors);
    }
}

static void add_moved(void *arg, uint16_t t, uint64_t fid)
{
    floortick_add(arg, t, fid);
}

static void tick_floors(struct clients *all, unsigned group, struct client_shard *cs)
{
    struct errand *e = errand_new(all->keeper, group, ticked, nothing);

    floortick_begin(&e->command);
    (void)client_take_moved(cs, 50, add_moved, &e->command);
    errand_send(e);
}

/* ---- sweeps ---- */

static void swept(struct connection *c, struct errand *e)
{
    keeper_free_interest(c->all, e->group, buffer_view(&e->more));
    if (e->value == 0) {
        struct errand *drop = errand_new(c, e->group, done, nothing);

        rdrop_put(&drop->command, e->n);
        errand_send(drop);
    }
}

static void first_sweep(void *arg, uint64_t sid)
{
    if (*(uint64_t *)arg == 0)
        *(uint64_t *)arg = sid;
}

static bool sweep(struct clients *all, unsigned group, struct client_shard *cs)
{
    uint64_t       sid = 0;
    struct errand *e;

    client_each_sweep(cs, first_sweep, &sid);
    if (sid == 0)
        return false;
    e = errand_new(all->keeper, group, swept, nothing);
    e->n = sid;
    sweep_put(&e->command, sid);
    errand_send(e);
    return true;
}

/* ---- the audit: what a crash between IADD and SUBC left in a topic shard (§4) ---- */

/* Longer than a command is on its way in peace. The audit begins then: in war it may be for ever. */
#define ORPHAN_US (4000 * MS)

/* Its owner dies behind IADD, and it never comes back: nobody else subscribes to that. */
static void subscribe_halfway(struct clients *all)
{
    struct errand *e = errand_new(all->keeper, topic_group(all, 0), done, nothing);

    iadd_put(&e->command, &(struct iadd){ .wants = WANTS_QOS12,
                                          .client_shard = (uint16_t)dice_between(&all->dice, 1, all->cluster->groups),
                                          .filter = VIEW("t0/+") });
    errand_send(e);
}

struct comparison {
    struct clients *all;
    uint16_t        t;
    unsigned        found;
};

/* Has that client shard, as its leader knows it, no subscription to it? */
static bool is_orphan(struct clients *all, uint16_t t, uint64_t fid, uint16_t client_shard)
{
    struct site *leader =
        client_shard <= all->cluster->groups ? site_leading(all->nodes, all->node_count, client_shard) : NULL;

    return leader &&
           client_readers(shard_client(machine_inner_shard(leader->replicas[client_shard].machine)), t, fid).state ==
               READERS_NONE;
}

static void audited(struct connection *c, struct errand *e)
{
    if (e->status == ST_OK)
        MET(c->all, interest_orphan_row_audited_s);
}

static void remove_orphan(struct clients *all, const struct orphan *o)
{
    struct errand *e = errand_new(all->keeper, o->t, audited, nothing);

    idel_put(&e->command, &(struct idel){ .fid = o->fid, .client_shard = o->client_shard, .token = o->token });
    errand_send(e);
}

static void compare(void *arg, const struct wanted_filter *w)
{
    struct comparison *k = arg;
    struct clients    *all = k->all;
    unsigned           i = 0;

    while (i < all->orphan_count && (all->orphans[i].fid != w->fid || all->orphans[i].t != k->t ||
                                     all->orphans[i].client_shard != w->client_shard))
        i++;
    if (!is_orphan(all, k->t, w->fid, w->client_shard)) {
        if (i < all->orphan_count)
            all->orphans[i] = all->orphans[--all->orphan_count];
        return;
    }
    k->found++;
    if (i == ORPHANS_MAX)
        return;
    if (i == all->orphan_count || all->orphans[i].token != w->token)    /* added again: somebody subscribes */
        all->orphans[i] = (struct orphan){ w->fid, w->token, now_us(all), k->t, w->client_shard };
    all->orphan_count += i == all->orphan_count;
    if (now_us(all) > all->orphans[i].since_us + ORPHAN_US) {
        remove_orphan(all, &all->orphans[i]);
        all->orphans[i] = all->orphans[--all->orphan_count];
    }
}

static unsigned audit(struct clients *all, unsigned t, const struct site *leader)
{
    struct comparison k = { all, (uint16_t)t, 0 };
    size_t            at = 0;

    while (shard_some_wants(machine_inner_shard(leader->replicas[t].machine), &at, 100, compare, &k)) {}
    return k.found;
}

bool keeper_knows_no_orphans(struct clients *all)
{
    for (unsigned t = 1; t <= all->cluster->groups; t++) {
        struct site *leader = site_leading(all->nodes, all->node_count, t);

        if (!leader || audit(all, t, leader) > 0)
            return false;
    }
    return true;
}

/* ---- now and then ---- */

static void keeper_turn(struct event *event)
{
    struct clients *all = CONTAINER_OF(event, struct clients, keeper_event);
    unsigned        group = (unsigned)dice_between(&all->dice, 1, all->cluster->groups);
    struct site    *leader = site_leading(all->nodes, all->node_count, group);

    if (all->stopped)
        return;
    if (leader && !all->keeper->lanes[group].busy) {
        struct client_shard *cs = shard_client(machine_inner_shard(leader->replicas[group].machine));

        if (!sweep(all, group, cs))
            tick_floors(all, group, cs);
        if (!all->ending && dice_chance(&all->dice, 4))
            subscribe_halfway(all);
    }
    timeline_add(&all->run->timeline, event, dice_between(&all->dice, 50 * MS, 300 * MS));
}

void keeper_start(struct clients *all)
{
    all->keeper = connection_new(all, NULL, NULL);
    all->keeper_event.fire = keeper_turn;
    timeline_add(&all->run->timeline, &all->keeper_event, 100 * MS);
    group_begins(all);
}
