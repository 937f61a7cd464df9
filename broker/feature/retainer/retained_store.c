/*
 * retained_store.c - a tree of levels without strings.
 *
 * Topics are spread over shards by their first two levels; each shard has a
 * lock and a tree. A node has no name: the hash of its path finds it among
 * all nodes of the shard, and the topic in a message proves what it is.
 *
 *      0       8          16       20            24     28    32
 *      | path  | message  | parent | first child | next | prev |      siblings are a list
 *
 * A topic that is alone below some node has no nodes for its further levels:
 * its message waits on the first of them (first child is WAITS), and moves a
 * level down when another topic comes by.
 *
 *      plant/a/temp    plant -> a: plant/a/temp waits
 *    + plant/a/rpm     plant -> a -> temp, rpm
 *    + plant/b/x/y     plant -> a -> temp, rpm
 *                            -> b: plant/b/x/y waits
 *
 * Where nodes live is retained_nodes.h's business.
 *
 * Two levels with one hash under one parent share a node, if at most one of
 * the topics that end there has a message, else there are two nodes of that
 * path. So a search for a topic looks at all nodes of its path and compares;
 * a walk by filter follows them all and checks each message against the filter.
 *
 * Iterators   stand on the next node to be looked at, and need no more than
 *             that: the way back is in the nodes. Between calls an iterator is
 *             on its shard's list and its node is marked `pinned`; when the
 *             node goes, it moves on to the next one.
 */
#include "broker/feature/retainer/retained_store.h"

#include <stdlib.h>

#include "broker/feature/retainer/retained_nodes.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/lib/mqtt/topic_path.h"

#define SHARDS 64u

struct retained_store {
    atomic_size_t         count;
    atomic_size_t         bytes;
    struct retained_shard shards[SHARDS];
};

struct retained_iter {
    struct retained_store *store;
    struct node            link;        /* in shard.paused, while on a node */
    uint32_t               at;          /* node to be looked at, or NONE; guarded by the shard's lock */
    uint32_t               depth;       /* its levels */
    unsigned               shard;
    unsigned               last_shard;
    bool                   begun;       /* this shard */
    bool                   everything;  /* also '$' */
    uint32_t               levels;      /* of the filter, without '#' */
    bool                   multi;       /* '#' follows */
    struct view            filter;      /* in data behind the levels */
    uint64_t               level[];     /* hashes, PATH_PLUS for '+' */
};

/* ---- iterators, under the lock of the shard they are in ---- */

/* Is any child of a node at this depth one to be looked at? Else only that with the hash. */
static bool iter_takes_all(const struct retained_iter *it, uint32_t depth)
{
    return depth >= it->levels || it->level[depth] == PATH_PLUS;
}

static uint32_t child_by_path(const struct retained_shard *sh, struct probe *p, uint32_t parent)
{
    uint32_t id;

    while ((id = probe_next(p)) != NONE && parent_of(node_at(sh, id)) != parent) {}
    return id;
}

/* The first child to be looked at of a node, NONE being the root. */
static uint32_t iter_first_child(const struct retained_iter *it, const struct retained_shard *sh, uint32_t id,
                                 uint32_t depth)
{
    uint64_t     path = id == NONE ? PATH_ROOT : node_at(sh, id)->path;
    struct probe p;

    if (depth >= it->levels && !it->multi)
        return NONE;
    if (iter_takes_all(it, depth))
        return id == NONE ? sh->first : child_of(node_at(sh, id));
    p = probe_path(sh, path_step(path, it->level[depth]));
    return child_by_path(sh, &p, id);
}

static uint32_t iter_next_sibling(const struct retained_iter *it, const struct retained_shard *sh, uint32_t id,
                                  uint32_t depth)
{
    const struct retained_node *n = node_at(sh, id);
    struct probe                p;

    if (iter_takes_all(it, depth - 1))
        return n->next;
    p = probe_path(sh, n->path);
    while (probe_next(&p) != id) {}
    return child_by_path(sh, &p, parent_of(n));
}

/* To the next node that is not below the one it stands on. */
static void iter_pass(struct retained_iter *it, const struct retained_shard *sh)
{
    while (it->at != NONE) {
        uint32_t sibling = iter_next_sibling(it, sh, it->at, it->depth);

        if (sibling != NONE) {
            it->at = sibling;
            return;
        }
        it->at = parent_of(node_at(sh, it->at));
        it->depth--;
    }
}

static void iter_advance(struct retained_iter *it, const struct retained_shard *sh)
{
    uint32_t child = iter_first_child(it, sh, it->at, it->depth);

    if (child == NONE) {
        iter_pass(it, sh);
        return;
    }
    it->at = child;
    it->depth++;
}

/* A reference to the message of the node it stands on, or NULL. */
static struct message *iter_message(const struct retained_iter *it, const struct retained_shard *sh)
{
    const struct retained_node *n = node_at(sh, it->at);
    struct message             *m = n->message;

    if (!m || (it->depth < it->levels && n->first_child != WAITS))
        return NULL;
    if (!it->everything && !topic_matches(it->filter, message_topic(m)))
        return NULL;
    return message_ref(m);
}

static void iter_pause(struct retained_iter *it, struct retained_shard *sh)
{
    node_at(sh, it->at)->parent |= PINNED;
    list_push_back(&sh->paused, &it->link);
}

/* The node goes: who stands on it goes on to the next. */
static void iters_leave(struct retained_shard *sh, uint32_t id)
{
    LIST_FOREACH(n, &sh->paused) {
        struct retained_iter *it = NODE_OWNER(n, struct retained_iter, link);

        if (it->at != id)
            continue;
        iter_pass(it, sh);
        list_remove(&it->link);
        if (it->at != NONE)
            iter_pause(it, sh);
    }
}

/* ---- topics, under the lock ---- */

static struct retained_shard *shard_of(struct retained_store *rs, struct view topic)
{
    return &rs->shards[(hash_view(path_head(topic)) & TOPIC_HASH_BITS) % SHARDS];
}

/* How far there are nodes on the way to a topic: where make_topic() goes on. */
struct way {
    struct path_cursor at;
    uint32_t           depth;
    uint32_t           node;     /* the last of them, on which no message waits; NONE: the root */
};

static void way_step(const struct retained_shard *sh, struct way *way, uint32_t id, const struct path_cursor *c)
{
    if (id != NONE && c->p && node_at(sh, id)->first_child != WAITS)
        *way = (struct way){ *c, way->depth + 1, id };
}

/* Whatever ancestors it has: its path is one of those the topic runs through. */
static uint32_t find_topic(const struct retained_shard *sh, struct view topic, struct way *way)
{
    struct path_cursor c = path_begin(topic);
    bool               any = sh->slabs != NULL;

    *way = (struct way){ c, 0, NONE };
    for (uint32_t depth = 0; any && path_next(&c); depth++) {
        struct probe p = probe_path(sh, c.path);
        uint32_t     id, child = NONE;

        any = false;
        while ((id = probe_next(&p)) != NONE) {
            const struct retained_node *n = node_at(sh, id);

            any = true;
            if ((!c.p || n->first_child == WAITS) && n->message && view_eq(message_topic(n->message), topic))
                return id;
            if (child == NONE && parent_of(n) == way->node)
                child = id;
        }
        if (way->depth == depth)
            way_step(sh, way, child, &c);
    }
    return NONE;
}

/* A waiting message on its way down: the levels of its topic as far as its node. */
struct descent {
    struct message    *message;
    struct path_cursor at;
};

/* The message that waits on this node, at this depth, gets a node of its own, one level down. Going down many
 * levels in turn, d spares walking its topic from the beginning each time. */
static void push_down(struct retained_shard *sh, uint32_t id, uint32_t depth, struct descent *d)
{
    struct message *m = node_at(sh, id)->message;
    uint32_t        child;

    if (d->message != m) {
        *d = (struct descent){ m, path_begin(message_topic(m)) };
        for (uint32_t i = 0; i < depth; i++)
            (void)path_next(&d->at);
    }
    (void)path_next(&d->at);
    node_at(sh, id)->message = NULL;
    node_at(sh, id)->first_child = NONE;
    child = retained_node_new(sh, d->at.path, id);
    node_at(sh, child)->message = m;
    if (d->at.p)
        node_at(sh, child)->first_child = WAITS;
}

/* A node for the message of a topic that has none: find_topic() went this way. */
static uint32_t make_topic(struct retained_shard *sh, const struct way *way)
{
    struct path_cursor c = way->at;
    struct descent     descent = { .message = NULL };
    uint32_t           parent = way->node;

    retained_nodes_begin(sh);
    for (uint32_t depth = way->depth + 1; path_next(&c); depth++) {
        struct probe p = probe_path(sh, c.path);
        uint32_t     id = child_by_path(sh, &p, parent);

        if (id != NONE && node_at(sh, id)->first_child == WAITS)
            push_down(sh, id, depth, &descent);
        else
            while (id != NONE && !c.p && node_at(sh, id)->message)    /* of a topic with the same hash */
                id = child_by_path(sh, &p, parent);
        if (id == NONE) {
            id = retained_node_new(sh, c.path, parent);
            if (c.p)
                node_at(sh, id)->first_child = WAITS;
            return id;
        }
        parent = id;
    }
    return parent;
}

/* Takes the message out, and the nodes that led to nothing else. */
static struct message *take_message(struct retained_shard *sh, uint32_t id)
{
    struct message *m = node_at(sh, id)->message;

    node_at(sh, id)->message = NULL;
    while (id != NONE) {
        struct retained_node *n = node_at(sh, id);
        uint32_t              parent = parent_of(n);

        if (n->message || child_of(n) != NONE)
            break;
        if (n->parent & PINNED)
            iters_leave(sh, id);
        retained_node_free(sh, id);
        id = parent;
    }
    return m;
}

/* ---- public ---- */

struct retained_store *retained_store_new(void)
{
    struct retained_store *rs = mem_zalloc(sizeof(*rs));
    pthread_mutexattr_t    spins;

    /* Topics of one site are of one shard: two workers often meet there, each for a third of a microsecond. */
    (void)pthread_mutexattr_init(&spins);
    (void)pthread_mutexattr_settype(&spins, PTHREAD_MUTEX_ADAPTIVE_NP);
    for (unsigned i = 0; i < SHARDS; i++) {
        (void)pthread_mutex_init(&rs->shards[i].lock, &spins);
        rs->shards[i].first = NONE;
        list_init(&rs->shards[i].paused);
    }
    (void)pthread_mutexattr_destroy(&spins);
    return rs;
}

void retained_store_free(struct retained_store *rs)
{
    if (!rs)
        return;
    for (unsigned i = 0; i < SHARDS; i++) {
        struct retained_shard *sh = &rs->shards[i];

        assert(list_empty(&sh->paused));
        retained_nodes_free(sh);
        (void)pthread_mutex_destroy(&sh->lock);
    }
    free(rs);
}

static void account(struct retained_store *rs, const struct message *in, const struct message *out)
{
    size_t bytes = (in ? message_size(in) : 0) - (out ? message_size(out) : 0);    /* modulo 2^64 */

    atomic_fetch_add_explicit(&rs->bytes, bytes, memory_order_relaxed);
    if (!in != !out)
        atomic_fetch_add_explicit(&rs->count, in ? 1 : SIZE_MAX, memory_order_relaxed);
}

static bool put(struct retained_store *rs, struct message *m, bool replaces)
{
    struct view     topic = message_topic(m);
    struct retained_shard *sh = shard_of(rs, topic);
    struct message *old;
    struct way      way;
    uint32_t        id;

    (void)message_ref(m);
    (void)pthread_mutex_lock(&sh->lock);
    id = find_topic(sh, topic, &way);
    if (id == NONE)
        id = make_topic(sh, &way);
    old = node_at(sh, id)->message;
    if (!old || replaces) {
        node_at(sh, id)->message = m;
        account(rs, m, old);
    }
    (void)pthread_mutex_unlock(&sh->lock);

    message_unref(!old || replaces ? old : m);
    return !old;
}

bool retained_put(struct retained_store *rs, struct message *m)
{
    return put(rs, m, true);
}

bool retained_add(struct retained_store *rs, struct message *m)
{
    return put(rs, m, false);
}

/* only: NULL, or the message it has to be. */
static bool remove_topic(struct retained_store *rs, struct view topic, const struct message *only)
{
    struct retained_shard *sh = shard_of(rs, topic);
    struct message *m = NULL;
    uint32_t        id;

    (void)pthread_mutex_lock(&sh->lock);
    id = find_topic(sh, topic, &(struct way){ 0 });
    if (id != NONE && (!only || node_at(sh, id)->message == only)) {
        m = take_message(sh, id);
        account(rs, NULL, m);
    }
    (void)pthread_mutex_unlock(&sh->lock);

    message_unref(m);
    return m != NULL;
}

bool retained_remove(struct retained_store *rs, struct view topic)
{
    return remove_topic(rs, topic, NULL);
}

bool retained_remove_message(struct retained_store *rs, const struct message *m)
{
    return remove_topic(rs, message_topic(m), m);
}

void retained_replace_message(struct retained_store *rs, struct message *old, struct message *m)
{
    struct retained_shard *sh = shard_of(rs, message_topic(m));
    uint32_t               id;

    (void)pthread_mutex_lock(&sh->lock);
    id = find_topic(sh, message_topic(m), &(struct way){ 0 });
    if (id != NONE && node_at(sh, id)->message == old) {
        node_at(sh, id)->message = message_ref(m);
        account(rs, m, old);
        message_unref(old);
    }
    (void)pthread_mutex_unlock(&sh->lock);
}

struct message *retained_get(struct retained_store *rs, struct view topic)
{
    struct retained_shard *sh = shard_of(rs, topic);
    struct message *m = NULL;
    uint32_t        id;

    (void)pthread_mutex_lock(&sh->lock);
    id = find_topic(sh, topic, &(struct way){ 0 });
    if (id != NONE)
        m = message_ref(node_at(sh, id)->message);
    (void)pthread_mutex_unlock(&sh->lock);
    return m;
}

size_t retained_count(const struct retained_store *rs)
{
    return atomic_load_explicit(&rs->count, memory_order_relaxed);
}

size_t retained_bytes(const struct retained_store *rs)
{
    return atomic_load_explicit(&rs->bytes, memory_order_relaxed);
}

struct retained_iter *retained_iter_new(struct retained_store *rs, struct view filter)
{
    unsigned              levels = topic_levels(filter);
    struct retained_iter *it = mem_alloc(sizeof(*it) + levels * sizeof(it->level[0]) + filter.len);
    struct path_cursor    c = path_begin(filter);

    *it = (struct retained_iter){ .store = rs, .at = NONE, .last_shard = SHARDS - 1 };
    node_init(&it->link);
    if (filter.len == 0) {
        it->everything = it->multi = true;
        return it;
    }
    it->filter = (struct view){ memcpy(&it->level[levels], filter.p, filter.len), filter.len };
    while (path_next(&c)) {
        if (c.kind == '#')
            it->multi = true;
        else
            it->level[it->levels++] = c.kind == '+' ? PATH_PLUS : c.level;
    }
    if (!topic_has_wildcard(path_head(filter))) {
        it->shard = (unsigned)(shard_of(rs, filter) - rs->shards);
        it->last_shard = it->shard;
    }
    return it;
}

/* In one shard, until it ends (true) or nodes or room are used up; it then stays on the next node. */
static bool iter_run(struct retained_iter *it, unsigned *nodes, struct message **out, size_t room, size_t *found)
{
    struct retained_shard *sh = &it->store->shards[it->shard];
    bool          ended;

    (void)pthread_mutex_lock(&sh->lock);
    list_remove(&it->link);
    if (!it->begun && sh->slabs) {
        it->at = iter_first_child(it, sh, NONE, 0);
        it->depth = 1;
    }
    it->begun = true;
    for (; it->at != NONE && *nodes > 0 && *found < room; --*nodes) {
        struct message *m = iter_message(it, sh);

        if (m)
            out[(*found)++] = m;
        iter_advance(it, sh);
    }
    ended = it->at == NONE;
    if (!ended)
        iter_pause(it, sh);
    (void)pthread_mutex_unlock(&sh->lock);
    return ended;
}

size_t retained_iter_next(struct retained_iter *it, unsigned nodes, struct message **out, size_t room, bool *done)
{
    size_t found = 0;

    assert(nodes > 0 && room > 0);
    while (it->shard <= it->last_shard && nodes > 0 && found < room) {
        if (!iter_run(it, &nodes, out, room, &found))
            break;
        it->shard++;
        it->begun = false;
    }
    *done = it->shard > it->last_shard;
    return found;
}

void retained_iter_free(struct retained_iter *it)
{
    if (!it)
        return;
    if (it->shard < SHARDS) {
        struct retained_shard *sh = &it->store->shards[it->shard];

        (void)pthread_mutex_lock(&sh->lock);
        list_remove(&it->link);
        (void)pthread_mutex_unlock(&sh->lock);
    }
    free(it);
}

/* Of one slab; *at is shard, slab and place in it, as a node's id has them. */
static size_t slab_some(const struct slab *s, uint64_t *at, unsigned *nodes, uint64_t *skip, struct message **out,
                        size_t room)
{
    size_t found = 0;

    for (; (*at & PLACE_MASK) < s->begun && *nodes > 0 && (found < room || *skip > 0); ++*at, --*nodes) {
        struct message *m = s->nodes[*at & PLACE_MASK].message;

        if (m && *skip > 0)
            --*skip;
        else if (m)
            out[found++] = message_ref(m);
    }
    return found;
}

size_t retained_some(struct retained_store *rs, uint64_t *at, unsigned nodes, uint64_t *skip, struct message **out,
                     size_t room, bool *done)
{
    size_t found = 0;

    while (*at >> PLACE_BITS < (uint64_t)SHARDS * SLABS && nodes > 0 && (found < room || *skip > 0)) {
        struct retained_shard *sh = &rs->shards[(*at >> PLACE_BITS) / SLABS];
        uint64_t      slab = (*at >> PLACE_BITS) % SLABS;
        bool          ended = true;

        (void)pthread_mutex_lock(&sh->lock);
        if (sh->slabs) {
            found += slab_some(&sh->slabs[slab], at, &nodes, skip, out + found, room - found);
            ended = (*at & PLACE_MASK) >= sh->slabs[slab].begun;
        }
        (void)pthread_mutex_unlock(&sh->lock);
        if (ended)
            *at = ((*at >> PLACE_BITS) + 1) << PLACE_BITS;
    }
    *done = *at >> PLACE_BITS >= (uint64_t)SHARDS * SLABS;
    return found;
}
