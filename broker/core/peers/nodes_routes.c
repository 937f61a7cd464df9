/* nodes_routes.c - who wants what: this node's side, and what the others said. */
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/interest/log_interest.h"
#include "broker/core/peers/nodes_parts.h"
#include "broker/core/peers/retained_fence.h"
#include "broker/core/routing/filter_entry.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"

/*
 * LINK_ROUTES: records, little-endian
 *   RESET                     forget what I said
 *   DEPTHS depths8            some keys have these depths
 *   ADD key4    DEL key4
 *   MEMBERS name8 len2 filter members4 len2 group    a shared group has so many members here    NO_GROUP name8
 *   MEMBER name8 id8 client_hash8    behind MEMBERS: one of them; with a hash of 0, it has left
 *   SHAPE shape4              some keys have this shape
 *   FENCE, FENCE_ANSWER       retained_fence.c
 */
enum word { RESET = 1, DEPTHS, ADD, DEL, NO_GROUP = 6, MEMBERS, SHAPE, FENCE = ROUTE_FENCE, FENCE_ANSWER = ROUTE_FENCE_ANSWER, MEMBER };
enum { FRAME_BYTES = 1024 * 1024 };

struct own_group {
    struct table_item    item;
    struct shared_group *group;   /* its active members keep it alive */
    uint32_t             members;
};

/* ---- what this node wants; under the lock ---- */

static void put_group(struct buffer *b, const struct own_group *g)
{
    put_le(b, MEMBERS, 1);
    put_le(b, g->group->log_name, 8);
    put_le_view(b, g->group->filter, 2);
    put_le(b, g->members, 4);
    put_le_view(b, g->group->name, 2);
}

static void put_member(struct buffer *b, const struct shared_member *m, bool is_active)
{
    put_le(b, MEMBER, 1);
    put_le(b, m->group->log_name, 8);
    put_le(b, m->id, 8);
    put_le(b, is_active ? m->client_hash : 0, 8);
}

static void put_group_and_members(struct buffer *b, const struct table_item *item)
{
    const struct own_group *own = CONTAINER_OF(item, const struct own_group, item);
    struct shared_group    *g = own->group;

    put_group(b, own);
    (void)pthread_mutex_lock(&g->lock);
    for (uint32_t i = 0; i < g->count; i++)
        put_member(b, g->members[i], g->members[i]->options.state == SUBSCRIPTION_ACTIVE);
    (void)pthread_mutex_unlock(&g->lock);
}

static bool send_to(struct nodes *n, unsigned i, struct buffer *b)
{
    uint64_t site = atomic_load_explicit(&n->remotes[i].site, memory_order_relaxed);
    bool     sent = links_send(n->links, site, LANE_FORWARD, LINK_ROUTES, buffer_view(b));

    buffer_clear(b);
    return sent;
}

static bool send_groups(struct nodes *n, unsigned i, struct buffer *b)
{
    bool sent = true;

    for (size_t k = 0; k < n->own_groups.bucket_count; k++) {
        for (const struct table_item *it = n->own_groups.buckets[k]; it && sent; it = it->next) {
            put_group_and_members(b, it);
            if (buffer_len(b) >= FRAME_BYTES)
                sent = send_to(n, i, b);
        }
    }
    return sent;
}

static void put_shapes(const struct nodes *n, struct buffer *b, uint32_t from)
{
    for (uint32_t i = from; i < n->shapes.count; i++) {
        put_le(b, SHAPE, 1);
        put_le(b, n->shapes.shapes[i], 4);
    }
}

static bool send_everything(struct nodes *n, unsigned i)
{
    struct buffer b;
    bool          sent = true;

    buffer_init(&b);
    put_le(&b, RESET, 1);
    put_le(&b, DEPTHS, 1);
    put_le(&b, n->depths, 8);
    put_shapes(n, &b, 0);
    for (uint32_t k = 0; k < n->counts.capacity && sent; k++) {
        if (n->counts.slots[k].count == 0)
            continue;
        put_le(&b, ADD, 1);
        put_le(&b, n->counts.slots[k].key, 4);
        if (buffer_len(&b) >= FRAME_BYTES)
            sent = send_to(n, i, &b);
    }
    sent = sent && send_groups(n, i, &b) && send_to(n, i, &b);
    buffer_fini(&b);
    return sent;
}

static void note_change(struct nodes *n)
{
    atomic_store_explicit(&n->changed, true, memory_order_release);
}

static bool change_count(struct key_counts *counts, uint32_t key, int by)
{
    return by > 0 ? key_counts_add(counts, key) : key_counts_remove(counts, key);
}

static void announce_key(struct nodes *n, uint32_t key, int by)
{
    if (!change_count(&n->counts, key, by))
        return;
    put_le(&n->changes, by > 0 ? ADD : DEL, 1);
    put_le(&n->changes, key, 4);
    note_change(n);
}

static void announce_depth(struct nodes *n, unsigned depth)
{
    uint64_t bit = UINT64_C(1) << depth;

    if (n->depths & bit)
        return;
    n->depths |= bit;
    put_le(&n->changes, DEPTHS, 1);
    put_le(&n->changes, bit, 8);
}

/* False: there is no room for it, and never will be. */
static bool announce_shape(struct nodes *n, uint32_t shape)
{
    uint32_t before = n->shapes.count;
    bool     has_room = shape_list_add(&n->shapes, shape);

    put_shapes(n, &n->changes, before);
    return has_room;
}

void nodes_subscribed(struct worker *w, struct view filter, bool durable, int by)
{
    struct nodes *n = w->broker->nodes;
    unsigned      depth;
    uint32_t      key = route_key_of(filter, durable, &depth);
    uint32_t      shape = depth == KEY_EXACT ? 0 : route_shape_of(filter);
    uint32_t      shaped_key = shape ? route_shaped_key_of(filter, shape, durable) : 0;

    (void)pthread_mutex_lock(&n->lock);
    if (shape && announce_shape(n, shape)) {
        announce_key(n, shaped_key, by);
    } else {
        announce_depth(n, depth);
        announce_key(n, key, by);
    }
    (void)pthread_mutex_unlock(&n->lock);
}

static bool is_own_group(const struct table_item *item, const void *name)
{
    return CONTAINER_OF(item, const struct own_group, item)->group->log_name == *(const uint64_t *)name;
}

static struct own_group *own_group_of(struct nodes *n, struct shared_group *from)
{
    struct table_item *found = table_find(&n->own_groups, from->log_name, is_own_group, &from->log_name);
    struct own_group  *g = found ? CONTAINER_OF(found, struct own_group, item) : NULL;

    if (g)
        return g;
    g = mem_zalloc(sizeof(*g));
    g->group = from;
    table_add(&n->own_groups, &g->item, from->log_name);
    return g;
}

void nodes_member_changed(struct worker *w, const struct shared_member *member, bool is_active)
{
    struct nodes     *n = w->broker->nodes;
    uint32_t          members = shared_count(member->group);
    struct own_group *g;

    (void)pthread_mutex_lock(&n->lock);
    g = own_group_of(n, member->group);
    if (members == 0) {
        put_le(&n->changes, NO_GROUP, 1);
        put_le(&n->changes, member->group->log_name, 8);
        table_remove(&n->own_groups, &g->item);
        free(g);
    } else {
        g->members = members;
        put_group(&n->changes, g);
        put_member(&n->changes, member, is_active);
    }
    note_change(n);
    (void)pthread_mutex_unlock(&n->lock);
}

/* In the order of the changes, whoever calls. */
void routes_flush(struct nodes *n)
{
    uint64_t up = atomic_load_explicit(&n->up, memory_order_acquire);

    if (!atomic_load_explicit(&n->changed, memory_order_acquire))
        return;
    (void)pthread_mutex_lock(&n->lock);
    atomic_store_explicit(&n->changed, false, memory_order_relaxed);
    for (uint64_t left = up; left; left &= left - 1) {
        unsigned i = (unsigned)__builtin_ctzll(left);
        uint64_t bit = UINT64_C(1) << i;
        uint64_t site = atomic_load_explicit(&n->remotes[i].site, memory_order_relaxed);
        bool     sent = buffer_len(&n->changes) <= LINK_MESSAGE_MAX && !(n->stale & bit) &&
                    links_send(n->links, site, LANE_FORWARD, LINK_ROUTES, buffer_view(&n->changes));

        if (sent || send_everything(n, i))
            n->stale &= ~bit;
        else
            n->stale |= bit;
    }
    if (n->stale & up)
        note_change(n);    /* again in the next turn */
    buffer_clear(&n->changes);
    buffer_release_if_empty(&n->changes);
    (void)pthread_mutex_unlock(&n->lock);
}

void routes_send_after_changes(struct nodes *n, unsigned i, struct view record)
{
    routes_flush(n);
    (void)pthread_mutex_lock(&n->lock); /* another worker may be flushing */
    if (!(n->stale >> i & 1))
        (void)links_send(n->links, atomic_load(&n->remotes[i].site), LANE_FORWARD, LINK_ROUTES, record);
    (void)pthread_mutex_unlock(&n->lock);
}

/* ---- what the others want; on the thread "links" ---- */

/* A place for good; NODES_MAX: there is none left. */
static unsigned place_of(struct nodes *n, uint64_t site)
{
    for (unsigned i = 0; i < NODES_MAX; i++) {
        uint64_t there = atomic_load_explicit(&n->remotes[i].site, memory_order_relaxed);

        if (there == site)
            return i;
        if (there == 0) {
            atomic_store_explicit(&n->remotes[i].site, site, memory_order_release);
            return i;
        }
    }
    return NODES_MAX;
}

static bool is_group(const struct table_item *item, const void *name)
{
    return CONTAINER_OF(item, const struct remote_group_item, item)->group.name == *(const uint64_t *)name;
}

static struct remote_group_item *group_of(struct nodes *n, uint64_t name)
{
    struct table_item *found = table_find(&n->groups, name, is_group, &name);

    return found ? CONTAINER_OF(found, struct remote_group_item, item) : NULL;
}

static struct remote_group_item *group_new(uint64_t name)
{
    struct remote_group_item *g = mem_zalloc(sizeof(*g));

    (void)pthread_mutex_init(&g->lock, NULL);
    g->group.name = name;
    g->group.member.spare[0] = GLOBAL_REMOTE_GROUP;
    return g;
}

/* `group`: its name in filters, or none. `members` 0: not said. */
static void add_group(struct nodes *n, unsigned i, uint64_t name, struct view filter, struct view group,
                      uint32_t members)
{
    struct remote_group_item *g = group_of(n, name);
    bool                      is_new = !g;

    if (is_new)
        g = group_new(name);
    atomic_store_explicit(&g->members[i], members, memory_order_relaxed);
    atomic_fetch_or_explicit(&g->group.nodes, UINT64_C(1) << i, memory_order_relaxed);
    if (group.p && !atomic_load_explicit(&g->name, memory_order_relaxed))
        atomic_store_explicit(&g->name, mem_strndup(group), memory_order_release);
    if (!is_new)
        return;
    table_add(&n->groups, &g->item, name);
    (void)topic_index_add(n->broker->index, filter, TOPIC_SLOT_GLOBAL, &g->group.member);
}

static void group_free(struct qsbr_item *item)
{
    struct remote_group_item *g = CONTAINER_OF(item, struct remote_group_item, retired);

    assert(g->named.count == 0);
    (void)pthread_mutex_destroy(&g->lock);
    free((char *)(uintptr_t)atomic_load_explicit(&g->name, memory_order_relaxed));
    free(g);
}

static void drop_members(struct remote_group_item *g, uint64_t bit)
{
    (void)pthread_mutex_lock(&g->lock);
    for (size_t i = 0; i < g->named.bucket_count; i++) {
        for (struct table_item *it = g->named.buckets[i], *next; it; it = next) {
            struct remote_member *m = CONTAINER_OF(it, struct remote_member, item);

            next = it->next;
            if (bit >> m->node & 1) {
                table_remove(&g->named, it);
                free(m);
            }
        }
    }
    (void)pthread_mutex_unlock(&g->lock);
}

static void drop_group(struct nodes *n, uint64_t bit, struct remote_group_item *g)
{
    drop_members(g, bit);
    if (atomic_fetch_and_explicit(&g->group.nodes, ~bit, memory_order_relaxed) != bit)
        return;
    table_remove(&n->groups, &g->item);
    (void)topic_index_remove(n->broker->index, &g->group.member);
    qsbr_defer(&g->retired, group_free);
}

static void drop_groups(struct nodes *n, uint64_t bit)
{
    for (size_t i = 0; i < n->groups.bucket_count; i++) {
        for (struct table_item *it = n->groups.buckets[i], *next; it; it = next) {
            struct remote_group_item *g = CONTAINER_OF(it, struct remote_group_item, item);

            next = it->next;
            if (atomic_load_explicit(&g->group.nodes, memory_order_relaxed) & bit)
                drop_group(n, bit, g);
        }
    }
}

static void forget(struct nodes *n, unsigned i)
{
    key_set_clear(&n->remotes[i].keys);
    drop_groups(n, UINT64_C(1) << i);
}

static void read_group(struct nodes *n, unsigned i, struct cursor *c)
{
    uint64_t    name = read_le(c, 8);
    struct view filter = read_le_view(c, 2);
    uint32_t    members = (uint32_t)read_le(c, 4);
    struct view group = read_le_view(c, 2);

    if (!cursor_failed(c) && filter.len > 0)
        add_group(n, i, name, filter, group, members);
}

static bool is_member(const struct table_item *item, const void *key)
{
    const struct remote_member *m = CONTAINER_OF(item, const struct remote_member, item), *sought = key;

    return m->id == sought->id && m->node == sought->node;
}

/* A record may repeat what the full list has said already. */
static void read_member(struct nodes *n, unsigned i, struct cursor *c)
{
    struct remote_group_item *g = group_of(n, read_le(c, 8));
    struct remote_member      told = { .id = read_le(c, 8), .node = i };
    struct table_item        *known;

    told.client_hash = read_le(c, 8);
    if (cursor_failed(c) || !g || !(atomic_load_explicit(&g->group.nodes, memory_order_relaxed) >> i & 1))
        return;
    (void)pthread_mutex_lock(&g->lock);
    known = table_find(&g->named, told.id, is_member, &told);
    if (known && told.client_hash == 0) {
        table_remove(&g->named, known);
        free(CONTAINER_OF(known, struct remote_member, item));
    } else if (!known && told.client_hash != 0) {
        struct remote_member *m = mem_alloc(sizeof(*m));

        *m = told;
        table_add(&g->named, &m->item, m->id);
    }
    (void)pthread_mutex_unlock(&g->lock);
}

/* *groups_only stays true when no topic is wanted elsewhere than before. */
static bool read_word(struct nodes *n, unsigned i, struct cursor *c, bool *groups_only)
{
    struct key_set           *keys = &n->remotes[i].keys;
    struct remote_group_item *g;
    enum word                 word = (enum word)read_le(c, 1);

    *groups_only &= word == MEMBERS || word == MEMBER || word == NO_GROUP || word == FENCE || word == FENCE_ANSWER;
    switch (word) {
    case RESET:  forget(n, i); return true;
    case DEPTHS: key_set_look_at(keys, read_le(c, 8)); return true;
    case ADD:    key_set_add(keys, (uint32_t)read_le(c, 4)); return true;
    case DEL:    key_set_remove(keys, (uint32_t)read_le(c, 4)); return true;
    case SHAPE:  return shape_list_add(&keys->shapes, (uint32_t)read_le(c, 4));
    case FENCE: retained_fence_read_question(n, i, c); return true;
    case FENCE_ANSWER: retained_fence_read_answer(i, c); return true;
    case MEMBERS: read_group(n, i, c); return true;
    case MEMBER: read_member(n, i, c); return true;
    case NO_GROUP:
        g = group_of(n, read_le(c, 8));
        if (g)
            drop_group(n, UINT64_C(1) << i, g);
        return true;
    }
    return false;
}

static void on_routes(void *context, uint64_t from, struct view message)
{
    struct nodes *n = context;
    unsigned      i = place_of(n, from);
    struct cursor c = cursor_of(message);
    bool          good = i < NODES_MAX;
    bool          groups_only = true;

    while (good && cursor_left(&c) > 0)
        good = read_word(n, i, &c, &groups_only) && !cursor_failed(&c);
    if (!good)
        log_limited(LOG_ERROR, NULL, "cluster_routes_malformed from=%016llx", (unsigned long long)from);
    if (!groups_only)
        atomic_fetch_add_explicit(&n->version, 2, memory_order_seq_cst);    /* never 0 */
}

static void on_peer(void *context, const struct link_peer *peer, bool up)
{
    struct nodes *n = context;
    unsigned      i = place_of(n, peer->site);

    if (i == NODES_MAX) {
        log_error(NULL, "cluster_too_many_nodes limit=%u", NODES_MAX);
        return;
    }
    atomic_store_explicit(&n->remotes[i].connection, up ? peer->connection : 0, memory_order_release);
    if (!up) {
        atomic_fetch_and_explicit(&n->up, ~(UINT64_C(1) << i), memory_order_release);
        forget(n, i);
    } else {
        (void)pthread_mutex_lock(&n->lock);
        if (!send_everything(n, i))
            n->stale |= UINT64_C(1) << i;
        atomic_fetch_or_explicit(&n->up, UINT64_C(1) << i, memory_order_release);
        (void)pthread_mutex_unlock(&n->lock);
    }
    atomic_fetch_add_explicit(&n->version, 2, memory_order_release);
}

/* ---- asking ---- */

/* A message of QoS 1 or 2 bypasses the log if all its durable subscriptions have QoS 0, and QoS 0 is not being stored. */
static bool is_qos0_for_durable(const struct message *m)
{
    return m->qos == 0 || m->absent_are_counted;
}

static uint64_t look_up(const struct nodes *n, const struct message *m, uint64_t up)
{
    struct topic_keys keys;
    uint64_t          wanting = 0;

    keys.topic = message_topic(m);
    keys.qos0 = is_qos0_for_durable(m);
    keys.known = 0;
    keys.levels.count = 0;
    for (uint64_t left = up; left; left &= left - 1)
        key_set_fetch(&n->remotes[__builtin_ctzll(left)].keys, &keys);
    for (uint64_t left = up; left; left &= left - 1) {
        unsigned i = (unsigned)__builtin_ctzll(left);

        if (key_set_wants(&n->remotes[i].keys, &keys))
            wanting |= UINT64_C(1) << i;
    }
    return wanting;
}

uint64_t routes_wanting(struct nodes *n, struct nodes_worker *own, const struct message *m)
{
    uint64_t             up = atomic_load_explicit(&n->up, memory_order_acquire);
    uint32_t             version = atomic_load_explicit(&n->version, memory_order_seq_cst); /* retained_fence.c */
    struct cached_route *c = &own->cache[m->topic_hash & (CACHED_ROUTES - 1)];
    bool                 qos0 = is_qos0_for_durable(m);

    if (up == 0)
        return 0;
    if (c->topic_hash != m->topic_hash || c->version != version || c->qos0 != qos0)
        *c = (struct cached_route){ m->topic_hash, look_up(n, m, up), version, qos0 };
    return c->nodes;
}

bool nodes_have_durable_subscriber(struct nodes *n, struct view topic)
{
    struct topic_keys keys = { .topic = topic };

    for (uint64_t left = atomic_load_explicit(&n->up, memory_order_acquire); left; left &= left - 1) {
        if (key_set_has_durable(&n->remotes[__builtin_ctzll(left)].keys, &keys))
            return true;
    }
    return false;
}

/* ---- life ---- */

void routes_init(struct nodes *n)
{
    atomic_init(&n->version, 1);
    buffer_init(&n->changes);
    (void)pthread_mutex_init(&n->lock, NULL);
    links_on(n->links, LINK_ROUTES, on_routes, n);
    links_watch(n->links, on_peer, n);
}

static void free_own_group(struct table_item *item)
{
    free(CONTAINER_OF(item, struct own_group, item));
}

void routes_fini(struct nodes *n)
{
    table_drain(&n->own_groups, free_own_group);
    for (unsigned i = 0; i < NODES_MAX; i++)
        key_set_clear(&n->remotes[i].keys);
    key_counts_free(&n->counts);
    buffer_fini(&n->changes);
    (void)pthread_mutex_destroy(&n->lock);
}
