/*
 * api_integration.c - connectors, actions and sources: shown, made, changed, tried, and records that failed.
 *
 * The three are alike: a function serves the same path below each of /connectors, /actions and /sources.
 */
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "bridge/bridge.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/api_integration.h"
#include "broker/admin/api/defaults.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/together.h"
#include "broker/admin/settings/settings.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/hocon/edit.h"

static const char *const roots[] = { "connectors", "actions", "sources" };
static const char *const words[] = { "Connector", "Action", "Source" };

#define OF_NODE "/nodes/{node}"    /* before the paths that start one on a single node */

static bool is_of_node(const struct call *c) { return strncmp(c->route->path, OF_NODE, strlen(OF_NODE)) == 0; }

static enum bridge_part part_of(const struct call *c)
{
    const char *path = c->route->path + (is_of_node(c) ? strlen(OF_NODE) : 0);

    for (unsigned i = 0; i < ARRAY_LEN(roots) - 1; i++)
        if (strncmp(path + 1, roots[i], strlen(roots[i]) - 1) == 0)
            return (enum bridge_part)i;
    return BRIDGE_SOURCES;
}

/* ---- showing ---- */

/* A generated rule goes with its action or source, and is not shown. */
static bool is_generated(const struct conf_rule *r) { return conf_value_get(r->metadata, VIEW("generated")) != NULL; }

/* For each action that rules name, the list of their IDs. With an `id`, for that action alone. */
static json_t *rules_by_action(const struct conf *conf, struct view id)
{
    json_t *index = json_object();

    for (size_t i = 0; i < conf->rule_engine.rules_count; i++) {
        const struct conf_rule *r = &conf->rule_engine.rules[i];

        for (uint32_t k = 0; r->actions && r->actions->type == CONF_V_ARRAY && k < r->actions->count; k++) {
            const struct conf_value *action = r->actions->items[k];
            json_t                  *ids;
            const char              *last;

            if (!conf_value_is_scalar(action) || (id.p && !view_eq_str(id, action->text)) || is_generated(r))
                continue;
            if (!json_object_get(index, action->text))
                (void)json_object_set_new(index, action->text, json_array());
            ids = json_object_get(index, action->text);
            last = json_string_value(json_array_get(ids, json_array_size(ids) - 1));
            if (!last || strcmp(last, r->id) != 0)
                (void)json_array_append_new(ids, json_string(r->id));
        }
    }
    return index;
}

/* Rules that name an action, or select from a source. `index` is that of rules_by_action(). */
static json_t *rules_on(const struct call *c, json_t *index, enum bridge_part part, const char *id)
{
    json_t *names = json_array();

    if (part == BRIDGE_ACTIONS)
        (void)json_array_extend(names, json_object_get(index, id));
    for (size_t i = 0; part == BRIDGE_SOURCES && i < c->conf->rule_engine.rules_count; i++) {
        const struct conf_rule *r = &c->conf->rule_engine.rules[i];

        if (strstr(r->sql, id) && !is_generated(r))
            (void)json_array_append_new(names, json_string(r->id));
    }
    return names;
}

/* As bridge_parts(), with what EMQX has besides. On main. */
static json_t *parts_shown(const struct call *c, enum bridge_part part, struct view id)
{
    const struct conf_value *types = conf_value_get(c->conf->_tree, view_of(roots[part]));
    json_t                  *list = bridge_parts(c->broker, part, id), *index = rules_by_action(c->conf, id), *one;
    size_t                   i;

    json_array_foreach(list, i, one) {
        const char *type = json_string_value(json_object_get(one, "type")),
                   *name = json_string_value(json_object_get(one, "name"));
        json_t     *written = settings_json(conf_value_get(conf_value_get(types, view_of(type)), view_of(name)), true);
        char        its_id[600];

        (void)snprintf(its_id, sizeof(its_id), "%s:%s", type, name);
        defaults_of_part(one, written, roots[part]);
        json_decref(written);
        if (part == BRIDGE_CONNECTORS)
            continue;
        (void)json_object_set(one, "error", json_object_get(one, "status_reason"));
        (void)json_object_set_new(one, "rules", rules_on(c, index, part, its_id));
    }
    json_decref(index);
    return list;
}

/* On main: integration.h is its. */
static json_t *found(struct call *c, enum bridge_part part, struct view id)
{
    json_t *list = parts_shown(c, part, id), *one = json_incref(json_array_get(list, 0));

    json_decref(list);
    if (!one)
        reply_error(c, 404, "NOT_FOUND", "%s not found: %s", words[part], id.p);
    return one;
}

static void list_all(struct call *c) { reply_json(c, 200, parts_shown(c, part_of(c), VIEW_NONE)); }

static void show_one(struct call *c)
{
    json_t *one = found(c, part_of(c), c->path[0]);

    if (one)
        reply_json(c, 200, one);
}

/* Each node has its own connections. */
static void show(struct call *c, void (*own)(struct call *c))
{
    settings_change(c, own);
    together_parts(c);
}

void api_parts(struct call *c) { show(c, list_all); }
void api_part(struct call *c) { show(c, show_one); }

void api_part_types(struct call *c)
{
    json_t *all = bridge_part_types(part_of(c)), *names = json_array(), *type;
    size_t  i;

    if (part_of(c) == BRIDGE_CONNECTORS) {
        reply_json(c, 200, all);
        json_decref(names);
        return;
    }
    json_array_foreach(all, i, type)
        (void)json_array_append(names, json_object_get(type, "type"));
    json_decref(all);
    reply_json(c, 200, names);
}

static void summarize(struct call *c)
{
    static const char *const kept[] = { "type",          "name",       "enable",           "description",
                                        "tags",          "created_at", "last_modified_at", "status",
                                        "status_reason", "node_status" };
    json_t *all = bridge_parts(c->broker, part_of(c), VIEW_NONE), *list = json_array(), *one;
    json_t *index = rules_by_action(c->conf, VIEW_NONE);
    size_t  i;

    json_array_foreach(all, i, one) {
        json_t *row = json_object();
        char    id[600];

        for (size_t k = 0; k < ARRAY_LEN(kept); k++)
            if (json_object_get(one, kept[k]))
                (void)json_object_set(row, kept[k], json_object_get(one, kept[k]));
        (void)snprintf(id, sizeof(id), "%s:%s", json_string_value(json_object_get(one, "type")),
                       json_string_value(json_object_get(one, "name")));
        (void)json_object_set_new(row, "rules", rules_on(c, index, part_of(c), id));
        (void)json_array_append_new(list, row);
    }
    json_decref(index);
    json_decref(all);
    reply_json(c, 200, list);
}

void api_parts_summary(struct call *c) { show(c, summarize); }

/* ---- making and changing; on main ---- */

static bool is_name(const char *name)
{
    size_t len = strlen(name);

    if (len == 0 || len > 255 || name[0] == '_' || name[0] == '-')
        return false;
    for (size_t i = 0; i < len; i++)
        if (!((name[i] | 0x20) >= 'a' && (name[i] | 0x20) <= 'z') && !(name[i] >= '0' && name[i] <= '9') &&
            name[i] != '_' && name[i] != '-')
            return false;
    return true;
}

/* What somebody sends, without what only an answer has. */
static json_t *sent_settings(const struct call *c)
{
    static const char *const shown[] = { "type",        "name",         "status",     "status_reason",
                                         "node_status", "actions",      "sources",    "rules",
                                         "metrics",     "node_metrics", "created_at", "last_modified_at",
                                         "error",       "warnings" };
    json_t                  *o = json_copy(c->body);

    for (size_t i = 0; i < ARRAY_LEN(shown); i++)
        (void)json_object_del(o, shown[i]);
    return o;
}

static bool write_part(struct call *c, enum bridge_part part, struct view type, struct view name, json_t *value)
{
    const struct view place[] = { view_of(roots[part]), type, name };

    if (part == BRIDGE_ACTIONS && view_eq(type, VIEW("sparkplug"))) {
        reply_error(c, 400, "BAD_REQUEST", "this action is built in: change the setting sparkplug.edge_node");
        json_decref(value);
        return false;
    }
    return settings_set(c, place, ARRAY_LEN(place), value);
}

const char *api_required_key(enum bridge_part part, const char *type)
{
    static const struct {
        enum bridge_part part;
        const char      *types, *key;
    } required[] = { { BRIDGE_CONNECTORS, "http", "url" },
                     { BRIDGE_CONNECTORS, "mqtt pgsql timescale mysql influxdb elasticsearch", "server" },
 { BRIDGE_CONNECTORS, "alloydb cockroachdb redshift matrix doris aws_timestream", "server" },
                     { BRIDGE_CONNECTORS, "kafka_producer kafka_consumer confluent_producer", "bootstrap_hosts" },
                     { BRIDGE_SOURCES, "mqtt kafka_consumer", "topic" } };

    for (size_t i = 0; i < ARRAY_LEN(required); i++) {
        if (required[i].part == part && conf_key_is_listed(required[i].types, type))
            return required[i].key;
    }
    return NULL;
}

/* False after an answer. */
static bool has_required(struct call *c, enum bridge_part part, struct view type)
{
    const json_t *settings = part == BRIDGE_CONNECTORS ? c->body : json_object_get(c->body, "parameters");
    const char   *key;
    char          name[64];

    (void)snprintf(name, sizeof(name), "%.*s", VIEW_ARG(type));
    key = api_required_key(part, name);
    if (!key ||
        json_string_length(json_object_get(settings, key)) + json_array_size(json_object_get(settings, key)) > 0)
        return true;
    reply_error(c, 400, "BAD_REQUEST", "%s%s: expected a value: it is required",
                part == BRIDGE_CONNECTORS ? "" : "parameters.", key);
    return false;
}

static json_t *now(void) { return json_integer((json_int_t)clock_unix_ms()); }

static void create(struct call *c)
{
    enum bridge_part part = part_of(c);
    const char      *type = call_string(c, "type", ""), *name = call_string(c, "name", "");
    char             id[600];
    json_t          *there, *value;

    (void)snprintf(id, sizeof(id), "%s:%s", type, name);
    there = bridge_parts(c->broker, part, view_of(id));
    if (!is_name(name) || !*type) {
        reply_error(c, 400, "BAD_REQUEST", "type and name are needed; a name has letters, digits, _ and -");
    } else if (json_array_size(there) > 0) {
        reply_error(c, 400, "ALREADY_EXISTS", "%s already exists", words[part]);
    } else if (has_required(c, part, view_of(type))) {
        value = sent_settings(c);
        (void)json_object_set_new(value, "created_at", now());
        (void)json_object_set_new(value, "last_modified_at", now());
        if (write_part(c, part, view_of(type), view_of(name), value))
            reply_json(c, 201, found(c, part, view_of(id)));
    }
    json_decref(there);
}

/* The parts of an id in the path. */
static struct view type_in(struct view id) { return (struct view){ id.p, view_find(id, ':') }; }
static struct view name_in(struct view id) { return view_skip(id, min_size(view_find(id, ':') + 1, id.len)); }

static json_t *kept_settings(const struct call *c, enum bridge_part part)
{
    const struct view place[] = { view_of(roots[part]), type_in(c->path[0]), name_in(c->path[0]) };
    json_t           *kept = settings_kept(c, place, ARRAY_LEN(place));

    return json_is_object(kept) ? kept : json_object();
}

/* The default of clean_start depends on the connector's actions and sources, so writing it back must not fix its value. */
static void keep_default_clean_start(const struct call *c, const json_t *shown, json_t *sent)
{
    const struct conf_value *of_type = conf_value_get(c->conf->connectors, type_in(c->path[0]));
    bool is_written = conf_value_get(conf_value_get(of_type, name_in(c->path[0])), VIEW("clean_start")) != NULL;

    if (!is_written && json_equal(json_object_get(shown, "clean_start"), json_object_get(sent, "clean_start")))
        (void)json_object_del(sent, "clean_start");
}

static void change(struct call *c)
{
    enum bridge_part part = part_of(c);
    json_t          *before = found(c, part, c->path[0]), *value;

    if (!before || !has_required(c, part, type_in(c->path[0]))) {
        json_decref(before);
        return;
    }
    value = sent_settings(c);
    if (part == BRIDGE_CONNECTORS)
        keep_default_clean_start(c, before, value);
    (void)json_object_set(value, "created_at", json_object_get(before, "created_at"));
    (void)json_object_set_new(value, "last_modified_at", now());
    if (write_part(c, part, type_in(c->path[0]), name_in(c->path[0]), value))
        reply_json(c, 200, found(c, part, c->path[0]));
    json_decref(before);
}

static void enable(struct call *c)
{
    enum bridge_part part = part_of(c);
    json_t          *before = found(c, part, c->path[0]), *value;
    bool             on = view_eq(c->path[1], VIEW("true"));

    if (!before)
        return;
    json_decref(before);
    if (!on && !view_eq(c->path[1], VIEW("false"))) {
        reply_error(c, 400, "BAD_REQUEST", "true or false");
        return;
    }
    value = kept_settings(c, part);
    (void)json_object_set_new(value, "enable", json_boolean(on));
    if (write_part(c, part, type_in(c->path[0]), name_in(c->path[0]), value))
        reply_nothing(c);
}

/* ---- removing; on main ---- */

/* False after an answer. */
static bool take_from_rules(struct call *c, const json_t *names)
{
    size_t  i, k;
    json_t *name, *item;

    json_array_foreach((json_t *)(uintptr_t)names, i, name) {
        const struct view place[] = { VIEW("rule_engine"), VIEW("rules"), view_of(json_string_value(name)), VIEW("actions") };
        json_t           *left = json_array(), *actions = settings_kept(c, place, ARRAY_LEN(place));

        json_array_foreach(actions, k, item) {
            if (!json_is_string(item) || !view_eq_str(c->path[0], json_string_value(item)))
                (void)json_array_append(left, item);
        }
        json_decref(actions);
        if (!settings_set(c, place, ARRAY_LEN(place), left))
            return false;
    }
    return true;
}

static bool is_in_use(struct call *c, enum bridge_part part, const json_t *one)
{
    const json_t *actions = json_object_get(one, "actions"), *sources = json_object_get(one, "sources");
    json_t       *rules;
    json_t       *index;
    bool          in_use;

    if (part == BRIDGE_CONNECTORS) {
        in_use = json_array_size(actions) + json_array_size(sources) > 0;
        if (in_use)
            reply_json(c, 400, json_pack("{s:s, s:s, s:O, s:O}", "code", "BAD_REQUEST", "message",
                                         "Cannot delete connector while there are active channels defined for this connector",
                                         "actions", actions, "sources", sources));
        return in_use;
    }
    index = rules_by_action(c->conf, c->path[0]);
    rules = rules_on(c, index, part, c->path[0].p);
    json_decref(index);
    in_use = json_array_size(rules) > 0;
    if (in_use && part == BRIDGE_ACTIONS && view_eq(call_query(c, "also_delete_dep_actions"), VIEW("true")))
        in_use = !take_from_rules(c, rules);
    else if (in_use)
        reply_json(c, 400, json_pack("{s:s, s:s, s:O}", "code", "BAD_REQUEST", "message",
                                     "Cannot delete while active rules are depending on it", "rules", rules));
    json_decref(rules);
    return in_use;
}

static void remove_one(struct call *c)
{
    enum bridge_part part = part_of(c);
    json_t          *one = found(c, part, c->path[0]);

    if (one && !is_in_use(c, part, one) && write_part(c, part, type_in(c->path[0]), name_in(c->path[0]), NULL))
        reply_nothing(c);
    json_decref(one);
}

/* ---- the first attempt to connect ---- */

struct attempt {
    struct call     *call;
    enum bridge_part part;
    const char      *id;
    json_t          *shown;    /* NULL: there is none */
};

static void look_at_attempt(void *arg)
{
    struct attempt *a = arg;
    json_t         *list = parts_shown(a->call, a->part, view_of(a->id));

    json_decref(a->shown);
    a->shown = json_incref(json_array_get(list, 0));
    json_decref(list);
}

/* The part as it is after its first attempt, or after EMQX's default start_timeout. Main is free meanwhile. */
static json_t *after_first_attempt(struct call *c, enum bridge_part part, const char *id)
{
    enum { START_TIMEOUT_MS = 5000, POLL_NS = 5000000 };
    struct attempt a = { .call = c, .part = part, .id = id };
    uint64_t       deadline_ms = clock_monotonic_ms() + START_TIMEOUT_MS;

    while (admin_on_main(c->admin, look_at_attempt, &a) && a.shown && clock_monotonic_ms() < deadline_ms &&
           strcmp(json_string_value(json_object_get(a.shown, "status")), "connecting") == 0)
        (void)nanosleep(&(struct timespec){ 0, POLL_NS }, NULL);
    return a.shown;
}

void api_await_first_attempt(struct call *c, const char *id)
{
    json_decref(after_first_attempt(c, BRIDGE_ACTIONS, id));
    json_decref(after_first_attempt(c, BRIDGE_SOURCES, id));
}

/* Adds the placeholders of the action that its rules cannot fill. */
static void add_warnings(const struct conf *conf, const char *id, json_t *action)
{
    json_t *warnings = json_array(), *text;
    size_t  n;

    for (size_t i = 0; i < conf->rule_engine.rules_count; i++) {
        const struct conf_rule *r = &conf->rule_engine.rules[i];

        for (uint32_t k = 0; r->actions && k < r->actions->count; k++) {
            const struct conf_value *named = r->actions->items[k];
            bool    is_this = conf_value_is_scalar(named) && strcmp(named->text, id) == 0;
            json_t *texts = is_this ? bridge_unfilled_placeholders(conf, r->sql, named) : NULL;

            json_array_foreach(texts, n, text)
                (void)json_array_append_new(warnings, json_sprintf("rule %s: %s", r->id, json_string_value(text)));
            json_decref(texts);
        }
    }
    if (json_array_size(warnings) > 0)
        (void)json_object_set(action, "warnings", warnings);
    json_decref(warnings);
}

static void write_and_await(struct call *c, void (*write)(struct call *c), const char *id)
{
    json_t *shown;

    settings_update(c, write == change ? show_one : NULL, write);
    shown = c->response->status < 300 ? after_first_attempt(c, part_of(c), id) : NULL;
    if (!shown)
        return;
    if (part_of(c) == BRIDGE_ACTIONS)
        add_warnings(c->conf, id, shown);
    buffer_clear(&c->response->body);
    reply_json(c, c->response->status, shown);
}

void api_parts_add(struct call *c)
{
    char id[600];

    (void)snprintf(id, sizeof(id), "%s:%s", call_string(c, "type", ""), call_string(c, "name", ""));
    write_and_await(c, create, id);
}

void api_part_change(struct call *c) { write_and_await(c, change, c->path[0].p); }
void api_part_enable(struct call *c) { settings_change(c, enable); }

void api_part_delete(struct call *c)
{
    uint64_t discarded = 0;

    if (c->request->relayed)    /* its settings have gone everywhere; each node has a queue of its own */
        reply_nothing(c);
    else
        settings_change(c, remove_one);
    if (c->response->status != 204 || part_of(c) != BRIDGE_ACTIONS ||
        view_eq(call_query(c, "keep_queue"), VIEW("true")))
        return;
    (void)!bridge_forget_action(c->broker, c->path[0], &discarded);    /* what stays is listed as an orphaned queue */
    elsewhere_too(c);
}

/* ---- starting and trying ---- */

static void begin(struct call *c)
{
    struct view id = c->path[is_of_node(c)];
    json_t     *one = found(c, part_of(c), id);
    bool        is_tolerated = part_of(c) == BRIDGE_CONNECTORS && c->conf->compat == CONF_COMPAT_5_8;

    if (one && json_is_false(json_object_get(one, "enable")) && !is_tolerated)
        reply_error(c, 400, "BAD_REQUEST", "Forbidden operation, %s not enabled",
                    part_of(c) == BRIDGE_CONNECTORS ? "connector" : "bridge");
    else if (one && bridge_start_part(part_of(c), id))
        reply_nothing(c);
    json_decref(one);
}

void api_part_start(struct call *c)
{
    if (is_of_node(c) && elsewhere_by_path(c))
        return;
    settings_change(c, begin);
    if (!is_of_node(c) && c->response->status == 204)
        elsewhere_too(c);
}

/* A form that edits an existing one sends its secrets back as ******. */
static char *trial_settings(const struct call *c)
{
    const struct conf_value *const all[] = { c->conf->connectors, c->conf->actions, c->conf->sources };
    const struct conf_value       *of_type = conf_value_get(all[part_of(c)], view_of(call_string(c, "type", "")));
    json_t *existing = settings_json(conf_value_get(of_type, view_of(call_string(c, "name", ""))), false);
    json_t *sent = json_deep_copy(c->body);
    char   *text;

    settings_restore_secrets(sent, existing);
    text = json_dumps(sent, JSON_COMPACT);
    json_decref(sent);
    json_decref(existing);
    return text;
}

static void load_trial(struct call *c)
{
    char *text = trial_settings(c), *setting = NULL;

    if (asprintf(&setting, "%s.%s.probe_of_api=%s", roots[part_of(c)], call_string(c, "type", ""), text) < 0)
        abort();
    settings_try(c, setting);
    free(setting);
    free(text);
}

void api_parts_probe(struct call *c)
{
    char        error[300] = "";
    enum status st;

    if (!is_name(call_string(c, "type", ""))) {
        reply_error(c, 400, "BAD_REQUEST", "type is needed");
        return;
    }
    settings_change(c, load_trial);
    if (c->response->status >= 400)
        return;
    st = bridge_probe(c->conf, c->broker->node_name, part_of(c), call_string(c, "type", ""), "probe_of_api", error,
                      sizeof(error));
    if (st != ST_OK && st != ST_IN_DOUBT)
        reply_error(c, 400, "TEST_FAILED", "%s", error);
    else if (call_query_has(c, "report", VIEW("true")))
        reply_json(c, 200, json_pack("{s:s, s:b}", "checked", error, "is_doubtful", st == ST_IN_DOUBT));
    else
        reply_nothing(c);
}

/* ---- counters, and records that failed ---- */

void api_action_metrics(struct call *c)
{
    json_t  *metrics = bridge_action_metrics(c->path[0]);
    uint64_t delivered_ms = bridge_action_delivered_ms(c->path[0]);

    if (metrics)
        reply_json(c, 200, json_pack("{s:o, s:[{s:s, s:O, s:I, s:o*}]}", "metrics", metrics, "node_metrics", "node",
                                     c->broker->node_name, "metrics", metrics, "backlog_age_ms",
                                     (json_int_t)bridge_action_backlog_ms(c->path[0]), "last_success_age_ms",
                                     delivered_ms ? json_integer((json_int_t)(clock_monotonic_ms() - delivered_ms)) : NULL));
    else
        reply_error(c, 404, "NOT_FOUND", "Action not found: %s", c->path[0].p);
    together_parts(c);
}

static void show_source_metrics(struct call *c)
{
    json_t *metrics = bridge_source_metrics(c->path[0], false);

    if (metrics)
        reply_json(c, 200, json_pack("{s:o, s:[{s:s, s:O}]}", "metrics", metrics, "node_metrics", "node", c->broker->node_name, "metrics", metrics));
    else
        reply_error(c, 404, "NOT_FOUND", "Source not found: %s", c->path[0].p);
}

void api_source_metrics(struct call *c) { show(c, show_source_metrics); }

static void reset_source_metrics(struct call *c)
{
    json_t *before = bridge_source_metrics(c->path[0], true);

    if (before)
        reply_nothing(c);
    else
        reply_error(c, 404, "NOT_FOUND", "Source not found: %s", c->path[0].p);
    json_decref(before);
}

void api_source_metrics_reset(struct call *c)
{
    settings_change(c, reset_source_metrics);
    if (c->response->status == 204)
        elsewhere_too(c);
}

void api_action_metrics_reset(struct call *c)
{
    if (!bridge_reset_action(c->path[0])) {
        reply_error(c, 404, "NOT_FOUND", "Action not found: %s", c->path[0].p);
        return;
    }
    elsewhere_too(c);
    reply_nothing(c);
}

static bool names_missing_rule(const struct call *c)
{
    const struct view prefix = VIEW("rule:");

    if (!view_starts_with(c->path[0], prefix))
        return false;
    for (size_t i = 0; i < c->conf->rule_engine.rules_count; i++) {
        if (view_eq_str(view_skip(c->path[0], prefix.len), c->conf->rule_engine.rules[i].id))
            return false;
    }
    return true;
}

/* Each node has its own. Those of a rule outlive it. */
void api_action_failed(struct call *c)
{
    json_t *page, *rows, *others, *row;
    size_t  i;

    if (elsewhere_by_query(c))
        return;
    page = bridge_failed_records(c->path[0], call_query_number(c, "after", 0) + 1,
                                 (unsigned)min_u64(call_query_number(c, "limit", 100), 1000));
    rows = json_object_get(page, "data");
    if (!rows) {
        reply_error(c, 404, "NOT_FOUND", "Action not found: %s", c->path[0].p);
        return;
    }
    json_array_foreach(rows, i, row)
        (void)json_object_set_new(row, "node", json_string(c->broker->node_name));
    others = call_query(c, "node").p ? NULL : elsewhere_documents(c, NULL, NULL);
    json_array_foreach(others, i, row) {
        (void)json_array_extend(rows, json_object_get(json_object_get(row, "document"), "data"));
        (void)json_object_update_missing(page, json_object_get(row, "document"));    /* truncated */
    }
    json_decref(others);
    if (json_array_size(rows) > 0 || c->request->relayed || call_query_number(c, "after", 0) > 0 ||
        !names_missing_rule(c)) {
        reply_json(c, 200, page);
        return;
    }
    json_decref(page);
    reply_error(c, 404, "NOT_FOUND", "There is no such rule, and it has left no dead letters: %s", c->path[0].p);
}

/* The refusal may be borrowed from `others`. */
static void add_other_outcomes(struct retry_outcome *sum, const json_t *others)
{
    for (size_t i = 0; i < json_array_size(others); i++) {
        const json_t *part = json_object_get(json_array_get(others, i), "document");

        sum->count += json_unsigned_at(part, "count");
        sum->failed += json_unsigned_at(part, "failed");
        sum->skipped += json_unsigned_at(part, "skipped");
        if (!sum->refusal)
            sum->refusal = json_string_value(json_object_get(part, "refusal"));
    }
}

static json_t *count_if_any(uint64_t n)
{
    return n > 0 ? json_integer((json_int_t)n) : nullptr;
}

/* `is_part`: another node adds it to its answer, and would ignore an error. */
static void reply_outcome(struct call *c, const struct retry_outcome *o, bool is_part)
{
    if (!is_part && (o->refusal || (o->count == 0 && o->failed + o->skipped > 0)))
        reply_error(c, 409, "BAD_REQUEST",
                    "%s (%llu succeeded, %llu failed again, %llu skipped as outside the rule's FROM)",
                    o->refusal ? o->refusal : "the rule has taken none of its dead letters, and they stay",
                    (unsigned long long)o->count, (unsigned long long)o->failed, (unsigned long long)o->skipped);
    else
        reply_json(c, 200, json_pack("{s:I, s:o*, s:o*, s:s*}", "count", (json_int_t)o->count, "failed", count_if_any(o->failed),
                                     "skipped", count_if_any(o->skipped), "refusal", o->refusal));
}

/* One of the node that is asked or named, or all there are. */
static void treat_failed(struct call *c, bool is_retry)
{
    enum { WAIT_MS = 120000 }; /* a retry writes every record to the log again */
    uint64_t             id = call_query_number(c, "id", 0);
    const char          *node = call_query(c, "node").p;
    struct retry_outcome outcome = { .count = 0 };
    json_t              *others;

    if ((node && elsewhere_by_name(c, node, WAIT_MS)) || elsewhere_by_query(c))
        return;
    if (is_retry)
        outcome = bridge_retry_failed(c->broker, c->path[0], id);
    else
        outcome.count = bridge_purge_failed(c->broker, c->path[0], id);
    others = id || node ? NULL : elsewhere_documents_within(c, NULL, NULL, WAIT_MS);
    add_other_outcomes(&outcome, others);
    reply_outcome(c, &outcome, c->request->relayed && !node);
    json_decref(others);
}

void api_action_failed_retry(struct call *c) { treat_failed(c, true); }
void api_action_failed_purge(struct call *c) { treat_failed(c, false); }
