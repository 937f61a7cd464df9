/* command_doctor.c - `ctl doctor`, of a node that runs and of one that does not. */
#include <stdio.h>

#include "bridge/azure/diagnosis.h"
#include "bridge/bridge.h"
#include "broker/admin/settings/dry_run.h"
#include "broker/core/node/pending_restart.h"
#include "broker/ctl/command.h"
#include "broker/ctl/doctor.h"
#include "broker/inspect/inspect.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/alarm_kinds.h"
#include "conf/settings/output/origins.h"

/* What only main's thread can tell. */
struct mains_part {
    struct broker *broker;
    json_t        *listeners;
    json_t        *settings;
};

static void ask_main(void *arg)
{
    struct mains_part *m = arg;
    json_t            *origins = conf_origins(&m->broker->source, pending_restart_started_with(), m->broker->conf);

    m->listeners = inspect_listeners(m->broker);
    m->settings = doctor_settings(&m->broker->source, origins);
    doctor_admitted_clients(m->settings, m->broker);
    json_decref(origins);
}

struct running_parts {
    struct broker *broker;
    json_t        *actions, *sources;
};

static void list_running_parts(void *arg)
{
    struct running_parts *p = arg;

    p->actions = bridge_parts(p->broker, BRIDGE_ACTIONS, VIEW_NONE);
    p->sources = bridge_parts(p->broker, BRIDGE_SOURCES, VIEW_NONE);
}

/* NULL: the node stops. */
static json_t *diagnose_azure(const struct ctl_request *r)
{
    struct running_parts parts = { .broker = r->broker };
    struct conf         *conf = broker_conf(r->broker);
    json_t              *findings = NULL;

    if (admin_on_main(r->admin, list_running_parts, &parts))
        findings = azure_diagnose(&(struct azure_patient){ conf, parts.actions, parts.sources });
    json_decref(parts.actions);
    json_decref(parts.sources);
    conf_unref(conf);
    return findings;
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

void ctl_doctor(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct mains_part m = { .broker = r->broker };
    struct conf      *conf;
    struct buffer     allow_all = { 0 };
    json_t           *findings, *nodes, *level = NULL, *azure = NULL;

    if (r->arg_count > 0 && strcmp(r->args[0], "--azure") != 0) {
        ctl_fail(reply, "Usage: doctor [--azure]");
        return;
    }
    if ((r->arg_count > 0 && !(azure = diagnose_azure(r))) || !admin_on_main(r->admin, ask_main, &m)) {
        ctl_fail(reply, "Error: the node is stopping.");
        json_decref(azure);
        return;
    }
    conf = broker_conf(r->broker);
    findings = doctor_examine(&(struct doctor_patient){
        .conf = conf, .settings = m.settings, .listeners = json_object_get(m.listeners, "data") });
    if (dry_run_find_allow_all(conf, &allow_all))
        add_allow_all(findings, buffer_view(&allow_all));
    buffer_fini(&allow_all);
    alarms_each(true, add_alarm, findings);
    nodes = ctl_nodes(r);
    doctor_cluster(findings, nodes);
    json_decref(nodes);
    if (ctl_rest_get(r, false, &level, "/cluster/feature_level") == 200)
        doctor_feature_level(findings, level);
    json_decref(level);
    add_findings(findings, azure);
    reply->exit_code = doctor_exit_code(findings);
    if (r->json)
        ctl_print_json(reply, json_incref(findings));
    else
        doctor_print(findings, &reply->text);
    json_decref(findings);
    json_decref(m.settings);
    json_decref(m.listeners);
    conf_unref(conf);
}

/* Last, because the process has no network afterwards. Other warnings are left to `check`: most are findings already. */
static void add_dry_run_errors(json_t *findings, struct conf *conf, ctl_dry_run_fn *try_start)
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

int ctl_doctor_alone(const struct conf_source *source, bool as_json, ctl_dry_run_fn *try_start,
                     ctl_diagnose_fn *diagnose)
{
    struct conf       *conf = NULL;
    struct conf_report report;
    json_t            *findings;
    json_t            *settings;
    json_t            *origins;
    struct ctl_reply   reply = { .exit_code = 0 };

    conf_report_init(&report);
    if (conf_load(source, &conf, &report) != ST_OK) {
        conf_report_print(&report, stdout);
        conf_report_fini(&report);
        return 1;
    }
    conf_report_fini(&report);
    origins = conf_origins(source, conf, conf);
    settings = doctor_settings(source, origins);
    findings = doctor_examine(&(struct doctor_patient){ .conf = conf, .settings = settings });
    add_findings(findings, diagnose ? diagnose(conf) : NULL);
    add_dry_run_errors(findings, conf, try_start);
    buffer_init(&reply.text);
    reply.exit_code = doctor_exit_code(findings);
    if (as_json)
        ctl_print_json(&reply, json_incref(findings));
    else
        doctor_print(findings, &reply.text);
    (void)fwrite(buffer_view(&reply.text).p, 1, buffer_len(&reply.text), stdout);
    buffer_fini(&reply.text);
    json_decref(findings);
    json_decref(settings);
    json_decref(origins);
    conf_unref(conf);
    return reply.exit_code;
}
