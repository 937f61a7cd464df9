/*
 * prometheus.c - what Prometheus reads, under the names EMQX gives it: emqx_ and the dotted name with underscores.
 *
 * A scrape costs the same however many clients there are: counters are summed over threads, and workers are asked for a
 * handful of numbers.
 */
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/sysinfo.h>

#include "auth/auth.h"
#include "auth/authn/users.h"
#include "broker/admin/api/api.h"
#include "broker/admin/metrics/figures.h"
#include "broker/admin/metrics/monitor.h"
#include "broker/admin/queries/together.h"
#include "broker/admin/settings/shared_settings.h"
#include "broker/core/broker.h"
#include "broker/core/stats.h"
#include "broker/inspect/inspect.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/container.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

/* Where EMQX's two names do not follow from one another. */
static const struct {
    enum metric metric;
    const char *name;
} renamed[] = {
    { METRIC_PACKETS_CONNECT_RECEIVED, "packets_connect" },
    { METRIC_MESSAGES_DROPPED_AWAIT_PUBREL_TIMEOUT, "messages_dropped_expired" },
};

static void name_of(enum metric m, char *out, size_t size)
{
    for (size_t i = 0; i < ARRAY_LEN(renamed); i++) {
        if (renamed[i].metric == m) {
            (void)snprintf(out, size, "%s", renamed[i].name);
            return;
        }
    }
    figures_underscores(metric_table[m].name, out, size);
}

static void put_stats(struct figures *f)
{
    char name[96];
    char full[112];
    char help[160];

    for (size_t i = 0; i < stats_count(); i++) {
        struct stat_value v = stats_get(i);

        figures_underscores(v.name, name, sizeof(name));
        (void)snprintf(full, sizeof(full), "%s_count", name);
        (void)snprintf(help, sizeof(help), "Current number of %s.", v.name);
        figures_one(f, full, "gauge", help, v.count);
        (void)snprintf(full, sizeof(full), "%s_max", name);
        (void)snprintf(help, sizeof(help), "Highest number of %s since the start.", v.name);
        figures_one(f, full, "gauge", help, v.max);
    }
}

static void put_metrics(struct figures *f)
{
    char name[96];

    for (unsigned i = 0; i < METRIC_COUNT; i++) {
        if (metric_table[i].gauge && stats_has_gauge(metric_table[i].name))
            continue;
        name_of((enum metric)i, name, sizeof(name));
        figures_one(f, name, metric_table[i].gauge ? "gauge" : "counter", metric_table[i].text,
                    metric_get((enum metric)i));
    }
    for (unsigned i = 0; i < HISTOGRAM_COUNT; i++)
        figures_histogram(f, (enum histogram)i);
}

/* ---- the process ---- */

static void put_process(struct figures *f, const struct broker *b)
{
    struct container_usage container = container_read("");
    struct sysinfo info = { 0 };
    struct rlimit  files = { 0 };
    struct timespec cpu = { 0 };
    double         used = (double)monitor_now(MONITOR_cpu_ms) / 10 / get_nprocs();

    (void)sysinfo(&info);
    (void)getrlimit(RLIMIT_NOFILE, &files);
    figures_family(f, "vm_cpu_use", "gauge", "Percent of all cores the node used in the last seconds.");
    figures_sample(f, "", used);
    figures_family(f, "vm_cpu_idle", "gauge", "The rest.");
    figures_sample(f, "", used < 100 ? 100 - used : 0);
    (void)clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &cpu);
    figures_family(f, "vm_cpu_seconds", "counter", "Processor time that the node has used.");
    figures_sample(f, "", (double)cpu.tv_sec + (double)cpu.tv_nsec * 1e-9);
    figures_one(f, "vm_run_queue", "gauge", "Always 0: there is no such queue.", 0);
    figures_one(f, "vm_uptime_ms", "gauge", "Milliseconds since the start.",
                (long long)(clock_monotonic_ms() - b->started_ms));
    figures_one(f, "vm_max_fds", "gauge", "Descriptors the node may have.", (long long)files.rlim_cur);
    figures_one(f, "vm_total_memory", "gauge", "Bytes of memory of the container, or else of the machine.",
                (long long)container_memory_total());
    figures_one(f, "vm_used_memory", "gauge", "Bytes of that memory in use.",
                (long long)(container.memory_limit_bytes
                                ? container.memory_used_bytes
                                : (uint64_t)(info.totalram - info.freeram - info.bufferram) * info.mem_unit));
    figures_one(f, "vm_process_messages_in_queues", "gauge", "Messages in session queues.",
                metric_get(METRIC_MQUEUE_MESSAGES));
    figures_one(f, "vm_mnesia_tm_mailbox_size", "gauge", "Always 0: there is no Mnesia.", 0);
    figures_one(f, "vm_broker_pool_max_mailbox_size", "gauge", "Always 0: there is no such pool.", 0);
}

static void put_members(struct figures *f, struct broker *b)
{
    json_t   *nodes = inspect_nodes(b), *node;
    long long running = 0;
    size_t    i;

    json_array_foreach(json_object_get(nodes, "data"), i, node)
        running += json_is_true(json_object_get(node, "running"));
    figures_one(f, "cluster_nodes_running", "gauge", "Members of the cluster that this node reaches, itself included.",
                running);
    figures_one(f, "cluster_nodes_stopped", "gauge", "Members that it does not reach.", (long long)i - running);
    figures_one(f, "cluster_groups_without_leader", "gauge", "Raft groups in which this node knows of no leader.",
                json_integer_value(json_object_get(nodes, "leaderless")));
    figures_one(f, "cluster_groups_with_too_few_voters", "gauge",
                "Raft groups that lack a leader, or a connected and up-to-date voter.",
                json_integer_value(json_object_get(nodes, "short_of_voters")));
    figures_one(f, "cluster_busiest_shard_percent", "gauge",
                "Share of the cluster's stored messages that its busiest shard took in the last five seconds.",
                json_integer_value(json_object_get(nodes, "busiest_shard_percent")));
    json_decref(nodes);
}

void api_prometheus_stats(struct call *c)
{
    struct figures               f = figures_begin(c);
    struct shared_settings_state settings;

    put_stats(&f);
    put_metrics(&f);
    figures_put_alarms(&f, c->conf);
    put_process(&f, c->broker);
    put_members(&f, c->broker);
    shared_settings_state(&settings);
    figures_one(&f, "conf_sync_txid", "gauge", "Revision of the settings in force.", (long long)settings.revision);
    (void)figures_put_node(&f, c);
    together_figures(c);
    if (!c->request->relayed) { /* several nodes know each site and backlog, so a sum would count them several times */
        figures_put_federation(&f, c);
        figures_put_backlogs(&f, c->broker);
    }
    figures_as_json_if_asked(c);
}

/* ---- authentication ---- */

static double count_of(const struct auth_counts *n, unsigned which)
{
    switch (which) {
    case 0:  return 1;
    case 1:  return n->available;
    case 2:  return (double)n->total;
    case 3:  return (double)n->success;
    case 4:  return (double)n->failed;
    default: return (double)n->nomatch;
    }
}

static void put_authenticators(struct figures *f, const struct conf *conf)
{
    static const struct {
        const char *name;
        const char *type;
        const char *help;
    } rows[] = {
        { "authn_enable", "gauge", "1: this authenticator is asked." },
        { "authn_status", "gauge", "1: it can be asked, its server can be reached." },
        { "authn_total", "counter", "Clients it was asked about." },
        { "authn_success", "counter", "Those it accepted." },
        { "authn_failed", "counter", "Those it refused." },
        { "authn_nomatch", "counter", "Those it does not know." },
    };
    char id[160];
    char label[200];

    for (unsigned r = 0; r < ARRAY_LEN(rows); r++) {
        figures_family(f, rows[r].name, rows[r].type, rows[r].help);
        for (size_t i = 0; i < conf->authentication_count; i++) {
            const struct conf_authenticator *a = &conf->authentication[i];
            struct auth_counts               n = { 0 };

            (void)snprintf(id, sizeof(id), a->backend == CONF_BACKEND_NONE ? "%s" : "%s:%s",
                           conf_authn_mechanism_word(a->mechanism), conf_authn_backend_word(a->backend));
            (void)figures_label(label, sizeof(label), "id", id);
            if (auth_counts_get("mqtt:global", id, &n) == ST_OK)
                figures_sample(f, label, count_of(&n, r));
            else if (r < 2)
                figures_sample(f, label, 0);
        }
    }
}

static double answers_of(const struct authorization_counts *n, unsigned which)
{
    switch (which) {
    case 0:  return (double)(n->allow + n->deny + n->nomatch);
    case 1:  return (double)n->allow;
    case 2:  return (double)n->deny;
    default: return (double)n->nomatch;
    }
}

/* Where none is configured there is acl.conf. */
static void put_sources(struct figures *f, const struct conf *conf)
{
    static const char *const names[][2] = {
        { "authz_total", "Requests a source of rules was asked about." },
        { "authz_allow", "Those it allowed." },
        { "authz_deny", "Those it denied." },
        { "authz_nomatch", "Those it has no rule for." },
    };
    const struct conf_authorization *a = &conf->authorization;
    char                             label[64];

    for (unsigned r = 0; r < ARRAY_LEN(names); r++) {
        figures_family(f, names[r][0], "counter", names[r][1]);
        for (size_t i = 0; i < (a->sources_count ? a->sources_count : 1); i++) {
            const char                 *type = a->sources_count ? a->sources[i].type : "file";
            struct authorization_counts n;

            if (authorization_counts(type, &n))
                figures_sample(f, figures_label(label, sizeof(label), "type", type), answers_of(&n, r));
        }
    }
}

static void put_source_states(struct figures *f, const struct call *c)
{
    static const char *const names[][2] = {
        { "authz_enable", "1: this source of access rules is asked." },
        { "authz_status", "1: it is in service." },
        { "authz_rules_count", "Rules of the file source; clients and users with rules in the built-in database." },
    };
    const struct conf_authorization *a = &c->conf->authorization;
    char                             label[64];

    for (unsigned r = 0; r < ARRAY_LEN(names); r++) {
        figures_family(f, names[r][0], "gauge", names[r][1]);
        for (size_t i = 0; i < (a->sources_count ? a->sources_count : 1); i++) {
            const char                 *type = a->sources_count ? a->sources[i].type : "file";
            struct authorization_counts n = { 0 };
            bool                        is_in_service = authorization_counts(type, &n), is_built_in = strcmp(type, "built_in_database") == 0;
            double values[] = { a->sources_count ? a->sources[i].enable : 1, is_in_service,
                                (double)(is_built_in ? tables_count(c->broker->state->tables, TABLES_AUTH_RULES)
                                                     : n.rules) };

            if (a->sources_count || is_in_service)
                figures_sample(f, figures_label(label, sizeof(label), "type", type), values[r]);
        }
    }
}

void api_prometheus_auth(struct call *c)
{
    struct figures f = figures_begin(c);

    put_authenticators(&f, c->conf);
    put_sources(&f, c->conf);
    put_source_states(&f, c);
    figures_one(&f, "banned_count", "gauge", "Bans in force.",
                (long long)tables_count(c->broker->state->tables, TABLES_BANNED));
    together_figures(c);
    figures_as_json_if_asked(c);
}
