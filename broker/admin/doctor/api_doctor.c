/* api_doctor.c - gathers the findings for a node that runs, and for one that does not. */
#include "bridge/azure/diagnosis.h"
#include "bridge/bridge.h"
#include "broker/admin/api/api.h"
#include "broker/admin/doctor/doctor.h"
#include "broker/admin/settings/dry_run.h"
#include "broker/core/broker.h"
#include "broker/core/node/pending_restart.h"
#include "broker/inspect/inspect.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/alarm_kinds.h"
#include "conf/settings/output/origins.h"

/* What only main's thread can tell. */
struct mains_part {
    struct broker *broker;
    bool           with_azure;
    json_t        *listeners, *settings;
    json_t        *actions, *sources; /* only with_azure */
};

static void ask_main(void *arg)
{
    struct mains_part *m = arg;
    json_t            *origins = conf_origins(&m->broker->source, pending_restart_started_with(), m->broker->conf);

    m->listeners = inspect_listeners(m->broker);
    m->settings = doctor_settings(&m->broker->source, origins);
    doctor_admitted_clients(m->settings, m->broker);
    if (m->with_azure) {
        m->actions = bridge_parts(m->broker, BRIDGE_ACTIONS, VIEW_NONE);
        m->sources = bridge_parts(m->broker, BRIDGE_SOURCES, VIEW_NONE);
    }
    json_decref(origins);
}

/* Takes over `more`, which may be NULL. */
static void add_findings(json_t *findings, json_t *more)
{
    (void)json_array_extend(findings, more);
    json_decref(more);
}

static void add_allow_all(json_t *findings, struct view text)
{
    doctor_say(findings, HEALTH_WARNING, "access",
               "remove that rule or its source, or set authorization.no_match = allow", "authorization.no_match: %.*s",
               VIEW_ARG(text));
}

/* A fault of the node itself is an error. Another critical alarm, such as a target that is down, is a warning. */
static void add_alarm(const struct alarm *a, void *findings)
{
    if (strcmp(a->name, "memory_exhausted") == 0)
        doctor_say(findings, HEALTH_ERROR, "memory", "add memory or nodes, or raise memory_guard.limit", "%s",
                   a->message);
    else if (strcmp(a->name, "cluster_tables_stale") == 0)
        doctor_say(findings, HEALTH_ERROR, "logins", "restore this node's network, or the quorum", "%s", a->message);
    else if (strcmp(a->name, "cluster_settings_not_applied") == 0)
        doctor_say(findings, HEALTH_WARNING, "settings", "repair it; until then the node may refuse new clients", "%s",
                   a->message);
    else if (strcmp(a->name, "store_damaged") == 0 || strcmp(a->name, "disk_failed") == 0)
        doctor_say(findings, HEALTH_ERROR, "disk", "see docs/reference/alarms.md", "%s: %s", a->name, a->message);
    else if (alarm_is_critical(a->name))
        doctor_say(findings, HEALTH_WARNING, "alarms", "see docs/reference/alarms.md", "%s is active", a->name);
}

/* Adds nothing while the cluster is well. */
static void check_cluster(json_t *findings, struct broker *b)
{
    json_t       *nodes = inspect_nodes(b), *row;
    long long leaderless = json_integer_at(nodes, "leaderless"),
              short_of_voters = json_integer_at(nodes, "short_of_voters");
    struct buffer stopped = { 0 };
    bool          is_self_removed = false;
    size_t        i;

    json_array_foreach(json_object_get(nodes, "data"), i, row) {
        if (json_is_true(json_object_get(row, "leaves")))
            is_self_removed |= json_is_true(json_object_get(row, "self"));
        else if (!json_is_true(json_object_get(row, "running")))
            buffer_printf(&stopped, "%s%s",
                          buffer_len(&stopped) > 0 ? ", " : "; not connected: ", json_text_at(row, "node"));
    }
    if (is_self_removed)
        doctor_say(findings, HEALTH_ERROR, "cluster",
                   "stop it when `ctl cluster nodes` shows votes=0 for it; a restart makes it a member again",
                   "this node has been removed from the cluster, and serves no clients");
    else if (leaderless > 0)
        doctor_say(findings, HEALTH_ERROR, "cluster", "start the stopped nodes, or repair the network between them",
                   "no quorum: %lld Raft groups have no leader, so durable messages and sessions wait%.*s", leaderless,
                   VIEW_ARG(buffer_view(&stopped)));
    else if (short_of_voters > 0)
        doctor_say(findings, HEALTH_WARNING, "cluster", "ask `ctl cluster can-stop` before you stop a node",
                   "%lld Raft groups have too few up-to-date voters%.*s", short_of_voters,
                   VIEW_ARG(buffer_view(&stopped)));
    buffer_fini(&stopped);
    json_decref(nodes);
}

/* Adds nothing at the newest level. */
static void check_feature_level(json_t *findings, struct admin *admin)
{
    struct buffer text = { 0 }, list = { 0 };
    bool          is_known = admin_request(admin, "GET", "/cluster/feature_level", NULL, &text) == 200;
    json_t       *level = is_known ? json_text_read(buffer_view(&text), 0, NULL) : NULL;
    const json_t *waiting = json_object_get(level, "waiting");
    const char   *advice = json_text_at(level, "obstacle");

    if (!*advice)
        advice = "run `mainspring ctl cluster raise-level` when you no longer need a rollback";
    for (size_t i = 0; i < json_array_size(waiting); i++)
        buffer_printf(&list, "%s%s", i ? "; " : "", json_string_value(json_array_get(waiting, i)));
    if (json_array_size(waiting) > 0)
        doctor_say(findings, HEALTH_WARNING, "feature level", advice, "the level is %lld; waiting for level %lld: %.*s",
                   json_integer_at(level, "level"), json_integer_at(level, "newest"), VIEW_ARG(buffer_view(&list)));
    json_decref(level);
    buffer_fini(&list);
    buffer_fini(&text);
}

void api_doctor_cluster(struct call *c)
{
    json_t *findings = json_array();

    check_cluster(findings, c->broker);
    reply_json(c, 200, findings);
}

void api_doctor(struct call *c)
{
    struct mains_part m = { .broker = c->broker, .with_azure = call_query_has(c, "azure", VIEW("true")) };
    struct buffer     allow_all = { 0 };
    json_t           *findings;

    if (!admin_on_main(c->admin, ask_main, &m)) {
        reply_cause(c, ST_AGAIN, VIEW("the node is stopping."));
        return;
    }
    findings = doctor_examine(&(struct doctor_patient){
        .conf = c->conf, .settings = m.settings, .listeners = json_object_get(m.listeners, "data") });
    if (dry_run_find_allow_all(c->conf, &allow_all))
        add_allow_all(findings, buffer_view(&allow_all));
    buffer_fini(&allow_all);
    alarms_each(true, add_alarm, findings);
    check_cluster(findings, c->broker);
    check_feature_level(findings, c->admin);
    if (m.with_azure)
        add_findings(findings, azure_diagnose(&(struct azure_patient){ c->conf, m.actions, m.sources }));
    reply_json(c, 200, findings);
    json_decref(m.actions);
    json_decref(m.sources);
    json_decref(m.settings);
    json_decref(m.listeners);
}

/* Last, because the process has no network afterwards. Other warnings are left to `check`: most are findings already. */
static void add_dry_run_errors(json_t *findings, struct conf *conf,
                               void (*try_start)(struct conf *conf, struct conf_report *report))
{
    struct conf_report report;

    conf_report_init(&report);
    try_start(conf, &report);
    for (size_t i = 0; i < report.count; i++) {
        if (report.items[i].severity == CONF_ERROR)
            doctor_say(findings, HEALTH_ERROR, "configuration", "`mainspring check` names the file and line", "%s: %s",
                       report.items[i].key, report.items[i].message);
        else if (view_starts_with(view_of(report.items[i].message), VIEW("deny never applies")))
            add_allow_all(findings, view_of(report.items[i].message));
    }
    conf_report_fini(&report);
}

json_t *doctor_examine_stopped(const struct conf_source *source, struct conf *conf,
                               void (*try_start)(struct conf *conf, struct conf_report *report),
                               json_t *(*diagnose)(struct conf *conf))
{
    json_t *origins = conf_origins(source, conf, conf);
    json_t *settings = doctor_settings(source, origins);
    json_t *findings = doctor_examine(&(struct doctor_patient){ .conf = conf, .settings = settings });

    add_findings(findings, diagnose ? diagnose(conf) : NULL);
    add_dry_run_errors(findings, conf, try_start);
    json_decref(settings);
    json_decref(origins);
    return findings;
}
