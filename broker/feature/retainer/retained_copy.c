/*
 * retained_copy.c - retained messages that are kept in memory, for a node of a cluster that begins.
 *
 *   this node, empty ── asks one after the other ──► another node: walks through what it has
 *          ◄── each message; taken where there is none, and none was deleted meanwhile ──┘
 *
 * What is published meanwhile comes to all nodes anyway, so what is here is newer. All are asked: each may have begun
 * a moment ago itself.
 */
#include <pthread.h>
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/peers/nodes.h"
#include "broker/core/worker.h"
#include "broker/feature/retainer/retainer.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/table.h"
#include "broker/lib/mqtt/message.h"

enum {
    SETTLE_MS = 2000,    /* links come up one by one: who publishes should know this node before it asks */
    TOLD_AT_ONCE = 256,
};

/* ---- asking; on worker 0 ---- */

struct deleted_topic {
    struct table_item item;
    uint64_t          hash;
};

static struct {
    uint64_t        others_ms;    /* when another node was there first; 0: not yet */
    int             asked;        /* -1: nobody */
    size_t          taken;
    atomic_bool     done;
    pthread_mutex_t lock;
    struct table    deleted GUARDED_BY(lock);
} copy = { .asked = -1, .lock = PTHREAD_MUTEX_INITIALIZER };

static bool is_deleted(const struct table_item *item, const void *hash)
{
    return CONTAINER_OF(item, const struct deleted_topic, item)->hash == *(const uint64_t *)hash;
}

void retained_copy_deleted(struct view topic)
{
    uint64_t              hash = hash_view(topic);
    struct deleted_topic *d;

    if (LIKELY(atomic_load_explicit(&copy.done, memory_order_relaxed)))
        return;
    (void)pthread_mutex_lock(&copy.lock);
    if (!table_find(&copy.deleted, hash, is_deleted, &hash)) {
        d = mem_zalloc(sizeof(*d));
        d->hash = hash;
        table_add(&copy.deleted, &d->item, hash);
    }
    (void)pthread_mutex_unlock(&copy.lock);
}

static void free_deleted(struct table_item *item)
{
    free(CONTAINER_OF(item, struct deleted_topic, item));
}

static void finish(void)
{
    atomic_store_explicit(&copy.done, true, memory_order_relaxed);
    (void)pthread_mutex_lock(&copy.lock);
    table_drain(&copy.deleted, free_deleted);
    (void)pthread_mutex_unlock(&copy.lock);
}

static void ask_next(struct worker *w)
{
    copy.asked = nodes_next_up(w, copy.asked);
    if (copy.asked >= 0) {
        nodes_ask_retained(w, (unsigned)copy.asked);
        return;
    }
    finish();
    if (copy.taken)
        log_info(NULL, "retained_copied count=%zu", copy.taken);
}

static void on_told(struct worker *w, unsigned node, struct message *m)
{
    uint64_t hash = m ? hash_view(message_topic(m)) : 0;
    bool     is_new;

    if (atomic_load_explicit(&copy.done, memory_order_relaxed) || (int)node != copy.asked)
        return;
    if (!m) {
        ask_next(w);
        return;
    }
    (void)pthread_mutex_lock(&copy.lock);    /* a deletion is noted before it is made: one of us sees the other */
    is_new = !table_find(&copy.deleted, hash, is_deleted, &hash) && retained_add(retainer_store(), m);
    (void)pthread_mutex_unlock(&copy.lock);
    if (is_new)
        metric_inc(METRIC_RETAINED_COUNT);
    copy.taken += is_new;
}

/* ---- telling; on worker 0, too, as questions come from there ---- */

struct walk {
    struct node           link;    /* parked */
    struct retained_iter *it;
    unsigned              node;
};

/* Too much waits for other nodes: once a second they see whether there is room. */
static struct list parked;

static void walk_free(struct walk *walk)
{
    retained_iter_free(walk->it);
    free(walk);
}

static void tell_some(struct worker *w, void *arg)
{
    struct walk    *walk = arg;
    struct message *found[TOLD_AT_ONCE];
    bool            done = !nodes_is_up(w, walk->node) || w->stopping;
    size_t          count = 0;

    if (!done && nodes_are_behind(w)) {
        list_push_back(&parked, &walk->link);
        return;
    }
    if (!done)
        count = retained_iter_next(walk->it, TOLD_AT_ONCE, found, TOLD_AT_ONCE, &done);
    for (size_t i = 0; i < count; i++) {
        nodes_tell_retained(w, walk->node, found[i]);
        message_unref(found[i]);
    }
    if (!done) {
        worker_call(w, tell_some, walk);
        return;
    }
    if (nodes_is_up(w, walk->node))
        nodes_tell_retained(w, walk->node, NULL);
    walk_free(walk);
}

static void resume(struct worker *w)
{
    struct list walks;

    list_init(&walks);
    list_splice_back(&walks, &parked);
    while (!list_empty(&walks))
        tell_some(w, NODE_OWNER(list_pop_front(&walks), struct walk, link));
}

static void on_asked(struct worker *w, unsigned node)
{
    struct walk *walk = mem_alloc(sizeof(*walk));

    *walk = (struct walk){ .it = retained_iter_new(retainer_store(), VIEW("#")), .node = node };
    node_init(&walk->link);
    tell_some(w, walk);
}

/* ---- life ---- */

static void on_tick(struct worker *w)
{
    bool in_memory = w->conf->retainer.enable &&
                     (w->conf->retainer.backend.storage_type == CONF_RETAINER_RAM || !w->broker->durable);

    if (w->index == 0)
        resume(w);
    if (w->index != 0 || atomic_load_explicit(&copy.done, memory_order_relaxed))
        return;
    if (!w->broker->nodes || !in_memory)
        finish();
    else if (copy.others_ms == 0)
        copy.others_ms = nodes_next_up(w, -1) >= 0 ? w->now_ms : 0;
    else if (copy.asked >= 0 ? !nodes_is_up(w, (unsigned)copy.asked) : w->now_ms - copy.others_ms >= SETTLE_MS)
        ask_next(w);
}

void retained_copy_start(void)
{
    list_init(&parked);
    hook_add_retained_asked(on_asked);
    hook_add_retained_told(on_told);
    hook_add_worker_tick(on_tick);
}

void retained_copy_stop(void)
{
    while (!list_empty(&parked))
        walk_free(NODE_OWNER(list_pop_front(&parked), struct walk, link));
    finish();
}
