/* routes.c - the snapshot of all outbound rules. */
#include "bridge/federation/routing/routes.h"

#include <stdlib.h>

#include "bridge/federation/lanes/priorities.h"
#include "broker/lib/base/arena.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/qsbr.h"
#include "broker/lib/mqtt/topic.h"

enum { DEPTH_MAX = 16 };    /* levels of a prefix */

struct entry {
    uint64_t         prefix;      /* hash of the leading literal levels */
    unsigned         order;       /* among the peer's rules */
    struct view      filter;
    bool             on_demand;
    struct view      interest;
    struct view      inbound;     /* the rules of the opposite direction */
    struct view      earlier;     /* the layout in force, if it is not that of the rules */
    struct fed_route route;
};

struct snapshot {
    struct qsbr_item item;
    struct arena     arena;
    uint32_t         depths;      /* a bit for each length that a prefix has */
    struct entry    *entries;     /* by prefix */
    size_t           count;
};

static FED_PER_PROCESS _Atomic(struct snapshot *) current;

static FED_PER_WORKER struct {
    const struct entry **matches;    /* the first matching rule of each peer */
    struct fed_route    *routes;
    size_t               count, room;
} found;

static uint64_t extend_prefix(uint64_t prefix, struct view level)
{
    return hash_mix(prefix ^ hash_view(level), 0x9e3779b97f4a7c15u);
}

/* ---- building ---- */

static void add_entry(struct snapshot *s, struct entry e)
{
    struct view rest = e.filter, level;
    unsigned    depth = 0;

    for (; depth < DEPTH_MAX && topic_next_level(&rest, &level) && !topic_has_wildcard(level); depth++)
        e.prefix = extend_prefix(e.prefix, level);
    s->depths |= 1u << depth;
    if ((s->count & (s->count - 1)) == 0)
        s->entries = mem_realloc(s->entries, max_size(2 * s->count, 1) * sizeof(e));
    s->entries[s->count++] = e;
}

static void add_peer(struct snapshot *s, struct fed_peer *p)
{
    struct cursor   rules = cursor_of(arena_copy(&s->arena, buffer_view(&p->contract.outbound)));
    struct view     interest = arena_copy(&s->arena, buffer_view(&p->contract.interest));
    struct view     inbound = arena_copy(&s->arena, buffer_view(&p->contract.inbound));
    struct view     earlier = VIEW_NONE;
    struct fed_rule rule;
    uint64_t        layout;

    fed_priorities_update(p);
    layout = lane_layout_id(buffer_view(&p->priorities.expected));
    if (!view_eq(buffer_view(&p->priorities.expected), buffer_view(&p->priorities.wanted)))
        earlier = arena_copy(&s->arena, buffer_view(&p->priorities.expected));
    for (unsigned order = 0; fed_rule_next(&rules, &rule); order++)
        add_entry(s, (struct entry){ .order = order,
                                     .filter = rule.filter,
                                     .on_demand = rule.on_demand,
                                     .interest = interest,
                                     .inbound = inbound,
                                     .earlier = earlier,
                                     .route = { p, p->contract.broker_id, rule.lane, layout } });
}

static int compare_prefixes(const void *a, const void *b)
{
    const struct entry *x = a, *y = b;

    return (x->prefix > y->prefix) - (x->prefix < y->prefix);
}

static void free_snapshot(struct qsbr_item *item)
{
    struct snapshot *s = CONTAINER_OF(item, struct snapshot, item);

    arena_fini(&s->arena);
    free(s->entries);
    free(s);
}

void fed_routes_rebuild(void)
{
    struct snapshot *s = mem_zalloc(sizeof(*s));

    arena_init(&s->arena);
    FED_EACH_PEER(p)
    {
        add_peer(s, p);
    }
    if (s->count > 0)
        qsort(s->entries, s->count, sizeof(*s->entries), compare_prefixes);
    s = atomic_exchange(&current, s);
    if (s)
        qsbr_defer(&s->item, free_snapshot);
}

void fed_routes_free(void)
{
    struct snapshot *s = atomic_exchange(&current, NULL);

    if (s)
        free_snapshot(&s->item);
    FED_EACH_PEER(p)
    {
        buffer_fini(&p->priorities.wanted);
        buffer_fini(&p->priorities.expected);
    }
}

/* ---- lookup ---- */

static void add_match(const struct entry *e)
{
    for (size_t i = 0; i < found.count; i++) {
        if (found.matches[i]->route.peer != e->route.peer)
            continue;
        if (e->order < found.matches[i]->order)
            found.matches[i] = e;
        return;
    }
    if (found.count == found.room) {
        found.room = max_size(2 * found.room, 4);
        found.matches = mem_realloc(found.matches, found.room * sizeof(const struct entry *));
        found.routes = mem_realloc(found.routes, found.room * sizeof(*found.routes));
    }
    found.matches[found.count++] = e;
}

static void match_prefix(const struct snapshot *s, uint64_t prefix, struct view topic)
{
    size_t low = 0, high = s->count;

    while (low < high) {
        size_t middle = (low + high) / 2;

        if (s->entries[middle].prefix < prefix)
            low = middle + 1;
        else
            high = middle;
    }
    for (; low < s->count && s->entries[low].prefix == prefix; low++) {
        if (topic_matches(s->entries[low].filter, topic))
            add_match(&s->entries[low]);
    }
}

static struct fed_route route_of(const struct entry *e, struct view topic)
{
    struct fed_route route = e->route;

    if (UNLIKELY(e->earlier.len > 0))
        route.lane = lane_layout_find(e->earlier, topic, route.lane);
    return route;
}

struct fed_route_list fed_routes_find(struct view topic)
{
    const struct snapshot *s = atomic_load_explicit(&current, memory_order_acquire);
    struct view            rest = topic, level;
    uint64_t               prefix = 0;
    size_t                 count = 0;

    found.count = 0;
    for (uint32_t depths = s->depths;; prefix = extend_prefix(prefix, level)) {
        if (depths & 1)
            match_prefix(s, prefix, topic);
        depths >>= 1;
        if (depths == 0 || !topic_next_level(&rest, &level))
            break;
    }
    for (size_t i = 0; i < found.count; i++) {
        const struct entry *e = found.matches[i];

        if (fed_rules_match(buffer_view(&fed_policy(e->route.peer)->may_receive), topic) &&
            (!e->on_demand || fed_rules_match(e->interest, topic)))
            found.routes[count++] = route_of(e, topic);
    }
    return (struct fed_route_list){ found.routes, count };
}

bool fed_route_to(const struct fed_peer *p, struct view topic, struct fed_route *out)
{
    struct fed_route_list list = fed_routes_find(topic);

    for (size_t i = 0; i < list.count; i++) {
        if (list.routes[i].peer == p) {
            *out = list.routes[i];
            return true;
        }
    }
    return false;
}

bool fed_routes_are_two_way(struct view topic)
{
    (void)fed_routes_find(topic);
    for (size_t i = 0; i < found.count; i++) {
        if (fed_rules_match(found.matches[i]->inbound, topic))
            return true;
    }
    return false;
}

void fed_routes_worker_stopped(void)
{
    free(found.matches);
    free(found.routes);
    found.matches = NULL;
    found.routes = NULL;
    found.room = 0;
}
