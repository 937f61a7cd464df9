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

/* The REST paths of the enabled rules, and then of the enabled sources. */
static json_t *running_parts(struct move *m)
{
    json_t *paths = move_own(m, json_array()), *rows = move_list(m, m->from, "/rules", "id enable"), *row;
    size_t  i;

    json_array_foreach(rows, i, row) {
        if (json_is_true(json_at(row, "enable")) && !is_of_bridge(json_text_at(row, "id")))
            (void)json_array_append_new(paths, json_sprintf("/rules/%s", move_escape(m, json_text_at(row, "id"))));
    }
    rows = move_get(m, m->from, "/sources");
    json_array_foreach(rows, i, row) {
        if (json_is_true(json_at(row, "enable")) && !is_of_bridge(json_text_at(row, "name")))
            (void)json_array_append_new(
                paths, json_sprintf("/sources/%s:%s", json_text_at(row, "type"), json_text_at(row, "name")));
    }
    return paths;
}

size_t move_list_running_rules(struct move *m)
{
    json_t *paths = running_parts(m);

    for (size_t i = 0; i < json_array_size(paths); i++)
        move_print(m, "Runs on %s: %s", side_name(m->from), json_string_value(json_array_get(paths, i)) + 1);
    return json_array_size(paths);
}

/* A rule whose action does not work on the target would lose its records, or hold them back. */
static void check_actions(struct move *m, const char *path)
{
    json_t *there = move_try(m, m->to, "GET", path), *here = move_get(m, m->from, path), *action;
    size_t  i;

    if (!there && m->to == EMQX)
        move_fail(m, "EMQX lacks %s. Create it there, or disable it on Mainspring.", path + 1);
    if (there && strcmp(json_text_at(there, "sql"), json_text_at(here, "sql")) != 0)
        move_print(m, "%s has its own statement for %s, and keeps it.", side_name(m->to), path + 1);
    json_array_foreach(json_at(there ? there : here, "actions"), i, action) {
        const char *id = json_string_value(action);
        json_t     *found = id ? move_try(m, m->to, "GET", move_text(m, "/actions/%s", move_escape(m, id))) : NULL;

        if (id && strcmp(json_text_at(found, "status"), "connected") != 0)
            move_obstacle(m, "The action %s of %s is %s on %s. %s", id, path + 1,
                          found ? json_text_at(found, "status") : "missing", side_name(m->to),
                          json_text_at(found, "status_reason"));
    }
}

/* Removes the entries that exist, and disables the others until their turn comes. */
static void keep_new_entries(json_t *entries, json_t *existing)
{
    const char *name;
    json_t     *entry;

    json_object_foreach(existing, name, entry)
        (void)json_object_del(entries, name);
    json_object_foreach(entries, name, entry)
        (void)json_object_set_new(entry, "enable", json_false());
}

/* From the settings in force, because an export lacks the rules of EMQX's files. */
static void copy_rules(struct move *m)
{
    json_t     *there = move_settings(m, EMQX), *here = move_settings(m, MAINSPRING), *of_type;
    const char *type;

    keep_new_entries(json_at(there, "rule_engine.rules"), json_at(here, "rule_engine.rules"));
    json_object_foreach(json_at(there, "sources"), type, of_type)
        keep_new_entries(of_type, json_object_get(json_at(here, "sources"), type));
    (void)move_request(
        m, MAINSPRING, "PUT", "/configs?mode=merge",
        json_pack("{s:O*, s:O*}", "rule_engine", json_at(there, "rule_engine"), "sources", json_at(there, "sources")));
}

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
    json_t *paths = running_parts(m), *path;
    size_t  i;

    move_check_clients_moved(m);
    json_array_foreach(paths, i, path)
        check_actions(m, json_string_value(path));
    if (m->to == MAINSPRING && move_announce(m, "copy the rules and sources that Mainspring lacks"))
        copy_rules(m);
    json_array_foreach(paths, i, path)
        switch_part(m, m->to, json_string_value(path), true);
    move_await_bridge(m);
    for (i = json_array_size(paths); i-- > 0;)
        switch_part(m, m->from, json_string_value(json_array_get(paths, i)), false);
}

void move_check_outgoing(struct move *m, bool must_be_empty)
{
    json_t *actions = move_get(m, m->from, "/actions"), *action;
    json_t *delayed = move_try(m, m->from, "GET", "/mqtt/delayed/messages?limit=1");
    size_t  i;

    if (!delayed)
        move_print(m, "Whether delayed messages wait on %s is unknown.", side_name(m->from));
    if (json_array_size(json_at(delayed, "data")) > 0)
        (must_be_empty ? move_obstacle : move_print)(m, "Delayed messages wait on %s.", side_name(m->from));
    json_array_foreach(actions, i, action) {
        const char *id = move_text(m, "%s:%s", json_text_at(action, "type"), json_text_at(action, "name"));
        json_t     *metrics = json_at(move_try(m, m->from, "GET", move_text(m, "/actions/%s/metrics", id)), "metrics");
        json_int_t  waiting =
            json_integer_value(json_at(metrics, "queuing")) + json_integer_value(json_at(metrics, "inflight"));

        if (waiting > 0 && !is_of_bridge(json_text_at(action, "name")))
            (must_be_empty ? move_obstacle : move_print)(m, "%lld records wait on %s for the action %s.",
                                                         (long long)waiting, side_name(m->from), id);
    }
}
