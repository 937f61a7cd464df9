/* health.c - see health.h. */
#include "broker/core/node/health.h"

#include <pthread.h>
#include <stdio.h>

#include "broker/core/broker.h"
#include "broker/core/routing/topic_index.h"
#include "broker/lib/base/clock.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/membership/membership.h"
#include "storage/log/log_store.h"

enum { STUCK_MS = 60000 };

static pthread_mutex_t waiting_lock = PTHREAD_MUTEX_INITIALIZER;
static char            waiting[1024] = "opening its store";
static char            closed_listener[300];    /* under waiting_lock */
static atomic_bool     has_started, is_stopping, had_all_listeners, is_loading_lookups, is_access_outdated;
static atomic_bool     is_bundle_due, is_bundle_unusable;
static atomic_ullong   ticked_ms[TOPIC_WORKERS_MAX]; /* 0: not yet */

void health_set_waiting(const char *text)
{
    (void)pthread_mutex_lock(&waiting_lock);
    (void)snprintf(waiting, sizeof(waiting), "%s", text);
    (void)pthread_mutex_unlock(&waiting_lock);
}

void health_set_loading_lookups(bool is_loading)
{
    atomic_store(&is_loading_lookups, is_loading);
}

bool health_is_loading_lookups(void)
{
    return atomic_load(&is_loading_lookups);
}

void health_set_access_outdated(bool is_outdated)
{
    atomic_store(&is_access_outdated, is_outdated);
}

bool health_access_is_outdated(void)
{
    return atomic_load(&is_access_outdated) || health_bundle_is_unusable();
}

void health_set_bundle_due(bool is_due)
{
    atomic_store(&is_bundle_due, is_due);
}

bool health_bundle_is_due(void)
{
    return atomic_load(&is_bundle_due);
}

void health_set_bundle_unusable(bool is_unusable)
{
    atomic_store(&is_bundle_unusable, is_unusable);
}

bool health_bundle_is_unusable(void)
{
    return atomic_load(&is_bundle_unusable);
}

void health_set_started(void)
{
    atomic_store(&has_started, true);
}

void health_set_stopping(void)
{
    atomic_store(&is_stopping, true);
}

void health_set_closed_listener(const struct broker *b, const char *id)
{
    (void)pthread_mutex_lock(&waiting_lock);
    (void)snprintf(closed_listener, sizeof(closed_listener), "%s", id ? id : "");
    (void)pthread_mutex_unlock(&waiting_lock);
    if (!id)
        atomic_store(&had_all_listeners, true);
    if (b->state && b->state->membership)
        membership_set_closed_listener(b->state->membership, id != NULL);
}

void health_note_tick(unsigned worker)
{
    atomic_store_explicit(&ticked_ms[worker], clock_monotonic_ms(), memory_order_relaxed);
}

static atomic_bool disk_hangs;

bool health_disk_hangs(void)
{
    return atomic_load_explicit(&disk_hangs, memory_order_relaxed);
}

unsigned health_count_disk_wait_s(const struct broker *b)
{
    static uint64_t                 writes_done;
    static unsigned                 waited_s;
    const struct log_store_progress now = log_store_progress(b->state->disk->log);

    waited_s = now.is_writing && now.writes_done == writes_done ? waited_s + 1 : 0;
    writes_done = now.writes_done;
    atomic_store_explicit(&disk_hangs, waited_s > 1, memory_order_relaxed);
    return waited_s;
}

bool health_is_starting(struct buffer *why)
{
    if (atomic_load(&has_started))
        return false;
    (void)pthread_mutex_lock(&waiting_lock);
    if (why)
        buffer_printf(why, "%s", waiting);
    (void)pthread_mutex_unlock(&waiting_lock);
    return true;
}

/* All zero on a single node, and while the store may not be used. */
static struct health_state cluster_health(const struct broker *b)
{
    if (!atomic_load(&has_started) || atomic_load(&is_stopping) || !b->state->membership)
        return (struct health_state){ 0 };
    return links_health(membership_links(b->state->membership));
}

bool health_is_withdrawn(const struct broker *b)
{
    return b->state->membership && links_is_withdrawn(membership_links(b->state->membership));
}

bool health_is_withdrawn_for_disk(const struct broker *b)
{
    const struct health_state health = cluster_health(b);

    return health.is_withdrawn && !(health.faults & HEALTH_LINK) && !health_is_removed(b);
}

bool health_is_removed(const struct broker *b)
{
    return b->state->membership && membership_is_removed(b->state->membership);
}

/* The lease of the metadata group says that this node has applied what a majority had committed. */
bool health_tables_are_stale(const struct broker *b, const struct conf *conf)
{
    return b->state->membership &&
           cluster_lease_lapsed_ms(b->state->cluster, b->state->disk->node.shards) > conf->cluster.max_tables_age;
}

bool health_is_alive(const struct broker *b, struct buffer *why)
{
    const struct health_state health = cluster_health(b);

    if (health.disk_hung_ms >= STUCK_MS && health.has_healthy_peer) {
        buffer_printf(why, "a write to the store has not returned for %d s", STUCK_MS / 1000);
        return false;
    }
    for (unsigned i = 0; i < b->worker_count; i++) {
        uint64_t last_ms = atomic_load_explicit(&ticked_ms[i], memory_order_relaxed);

        if (last_ms && clock_monotonic_ms() > last_ms + STUCK_MS) {
            buffer_printf(why, "the event loop of worker %u has not run for %d s", i, STUCK_MS / 1000);
            return false;
        }
    }
    return true;
}

/* A listener that fails at the start stops a rollout. One that fails later may fail on all nodes at once, after a change of
 * the settings, and their other listeners must stay reachable then. */
static bool has_its_listeners(const struct health_state *health, struct buffer *why)
{
    bool is_closed;

    if (atomic_load(&had_all_listeners) && !health->has_healthy_peer)
        return true;
    (void)pthread_mutex_lock(&waiting_lock);
    is_closed = closed_listener[0] != '\0';
    if (is_closed)
        buffer_printf(why, "the listener %s could not be opened", closed_listener);
    (void)pthread_mutex_unlock(&waiting_lock);
    return !is_closed;
}

static bool has_recent_tables(const struct broker *b, struct buffer *why)
{
    struct conf *conf = broker_conf((struct broker *)b);
    bool         are_stale = health_tables_are_stale(b, conf);

    conf_unref(conf);
    if (are_stale)
        buffer_printf(why, "no majority has confirmed this node's users and settings within cluster.max_tables_age");
    return !are_stale;
}

static bool is_healthy(const struct broker *b, struct buffer *why)
{
    const struct health_state health = cluster_health(b);
    struct buffer             unreached;

    if (health_access_is_outdated()) {
        buffer_printf(why, "this node cannot use the latest access settings of the cluster");
        return false;
    }
    if (!has_its_listeners(&health, why) || !has_recent_tables(b, why))
        return false;
    if (health_is_fit_for_clients(&health))
        return true;
    buffer_printf(why, "this node %s: ", health.is_withdrawn ? "has withdrawn from the cluster" : "is unhealthy");
    buffer_init(&unreached);
    membership_name_node(b->state->membership, health.unreached_site, &unreached);
    health_faults_describe(health.faults, buffer_view(&unreached), why);
    buffer_fini(&unreached);
    return false;
}

bool health_is_ready(const struct broker *b, struct buffer *why)
{
    if (health_is_starting(why))
        return false;
    if (atomic_load(&is_stopping)) {
        buffer_printf(why, "this node is stopping");
        return false;
    }
    return is_healthy(b, why) && (!b->state->membership || membership_is_ready(b->state->membership, why));
}
