/*
 * rebalance.c - orders to move clients to other nodes, and how this node follows its own.
 *
 *   order ── row of the table FEATURES, so every node knows it ──► nobody lets an evacuated node lead anything
 *                                                              └──► the node itself:
 *   WAITING ── wait_health_check ──► EVICTING ── none is left ──► PROHIBITING; not too many are left: the order goes
 *   load balancers see it coming     new clients are refused, others leave at the rate: 0x9C, with redirect_to
 *
 * Leaders go while load balancers look, and until then nobody is sent away: at most LEADERS_S longer.
 *
 * An automatic order (rebalance_auto.h) exists only while this node has no other.
 *
 * Threads    rows: the state thread. Steps: node_tick, once a second. Clients: their workers, which share a number of
 *            those that may go in this second.
 */
#include "broker/feature/rebalance.h"

#include <poll.h>
#include <pthread.h>
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/peers/node_departure.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/redirect.h"
#include "broker/core/worker.h"
#include "broker/feature/feature.h"
#include "broker/feature/rebalance_auto.h"
#include "broker/inspect/inspect.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/name_map.h"
#include "broker/lib/base/shutdown.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

#define ROW_PREFIX "rebalance\0"
enum { EVICT_RATE = 500, LEADERS_S = 15, DRAIN_S = 600, DRAIN_LOOK_MS = 25 };

enum state { DISABLED, WAITING, EVICTING, PROHIBITING };

static const char *const state_names[] = { "disabled", "waiting_health_check", "evicting_conns", "prohibiting" };

/* The options are those of rebalance.h. */
struct order {
    struct node     link;
    char           *node, *coordinator, *redirect_to;
    struct name_map balanced_nodes; /* empty: all */
    bool            is_evacuation;
    json_int_t      initial_connected, conn_evict_rate, sess_evict_rate, wait_health_check_s, abs_conn_threshold;
    double          rel_conn_threshold;
};

static struct {
    pthread_mutex_t lock;
    struct list     orders;         /* the stored ones; under the lock, as the next */
    struct order   *drain;          /* this node's own, which goes before a stored one; NULL: none */
    struct auto_order automatic;    /* only while the state is DISABLED */
    enum state      state;          /* of this node */
    uint64_t        since_ms;       /* it follows its order */
    uint64_t        goal;           /* clients that may stay */
    atomic_bool     evacuates;      /* this node, from the order on */
    atomic_bool     refuses;        /* who comes */
    atomic_int      may_go;         /* clients, in this second */
    _Atomic uint64_t spared_from_ms;    /* UTC: clients that have connected since then stay */
} rebalance = { .lock = PTHREAD_MUTEX_INITIALIZER, .orders = LIST_INIT(rebalance.orders) };

/* ---- orders ---- */

static struct view row_key(const char *node, struct buffer *room)
{
    buffer_append(room, ROW_PREFIX, sizeof(ROW_PREFIX) - 1);
    buffer_append(room, node, strlen(node));
    return buffer_view(room);
}

static bool is_evacuation(const struct order *order)
{
    return order && order->is_evacuation;
}

/* Options are as an operator wrote them. */
static json_int_t number_of(const json_t *order, const char *key, json_int_t otherwise)
{
    const json_t *v = json_object_get(order, key);
    double        n = json_number_value(v);

    return json_is_number(v) && n >= 0 && n <= INT32_MAX ? (json_int_t)n : otherwise;
}

/* Takes over the row, which may be NULL. */
static struct order *order_new(struct view node, json_t *row)
{
    const json_t *relative = json_object_get(row, "rel_conn_threshold"), *names = json_object_get(row, "nodes");
    struct order *order;

    if (!row)
        return NULL;
    order = mem_alloc(sizeof(*order));
    *order = (struct order){ .node = mem_strndup(node),
                             .coordinator = mem_strndup(json_view_at(row, "coordinator")),
                             .redirect_to = mem_strndup(json_view_at(row, "redirect_to")),
                             .is_evacuation = json_is_true(json_object_get(row, "evacuation")),
                             .initial_connected = number_of(row, "initial_connected", 0),
                             .conn_evict_rate = number_of(row, "conn_evict_rate", EVICT_RATE),
                             .sess_evict_rate = number_of(row, "sess_evict_rate", EVICT_RATE),
                             .wait_health_check_s = number_of(row, "wait_health_check", 60),
                             .abs_conn_threshold = number_of(row, "abs_conn_threshold", 1000),
                             .rel_conn_threshold = relative ? json_number_value(relative) : 1.1 };
    node_init(&order->link);
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *name = json_string_value(json_array_get(names, i));

        (void)name_map_put(&order->balanced_nodes, view_of(name ? name : ""));
    }
    json_decref(row);
    return order;
}

static void order_free(struct order *order)
{
    if (!order)
        return;
    list_remove(&order->link);
    name_map_clear(&order->balanced_nodes);
    free(order->node);
    free(order->coordinator);
    free(order->redirect_to);
    free(order);
}

/* Under the lock. NULL: none. */
static struct order *stored_order_of(struct view node)
{
    LIST_FOREACH(n, &rebalance.orders) {
        if (view_eq_str(node, NODE_OWNER(n, struct order, link)->node))
            return NODE_OWNER(n, struct order, link);
    }
    return NULL;
}

/* The order of this node has changed, or is known since its start. Under the lock. */
static void follow(const struct order *order)
{
    (void)auto_order_end(&rebalance.automatic);
    atomic_store(&rebalance.spared_from_ms, UINT64_MAX);
    rebalance.state = order ? WAITING : DISABLED;
    rebalance.since_ms = clock_monotonic_ms();
    atomic_store(&rebalance.evacuates, is_evacuation(order));
    atomic_store(&rebalance.refuses, false);
    atomic_store(&rebalance.may_go, 0);
    redirect_set(order ? order->redirect_to : "");
    log_info(NULL, "rebalance_%s process=%s", order ? "started" : "stopped",
             is_evacuation(order) ? "evacuation" : "rebalance");
}

/* Under the lock. */
static bool is_drained(struct view node)
{
    return rebalance.drain && view_eq_str(node, rebalance.drain->node);
}

static void accept_invitation(struct broker *b, struct view value)
{
    (void)pthread_mutex_lock(&rebalance.lock);
    if (rebalance.state == DISABLED)
        auto_order_accept(&rebalance.automatic, b, value);
    (void)pthread_mutex_unlock(&rebalance.lock);
}

static void on_row(void *arg, struct view key, const struct view *value)
{
    struct broker *b = arg;
    struct order  *order;
    struct view    node;

    if (value && view_eq(key, VIEW(AUTO_INVITATION_KEY)))
        accept_invitation(b, *value);
    if (!view_starts_with(key, (struct view){ ROW_PREFIX, sizeof(ROW_PREFIX) - 1 }))
        return;
    node = view_skip(key, sizeof(ROW_PREFIX) - 1);
    order = order_new(node, value ? json_loadb(value->p, value->len, 0, NULL) : NULL);
    (void)pthread_mutex_lock(&rebalance.lock);
    broker_drain_node(b, node, is_evacuation(order) || is_drained(node));
    if (view_eq_str(node, b->node_name) && !rebalance.drain)
        follow(order);
    order_free(stored_order_of(node));
    if (order)
        list_push_back(&rebalance.orders, &order->link);
    (void)pthread_mutex_unlock(&rebalance.lock);
}

/* Under the lock. NULL: none, or an automatic one. */
static const struct order *order_of(const char *node)
{
    return is_drained(view_of(node)) ? rebalance.drain : stored_order_of(view_of(node));
}

static bool has_order(const char *node)
{
    bool has;

    (void)pthread_mutex_lock(&rebalance.lock);
    has = order_of(node) != NULL;
    (void)pthread_mutex_unlock(&rebalance.lock);
    return has;
}

/* ---- asking for it ---- */

/* NULL: no such node. A reference. */
static json_t *node_of(struct broker *b, const char *name, size_t *running)
{
    json_t       *nodes = inspect_nodes(b);
    json_t       *found = NULL;
    size_t        i;
    json_t       *node;

    *running = 0;
    json_array_foreach(json_object_get(nodes, "data"), i, node) {
        *running += json_is_true(json_object_get(node, "running"));
        if (strcmp(json_text_at(node, "node"), name) == 0)
            found = json_incref(node);
    }
    json_decref(nodes);
    return found;
}

static enum status keep_order(struct broker *b, const char *node, const json_t *order)
{
    struct buffer key = { 0 };
    char         *text = json_dumps(order, JSON_COMPACT);
    enum status   st;

    st = text ? tables_put_wait(b->state->tables, TABLES_FEATURES, row_key(node, &key), view_of(text)) : ST_INVALID;
    buffer_fini(&key);
    free(text);
    return st;
}

enum status rebalance_check(struct broker *b, const char *node, const json_t *options)
{
    size_t      running;
    json_t     *there = node_of(b, node, &running);
    enum status st = !there ? ST_NOT_FOUND : has_order(node) ? ST_EXISTS : ST_OK;

    json_decref(there);
    return st == ST_OK && running < 2 && !json_text_at(options, "redirect_to")[0] ? ST_UNSUPPORTED : st;
}

enum status rebalance_start(struct broker *b, const char *node, bool evacuation, const json_t *options)
{
    json_t     *there = node_of(b, node, &(size_t){ 0 });
    json_t     *order = options ? json_deep_copy(options) : json_object();
    enum status st = rebalance_check(b, node, options);

    if (st == ST_OK) {
        (void)json_object_set_new(order, "evacuation", json_boolean(evacuation));
        (void)json_object_set_new(order, "coordinator", json_string(b->node_name));
        (void)json_object_set_new(order, "initial_connected", json_integer(number_of(there, "clients", 0)));
        st = keep_order(b, node, order);
    }
    json_decref(there);
    json_decref(order);
    return st;
}

/* ---- draining ---- */

static void begin_drain(struct broker *b, const json_t *options)
{
    json_t *order = json_pack("{s:b, s:s, s:i, s:I}", "evacuation", 1, "coordinator", b->node_name, "wait_health_check", 0,
                              "initial_connected", (json_int_t)metric_get(METRIC_LIVE_CONNECTIONS_COUNT));

    (void)json_object_update_new(order, json_deep_copy(options));
    (void)pthread_mutex_lock(&rebalance.lock);
    if (!rebalance.drain) {
        rebalance.drain = order_new(view_of(b->node_name), json_incref(order));
        follow(rebalance.drain);
        broker_drain_node(b, view_of(b->node_name), true);
        departure_announce(b, true);
    }
    json_decref(order);
    (void)pthread_mutex_unlock(&rebalance.lock);
}

/* False: this node is not `node`, or was not being drained. */
static bool end_drain(struct broker *b, const char *node)
{
    const struct order *stored;
    bool                was_drained;

    (void)pthread_mutex_lock(&rebalance.lock);
    was_drained = is_drained(view_of(node));
    if (was_drained) {
        order_free(rebalance.drain);
        rebalance.drain = NULL;
        stored = order_of(node);
        follow(stored);
        broker_drain_node(b, view_of(node), is_evacuation(stored));
        departure_announce(b, false);
    }
    (void)pthread_mutex_unlock(&rebalance.lock);
    return was_drained;
}

static bool wait_for_clients(uint64_t until_ms, struct buffer *why)
{
    while (!atomic_load(&rebalance.refuses) || metric_get(METRIC_LIVE_CONNECTIONS_COUNT) > 0) {
        if (clock_monotonic_ms() >= until_ms || shutdown_is_asked() || !rebalance_is_evacuating()) {
            buffer_printf(why, "%lld clients are still connected",
                          (long long)metric_get(METRIC_LIVE_CONNECTIONS_COUNT));
            return false;
        }
        (void)poll(NULL, 0, DRAIN_LOOK_MS);
    }
    return true;
}

bool rebalance_drain(struct broker *b, const json_t *options, struct buffer *why)
{
    uint64_t until_ms = clock_monotonic_ms() + (uint64_t)number_of(options, "timeout", DRAIN_S) * 1000;

    begin_drain(b, options);
    return wait_for_clients(until_ms, why) && departure_wait_for_handover(b, until_ms, why) &&
           departure_wait_for_queues(b, until_ms, why);
}

/* False: this node is not `node`, or had no automatic order. */
static bool end_automatic_order(const struct broker *b, const char *node)
{
    bool had_order;

    (void)pthread_mutex_lock(&rebalance.lock);
    had_order = strcmp(node, b->node_name) == 0 && auto_order_end(&rebalance.automatic);
    if (had_order)
        atomic_store(&rebalance.may_go, 0);
    (void)pthread_mutex_unlock(&rebalance.lock);
    return had_order;
}

enum status rebalance_stop(struct broker *b, const char *node)
{
    bool          had_own_order = end_drain(b, node) || end_automatic_order(b, node);
    struct buffer key = { 0 };
    enum status   st;

    if (!has_order(node))
        return had_own_order ? ST_OK : ST_NOT_FOUND;
    st = tables_delete_wait(b->state->tables, TABLES_FEATURES, row_key(node, &key));
    buffer_fini(&key);
    return st;
}

bool rebalance_is_evacuating(void)
{
    return atomic_load(&rebalance.evacuates);
}

/* ---- telling ---- */

/* Under the lock. Of another node only its clients are known. */
static json_t *describe_order(const struct order *order, bool is_own, json_int_t clients)
{
    enum state state = clients > 0 ? EVICTING : PROHIBITING;
    uint64_t   goal = 0;

    if (is_own && rebalance.automatic.newcomer) {
        state = rebalance.automatic.is_paused ? WAITING : EVICTING;
        goal = rebalance.automatic.goal;
    } else if (is_own) {
        state = rebalance.state;
        goal = rebalance.goal;
    }
    return json_pack("{s:s, s:s, s:s, s:s, s:I, s:I, s:I, s:i, s:[], s:{s:I, s:I, s:i, s:i}}", "status", "enabled",
                     "process", order->is_evacuation ? "evacuation" : "rebalance", "state", state_names[state],
                     "coordinator_node", order->coordinator, "connection_eviction_rate", order->conn_evict_rate,
                     "session_eviction_rate", order->sess_evict_rate, "connection_goal", (json_int_t)goal,
                     "session_goal", 0, "session_recipients", "stats", "initial_connected", order->initial_connected,
                     "current_connected", clients, "initial_sessions", 0, "current_sessions", 0);
}

json_t *rebalance_status(struct broker *b, const char *node)
{
    size_t     running;
    json_t    *there = node_of(b, node, &running);
    json_int_t clients = number_of(there, "clients", 0);
    json_t    *status = json_pack("{s:s, s:s}", "node", node, "status", "disabled");
    bool       is_own = strcmp(node, b->node_name) == 0;

    (void)pthread_mutex_lock(&rebalance.lock);
    if (is_own && rebalance.automatic.newcomer) {
        struct order automatic = { .coordinator = rebalance.automatic.newcomer,
                                   .initial_connected = (json_int_t)rebalance.automatic.initial_clients,
                                   .conn_evict_rate = (json_int_t)rebalance.automatic.rate,
                                   .sess_evict_rate = EVICT_RATE };

        (void)json_object_update_new(status, describe_order(&automatic, true, clients));
    } else if (order_of(node)) {
        (void)json_object_update_new(status, describe_order(order_of(node), is_own, clients));
    }
    (void)pthread_mutex_unlock(&rebalance.lock);
    if (is_own && json_object_get(status, "stats"))    /* what another has to hand over only that one knows */
        (void)json_object_set_new(json_object_get(status, "stats"), "queued_records",
                                  json_integer((json_int_t)node_state_queued(b->state)));
    if (is_own && auto_invitation_failures() > 0)
        (void)json_object_set_new(status, "failed_invitations", json_integer((json_int_t)auto_invitation_failures()));
    json_decref(there);
    return status;
}

json_t *rebalance_global_status(struct broker *b)
{
    json_t         *evacuations = json_array(), *rebalances = json_array();
    struct name_map nodes = { 0 }; /* 1: it is evacuated */

    (void)pthread_mutex_lock(&rebalance.lock);
    LIST_FOREACH(n, &rebalance.orders) {
        const struct order *order = NODE_OWNER(n, struct order, link);

        name_map_put(&nodes, view_of(order->node))->value = order->is_evacuation;
    }
    if (rebalance.automatic.newcomer)
        (void)name_map_put(&nodes, view_of(b->node_name));
    (void)pthread_mutex_unlock(&rebalance.lock);
    NAME_MAP_FOREACH(node, &nodes)
        (void)json_array_append_new(node->value ? evacuations : rebalances, rebalance_status(b, node->name));
    name_map_clear(&nodes);
    return json_pack("{s:o, s:[], s:o}", "evacuations", evacuations, "purges", "rebalances", rebalances);
}

/* ---- following it; thread: node_tick ---- */

/* The average of the nodes that take part and have at most so many clients. */
static double average_clients(const struct order *order, const json_t *nodes, double at_most)
{
    double        sum = 0;
    unsigned      count = 0;
    size_t        i;
    const json_t *node;

    json_array_foreach(nodes, i, node) {
        double clients = (double)number_of(node, "clients", 0);
        bool   is_named = name_map_count(&order->balanced_nodes) == 0 ||
                        name_map_find(&order->balanced_nodes, json_view_at(node, "node"));

        if (is_named && json_is_true(json_object_get(node, "running")) && clients <= at_most) {
            sum += clients;
            count++;
        }
    }
    return sum / max_u32(count, 1);
}

/* How many may stay: none, or what EMQX's thresholds leave. */
static uint64_t goal_of(const struct order *order, const json_t *nodes, uint64_t clients)
{
    double average = average_clients(order, nodes, INT32_MAX), of_others = average_clients(order, nodes, average);

    if (order->is_evacuation)
        return 0;
    if ((double)clients <= average || (double)clients < of_others + (double)order->abs_conn_threshold ||
        (double)clients < of_others * order->rel_conn_threshold)
        return clients;
    return (uint64_t)average;
}

static bool leads_something(const char *node, const json_t *nodes)
{
    size_t        i;
    const json_t *row;

    json_array_foreach(nodes, i, row) {
        if (strcmp(json_text_at(row, "node"), node) == 0)
            return number_of(row, "leads", 0) > 0;
    }
    return false;
}

/* Under the lock. False: the nodes are balanced, and that was all. */
static bool step(struct broker *b, const struct order *order, const json_t *nodes)
{
    uint64_t clients = (uint64_t)metric_get(METRIC_LIVE_CONNECTIONS_COUNT);
    uint64_t past_s = (clock_monotonic_ms() - rebalance.since_ms) / 1000;
    uint64_t wait_s = (uint64_t)order->wait_health_check_s;

    if (rebalance.state == WAITING &&
        (past_s < wait_s || (is_evacuation(order) && past_s < wait_s + LEADERS_S && json_array_size(nodes) > 1 &&
                             leads_something(b->node_name, nodes))))
        return true;
    rebalance.goal = goal_of(order, nodes, clients);
    rebalance.state = clients > rebalance.goal ? EVICTING : PROHIBITING;
    atomic_store(&rebalance.refuses, is_evacuation(order) || rebalance.state == EVICTING);
    atomic_store(&rebalance.may_go,
                 (int)min_u64((uint64_t)order->conn_evict_rate, clients - min_u64(clients, rebalance.goal)));
    return is_evacuation(order) || rebalance.state == EVICTING;
}

static void on_removed(void *arg, enum status st, void *owner)
{
    (void)arg, (void)st, (void)owner;    /* if not, the next second tries again */
}

static void end_order(struct broker *b)
{
    struct buffer key = { 0 };

    tables_delete(b->state->tables, TABLES_FEATURES, row_key(b->node_name, &key), &b->workers[0]->mailbox, on_removed,
                  NULL);
    buffer_fini(&key);
}

static void step_automatic_order(struct broker *b)
{
    json_t      *cluster;
    struct conf *conf;
    bool         is_ordered, is_overloaded;

    (void)pthread_mutex_lock(&rebalance.lock);
    is_ordered = rebalance.automatic.newcomer != NULL;
    (void)pthread_mutex_unlock(&rebalance.lock);
    if (!is_ordered)
        return;
    is_overloaded = auto_order_is_node_overloaded();
    cluster = inspect_nodes(b);
    conf = broker_conf(b);
    (void)pthread_mutex_lock(&rebalance.lock);
    if (!conf->cluster.auto_rebalance.enable)
        (void)auto_order_end(&rebalance.automatic);
    if (rebalance.state == DISABLED) {
        uint64_t clients = (uint64_t)metric_get(METRIC_LIVE_CONNECTIONS_COUNT);
        uint64_t may_go = auto_order_step(&rebalance.automatic, cluster, clients, is_overloaded);

        atomic_store(&rebalance.spared_from_ms, rebalance.automatic.since_unix_ms);
        atomic_store(&rebalance.may_go, (int)may_go);
    }
    (void)pthread_mutex_unlock(&rebalance.lock);
    conf_unref(conf);
    json_decref(cluster);
}

static void on_node_tick(struct broker *b)
{
    bool    goes_on = true;
    json_t *nodes;

    broker_tell_load(b);
    auto_invitation_tick(b, rebalance_is_evacuating());
    step_automatic_order(b);
    if (!has_order(b->node_name))
        return;
    nodes = inspect_nodes(b);
    (void)pthread_mutex_lock(&rebalance.lock);
    if (order_of(b->node_name))
        goes_on = step(b, order_of(b->node_name), json_object_get(nodes, "data"));
    (void)pthread_mutex_unlock(&rebalance.lock);
    if (!goes_on)
        end_order(b);
    json_decref(nodes);
}

/* ---- clients ---- */

static bool on_arriving(struct connection *c, enum mqtt_reason *reason)
{
    (void)c;
    if (LIKELY(!atomic_load_explicit(&rebalance.refuses, memory_order_relaxed)))
        return true;
    *reason = RC_USE_ANOTHER_SERVER;
    return false;
}

/* One of those that may go in this second. */
static bool take_turn(void)
{
    int left = atomic_load(&rebalance.may_go);

    while (left > 0 && !atomic_compare_exchange_weak(&rebalance.may_go, &left, left - 1)) {}
    return left > 0;
}

static void on_worker_tick(struct worker *w)
{
    if (LIKELY(atomic_load_explicit(&rebalance.may_go, memory_order_relaxed) <= 0))
        return;
    LIST_FOREACH(n, &w->connections) {
        struct connection *c = NODE_OWNER(n, struct connection, link);

        if (c->state != CONN_CONNECTED || client_info_connected_ms(c->client) >= atomic_load(&rebalance.spared_from_ms))
            continue;
        if (!take_turn())
            return;
        metric_inc(METRIC_CONNECTIONS_EVICTED);
        connection_close(c, RC_USE_ANOTHER_SERVER, "evacuated");
    }
}

/* ---- life ---- */

static void on_store_ready(struct broker *b)
{
    tables_watch(b->state->tables, TABLES_FEATURES, on_row, b);
}

void rebalancing_start(struct broker *b)
{
    (void)b;
    hook_add_store_ready(on_store_ready);
    hook_add_client_arriving(on_arriving);
    hook_add_worker_tick(on_worker_tick);
    hook_add_node_tick(on_node_tick);
}

void rebalancing_stop(struct broker *b)
{
    (void)b;
    LIST_FOREACH(n, &rebalance.orders)
        order_free(NODE_OWNER(n, struct order, link));
    order_free(rebalance.drain);
    rebalance.drain = NULL;
    (void)auto_order_end(&rebalance.automatic);
}
