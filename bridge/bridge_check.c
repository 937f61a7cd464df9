/* bridge_check.c - what is wrong with connectors, actions, sources and rules, found without any server. */
#include <pthread.h>
#include <stdio.h>

#include "bridge/azure/key_vault_client.h"
#include "bridge/bridge.h"
#include "bridge/connector_files.h"
#include "bridge/delivery/conduit.h"
#include "bridge/edge_node/edge_node.h"
#include "bridge/lookup_admin.h"
#include "bridge/rule_faults.h"
#include "bridge/rules/rule_review.h"
#include "broker/lib/base/log.h"
#include "broker/lib/client/tls_check.h"
#include "conf/settings/secrets/secret_reference.h"
#include "conf/settings/walk.h"

enum { KEY_MAX = 600 };

/* Keys that EMQX's dashboard writes into every entry, with EMQX's defaults. */
#define EMQX_ENTRY(F)                                                     \
    F(STRING, local_topic, "", NULL, "The settings loader turns this into a rule.") \
    F(STRING, created_at, "", NULL, "When the entry was created.")         \
    F(STRING, last_modified_at, "", NULL, "When the entry was last saved.")
CONF_SECTION(emqx_entry, EMQX_ENTRY)

#define EMQX_OPTIONS(F)                                                                                     \
    F(UINT, worker_pool_size, "16", NULL, "No effect: each action has one sender; see inflight_window.")    \
    F(STRING, query_mode, "async", IS(.one_of = "async sync"),                                               \
      "No effect: records always pass through the queue on disk.")                                           \
    F(STRING, dispatch_strategy, "per_clientid", IS(.one_of = "per_clientid random"),                        \
      "No effect: the records of one client keep their order.")                                              \
    F(STRING, buffer_mode, "memory_only", IS(.one_of = "memory_only volatile_offload"),                      \
      "No effect: the queue is on disk.")                                                                    \
    F(BYTES, buffer_seg_bytes, "10MB", NULL, "No effect.") \
    F(DURATION, resume_interval, "15s", NULL, "No effect: see max_reconnect_interval.") \
    F(DURATION, auto_restart_interval, "60s", "infinity", "No effect: see max_reconnect_interval.") \
    F(DURATION, metrics_flush_interval, "5s", NULL, "No effect.") \
    F(BOOL, enable_batch, "true", NULL, "No effect: see batch_size.") \
    F(BOOL, enable_queue, "false", NULL, "No effect: there is always a queue.") \
    F(BOOL, start_after_created, "true", NULL, "No effect: use enable = false to keep an entry stopped.")   \
    F(DURATION, start_timeout, "5s", NULL, "No effect.")                                                    \
    F(DURATION, health_check_timeout, "60s", "infinity", "No effect: request_timeout limits health checks.") \
    F(DURATION, health_check_interval_jitter, "0ms", NULL, "No effect.")
CONF_SECTION(emqx_options, EMQX_OPTIONS)

#define EMQX_PARAMETERS(F) F(RAW, local, NULL, NULL, "The settings loader turns this into a rule.")
CONF_SECTION(emqx_parameters, EMQX_PARAMETERS)

struct entry {
    enum conduit_role        role;
    const char              *type, *name;
    const struct conf_value *value;
    char                     key[KEY_MAX];
};

typedef void entry_fn(struct conf *conf, const struct entry *e, struct conf_report *report);

/* Leaves out as many actions of each type as `skipped` has, which may be NULL. */
static void each_entry(struct conf *conf, const struct conf *skipped, entry_fn *fn, struct conf_report *report)
{
    const struct conf_value *const roots[CONDUIT_ROLES] = { conf->connectors, conf->actions, conf->sources };

    for (unsigned role = 0; role < CONDUIT_ROLES; role++) {
        if (roots[role] && roots[role]->type != CONF_V_OBJECT)
            conf_report_at(report, conf, CONF_WARNING, conduit_roots[role], "ignored: expected TYPE.NAME { ... }");
        for (uint32_t t = 0; roots[role] && roots[role]->type == CONF_V_OBJECT && t < roots[role]->count; t++) {
            const struct conf_value *names = roots[role]->items[t];
            struct entry             e = { .role = (enum conduit_role)role, .type = roots[role]->keys[t] };
            int                      dot = snprintf(e.key, sizeof(e.key), "%s.%.100s", conduit_roots[role], e.type);
            uint32_t                 first = skipped && role == CONDUIT_ACTION ? skipped->actions->items[t]->count : 0;

            if (names->type != CONF_V_OBJECT)
                conf_report_at(report, conf, CONF_WARNING, e.key, "ignored: expected NAME { ... }");
            for (uint32_t n = first; names->type == CONF_V_OBJECT && n < names->count; n++) {
                e.name = names->keys[n];
                e.value = names->items[n];
                e.key[dot] = '.';
                *(char *)mempcpy(e.key + dot + 1, e.name, strnlen(e.name, 400)) = '\0';
                fn(conf, &e, report);
            }
        }
    }
}

/* ---- keys that are unknown or have no effect ---- */

static void inspect_server_name(struct conf *conf, const struct entry *e, struct conf_report *report)
{
    struct conf_section tls = { 0 };
    struct buffer       why;

    buffer_init(&why);
    if (conf_section_read(conf_schema_tls_client(), conf, conf_value_get(e->value, VIEW("ssl")), &tls, &why) == ST_OK)
        conf_warn_of_ignored_server_name(report, conf, e->key, e->type, tls.settings);
    conf_section_free(&tls);
    buffer_fini(&why);
}

/* The settings in force and their issues. A change need not inspect an action again that had none. */
static struct {
    pthread_mutex_t    lock;
    struct conf       *conf GUARDED_BY(lock);    /* one reference, or NULL */
    struct conf_report report GUARDED_BY(lock);
} inspected = { .lock = PTHREAD_MUTEX_INITIALIZER };

static bool is_known_good(const struct conf *conf, const struct entry *e)
{
    bool is_good;

    (void)pthread_mutex_lock(&inspected.lock);
    is_good = e->role == CONDUIT_ACTION && inspected.conf && inspected.conf->profile == conf->profile &&
              inspected.conf->compat == conf->compat &&
              conf_value_is_same(e->value, conf_value_get(conf_value_get(inspected.conf->actions, view_of(e->type)),
                                                          view_of(e->name)));
    for (size_t i = 0; is_good && i < inspected.report.count; i++)
        is_good = !view_starts_with(view_of(inspected.report.items[i].key), view_of(e->key));
    (void)pthread_mutex_unlock(&inspected.lock);
    return is_good;
}

/* Takes over the report. */
static void remember_inspection(struct conf *conf, struct conf_report report)
{
    (void)pthread_mutex_lock(&inspected.lock);
    conf_unref(inspected.conf);
    conf_report_fini(&inspected.report);
    inspected.conf = conf_ref(conf);
    inspected.report = report;
    (void)pthread_mutex_unlock(&inspected.lock);
}

static void inspect_keys(struct conf *conf, const struct entry *e, struct conf_report *report)
{
    const struct connector_type *t = connector_type_find(view_of(e->type));
    const struct conf_schema    *options[] = { conduit_options_schema(), emqx_options_schema() };
    const struct conf_schema    *own[] = { t ? t->server() : NULL, conduit_common_schema(), emqx_entry_schema() };
    size_t                       first = e->role == CONDUIT_CONNECTOR ? 0 : 1;
    bool                         is_enabled = conduit_entry_is_enabled(e->value);
    conf_schema_fn              *parameters;
    char                         key[KEY_MAX + 20];

    if (!t) /* conduit_new() reports an unknown type */
        return;
    if (is_enabled)
        inspect_server_name(conf, e, report);
    conf_section_inspect(own + first, ARRAY_LEN(own) - first, conf, e->value, e->key, is_enabled, report);
    (void)snprintf(key, sizeof(key), "%s.resource_opts", e->key);
    conf_section_inspect(options, ARRAY_LEN(options), conf, conf_value_get(e->value, VIEW("resource_opts")), key,
                         is_enabled, report);
    parameters = e->role == CONDUIT_ACTION ? t->action : e->role == CONDUIT_SOURCE ? t->source : NULL;
    if (!parameters)
        return;
    own[0] = parameters();
    own[1] = emqx_parameters_schema();
    (void)snprintf(key, sizeof(key), "%s.parameters", e->key);
    conf_section_inspect(own, e->role == CONDUIT_SOURCE ? 2 : 1, conf, conf_value_get(e->value, VIEW("parameters")),
                         key, is_enabled, report);
}

static const struct conf_value *entry_of_id(const struct conf_value *root, struct view id)
{
    size_t colon = view_find(id, ':');

    return conf_value_get(conf_value_get(root, (struct view){ id.p, colon }), view_skip(id, min_size(colon + 1, id.len)));
}

static void check_fallback_references(struct conf *conf, const struct entry *e, struct conf_report *report)
{
    const struct conf_value *list = conf_value_get(e->value, VIEW("fallback_actions"));

    for (uint32_t i = 0; list && conduit_entry_is_enabled(e->value) && i < list->count; i++) {
        const struct conf_value *type = conf_value_get(list->items[i], VIEW("type"));
        const struct conf_value *name = conf_value_get(list->items[i], VIEW("name"));

        if (conf_value_is_scalar(type) && conf_value_is_scalar(name) &&
            !conf_value_get(conf_value_get(conf->actions, view_of(type->text)), view_of(name->text)))
            conf_report_at(report, conf, CONF_ERROR, e->key, "fallback_actions: there is no action %s:%s", type->text,
                           name->text);
    }
}

static void write_rule_key(const struct conf_rule *r, char key[static KEY_MAX])
{
    (void)snprintf(key, KEY_MAX, strchr(r->id, '.') ? "rule_engine.rules.\"%.400s\"" : "rule_engine.rules.%.400s",
                   r->id);
}

static void check_action_references(const struct conf *conf, const struct conf_rule *r, struct conf_report *report)
{
    char key[KEY_MAX];

    for (uint32_t i = 0; r->enable && r->actions && r->actions->type == CONF_V_ARRAY && i < r->actions->count; i++) {
        const struct conf_value *id = r->actions->items[i];

        if (!conf_value_is_scalar(id) || entry_of_id(conf->actions, view_of(id->text)))
            continue;
        write_rule_key(r, key);
        conf_report_at(report, conf, CONF_ERROR, key, "there is no action %s, so its records are discarded", id->text);
    }
}

static void inspect_entry(struct conf *conf, const struct entry *e, struct conf_report *report)
{
    if (!is_known_good(conf, e))
        inspect_keys(conf, e, report);
    check_fallback_references(conf, e, report);
}

/* A changed rule or action moves to the end, so the last old one keeps its position only if all do. */
static bool only_appends(const struct conf *before, const struct conf *after)
{
    size_t rules = before->rule_engine.rules_count;
    bool   appends = conf_is_same_load(before, after) && rules <= after->rule_engine.rules_count &&
                   (rules == 0 || before->rule_engine.rules[rules - 1].id == after->rule_engine.rules[rules - 1].id);

    for (uint32_t t = 0; appends && before->actions && t < before->actions->count; t++) {
        const struct conf_value *old = before->actions->items[t], *now = after->actions->items[t];

        appends =
            old->count <= now->count && (old->count == 0 || old->items[old->count - 1] == now->items[old->count - 1]);
    }
    return appends;
}

void bridge_find_invalid(struct conf *conf, struct conf_report *report)
{
    struct conf *good = NULL; /* its rules and actions have no issue, and new ones cannot give them any */

    (void)pthread_mutex_lock(&inspected.lock);
    if (inspected.conf && inspected.report.count == 0 && only_appends(inspected.conf, conf))
        good = conf_ref(inspected.conf);
    (void)pthread_mutex_unlock(&inspected.lock);
    each_entry(conf, good, inspect_entry, report);
    edge_node_find_invalid(conf, report);
    for (size_t i = good ? good->rule_engine.rules_count : 0; i < conf->rule_engine.rules_count; i++)
        check_action_references(conf, &conf->rule_engine.rules[i], report);
    conf_unref(good);
}

void bridge_log_ignored_keys(struct conf *conf)
{
    struct conf_report report;

    conf_report_init(&report);
    bridge_find_invalid(conf, &report);
    for (size_t i = 0; i < report.count; i++) {
        if (report.items[i].severity != CONF_INVALID && report.items[i].severity != CONF_ERROR) /* those raise alarms */
            log_warn(NULL, "setting_ignored key=%s file=%s line=%u reason=\"%s\"", report.items[i].key,
                     report.items[i].file, report.items[i].line, report.items[i].message);
    }
    remember_inspection(conf, report);
}

/* ---- entries ---- */

static void check_tls_files(const struct conduit *c, const struct entry *e, struct conf_report *report)
{
    const struct conf_schema *s = c->type->server();

    for (size_t i = 0; i < s->count; i++) {
        if (s->rows[i].sub == conf_schema_tls_client)
            tls_check_client_files(c->conf, (const void *)((const char *)c->server.settings + s->rows[i].offset),
                                   e->key, report);
    }
}

/* Whether the entry or its connector has a secret from a vault, which a dry run does not contact. */
static bool lacks_secrets(const struct conf *conf, const struct entry *e)
{
    const struct conf_value *name = conf_value_get(e->value, VIEW("connector"));
    const struct conf_value *of_type = conf_value_get(conf->connectors, view_of(e->type));

    return conf_has_unresolved_secret(e->value) ||
           (conf_value_is_scalar(name) && conf_has_unresolved_secret(conf_value_get(of_type, view_of(name->text))));
}

static struct conduit *read_entry(struct conf *conf, const struct entry *e, struct conf_report *report)
{
    struct buffer   why;
    struct conduit *c;

    if (!conduit_entry_is_enabled(e->value))
        return NULL;
    if (lacks_secrets(conf, e)) {
        conf_report_at(report, conf, CONF_NOTICE, e->key, "only its keys are checked, because it needs Key Vault");
        return NULL;
    }
    buffer_init(&why);
    c = conduit_new(e->role, e->type, e->name, e->value, conf, conf->node.name, &why);
    if (!c)
        conf_report_at(report, conf, CONF_ERROR, e->key, "%.*s", VIEW_ARG(buffer_view(&why)));
    else if (e->role == CONDUIT_CONNECTOR)
        check_tls_files(c, e, report);
    if (c && e->role == CONDUIT_CONNECTOR && !c->type->is_local && !conf_schema_find(c->type->server(), VIEW("proxy")))
        proxy_report_direct(conf, e->key, e->type, report);
    buffer_fini(&why);
    return c;
}

static void check_settings(struct conf *conf, const struct entry *e, struct conf_report *report)
{
    conduit_free(read_entry(conf, e, report));
}

void connector_files_check(struct conf *conf, bool (*is_wanted)(const char *key), struct conf_report *report)
{
    const struct conf_value *types = conf->connectors;

    for (uint32_t t = 0; types && types->type == CONF_V_OBJECT && t < types->count; t++) {
        const struct conf_value *names = types->items[t];

        for (uint32_t n = 0; names->type == CONF_V_OBJECT && n < names->count; n++) {
            struct entry e = { CONDUIT_CONNECTOR, types->keys[t], names->keys[n], names->items[n], "" };

            (void)snprintf(e.key, sizeof(e.key), "connectors.%.100s.%.400s", e.type, e.name);
            if (is_wanted(e.key))
                check_settings(conf, &e, report);
        }
    }
}

/* A type validates most of its settings in open(), before it connects. Without a network it gets no further. */
static void check_by_opening(struct conf *conf, const struct entry *e, struct conf_report *report)
{
    static const atomic_bool given_up = true;
    struct conduit          *c = read_entry(conf, e, report);
    char                     error[400] = "";

    if (!c)
        return;
    c->place.is_dry_run = true;
    if (conduit_probe(c, &given_up, error, sizeof(error)) == ST_INVALID)
        conf_report_at(report, conf, CONF_ERROR, e->key, "%s", error);
    conduit_free(c);
}

/* ---- rules ---- */

static void check_disabled_actions(const struct conf *conf, const struct conf_rule *r, const char *key,
                                   struct conf_report *report)
{
    for (uint32_t i = 0; r->actions && r->actions->type == CONF_V_ARRAY && i < r->actions->count; i++) {
        const struct conf_value *id = r->actions->items[i];
        const struct conf_value *action =
            conf_value_is_scalar(id) ? entry_of_id(conf->actions, view_of(id->text)) : NULL;

        if (action && !conduit_entry_is_enabled(action))
            conf_report_at(report, conf, CONF_WARNING, key, "the action %s is disabled, so its records are discarded",
                           id->text);
    }
}

static void check_named_sources(const struct conf *conf, const struct conf_rule *r, const char *key,
                                struct conf_report *report)
{
    const struct view prefix = VIEW("$bridges/");
    json_t           *topics = bridge_sql_topics(view_of(r->sql));

    for (size_t i = 0; i < json_array_size(topics); i++) {
        const char *from = json_string_value(json_array_get(topics, i));

        if (view_starts_with(view_of(from), prefix) && !strpbrk(from, "+#*") &&
            !entry_of_id(conf->sources, view_skip(view_of(from), prefix.len)))
            conf_report_at(report, conf, CONF_WARNING, key, "there is no source %s", from + prefix.len);
    }
    json_decref(topics);
}

struct rule_report {
    const struct conf  *conf;
    const char         *key;
    struct conf_report *report;
};

static void report_rule_finding(void *arg, enum finding finding, const char *text)
{
    const struct rule_report *r = arg;

    conf_report_at(r->report, r->conf, finding == FINDING_CANNOT_WORK ? CONF_ERROR : CONF_WARNING, r->key, "%s", text);
}

static void check_rule(const struct conf *conf, const struct conf_rule *r, struct conf_report *report)
{
    char        key[KEY_MAX], error[400];
    struct sql *sql = NULL;
    json_t     *unfilled = bridge_unfilled_placeholders(conf, r->sql, r->actions);

    write_rule_key(r, key);
    if (bridge_rule_check(r, error, sizeof(error)) != ST_OK)
        conf_report_at(report, conf, CONF_ERROR, key, "%s", error);
    else if (sql_parse(view_of(r->sql), error, sizeof(error), &sql) == ST_OK)
        rule_review(sql, conf, report_rule_finding, &(struct rule_report){ conf, key, report });
    if (sql && sql_drops_unmatched_rows(sql))
        conf_report_at(report, conf, CONF_NOTICE, key,
                       "NOT and <> are never true for a message that LEFT JOIN finds no row for; "
                       "to keep such messages, compare coalesce(COLUMN, '')");
    sql_free(sql);
    for (size_t i = 0; i < json_array_size(unfilled); i++)
        conf_report_at(report, conf, CONF_WARNING, key, "%s", json_string_value(json_array_get(unfilled, i)));
    json_decref(unfilled);
    check_disabled_actions(conf, r, key, report);
    check_named_sources(conf, r, key, report);
}

void rule_faults_find(const struct conf *conf, struct conf_report *report)
{
    for (size_t i = 0; i < conf->rule_engine.rules_count; i++) {
        if (conf->rule_engine.rules[i].enable)
            check_rule(conf, &conf->rule_engine.rules[i], report);
    }
}

/* ---- everything ---- */

struct reporting {
    const struct conf  *conf;
    struct conf_report *report;
};

static void report_wrong(void *arg, const char *key, const char *why)
{
    const struct reporting *r = arg;

    conf_report_at(r->report, r->conf, CONF_ERROR, key, "%s", why);
}

void bridge_dry_run(struct conf *conf, bool is_offline, struct conf_report *report)
{
    char key[KEY_MAX], error[400];

    key_vault_check_settings(conf, report);
    bridge_find_invalid(conf, report);
    each_entry(conf, NULL, is_offline ? check_by_opening : check_settings, report);
    rule_faults_find(conf, report);
    for (size_t i = 0; i < conf->schema_registry.schemas_count; i++) {
        (void)snprintf(key, sizeof(key), "schema_registry.schemas.%.400s", conf->schema_registry.schemas[i].name);
        if (bridge_schema_check(&conf->schema_registry.schemas[i], error, sizeof(error)) != ST_OK)
            conf_report_at(report, conf, CONF_ERROR, key, "%s", error);
    }
    lookup_admin_check(conf, report);
    bridge_check_gates(conf, report_wrong, &(struct reporting){ conf, report });
}
