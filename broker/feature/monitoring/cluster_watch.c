/*
 * cluster_watch.c - alarms about the other nodes, as this one sees them.
 *
 *   cluster_no_quorum          groups without a leader: durable work waits
 *   cluster_too_few_voters     groups have fewer connected and up-to-date voters than are placed with them
 *   cluster_node_down/NODE     this node is not connected to it, unless it stopped in order and enough other cores have not
 *   cluster_node_behind/NODE   for half a minute its replicas have lacked what the others had half a minute before; where all
 *                              cores have the same shards
 *   cluster_node_unhealthy/NODE  it reports a fault (node_health.h)
 *   cluster_clock_skew/NODE    its clock differs from the time that most nodes agree on
 *   cluster_duplicate_name     several running nodes have the same node.name
 *   cluster_leaders_uneven     one node leads far more shards than its share
 *   cluster_shard_dominates    one shard takes so many of the stored messages that further nodes cannot relieve its replicas
 *
 * Once a second. What is wrong must stay so for a while, and what is right ends its alarm at once.
 *
 * Threads    node_tick.
 */
#include "broker/feature/monitoring/cluster_watch.h"

#include <stdio.h>
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/node/health.h"
#include "broker/feature/feature.h"
#include "broker/inspect/inspect.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/name_map.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"

enum {
    BEHIND_S = 30,
    QUORUM_S = 10,
    VOTERS_S = 5,
    PLANNED_VOTERS_S = 300,        /* after a restart or a scale-down, votes return or move by themselves */
    DOWN_S = 30,
    CORES_NEEDED = 3,
    CLOCK_S = 10,
    UNHEALTHY_S = 1,               /* the node itself has waited already */
    UNEVEN_S = 60,
    DUPLICATE_NAME_S = 30,         /* this node's link to a replaced node may not have timed out yet */
    DOMINATES_S = 60,
    DOMINATES_PERCENT = 50,
    DOMINATES_RATE = 1000,         /* messages per second; below it, no node is near its limit */
    CLOCK_MS = 1000,
    ROUND_TRIP_US = 500 * 1000,    /* a slower answer says little about a clock */
};

static struct {
    struct name_map seconds;              /* alarm: for how long it has been so */
    json_int_t      applied[BEHIND_S];    /* the furthest node's entries, in each of the last seconds */
    unsigned        at;
    bool            is_shortage_planned;  /* voters are missing only since an orderly stop */
} seen;

/* True: it has been so for `patience_s`, and the alarm is to be on. */
static bool lasts(struct name_map *now, const char *alarm, bool wrong, unsigned patience_s)
{
    if (wrong)
        (void)name_map_put(now, view_of(alarm));
    return wrong && name_map_get(&seen.seconds, view_of(alarm)) + 1 >= patience_s;
}

static bool has_shards(const json_t *row)
{
    const char *role = json_string_value(json_object_get(row, "role"));

    return !role || strcmp(role, "replicant") != 0;
}

/* A node that has been removed gives up its shards, and may run on for a while. */
static bool is_leaving(const json_t *row)
{
    return json_is_true(json_object_get(row, "leaves"));
}

struct cores {
    unsigned running;
    unsigned stopped_in_order;
    unsigned failed;
    unsigned needed;
};

static bool has_stopped_in_order(const json_t *row)
{
    return json_is_true(json_object_get(row, "planned_stop"));
}

static struct cores count_cores(const json_t *rows, unsigned replicas)
{
    struct cores  cores = { .needed = max_u32(CORES_NEEDED, replicas) };
    size_t        i;
    const json_t *row;

    json_array_foreach(rows, i, row) {
        if (!has_shards(row))
            continue;
        if (json_is_true(json_object_get(row, "running")))
            cores.running++;
        else if (has_stopped_in_order(row))
            cores.stopped_in_order++;
        else
            cores.failed++;
    }
    return cores;
}

static void watch_groups(struct name_map *now, const json_t *nodes, const struct cores *cores)
{
    json_int_t  leaderless = json_integer_at(nodes, "leaderless");
    json_int_t  short_of_voters = json_integer_at(nodes, "short_of_voters") - leaderless;
    const char *problem = json_string_value(json_object_get(nodes, "problem"));

    if (lasts(now, "cluster_no_quorum", leaderless > 0, QUORUM_S))
        (void)alarm_activate("cluster_no_quorum", json_pack("{s:I, s:s*}", "shards", leaderless, "problem", problem),
                             "%lld groups have no leader: durable messages and sessions wait. Start the stopped "
                             "nodes, or repair the network between them",
                             (long long)leaderless);
    /* A restarted node runs again before it has caught up. */
    seen.is_shortage_planned =
        !cores->failed && (cores->stopped_in_order || (seen.is_shortage_planned && short_of_voters > 0));
    if (lasts(now, "cluster_too_few_voters", short_of_voters > 0,
              seen.is_shortage_planned ? PLANNED_VOTERS_S : VOTERS_S))
        (void)alarm_activate(
            "cluster_too_few_voters", json_pack("{s:I, s:s*}", "groups", short_of_voters, "problem", problem),
            "%lld groups have too few up-to-date voters: ask `ctl cluster can-stop` before a node stops",
            (long long)short_of_voters);
}

static void watch_node(struct name_map *now, const json_t *row, json_int_t needed, const struct cores *cores)
{
    const char *node = json_string_value(json_object_get(row, "node"));
    bool        up = json_is_true(json_object_get(row, "running"));
    json_int_t  clock_ms = json_integer_at(row, "clock_skew_ms");
    const char *fault_reason = json_string_value(json_object_get(row, "fault_reason"));
    bool        is_spare = has_stopped_in_order(row) && (!has_shards(row) || cores->running + cores->failed >= cores->needed);
    bool        has_withdrawn = fault_reason && json_is_true(json_object_get(row, "withdrawn"));
    char        alarm[300];

    (void)snprintf(alarm, sizeof(alarm), "cluster_node_down/%s", node);
    if (lasts(now, alarm, !up && !is_spare, DOWN_S))
        (void)alarm_activate(alarm, json_pack("{s:s}", "node", node), "node %s %s%s", node,
                             has_withdrawn ? "has withdrawn: " : "does not answer", has_withdrawn ? fault_reason : "");
    (void)snprintf(alarm, sizeof(alarm), "cluster_node_behind/%s", node);
    if (lasts(now, alarm, up && has_shards(row) && !is_leaving(row) && json_integer_at(row, "applied") < needed,
              BEHIND_S))
        (void)alarm_activate(alarm,
                             json_pack("{s:s, s:I}", "node", node, "entries", needed - json_integer_at(row, "applied")),
                             "node %s is behind by more than %d s", node, BEHIND_S);
    (void)snprintf(alarm, sizeof(alarm), "cluster_node_unhealthy/%s", node);
    if (lasts(now, alarm, fault_reason != NULL, UNHEALTHY_S))
        (void)alarm_activate(alarm, json_pack("{s:s, s:O?}", "node", node, "faults", json_object_get(row, "faults")),
                             "node %s is unhealthy: %s", node, fault_reason);
    (void)snprintf(alarm, sizeof(alarm), "cluster_clock_skew/%s", node);
    if (lasts(now, alarm, up && llabs(clock_ms) > CLOCK_MS && json_integer_at(row, "round_trip_us") < ROUND_TRIP_US,
              CLOCK_S))
        (void)alarm_activate(alarm, json_pack("{s:s, s:I}", "node", node, "clock_ms", clock_ms),
                             "the clock of node %s differs from the cluster's time by %lld ms", node,
                             (long long)clock_ms);
}

/* All nodes share the leading of shards, but for replicants. */
static bool is_uneven(const json_t *rows, json_int_t *most)
{
    json_int_t    all = 0, nodes = 0;
    size_t        i;
    const json_t *row;

    *most = 0;
    json_array_foreach(rows, i, row) {
        if (!json_is_true(json_object_get(row, "running")) || json_is_true(json_object_get(row, "drains")) ||
            is_leaving(row) || json_object_get(row, "fault_reason"))
            return false;    /* the others lead for it */
        nodes += has_shards(row);
        all += json_integer_at(row, "leads");
        if (json_integer_at(row, "leads") > *most)
            *most = json_integer_at(row, "leads");
    }
    return nodes > 0 && 2 * *most > 4 + 3 * all / nodes;    /* half more than its share, and two */
}

/* An average core applies replicas / cores of all messages. The replicas of a shard with a larger share have more to do than that,
 * however the other shards are placed. */
static void watch_shard_load(struct name_map *now, const json_t *nodes, const struct cores *cores, unsigned replicas)
{
    json_int_t percent = json_integer_at(nodes, "busiest_shard_percent"),
               rate = json_integer_at(nodes, "busiest_shard_rate");
    json_int_t shard = json_integer_at(nodes, "busiest_shard");
    bool       dominates = replicas > 0 && rate >= DOMINATES_RATE && percent >= DOMINATES_PERCENT &&
                     percent * cores->running > 100 * (json_int_t)replicas;

    if (lasts(now, "cluster_shard_dominates", dominates, DOMINATES_S))
        (void)alarm_activate(
            "cluster_shard_dominates", json_pack("{s:I, s:I, s:I}", "shard", shard, "percent", percent, "rate", rate),
            "shard %lld takes %lld %% of the stored messages, so more nodes do not help: see durable.shard_levels",
            (long long)shard, (long long)percent);
}

static unsigned count_running_with_name(const json_t *rows, const json_t *name)
{
    unsigned      count = 0;
    size_t        i;
    const json_t *row;

    json_array_foreach(rows, i, row) {
        if (json_is_true(json_object_get(row, "running")) && !is_leaving(row))
            count += json_equal(json_object_get(row, "node"), name);
    }
    return count;
}

/* Raft knows a node by its ID, so the data is safe. Commands and the REST API know it by its name. */
static void watch_names(struct name_map *now, const json_t *rows)
{
    const char   *duplicate = NULL;
    size_t        i;
    const json_t *row;

    json_array_foreach(rows, i, row) {
        if (count_running_with_name(rows, json_object_get(row, "node")) > 1)
            duplicate = json_string_value(json_object_get(row, "node"));
    }
    if (lasts(now, "cluster_duplicate_name", duplicate != NULL, DUPLICATE_NAME_S))
        (void)alarm_activate("cluster_duplicate_name", json_pack("{s:s}", "name", duplicate),
                             "several running nodes are named %s: give each its own node.name", duplicate);
}

/* What every node should have by now. What they have applied can be compared only if each core has all shards. */
static json_int_t needed_by_now(const json_t *rows, const struct cores *cores, unsigned replicas)
{
    bool          are_alike = replicas == 0 || cores->running + cores->stopped_in_order + cores->failed <= replicas;
    json_int_t    needed = are_alike ? seen.applied[seen.at] : 0;
    size_t        i;
    const json_t *row;

    seen.applied[seen.at] = 0;
    json_array_foreach(rows, i, row) {
        if (json_integer_at(row, "applied") > seen.applied[seen.at])
            seen.applied[seen.at] = json_integer_at(row, "applied");
    }
    seen.at = (seen.at + 1) % BEHIND_S;
    return needed;
}

void cluster_watch_look(const json_t *nodes, unsigned replicas)
{
    const json_t *rows = json_object_get(nodes, "data");
    struct cores  cores = count_cores(rows, replicas);
    json_int_t    needed = needed_by_now(rows, &cores, replicas);
    json_int_t    most;
    struct name_map now = { 0 }; /* the alarms whose condition holds */
    size_t        i;
    const json_t *row;

    json_array_foreach(rows, i, row)
        watch_node(&now, row, needed, &cores);
    watch_groups(&now, nodes, &cores);
    watch_names(&now, rows);
    watch_shard_load(&now, nodes, &cores, replicas);
    if (lasts(&now, "cluster_leaders_uneven", is_uneven(rows, &most), UNEVEN_S))
        (void)alarm_activate("cluster_leaders_uneven", json_pack("{s:I}", "most", most), "one node leads %lld shards",
                             (long long)most);
    NAME_MAP_FOREACH(alarm, &seen.seconds) {
        if (!name_map_find(&now, view_of(alarm->name))) {
            (void)alarm_deactivate(alarm->name);
            name_map_remove(&seen.seconds, alarm);
        }
    }
    NAME_MAP_FOREACH(alarm, &now)
        name_map_put(&seen.seconds, view_of(alarm->name))->value++;
    name_map_clear(&now);
}

void cluster_watch_leave_out_unheard(json_t *nodes)
{
    json_t *rows = json_object_get(nodes, "data");

    (void)json_object_del(nodes, "leaderless");
    (void)json_object_del(nodes, "short_of_voters");
    for (size_t i = json_array_size(rows); i-- > 0;) {
        const json_t *row = json_array_get(rows, i);

        if (!json_is_true(json_object_get(row, "running")) && !json_object_get(row, "fault_reason"))
            (void)json_array_remove(rows, i);
    }
}

static void on_node_tick(struct broker *b)
{
    json_t *nodes = inspect_nodes(b);

    if (nodes && health_is_withdrawn(b))
        cluster_watch_leave_out_unheard(nodes);
    cluster_watch_look(nodes, b->state->replicas);
    json_decref(nodes);
}

void cluster_watch_start(struct broker *b)
{
    (void)b;
    hook_add_node_tick(on_node_tick);
}

void cluster_watch_stop(struct broker *b)
{
    (void)b;
    name_map_clear(&seen.seconds);
    memset(&seen, 0, sizeof(seen));
}
