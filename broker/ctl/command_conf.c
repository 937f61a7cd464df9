/* command_conf.c - `ctl conf ...`: settings shown, explained and changed. All of it on main. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/bridge.h"
#include "broker/admin/settings/dry_run.h"
#include "broker/admin/settings/setting_changes.h"
#include "broker/admin/settings/settings.h"
#include "broker/core/node/pending_restart.h"
#include "broker/ctl/command.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/file_io.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/cluster_file.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/hocon/hocon.h"
#include "conf/settings/hocon/write.h"
#include "conf/settings/output/as_json.h"
#include "conf/settings/output/origins.h"

#define VALUE_MAX (64u * KIB)
#define FILE_MAX  (16u * 1024 * KIB)
#define DEPTH_MAX 16u

/* ---- showing ---- */

static void print_setting(void *arg, const char *key, const char *before, const char *after, enum conf_applies applies)
{
    (void)before;
    (void)applies;
    if (after && (strcmp(key, "node.data_dir") != 0 || strcmp(after, "data") != 0))
        buffer_printf(arg, "%s = %s\n", key, after);
}

/* What differs from the built-in defaults. */
static void show_changed(const struct conf *conf, struct ctl_reply *reply)
{
    struct conf_source nothing = { .data_dir = "/nonexistent" };    /* the default folder may have stored settings */
    struct conf_report report;
    struct conf       *defaults = NULL;

    conf_report_init(&report);
    if (conf_load(&nothing, &defaults, &report) == ST_OK)
        (void)conf_diff(defaults, conf, print_setting, &reply->text);
    else
        ctl_fail(reply, "Error: the defaults cannot be read.");
    conf_report_fini(&report);
    conf_unref(defaults);
}

/* "a.b.c" as names; the last takes the rest when there are too many. */
static unsigned split(const char *key, struct view place[static DEPTH_MAX])
{
    struct view rest = view_of(key);
    unsigned    n = 0;

    while (rest.len > 0 && n < DEPTH_MAX) {
        size_t len = n + 1 < DEPTH_MAX ? view_find(rest, '.') : rest.len;

        place[n++] = (struct view){ rest.p, len };
        rest = view_skip(rest, len < rest.len ? len + 1 : len);
    }
    return n;
}

/* A section with its name, as HOCON that can be loaded again. */
static void print_section(const char *key, const json_t *section, struct ctl_reply *reply)
{
    json_t                  *named = json_pack("{s:O}", key, section);
    char                    *text = json_dumps(named, JSON_COMPACT);
    struct conf_report       report;
    struct hocon             h;
    const struct conf_value *v;

    conf_report_init(&report);
    hocon_init(&h, &report);
    v = hocon_parse_value(&h, "", view_of(text));
    if (v)
        conf_value_write(v, &reply->text);    /* as_json.h has hidden them */
    hocon_fini(&h);
    conf_report_fini(&report);
    free(text);
    json_decref(named);
}

static bool show_section(const struct conf *conf, const char *key, const struct ctl_request *r, struct ctl_reply *reply)
{
    struct view place[DEPTH_MAX];
    unsigned    depth = split(key, place);
    json_t     *all = conf_as_json(conf), *v = all;

    for (unsigned i = 0; i < depth; i++)
        v = json_object_getn(v, place[i].p, place[i].len);
    if (v && r->json)
        ctl_print_json(reply, json_incref(v));
    else if (v)
        print_section(key, v, reply);
    json_decref(all);
    return v != NULL;
}

static void show_one(const struct conf *conf, const struct ctl_request *r, struct ctl_reply *reply)
{
    const char *key = r->args[0];
    char       *value = buffer_reserve(&reply->text, VALUE_MAX);

    switch (conf_key_get(conf, key, value, VALUE_MAX)) {
    case ST_OK:
        buffer_commit(&reply->text, strlen(value));
        buffer_printf(&reply->text, "\n");
        break;
    case ST_LIMIT:
        ctl_fail(reply, "Error: the value is too long.");
        break;
    default:
        if (show_section(conf, key, r, reply))
            break;
        buffer_printf(&reply->text, "Error: no such key: %s\n", key);
        reply->exit_code = 1;
    }
}

void ctl_conf_show(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct conf *conf = broker_conf(r->broker);

    if (r->arg_count > 0)
        show_one(conf, r, reply);
    else
        show_changed(conf, reply);
    conf_unref(conf);
}

/* A list as EMQX prints it. */
void ctl_conf_show_keys(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct conf *conf = broker_conf(r->broker);
    json_t      *all = conf_as_json(conf), *v;
    const char  *key;
    bool         first = true;

    json_object_foreach(all, key, v) {
        buffer_printf(&reply->text, "%s%s", first ? "[" : ",\n ", key);
        first = false;
    }
    buffer_printf(&reply->text, "]\n");
    json_decref(all);
    conf_unref(conf);
}

/* ---- where values come from ---- */

void ctl_conf_diff(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *rows = conf_origins(&r->broker->source, pending_restart_started_with(), r->broker->conf), *row, *place;
    size_t  i, k;

    if (!rows) {
        ctl_fail(reply, "Error: the files cannot be read as they are now; `mainspring check` says why.");
        return;
    }
    if (r->json) {
        ctl_print_json(reply, json_pack("{s:o}", "data", rows));
        return;
    }
    json_array_foreach(rows, i, row) {
        buffer_printf(&reply->text, "%s = %s\n", json_text_at(row, "key"), json_text_at(row, "value"));
        json_array_foreach(json_object_get(row, "places"), k, place)
            buffer_printf(&reply->text, "  %-16s: %s    %s\n", json_text_at(place, "state"),
                          json_text_at(place, "value"), json_text_at(place, "where"));
    }
    if (json_array_size(rows) == 0)
        buffer_printf(&reply->text, "Every setting is in force as it is written, and written in one place.\n");
    json_decref(rows);
}

/* ---- changing ---- */

/* "load mqtt on cluster ok" for each root, as EMQX says it. */
static void print_roots(struct view text, struct ctl_reply *reply)
{
    struct conf_report       report;
    struct hocon             h;
    const struct conf_value *all = NULL;

    conf_report_init(&report);
    hocon_init(&h, &report);
    if (hocon_add_text(&h, "request", text) == ST_OK)
        all = hocon_resolve(&h);
    for (uint32_t i = 0; all && i < all->count; i++)
        buffer_printf(&reply->text, "load %s on cluster ok\n", all->keys[i]);
    hocon_fini(&h);
    conf_report_fini(&report);
}

static bool is_accepted(enum status st, json_t *errors, struct ctl_reply *reply)
{
    const char *key;
    json_t     *why;

    json_object_foreach(errors, key, why)
        buffer_printf(&reply->text, "%s: %s\n", key, json_string_value(why));
    if (st != ST_OK)
        ctl_fail(reply, st == ST_INVALID ? "Error: nothing was changed."
                                         : "Error: it could not be written; the log says why.");
    return st == ST_OK;
}

static bool change(const struct ctl_request *r, struct ctl_reply *reply, const struct conf_change *c)
{
    json_t *errors = json_object();
    bool    is_done = is_accepted(settings_apply(r->admin, c, errors), errors, reply);

    json_decref(errors);
    return is_done;
}

static bool read_settings_file(const char *path, struct ctl_reply *reply, struct buffer *text)
{
    if (!ctl_path_is_usable(reply, path, false))
        return false;
    if (file_read_quietly(path, FILE_MAX, text) == ST_OK)
        return true;
    buffer_printf(&reply->text, "Error: the node cannot read %s: %s\n", path, strerror(errno));
    reply->exit_code = 1;
    return false;
}

static void print_warnings(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct conf  *conf = broker_conf(r->broker);
    struct buffer allow_all = { 0 };

    if (dry_run_find_allow_all(conf, &allow_all))
        buffer_printf(&reply->text, "Warning: authorization.no_match: %.*s\n", VIEW_ARG(buffer_view(&allow_all)));
    buffer_fini(&allow_all);
    for (size_t i = 0; i < conf->rule_engine.rules_count; i++) {
        const struct conf_rule *rule = &conf->rule_engine.rules[i];
        json_t                 *warnings = rule->enable ? bridge_unfilled_placeholders(conf, rule->sql, rule->actions) : NULL;

        for (size_t k = 0; k < json_array_size(warnings); k++)
            buffer_printf(&reply->text, "Warning: rule %s: %s\n", rule->id,
                          json_string_value(json_array_get(warnings, k)));
        json_decref(warnings);
    }
    conf_unref(conf);
}

void ctl_conf_load(const struct ctl_request *r, struct ctl_reply *reply)
{
    const char   *mode = r->arg_count > 1 ? r->args[0] : "--merge";
    struct buffer text = { 0 }, notes = { 0 };

    if (strcmp(mode, "--merge") != 0 && strcmp(mode, "--replace") != 0) {
        ctl_fail(reply, "Error: the mode is --merge or --replace.");
        return;
    }
    if (read_settings_file(r->args[r->arg_count - 1], reply, &text) && change(r, reply, &(struct conf_change){ .text = buffer_view(&text), .by_root = strcmp(mode, "--replace") == 0, .is_document = true, .notes = &notes })) {
        print_roots(buffer_view(&text), reply);
        buffer_append_view(&reply->text, buffer_view(&notes));
        print_warnings(r, reply);
    }
    buffer_fini(&notes);
    buffer_fini(&text);
}

/* ---- a file that says how the settings should be ---- */

static void print_changes(const json_t *changes, struct buffer *out)
{
    json_t *item;
    size_t  i;

    json_array_foreach(changes, i, item) {
        const char *key = json_text_at(item, "key");
        const char *from = json_string_value(json_object_get(item, "from"));
        const char *to = json_string_value(json_object_get(item, "to"));

        if (from && to)
            buffer_printf(out, "~ %s: %s -> %s\n", key, from, to);
        else
            buffer_printf(out, "%c %s = %s\n", to ? '+' : '-', key, to ? to : from);
    }
    if (json_array_size(changes) == 0)
        buffer_printf(out, "No changes.\n");
}

static void print_unnamed(const json_t *pruned, struct buffer *out)
{
    json_t *item;
    size_t  i;

    if (json_array_size(pruned) > 0)
        buffer_printf(out, "Stored, but not in the file. These stay in force unless you add --prune:\n");
    json_array_foreach(pruned, i, item)
        buffer_printf(out, "  %s = %s\n", json_text_at(item, "key"), json_text_at(item, "from"));
}

/* `pruned` is what --prune would change besides. */
static void print_plan(const struct ctl_request *r, struct ctl_reply *reply, const struct conf *before,
                       const struct conf *after, const struct conf *pruned)
{
    json_t *changes = json_array(), *unnamed = json_array();

    setting_changes(before, after, changes);
    if (pruned)
        setting_changes(after, pruned, unnamed);
    if (r->json) {
        ctl_print_json(reply, json_pack("{s:O, s:O}", "changes", changes, "not_in_file", unnamed));
    } else {
        print_changes(changes, &reply->text);
        print_unnamed(unnamed, &reply->text);
    }
    json_decref(unnamed);
    json_decref(changes);
}

static void plan_or_apply(const struct ctl_request *r, struct ctl_reply *reply, struct conf_change wanted, bool applies)
{
    struct settings_preview result = { 0 }, pruned = { 0 };
    struct conf            *before = broker_conf(r->broker);
    struct conf_change      pruning = wanted;
    enum status             st = settings_preview(r->admin, &wanted, &result), pruning_st = ST_OK;

    pruning.prunes = true;
    if (st == ST_OK && !wanted.prunes)
        pruning_st = settings_preview(r->admin, &pruning, &pruned);
    if (is_accepted(st, result.errors, reply) && (!applies || change(r, reply, &wanted))) {
        print_plan(r, reply, before, applies ? r->broker->conf : result.conf, pruned.conf);
        if (pruning_st != ST_OK && !r->json)
            buffer_printf(&reply->text,
                          "Some settings are not in the file, and cannot be removed; `conf plan --prune` says why.\n");
        if (applies && !r->json)
            print_warnings(r, reply);
    }
    settings_preview_fini(&pruned);
    settings_preview_fini(&result);
    conf_unref(before);
}

static void follow_file(const struct ctl_request *r, struct ctl_reply *reply, bool applies)
{
    struct buffer text = { 0 };
    size_t        file = r->arg_count > 1 && r->args[0][0] == '-' ? 1 : 0;

    if (r->arg_count > 1 && strcmp(r->args[1 - file], "--prune") != 0)
        ctl_refuse_word(reply, r->args[1 - file]);
    else if (!read_settings_file(r->args[file], reply, &text))
        assert(reply->exit_code != 0);
    else if (r->arg_count > 1 && buffer_len(&text) == 0) /* as a failed download or template leaves it */
        ctl_fail(reply, "Error: the file is empty. To remove all stored settings, write {} into it.");
    else
        plan_or_apply(r, reply, (struct conf_change){ .file = r->args[file], .by_entry = true, .prunes = r->arg_count > 1, .is_document = true, .refuse_unknown = true }, applies);
    buffer_fini(&text);
}

void ctl_conf_plan(const struct ctl_request *r, struct ctl_reply *reply)
{
    follow_file(r, reply, false);
}

void ctl_conf_apply(const struct ctl_request *r, struct ctl_reply *reply)
{
    follow_file(r, reply, true);
}

/* ---- removing and reloading ---- */

static void note_hidden(const struct alarm *a, void *keys)
{
    if (view_starts_with(view_of(a->name), VIEW("hidden_setting/")))
        (void)json_object_set_new_nocheck(keys, a->name + strlen("hidden_setting/"), json_true());
}

static bool is_hidden(const char *key)
{
    json_t *keys = json_object();
    bool    is;

    alarms_each(true, note_hidden, keys);
    is = json_object_get(keys, key) != NULL;
    json_decref(keys);
    return is;
}

static bool is_shown(const struct ctl_request *r)
{
    struct ctl_reply shown = { .exit_code = 0 };

    ctl_conf_show(r, &shown);
    buffer_fini(&shown.text);
    return shown.exit_code == 0;
}

/* A stored value can always go. The setting then is as the files have it. */
void ctl_conf_remove(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct view        place[DEPTH_MAX];
    struct buffer      stored = { 0 }, notes = { 0 };
    bool               was_hidden = is_hidden(r->args[0]);
    struct conf_change c = { .text = VIEW(""), .place = place, .depth = split(r->args[0], place), .notes = was_hidden ? NULL : &notes };

    c.pass_over = was_hidden || conf_cluster_file_get(file_join(r->broker->data_dir, "configs/cluster.hocon").text,
                                                      place, c.depth, &stored);
    if (c.depth == 0) {
        ctl_fail(reply, "Error: which key?");
    } else if (!c.pass_over && !is_shown(r)) {
        ctl_fail(reply, "Error: no such key; nothing was changed. `ctl conf show` lists the changed settings.");
    } else if (change(r, reply, &c)) {
        buffer_printf(&reply->text, "ok\n");
        buffer_append_view(&reply->text, buffer_view(&notes));
    }
    buffer_fini(&notes);
    buffer_fini(&stored);
}

static void name_restart_key(void *text, const char *key, const char *before, const char *after,
                             enum conf_applies applies)
{
    (void)before;
    (void)after;
    if (applies == AT_RESTART)
        buffer_printf(text, "%s takes effect after a restart of the node\n", key);
}

/* Faults that the node had before, which a reload need not correct. */
static void print_reload_warning(const struct alarm *a, void *text)
{
    static const char *const prefixes[] = { "invalid_setting/",          "listener_certificate/",
                                            "authenticator_unavailable", "authorization_unusable",
                                            "hidden_setting/",           "cluster_settings_not_applied" };

    for (size_t i = 0; i < ARRAY_LEN(prefixes); i++) {
        if (view_starts_with(view_of(a->name), view_of(prefixes[i])))
            buffer_printf(text, "Warning: %s\n", a->message);
    }
}

/* Of this node's files. */
static void reload(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct ctl_request here = *r;
    struct conf       *before = broker_conf(r->broker), *after;
    json_t            *hidden = json_object();
    size_t             were_hidden;

    here.here = true;
    alarms_each(true, note_hidden, hidden);
    were_hidden = json_object_size(hidden);
    if (ctl_change(&here, reply, &(struct ctl_change){ .method = "POST", .path = "/ctl/reload" }) == 200) {
        after = broker_conf(r->broker);
        alarms_each(true, note_hidden, hidden);
        reply->exit_code = json_object_size(hidden) > were_hidden;
        buffer_printf(&reply->text, reply->exit_code ? "Reloaded, but one setting hides another.\n" : "ok\n");
        (void)conf_diff(before, after, name_restart_key, &reply->text);
        print_warnings(r, reply);
        alarms_each(true, print_reload_warning, &reply->text);
        conf_unref(after);
    }
    json_decref(hidden);
    conf_unref(before);
}

/* `--merge` and `--replace` are EMQX's: here the files are read as at the start. */
void ctl_conf_reload(const struct ctl_request *r, struct ctl_reply *reply)
{
    if (r->arg_count > 0 && !conf_key_is_listed("--merge --replace", r->args[0]))
        ctl_refuse_word(reply, r->args[0]);
    else
        reload(r, reply);
}

/* Hooks of whoever renews certificates say it to EMQX. */
void ctl_certificates_reload(const struct ctl_request *r, struct ctl_reply *reply)
{
    if (strcmp(r->args[0], r->arg_count == 1 ? "all" : "node") != 0) {
        ctl_refuse_word(reply, r->args[r->arg_count - 1]);
        return;
    }
    buffer_printf(&reply->text, "PEM cache clean OK\n");
    if (ctl_change(r, reply, &(struct ctl_change){ .method = "POST", .path = "/ctl/reload" }) == 200)
        alarms_each(true, print_reload_warning, &reply->text);
}
