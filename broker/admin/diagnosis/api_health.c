/*
 * api_health.c - GET /health: one verdict for each rule, action, connector, source, listener, device, site and link.
 *
 *   each node: its own lists ─► a row for each ─► its alarms ─► rules take on the trouble of their actions
 *   the asked node: the worst row of all nodes, with their counters added ─► clients that are refused ─► the caller's scopes
 *
 * The dashboard and `ctl health` show these verdicts, and form none of their own. "good" means that data flows or could flow.
 */
#include <stdlib.h>

#include "bridge/bridge.h"
#include "bridge/rule_needs.h"
#include "broker/admin/access/scopes.h"
#include "broker/admin/api/api.h"
#include "broker/admin/diagnosis/refused_clients.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/together.h"
#include "broker/core/broker.h"
#include "broker/lib/base/alarm.h"

/* The later one wins. A node that knows nothing of a device gives way to the one that reads it. */
enum verdict { UNKNOWN, OFF, GOOD, WARNING, BAD };
static const char *const verdict_names[] = { "unknown", "off", "good", "warning", "bad" };

/* The state words of the lists. Any other word is BAD. */
static const struct {
    const char  *state;
    enum verdict verdict;
} states[] = {
    { "running", GOOD },       { "connected", GOOD },    { "online", GOOD },        { "connecting", WARNING },
    { "suspended", WARNING },  { "disabled", OFF },      { "no certificate", OFF }, { "invited", OFF },
    { "retired", OFF },        { "unknown", UNKNOWN },
};

/* The name of the subject follows the prefix. */
static const struct {
    const char  *prefix, *kind;
    enum verdict verdict;
} alarm_effects[] = {
    { "rule_invalid/", "rule", BAD },
    { "action_missing/", "rule", BAD },
    { "rule_stalled/", "rule", BAD },
    { "rule_failing/", "rule", WARNING },
    { "rule_dropping/", "rule", WARNING },
    { "action_stalled/", "action", BAD },
    { "action_queue_full/", "action", BAD },
    { "action_queue_old/", "action", WARNING },
    { "action_dropping/", "action", WARNING },
    { "listener_certificate/", "listener", WARNING },
    { "device_record_waiting/", "device", BAD },
    { "device_not_forwarded/", "device", WARNING },
    { "device_periods_missed/", "device", WARNING },
    { "federation_queue_full/", "site", BAD },
    { "federation_queue_full/", "link", BAD },
    { "federation_queue_filling/", "site", WARNING },
    { "federation_queue_filling/", "link", WARNING },
    { "federation_dropping/", "site", WARNING },
    { "federation_dropping/", "link", WARNING },
};

static enum verdict verdict_of(const json_t *row)
{
    for (unsigned i = 0; i < ARRAY_LEN(verdict_names); i++)
        if (strcmp(json_text_at(row, "health"), verdict_names[i]) == 0)
            return (enum verdict)i;
    return UNKNOWN;
}

/* ---- the rows of this node, as { kind: { name: row } } ---- */

static json_t *add_row(json_t *rows, const char *name, const char *state, const char *reason)
{
    enum verdict verdict = BAD;
    json_t      *row;

    for (size_t i = 0; i < ARRAY_LEN(states); i++)
        if (strcmp(state, states[i].state) == 0)
            verdict = states[i].verdict;
    row = json_pack("{s:s, s:s}", "health", verdict_names[verdict], "state", state);
    if (*reason && verdict > GOOD)
        (void)json_object_set_new(row, "reason", json_string(reason));
    (void)json_object_set_new(rows, name, row);
    return row;
}

/* Takes over `reason`. `cause` names the alarm or the action that has a finding of its own; it may be nullptr. */
static void worsen(json_t *row, enum verdict verdict, const char *cause, json_t *reason)
{
    if (verdict_of(row) >= GOOD && verdict_of(row) < verdict) {
        (void)json_object_del(row, "cause");
        (void)json_object_update_new(row, json_pack("{s:s, s:O*, s:s*, s:s*}", "health", verdict_names[verdict], "reason", reason,
                                                    "cause", cause, "state", verdict == BAD ? "failing" : nullptr));
    }
    json_decref(reason);
}

static void add_counters(json_t *row, const json_t *all, const char *dead_letters_key)
{
    static const char *const shown[] = {
        "matched",           "matched.rate", "passed",  "failed.no_result", "failed.exception", "actions.failed",
        "actions.discarded", "rate",         "success", "queuing",          "dropped"
    };
    json_t    *counters = json_pack("{s:O*}", dead_letters_key, json_object_get(all, dead_letters_key));

    for (size_t i = 0; i < ARRAY_LEN(shown); i++)
        (void)json_object_set(counters, shown[i], json_object_get(all, shown[i]));
    (void)json_object_set_new(row, "metrics", counters);
    if (json_integer_at(all, dead_letters_key) > 0)
        worsen(row, WARNING, "dead_letters", json_string("it has dead letters"));
}

static void add_connection(const struct call *, json_t *rows, const json_t *part)
{
    json_t *id = json_sprintf("%s:%s", json_text_at(part, "type"), json_text_at(part, "name"));

    add_row(rows, json_string_value(id),
            json_is_true(json_object_get(part, "enable")) ? json_text_at(part, "status") : "disabled",
            json_text_at(part, "status_reason"));
    json_decref(id);
}

static void add_action_counters(json_t *rows)
{
    const char *id;
    json_t     *row;

    json_object_foreach(rows, id, row) {
        json_t *all = bridge_action_metrics(view_of(id));

        add_counters(row, all, "failed_records");
        (void)json_object_set_new(row, "backlog_age_ms",
                                  json_integer((json_int_t)bridge_action_backlog_ms(view_of(id))));
        json_decref(all);
    }
}

static void add_listener(const struct call *c, json_t *rows, const json_t *listener)
{
    const char                 *id = json_text_at(listener, "id"), *name, *state = "stopped";
    enum conf_listener_type     type;
    const struct conf_listener *conf =
        conf_listener_parse(id, &type, &name) ? conf_listener_find(c->conf, type, name) : nullptr;

    if (json_is_true(json_object_get(listener, "running")))
        state = "running";
    else if (!conf || !conf->enable)
        state = "disabled";
    else if ((type == CONF_SSL || type == CONF_WSS) && !conf_listener_names_certificate(c->conf, conf))
        state = "no certificate";
    add_row(rows, id, state, "it accepts no connections");
}

/* Stopping a listener disables it, which is no fault while another one runs. */
static void check_some_listener_runs(json_t *rows)
{
    const char *id;
    json_t     *row;

    json_object_foreach(rows, id, row) {
        if (verdict_of(row) == GOOD)
            return;
    }
    json_object_foreach(rows, id, row) {
        if (strcmp(json_text_at(row, "state"), "disabled") == 0)
            add_row(rows, id, "stopped", "no listener accepts clients");
    }
}

static void add_device(const struct call *, json_t *rows, const json_t *device)
{
    const char *reason = json_text_at(device, "reason");
    const char *state = strcmp(reason, "disabled") == 0 ? reason : json_text_at(device, "state");
    json_t     *row = add_row(rows, json_text_at(device, "name"), state, reason);

    if (json_integer_at(device, "bad_tags") > 0)
        worsen(row, WARNING, nullptr, json_sprintf("bad tags: %lld", (long long)json_integer_at(device, "bad_tags")));
    if (*json_text_at(device, "problem"))
        worsen(row, WARNING, nullptr, json_string("wrong setting"));
}

static void add_peer(const struct call *, json_t *rows, const json_t *peer)
{
    const char *status = json_text_at(peer, "status");

    add_row(rows, json_text_at(peer, "name"),
            *status && strcmp(status, "active") != 0 ? status : json_text_at(peer, "state"),
            json_text_at(peer, "reason"));
}

static void add_rules(const struct conf *conf, json_t *rows)
{
    json_t       *counters = bridge_rule_metrics();
    struct buffer why = { 0 };

    for (size_t i = 0; i < conf->rule_engine.rules_count; i++) {
        const struct conf_rule *r = &conf->rule_engine.rules[i];
        json_t                 *row = add_row(rows, r->id, r->enable ? "running" : "disabled", "");

        if (r->enable && rule_lacks_input(r->sql, &why))
            worsen(row, BAD, nullptr, json_text(buffer_view(&why)));
        add_counters(row, json_object_get(counters, r->id), "dead_letters");
    }
    buffer_fini(&why);
    json_decref(counters);
}

static void apply_alarm(const struct alarm *a, void *all)
{
    for (size_t i = 0; i < ARRAY_LEN(alarm_effects); i++) {
        struct view prefix = view_of(alarm_effects[i].prefix), subject;
        json_t     *rows = json_object_get(all, alarm_effects[i].kind);

        if (!view_starts_with(view_of(a->name), prefix))
            continue;
        subject = view_skip(view_of(a->name), prefix.len);
        worsen(json_object_getn(rows, subject.p, view_find(subject, '/')), alarm_effects[i].verdict, a->name,
               json_text(view_of(a->message)));
    }
}

/* A rule still fills the queue of an action that does not deliver, so that is only a warning for the rule. */
static void apply_actions(const struct conf_rule *r, json_t *row, const json_t *actions)
{
    for (uint32_t i = 0; r->actions && r->actions->type == CONF_V_ARRAY && i < r->actions->count; i++) {
        const char   *id = conf_value_is_scalar(r->actions->items[i]) ? r->actions->items[i]->text : "";
        const json_t *action = json_object_get(actions, id);

        if (action && verdict_of(action) != GOOD)
            worsen(row, WARNING, id,
                   json_sprintf("action %s: %s", id,
                                json_text_at(action, verdict_of(action) == WARNING && json_object_get(action, "reason")
                                                         ? "reason"
                                                         : "state")));
    }
}

/* `route` lists the kind, and its scope is needed to see it. */
static const struct {
    const char *name, *route;
    void (*add)(const struct call *c, json_t *rows, const json_t *listed);
} kinds[] = {
    { "listener", "/listeners", add_listener },
    { "device", "/devices", add_device },
    { "site", "/federation/sites", add_peer },
    { "link", "/federation/links", add_peer },
    { "source", "/sources_summary", add_connection },
    { "connector", "/connectors", add_connection },
    { "action", "/actions_summary", add_connection },
    { "rule", "/rules", nullptr },
    { "client", "/refusals", nullptr },
};

static bool is_asked(const struct call *c, const char *kind)
{
    return !call_query(c, "kind").p || call_query_has(c, "kind", view_of(kind));
}

static void add_listed(struct call *c, size_t kind, json_t *rows)
{
    struct buffer text = { 0 };
    int     status = admin_command_request(c->admin, &(struct command_request){ .method = "GET", .path = kinds[kind].route, .here = true }, &text);
    json_t *list = status == 200 ? json_text_read(buffer_view(&text), 0, nullptr) : nullptr;

    for (size_t i = 0; i < json_array_size(list); i++)
        kinds[kind].add(c, rows, json_array_get(list, i));
    json_decref(list);
    buffer_fini(&text);
}

static json_t *own_rows(struct call *c)
{
    json_t *all = json_object();

    for (size_t i = 0; i < ARRAY_LEN(kinds); i++) {
        (void)json_object_set_new(all, kinds[i].name, json_object());
        if (kinds[i].add &&
            (is_asked(c, kinds[i].name) || (is_asked(c, "rule") && strcmp(kinds[i].name, "action") == 0)))
            add_listed(c, i, json_object_get(all, kinds[i].name));
    }
    check_some_listener_runs(json_object_get(all, "listener"));
    add_action_counters(json_object_get(all, "action"));
    if (is_asked(c, "rule"))
        add_rules(c->conf, json_object_get(all, "rule"));
    alarms_each(true, apply_alarm, all);
    for (size_t i = 0; i < c->conf->rule_engine.rules_count; i++) {
        const struct conf_rule *r = &c->conf->rule_engine.rules[i];

        apply_actions(r, json_object_get(json_object_get(all, "rule"), r->id), json_object_get(all, "action"));
    }
    return all;
}

/* ---- all nodes ---- */

/* A row names its `node` only if another node judges better. */
static void merge_row(json_t *rows, const char *name, json_t *theirs, const char *their_node, const char *own_node)
{
    json_t *ours = json_object_get(rows, name);
    bool    is_worse = !ours || verdict_of(theirs) > verdict_of(ours);
    json_t *kept = is_worse ? theirs : ours, *other = is_worse ? ours : theirs;

    if (verdict_of(other) >= GOOD && verdict_of(other) < verdict_of(kept) && !json_object_get(kept, "node"))
        (void)json_object_set_new(kept, "node", json_string(is_worse ? their_node : own_node));
    together_add_figures(json_object_get(kept, "metrics"), json_object_get(other, "metrics"));
    if (json_integer_at(other, "backlog_age_ms") > json_integer_at(kept, "backlog_age_ms"))
        (void)json_object_set(kept, "backlog_age_ms", json_object_get(other, "backlog_age_ms"));
    if (is_worse)
        (void)json_object_set(rows, name, theirs);
}

static void merge_other_nodes(struct call *c, json_t *all)
{
    json_t     *others = elsewhere_documents(c, nullptr, nullptr), *other, *rows, *row;
    const char *kind, *name;
    size_t      i;

    json_array_foreach(others, i, other) {
        json_object_foreach(json_object_get(other, "document"), kind, rows) {
            json_object_foreach(rows, name, row)
                merge_row(json_object_get(all, kind), name, row, json_text_at(other, "node"), c->broker->node_name);
        }
    }
    json_decref(others);
}

void api_health(struct call *c)
{
    json_t *all = own_rows(c);

    merge_other_nodes(c, all);
    if (!c->request->relayed && is_asked(c, "client") && scopes_allow_route(c->who.scopes, "/refusals", false))
        (void)json_object_set_new(all, "client", refused_clients(c));
    for (size_t i = 0; i < ARRAY_LEN(kinds); i++) {
        if (!is_asked(c, kinds[i].name) || !scopes_allow_route(c->who.scopes, kinds[i].route, false))
            (void)json_object_del(all, kinds[i].name);
    }
    reply_json(c, 200, all);
}
