/*
 * nodes_groups.c - shared groups with members on several nodes: whose members a message goes to.
 *
 * Who publishes picks a place among all members there are, as far as he has heard, in the order of their nodes' numbers; the
 * node whose place it is picks one of its own, by the same strategy and for the same publisher. So each node gets as many turns
 * as it has members. A key goes to the node of the member that rendezvous hashing of all client IDs picks, and so to that member.
 */
#include "broker/core/broker.h"
#include "broker/core/peers/nodes_parts.h"
#include "broker/core/routing/rendezvous.h"
#include "broker/core/routing/router.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/random.h"
#include "broker/lib/mqtt/message.h"
#include "storage/shard/placement.h"

enum { HERE = NODES_MAX };

/* A node with members. */
struct candidate {
    uint64_t site;
    uint32_t members;
    unsigned node;    /* or HERE */
};

struct candidates {
    struct remote_group_item *group;
    struct shared_group *here;    /* or NULL */
    uint64_t         remotes;     /* a bit for each other node among them */
    unsigned         count;
    uint32_t         members;
    struct candidate at[NODES_MAX + 1];
};

/* In the order of sites, which is the same everywhere. */
static void add(struct candidates *c, struct candidate new)
{
    unsigned i = c->count++;

    for (; i > 0 && c->at[i - 1].site > new.site; i--)
        c->at[i] = c->at[i - 1];
    c->at[i] = new;
    c->members += new.members;
}

static void find_candidates(struct nodes *n, struct remote_group_item *g, struct shared_group *here,
                            struct candidates *out)
{
    uint64_t there = atomic_load_explicit(&g->group.nodes, memory_order_relaxed) &
                     atomic_load_explicit(&n->up, memory_order_acquire);
    uint32_t own = here ? shared_count(here) : 0;

    out->group = g;
    out->here = here;
    out->remotes = there;
    out->count = 0;
    out->members = 0;
    if (own > 0)
        add(out, (struct candidate){ n->site, own, HERE });
    for (; there; there &= there - 1) {
        unsigned i = (unsigned)__builtin_ctzll(there);

        add(out, (struct candidate){ atomic_load_explicit(&n->remotes[i].site, memory_order_relaxed),
                                     max_u32(atomic_load_explicit(&g->members[i], memory_order_relaxed), 1), i });
    }
}

static unsigned node_at(const struct candidates *c, uint64_t place)
{
    unsigned i = 0;

    for (place %= c->members; place >= c->at[i].members; i++)
        place -= c->at[i].members;
    return c->at[i].node;
}

static uint64_t best_own_score(struct shared_group *here, uint64_t key)
{
    uint64_t best = 0;

    (void)pthread_mutex_lock(&here->lock);
    for (uint32_t i = 0; i < here->count; i++) {
        if (here->members[i]->options.state == SUBSCRIPTION_ACTIVE)
            best = max_u64(best, rendezvous_score(key, here->members[i]->client_hash));
    }
    (void)pthread_mutex_unlock(&here->lock);
    return best;
}

/* The node of the key's member. A node's count of members arrives before their names; until then, the key is a place. */
static unsigned node_of_key(const struct candidates *c, uint64_t key)
{
    struct remote_group_item *g = c->group;
    uint64_t                  best_score = c->here ? best_own_score(c->here, key) : 0;
    unsigned                  best = HERE;
    bool                      has_named = false;

    (void)pthread_mutex_lock(&g->lock);
    for (size_t i = 0; i < g->named.bucket_count; i++) {
        for (const struct table_item *it = g->named.buckets[i]; it; it = it->next) {
            const struct remote_member *m = CONTAINER_OF(it, const struct remote_member, item);
            uint64_t                    score = rendezvous_score(key, m->client_hash);

            if (!(c->remotes >> m->node & 1))
                continue;
            has_named = true;
            if (score >= best_score) {
                best_score = score;
                best = m->node;
            }
        }
    }
    (void)pthread_mutex_unlock(&g->lock);
    return has_named ? best : node_at(c, key);
}

static bool is_candidate(const struct candidates *c, unsigned node)
{
    for (unsigned i = 0; i < c->count; i++) {
        if (c->at[i].node == node)
            return true;
    }
    return false;
}

/* A publisher stays with the node whose member it has. */
static unsigned stay(atomic_ushort *stuck, const struct candidates *c, unsigned initial)
{
    unsigned before = atomic_load_explicit(stuck, memory_order_relaxed);

    if (before > 0 && is_candidate(c, before - 1))
        return before - 1;
    atomic_store_explicit(stuck, (unsigned short)(initial + 1), memory_order_relaxed);
    return initial;
}

static unsigned choose(struct worker *w, const struct candidates *c, const struct message *m)
{
    struct remote_group_item *g = c->group;
    atomic_ushort        *own = &g->publishers[shared_publisher(m)];
    const char           *name = atomic_load_explicit(&g->name, memory_order_acquire);
    struct shared_strategy s = shared_strategy(w, view_of(name));

    switch (name ? s.strategy : CONF_SHARE_RANDOM) {
    case CONF_SHARE_LOCAL:    /* nobody is connected here: shared_stays_here() */
    case CONF_SHARE_RANDOM:                return node_at(c, random_below(c->members));
    case CONF_SHARE_ROUND_ROBIN:           return node_at(c, atomic_fetch_add_explicit(own, 1, memory_order_relaxed));
    case CONF_SHARE_ROUND_ROBIN_PER_GROUP: return node_at(c, atomic_fetch_add_explicit(&g->turn, 1, memory_order_relaxed));
    case CONF_SHARE_HASH_TOPIC:            return node_of_key(c, stable_hash(message_topic(m)));
    case CONF_SHARE_HASH_CLIENTID:         return node_of_key(c, m->publisher);
    case CONF_SHARE_STICKY:                break;
    }
    switch (s.initial_sticky_pick) {
    case CONF_STICKY_PICK_LOCAL:
        if (is_candidate(c, HERE))
            return stay(own, c, HERE);
        break;
    case CONF_STICKY_PICK_HASH_TOPIC: return stay(own, c, node_of_key(c, stable_hash(message_topic(m))));
    case CONF_STICKY_PICK_RANDOM:     /* the same one again when the client comes to another node */
    case CONF_STICKY_PICK_HASH_CLIENTID: break;
    }
    return stay(own, c, node_of_key(c, m->publisher));
}

bool nodes_publish_to_group(struct worker *w, struct message *m, struct remote_group *group, struct shared_group *here)
{
    struct remote_group_item *g = CONTAINER_OF(group, struct remote_group_item, group);
    struct candidates         c;
    unsigned                  node;

    if (here && shared_stays_here(w, here))
        return false;
    find_candidates(w->broker->nodes, g, here, &c);
    node = c.count ? choose(w, &c, m) : HERE;
    if (node == HERE)
        return false;
    nodes_send_to_group(w, m, node, group->name);
    return true;
}

bool nodes_redispatch(struct worker *w, struct message *m, struct filter_entry *e, uint64_t name)
{
    struct nodes               *n = w->broker->nodes;
    uint32_t                    count = 0, left_s;
    struct topic_member *const *members = e ? filter_entry_members(e, TOPIC_SLOT_GLOBAL, &count) : NULL;
    struct remote_group        *group = router_remote_group(members, count, name);
    struct remote_group_item   *g;
    struct candidates           c;

    if (!group || !atomic_load_explicit(&n->serving, memory_order_acquire) || !message_remaining(m, w->now_ms, &left_s))
        return false;
    g = CONTAINER_OF(group, struct remote_group_item, group);
    find_candidates(n, g, NULL, &c);
    if (c.count > 0)
        nodes_resend_to_group(w, m, choose(w, &c, m), name);
    return c.count > 0;
}
