/* api_node.c - the node, the cluster of one, and their numbers. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <unistd.h>

#include "broker/admin/api/api.h"
#include "broker/admin/api/api_node.h"
#include "broker/admin/metrics/monitor.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/together.h"
#include "broker/admin/settings/settings.h"
#include "broker/core/broker.h"
#include "broker/core/node/pending_restart.h"
#include "broker/core/peers/node_departure.h"
#include "broker/core/stats.h"
#include "broker/inspect/inspect.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/container.h"
#include "broker/lib/base/version.h"
#include "broker/store/node_state.h"

void api_status(struct call *c)
{
    const char *node = c->broker->node_name;

    http_response_header(c->response, "Retry-After", "15");
    if (view_eq_str(call_query(c, "format"), "json"))
        reply_json(c, 200, json_pack("{s:o, s:s, s:s, s:s, s:s}", "rel_vsn", json_sprintf("v%s", broker_version), "node_name", node, "cluster", c->conf->cluster.name, "broker_status", "started",
                                     "app_status", "running"));
    else
        reply_text(c, 200, "Node %s is started\nemqx is running", node);
}

/* ---- nodes ---- */

/* "1.20G", as EMQX writes it. */
static json_t *size_text(double bytes)
{
    static const char units[] = "BKMGT";
    size_t            u = 0;

    for (; bytes >= 1024 && u < 4; u++)
        bytes /= 1024;
    return json_sprintf("%.2f%c", bytes, units[u]);
}

static double rounded(double v)
{
    return round(v * 100) / 100;
}

static json_t *node_row(const struct call *c)
{
    const struct broker *b = c->broker;
    struct rlimit        files = { 0 };
    double               load[3] = { 0 };
    json_t              *row;

    (void)getrlimit(RLIMIT_NOFILE, &files);
    (void)getloadavg(load, 3);
    row = json_pack("{s:s, s:s, s:s, s:s, s:s, s:I, s:s, s:I, s:I, s:I}", "node", b->node_name, "node_status", "running",
                    "version", broker_version, "edition", "Opensource", "role", conf_node_role_word(b->state->replicant ? CONF_ROLE_REPLICANT : CONF_ROLE_CORE),
                    "uptime", (json_int_t)(clock_monotonic_ms() - b->started_ms), "otp_release", "none", "connections",
                    (json_int_t)stats_node_sessions(), "live_connections",
                    (json_int_t)metric_get(METRIC_LIVE_CONNECTIONS_COUNT), "cluster_sessions",
                    (json_int_t)metric_get(METRIC_SESSIONS_COUNT));
    (void)json_object_set_new(row, "commit", json_string(broker_commit));
    (void)json_object_set_new(row, "process_used", json_integer(b->worker_count));
    (void)json_object_set_new(row, "process_available", json_integer(b->worker_count));
    (void)json_object_set_new(row, "max_fds", json_integer((json_int_t)files.rlim_cur));
    (void)json_object_set_new(row, "memory_total", size_text((double)container_memory_total()));
    (void)json_object_set_new(row, "memory_used", size_text((double)monitor_memory_bytes()));
    (void)json_object_set_new(row, "load1", json_real(rounded(load[0])));
    (void)json_object_set_new(row, "load5", json_real(rounded(load[1])));
    (void)json_object_set_new(row, "load15", json_real(rounded(load[2])));
    (void)json_object_set_new(row, "sys_path", json_string(b->data_dir));
    (void)json_object_set_new(row, "log_path", json_string(c->conf->log_dir));
    (void)json_object_set_new(row, "pending_restart", pending_restart_keys());
    return row;
}

/* Each node tells about itself. One that does not answer is stopped, for whoever wants something of it. */
static json_t *all_rows(struct call *c)
{
    json_t       *nodes = inspect_nodes(c->broker);
    json_t       *rows = together_rows(c, json_pack("[o]", node_row(c)));
    size_t        i, k;
    const json_t *node, *row;

    json_array_foreach(json_object_get(nodes, "data"), i, node) {
        const json_t *name = json_object_get(node, "node");
        bool          answered = json_is_true(json_object_get(node, "self"));

        json_array_foreach(rows, k, row)
            answered |= json_equal(json_object_get(row, "node"), name);
        if (!answered)
            (void)json_array_append_new(rows, json_pack("{s:O, s:s, s:O}", "node", name, "node_status", "stopped", "planned_stop", json_object_get(node, "planned_stop")));
    }
    json_decref(nodes);
    return rows;
}

void api_nodes(struct call *c)
{
    reply_json(c, 200, c->request->relayed ? json_pack("[o]", node_row(c)) : all_rows(c));
}

/* Of the cluster, and not running: nobody else could tell. */
static bool is_stopped_member(const struct call *c)
{
    json_t       *nodes = inspect_nodes(c->broker);
    bool          found = false;
    size_t        i;
    const json_t *node;

    json_array_foreach(json_object_get(nodes, "data"), i, node)
        found |= view_eq_str(c->path[0], json_string_value(json_object_get(node, "node"))) &&
                 !json_is_true(json_object_get(node, "running"));
    json_decref(nodes);
    return found;
}

void api_node(struct call *c)
{
    if (is_stopped_member(c))
        reply_json(c, 200, json_pack("{s:s, s:s}", "node", c->path[0].p, "node_status", "stopped"));
    else if (!elsewhere_by_path(c))
        reply_json(c, 200, node_row(c));
}

void api_cluster_join(struct call *c)
{
    enum status st = broker_join(c->broker, call_string(c, "node", ""));

    if (st == ST_OK)
        reply_nothing(c);
    else if (st == ST_NOT_FOUND)
        reply_cause(c, st,
                    VIEW("nobody listens for nodes there (cluster.discovery_strategy must not be manual there)"));
    else if (st == ST_EXISTS)
        reply_cause(
            c, st,
            VIEW("this node belongs to one; `ctl cluster leave` first, then start it with an empty data folder"));
    else
        reply_cause(c, st, view_of(status_text(st)));
}

/* `ctl` says how long to wait and whether also for the action queues, and gets the warning. */
void api_cluster_force_leave(struct call *c)
{
    enum { WAIT_MS = 30000 };
    bool          is_ctl = c->request->command != NULL;
    uint64_t      wait_ms = is_ctl ? call_query_number(c, "wait_ms", WAIT_MS) : WAIT_MS;
    bool          awaits_queues = is_ctl && call_query_has(c, "queues", VIEW("true"));
    struct buffer why = { 0 };
    enum status   st = departure_remove_node(c->broker, c->path[0].p, wait_ms, awaits_queues, &why);

    if (st == ST_OK && is_ctl)
        reply_json(c, 200, json_pack("{s:o}", "warning", json_text(buffer_view(&why))));
    else if (st == ST_OK)
        reply_nothing(c);
    else if (st == ST_NOT_FOUND)
        reply_error(c, is_ctl ? 404 : 400, "BAD_REQUEST", "No such node in the cluster");
    else
        reply_error(c, 400, "BAD_REQUEST", "%s node is not removed: %.*s", is_ctl ? "the" : "The",
                    VIEW_ARG(buffer_view(&why)));
    buffer_fini(&why);
}

void api_cluster(struct call *c)
{
    json_t       *nodes = inspect_nodes(c->broker);
    json_t       *names = json_array();
    size_t        i;
    const json_t *node;

    json_array_foreach(json_object_get(nodes, "data"), i, node)
        (void)json_array_append(names, json_object_get(node, "node"));
    json_decref(nodes);
    reply_json(c, 200, json_pack("{s:s, s:s, s:s, s:o}", "name", c->conf->cluster.name, "description",
                                 c->conf->cluster.description, "self", c->broker->node_name, "nodes", names));
}

static void describe_cluster(struct call *c)
{
    const struct view place[] = { VIEW("cluster"), VIEW("description") };

    if (settings_set(c, place, ARRAY_LEN(place), json_incref(json_object_get(c->body, "description"))))
        api_cluster(c);
}

void api_cluster_describe(struct call *c) { settings_change(c, describe_cluster); }

static bool has_role(const json_t *node, const char *role)
{
    return json_is_true(json_object_get(node, "running")) &&
           strcmp(json_string_value(json_object_get(node, "role")), role) == 0;
}

static json_t *replicants_among(const json_t *nodes)
{
    json_t       *list = json_array();
    size_t        i;
    const json_t *node;

    json_array_foreach(nodes, i, node) {
        if (has_role(node, "replicant"))
            (void)json_array_append_new(list, json_pack("{s:O, s:i}", "node", json_object_get(node, "node"), "streams", 1));
    }
    return list;
}

/* A replicant of EMQX hangs on one core; here each has a link to all. */
void api_cluster_topology(struct call *c)
{
    json_t       *nodes = inspect_nodes(c->broker);
    json_t       *list = json_object_get(nodes, "data");
    json_t       *rows = json_array();
    size_t        i;
    const json_t *node;

    json_array_foreach(list, i, node) {
        if (has_role(node, "core"))
            (void)json_array_append_new(rows, json_pack("{s:O, s:o}", "core_node", json_object_get(node, "node"),
                                                        "replicant_nodes", replicants_among(list)));
    }
    json_decref(nodes);
    reply_json(c, 200, rows);
}

/* ---- numbers ---- */

json_t *api_node_counters(void)
{
    json_t *all = json_object();

    for (unsigned i = 0; i < METRIC_COUNT; i++) {
        if (!metric_table[i].gauge)
            (void)json_object_set_new(all, metric_table[i].name, json_integer(metric_get((enum metric)i)));
    }
    return all;
}

/* One object for the cluster, or a list with one for each node. */
static void reply_numbers(struct call *c, json_t *numbers)
{
    if (view_eq_str(call_query(c, "aggregate"), "true")) {
        reply_json(c, 200, together_numbers(c, numbers));
        return;
    }
    (void)json_object_set_new(numbers, "node", json_string(c->broker->node_name));
    reply_json(c, 200, together_rows(c, json_pack("[o]", numbers)));
}

void api_stats(struct call *c)
{
    reply_numbers(c, inspect_stats());
}

void api_metrics(struct call *c)
{
    json_t *own;

    if (!call_query(c, "node").p || view_eq_str(call_query(c, "aggregate"), "true")) {
        reply_numbers(c, api_node_counters());
    } else if (!elsewhere_by_query(c)) {
        own = api_node_counters();
        (void)json_object_set_new(own, "node", json_string(c->broker->node_name));
        reply_json(c, 200, json_pack("[o]", own));
    }
}

void api_node_stats(struct call *c)
{
    if (!elsewhere_by_path(c))
        reply_json(c, 200, inspect_stats());
}

void api_node_metrics(struct call *c)
{
    if (!elsewhere_by_path(c))
        reply_json(c, 200, api_node_counters());
}

/* ---- telemetry: there is none ---- */

void api_telemetry(struct call *c) { reply_json(c, 200, json_pack("{s:b}", "enable", 0)); }

void api_telemetry_put(struct call *c)
{
    if (json_is_true(json_object_get(c->body, "enable")))
        reply_error(c, 501, "NOT_IMPLEMENTED", "Telemetry: the node tells nobody about itself");
    else
        api_telemetry(c);
}

/* ---- the command line ---- */

void api_ctl(struct call *c)
{
    admin_command(c->admin, c->body, c->response);
}

void api_empty_list(struct call *c)
{
    reply_json(c, 200, json_array());
}
