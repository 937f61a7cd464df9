/* rules.c - hands rules and sources over. They start on the target before they stop on the origin, so no record is lost. */
#include <stdlib.h>

#include "broker/admin/migrate/rule_differences.h"
#include "broker/lib/base/clock.h"
#include "broker/program/migrate/steps.h"
#include "conf/settings/conf.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/hocon/hocon.h"

void move_print_rule_differences(struct move *m)
{
    char              *text = json_dumps(move_settings(m, EMQX), JSON_COMPACT);
    struct conf_value *tree = NULL;
    struct conf_report report;
    struct hocon       h;

    conf_report_init(&report);
    hocon_init(&h, &report);
    if (text && hocon_add_text(&h, "EMQX", view_of(text)) == ST_OK)
        tree = hocon_resolve(&h);
    if (tree) {
        migrate_find_rule_differences(tree, &report);
        migrate_find_bridge_differences(tree, &report);
    }
    for (size_t i = 0; i < report.count; i++)
        move_print(m, "Acts differently: %s: %s", report.items[i].key, report.items[i].message);
    hocon_fini(&h);
    conf_report_fini(&report);
    free(text);
}

static bool is_of_bridge(const char *name)
{
    return conf_key_is_listed("move_in move_out", name);
}

/* Since 6.1, EMQX also lists the parts of namespaces, which other requests do not find. */
static bool is_in_namespace(json_t *row)
{
    return json_is_string(json_at(row, "namespace"));
}

static void add_running_part(struct move *m, json_t *paths, json_t *row, const char *name, const char *path)
{
    if (!json_is_true(json_at(row, "enable")) || is_of_bridge(name))
        return;
    if (is_in_namespace(row))
        move_obstacle(m, "%s runs in the namespace %s, and cannot move.", path + 1, json_text_at(row, "namespace"));
    else
        (void)json_array_append_new(paths, json_string(path));
}

/* The REST paths of the rules, and then of the sources, that were enabled when they were first asked for. */
static json_t *running_parts(struct move *m)
{
    json_t *rows, *row;
    size_t  i;

    if (m->running_parts)
        return m->running_parts;
    m->running_parts = move_own(m, json_array());
    rows = move_list(m, m->from, "/rules", "id enable namespace");
    json_array_foreach(rows, i, row)
        add_running_part(m, m->running_parts, row, json_text_at(row, "id"),
                         move_text(m, "/rules/%s", move_escape(m, json_text_at(row, "id"))));
    rows = move_get(m, m->from, "/sources");
    json_array_foreach(rows, i, row)
        add_running_part(m, m->running_parts, row, json_text_at(row, "name"),
                         move_text(m, "/sources/%s:%s", json_text_at(row, "type"), json_text_at(row, "name")));
    return m->running_parts;
}

size_t move_list_running_rules(struct move *m)
{
    json_t *paths = running_parts(m);

    for (size_t i = 0; i < json_array_size(paths); i++)
        move_print(m, "Runs on %s: %s", side_name(m->from), json_string_value(json_array_get(paths, i)) + 1);
    return json_array_size(paths);
}

/* The connector of an action or source on the target, or NULL. */
static json_t *connector_of(struct move *m, json_t *part)
{
    const char *id = move_text(m, "%s:%s", json_text_at(part, "type"), json_text_at(part, "connector"));

    return json_at(part, "connector") ? move_try(m, m->to, "GET", move_text(m, "/connectors/%s", move_escape(m, id)))
                                      : NULL;
}

/* `found` is an action or connector on the target, or NULL. A connector with static client IDs stays disabled until its turn. */
static void check_connected(struct move *m, const char *what, json_t *found, json_t *connector, bool is_due)
{
    if (strcmp(json_text_at(found, "status"), "connected") == 0)
        return;
    if (!is_due && json_is_false(json_at(connector, "enable")))
        move_print(m, "Enable the connector %s:%s on %s before the step `rules`.", json_text_at(connector, "type"),
                   json_text_at(connector, "name"), side_name(m->to));
    else
        move_obstacle(m, "The %s is %s on %s. %s", what, found ? json_text_at(found, "status") : "missing",
                      side_name(m->to), json_text_at(found, "status_reason"));
}

/* A rule whose action does not work on the target would lose its records, or hold them back. */
static void check_part(struct move *m, const char *path, bool is_due)
{
    json_t *there = move_try(m, m->to, "GET", path), *here = move_get(m, m->from, path), *action;
    json_t *part = there ? there : here, *connector = connector_of(m, part);
    size_t  i;

    if (!there && m->to == EMQX)
        move_fail(m, "EMQX lacks %s. Create it there, or disable it on Mainspring.", path + 1);
    if (there && strcmp(json_text_at(there, "sql"), json_text_at(here, "sql")) != 0)
        move_print(m, "%s has its own statement for %s, and keeps it.", side_name(m->to), path + 1);
    if (json_at(part, "connector"))
        check_connected(m, move_text(m, "connector of %s", path + 1), connector, connector, is_due);
    json_array_foreach(json_at(part, "actions"), i, action) {
        const char *id = json_string_value(action);
        json_t     *found = id ? move_try(m, m->to, "GET", move_text(m, "/actions/%s", move_escape(m, id))) : NULL;

        if (id)
            check_connected(m, move_text(m, "action %s of %s", id, path + 1), found, connector_of(m, found), is_due);
    }
}

/* ---- the settings that move ---- */

/* Why Mainspring would refuse these settings, which are taken; NULL: it would not. */
static const char *refusal_of(struct move *m, json_t *settings)
{
    bool had_failed = m->failure != NULL;

    (void)move_request(m, MAINSPRING, "PUT", "/configs?mode=check", settings);
    if (had_failed || m->http_code != 400)
        return NULL;
    (void)move_take_failure(m);
    return move_json_text(m, json_at(move_own(m, json_text_read(buffer_view(&m->answer), 0, NULL)), "message"));
}

/* The index in running_parts(), or its size. */
static size_t find_running(struct move *m, const char *path)
{
    size_t i = 0;

    while (i < json_array_size(running_parts(m)) &&
           strcmp(json_string_value(json_array_get(running_parts(m), i)), path) != 0)
        i++;
    return i;
}

/*
 * Adds the entries of ROOT.GROUP that Mainspring lacks to `copy`, disabled until their turn comes. `prefix` begins their REST
 * paths. An entry that Mainspring refuses stays on EMQX, and leaves running_parts().
 */
static void select_entries(struct move *m, json_t *copy, const char *root, const char *group, const char *prefix)
{
    json_t     *existing = json_object_get(json_at(move_settings(m, MAINSPRING), root), group), *entry;
    json_t     *entries = json_object_get(json_at(move_settings(m, EMQX), root), group);
    const char *name;

    json_object_foreach(entries, name, entry) {
        const char *path = move_text(m, "%s%s", prefix, move_escape(m, name)), *refusal;
        size_t      index = find_running(m, path);
        bool        is_running = index < json_array_size(running_parts(m)), is_new = !json_object_get(existing, name);
        json_t     *change = move_own(m, is_new ? json_copy(entry) : json_object());
        json_t     *settings = move_own(m, json_pack("{s:{s:{s:O}}}", root, group, name, change));

        if (!is_new && !is_running)
            continue;
        (void)json_object_set_new(change, "enable", json_boolean(is_running));
        refusal = refusal_of(m, json_incref(settings));
        (void)json_object_set_new(change, "enable", json_false());
        if (refusal) {
            (is_running ? move_obstacle : move_print)(
                m, "%s stays on EMQX, without the rules and sources that move. Mainspring refuses it: %s", path + 1,
                refusal);
            (void)json_array_remove(running_parts(m), index);
        } else if (is_new) {
            (void)json_object_update_recursive(copy, settings);
        }
    }
}

/* From the settings in force, because an export lacks the rules of EMQX's files. */
static json_t *select_settings(struct move *m)
{
    static const char *const options[] = { "ignore_sys_message", "jq_function_default_timeout" };
    json_t                  *copy = move_own(m, json_object()), *there = move_settings(m, EMQX), *of_type;
    const char              *type;

    for (size_t i = 0; i < ARRAY_LEN(options); i++) {
        json_t     *value = json_object_get(json_at(there, "rule_engine"), options[i]);
        json_t     *settings = move_own(m, json_pack("{s:{s:O*}}", "rule_engine", options[i], value));
        const char *refusal = value ? refusal_of(m, json_incref(settings)) : NULL;

        if (refusal)
            move_print(m, "Mainspring keeps its own rule_engine.%s: %s", options[i], refusal);
        else
            (void)json_object_update_recursive(copy, settings);
    }
    select_entries(m, copy, "rule_engine", "rules", "/rules/");
    json_object_foreach(json_at(there, "sources"), type, of_type)
        select_entries(m, copy, "sources", type, move_text(m, "/sources/%s:", type));
    return copy;
}

/* Returns the settings that Mainspring needs; NULL on the way back. `is_due`: the rules move now. */
static json_t *plan_hand_over(struct move *m, bool is_due)
{
    for (size_t i = 0; i < json_array_size(running_parts(m)); i++)
        check_part(m, json_string_value(json_array_get(running_parts(m), i)), is_due);
    return m->to == MAINSPRING ? select_settings(m) : NULL;
}

void move_check_rules(struct move *m)
{
    (void)plan_hand_over(m, false);
}

/* ---- the step `rules` ---- */

static void switch_part(struct move *m, enum side side, const char *path, bool enable)
{
    uint64_t since_ms = clock_monotonic_ms();

    if (!move_announce(m, "%s %s on %s", enable ? "enable" : "disable", path + 1, side_name(side)))
        return;
    if (view_starts_with(view_of(path), VIEW("/rules/"))) {
        (void)move_request(m, side, "PUT", path, json_pack("{s:b}", "enable", enable));
        return;
    }
    (void)move_request(m, side, "PUT", move_text(m, "%s/enable/%s", path, enable ? "true" : "false"), NULL);
    while (enable && strcmp(json_text_at(move_get(m, side, path), "status"), "connected") != 0) {
        if (!move_wait(m, since_ms)) {
            move_obstacle(m, "%s does not connect on %s. The rules run on both brokers until you repeat this step.",
                          path + 1, side_name(side));
            return;
        }
    }
}

void move_hand_over_rules(struct move *m)
{
    json_t *paths = running_parts(m), *path, *settings;
    size_t  i;

    move_check_clients_moved(m);
    settings = plan_hand_over(m, true);
    if (settings && move_announce(m, "copy the rules and sources that Mainspring lacks"))
        (void)move_request(m, MAINSPRING, "PUT", "/configs?mode=merge", json_incref(settings));
    json_array_foreach(paths, i, path)
        switch_part(m, m->to, json_string_value(path), true);
    move_await_bridge(m);
    for (i = json_array_size(paths); i-- > 0;)
        switch_part(m, m->from, json_string_value(json_array_get(paths, i)), false);
}

/* ---- what waits on the origin ---- */

/* A list, or else a counter. NULL: the broker has neither. */
static json_t *count_delayed(struct move *m)
{
    json_t *listed = json_at(move_try(m, m->from, "GET", "/mqtt/delayed/messages?limit=1"), "data");

    if (listed)
        return move_own(m, json_integer((json_int_t)json_array_size(listed)));
    return json_object_get(move_try(m, m->from, "GET", "/stats?aggregate=true"), "delayed.count");
}

void move_check_outgoing(struct move *m, bool must_be_empty)
{
    void (*report)(struct move *, const char *, ...) PRINTF_LIKE(2, 3) = must_be_empty ? move_obstacle : move_print;
    json_t *actions = move_get(m, m->from, "/actions"), *delayed = count_delayed(m), *action;
    size_t  i;

    if (!delayed)
        report(m, "Whether delayed messages wait on %s is unknown.", side_name(m->from));
    if (json_integer_value(delayed) > 0)
        report(m, "Delayed messages wait on %s.", side_name(m->from));
    json_array_foreach(actions, i, action) {
        const char *id = move_text(m, "%s:%s", json_text_at(action, "type"), json_text_at(action, "name"));
        json_t     *metrics = json_at(move_try(m, m->from, "GET", move_text(m, "/actions/%s/metrics", id)), "metrics");
        json_int_t  waiting =
            json_integer_value(json_at(metrics, "queuing")) + json_integer_value(json_at(metrics, "inflight"));

        if (is_of_bridge(json_text_at(action, "name")))
            continue;
        if (!json_at(metrics, "queuing") || is_in_namespace(action))
            report(m, "Whether records wait on %s for the action %s is unknown.", side_name(m->from), id);
        else if (waiting > 0)
            report(m, "%lld records wait on %s for the action %s.", (long long)waiting, side_name(m->from), id);
    }
}
