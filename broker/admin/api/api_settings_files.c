/* api_settings_files.c - for `ctl conf`: settings as the node's files have them, and changes that a file describes. */
#include <ctype.h>
#include <errno.h>
#include <stdlib.h>

#include "bridge/bridge.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/api_conf.h"
#include "broker/admin/api/error_code.h"
#include "broker/admin/api/rule_effects.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/settings/change_effects.h"
#include "broker/admin/settings/dry_run.h"
#include "broker/admin/settings/setting_changes.h"
#include "broker/admin/settings/settings.h"
#include "broker/core/broker.h"
#include "broker/core/node/pending_restart.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/file_io.h"
#include "broker/lib/base/mem.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/hocon/hocon.h"
#include "conf/settings/output/as_json.h"
#include "conf/settings/output/origins.h"

enum { VALUE_MAX = 64 * KIB, FILE_MAX = 16 * MIB };

/* `answer` gets the call. Main owns the files and c->broker->conf. */
static void answer_on_main(struct call *c, void (*answer)(void *call))
{
    if (!admin_on_main(c->admin, answer, c))
        reply_cause(c, ST_AGAIN, VIEW("the node is stopping."));
}

static struct file_path stored_settings_path(const struct call *c)
{
    return file_join(c->broker->data_dir, "configs/cluster.hocon");
}

/* ---- showing ---- */

static void write_changed_setting(void *arg, const char *key, UNUSED const char *before, const char *after,
                                  UNUSED enum conf_applies applies)
{
    if (after && (strcmp(key, "node.data_dir") != 0 || strcmp(after, "data") != 0))
        buffer_printf(arg, "%s = %s\n", key, after);
}

/* What differs from the built-in defaults. */
static void show_changed(void *call)
{
    struct call       *c = call;
    struct conf_source nothing = { .data_dir = "/nonexistent" };    /* the default folder may have stored settings */
    struct conf_report report;
    struct conf       *defaults = NULL;

    conf_report_init(&report);
    if (conf_load(&nothing, &defaults, &report) == ST_OK)
        (void)conf_diff(defaults, c->broker->conf, write_changed_setting, &c->response->body);
    else
        reply_cause(c, ST_IO, VIEW("the defaults cannot be read."));
    c->response->content_type = defaults ? "text/plain" : NULL;
    conf_report_fini(&report);
    conf_unref(defaults);
}

static bool is_setting(const struct conf *conf, const char *key)
{
    json_t *all = conf_as_json(conf);
    bool    is = conf_key_get(conf, key, (char[1]){ 0 }, 1) != ST_NOT_FOUND || api_value_at(all, view_of(key));

    json_decref(all);
    return is;
}

/* As HOCON, a section has its name, so that it can be loaded again. */
static void show_section(struct call *c, const char *key)
{
    json_t *all = conf_as_json(c->broker->conf), *section = api_value_at(all, view_of(key));
    json_t *named = json_pack("{s:O*}", key, section);
    char   *text = json_dumps(section, JSON_INDENT(2));

    if (!section)
        reply_error(c, 404, "NOT_FOUND", "no such key: %s", key);
    else if (call_query_has(c, "json", VIEW("true")))
        reply_text(c, 200, "%s\n", text ? text : "{}");
    else if (*key)
        api_reply_hocon(c, named);
    free(text);
    json_decref(named);
    json_decref(all);
}

static void show_setting(void *call)
{
    struct call *c = call;
    const char  *key = call_query(c, "key").p;
    char        *value = mem_alloc(VALUE_MAX);
    enum status  st = conf_key_get(c->broker->conf, key, value, VALUE_MAX);

    if (st == ST_OK)
        reply_text(c, 200, "%s\n", value);
    else if (st == ST_LIMIT)
        reply_cause(c, st, VIEW("the value is too long."));
    else
        show_section(c, key);
    free(value);
}

/* The answer is text, because a value from the environment need not be UTF-8. */
void api_settings_show(struct call *c)
{
    answer_on_main(c, call_query(c, "key").p ? show_setting : show_changed);
}

void api_settings_sections(struct call *c)
{
    json_t     *all = conf_as_json(c->conf), *names = json_array(), *section;
    const char *name;

    json_object_foreach(all, name, section)
        (void)json_array_append_new(names, json_string(name));
    json_decref(all);
    reply_json(c, 200, names);
}

static void list_origins(void *call)
{
    struct call *c = call;
    json_t      *rows = conf_origins(&c->broker->source, pending_restart_started_with(), c->broker->conf);

    if (rows)
        reply_json(c, 200, json_pack("{s:o}", "data", rows));
    else
        reply_cause(c, ST_IO, VIEW("the files cannot be read as they are now; `mainspring check` says why."));
}

void api_settings_origins(struct call *c)
{
    answer_on_main(c, list_origins);
}

void api_settings_stored(struct call *c)
{
    const char              *key = call_query(c, "key").p;
    struct file_path         path = stored_settings_path(c);
    struct conf_report       report;
    struct hocon             h;
    const struct conf_value *stored, *around;

    conf_report_init(&report);
    hocon_init(&h, &report);
    stored = hocon_add_file(&h, path.text, false) == ST_OK ? hocon_resolve(&h) : NULL;
    around = key ? conf_value_around(stored, key) : NULL;
    reply_json(c, 200, json_pack("{s:b}", "stored", around && (around->type != CONF_V_OBJECT || conf_value_at(stored, key))));
    hocon_fini(&h);
    conf_report_fini(&report);
}

/* ---- warnings ---- */

static json_t *warnings_of(const struct conf *conf)
{
    json_t       *all = json_array();
    struct buffer allow_all = { 0 };

    if (dry_run_find_allow_all(conf, &allow_all))
        (void)json_array_append_new(all,
                                    json_sprintf("authorization.no_match: %.*s", VIEW_ARG(buffer_view(&allow_all))));
    buffer_fini(&allow_all);
    for (size_t i = 0; i < conf->rule_engine.rules_count; i++) {
        const struct conf_rule *rule = &conf->rule_engine.rules[i];
        json_t                 *warnings = rule->enable ? bridge_unfilled_placeholders(conf, rule->sql, rule->actions) : NULL;

        for (size_t k = 0; k < json_array_size(warnings); k++)
            (void)json_array_append_new(
                all, json_sprintf("rule %s: %s", rule->id, json_string_value(json_array_get(warnings, k))));
        json_decref(warnings);
    }
    return all;
}

/* Faults that the node had before, which a reload need not correct. */
static void add_settings_alarm(const struct alarm *a, void *messages)
{
    static const char *const prefixes[] = { "invalid_setting/",          "listener_certificate/",
                                            "authenticator_unavailable", "authorization_unusable",
                                            "hidden_setting/",           "cluster_settings_not_applied" };

    for (size_t i = 0; i < ARRAY_LEN(prefixes); i++) {
        if (view_starts_with(view_of(a->name), view_of(prefixes[i])))
            (void)json_array_append_new(messages, json_text(view_of(a->message)));
    }
}

void api_settings_warnings(struct call *c)
{
    json_t *alarms = json_array();

    alarms_each(true, add_settings_alarm, alarms);
    reply_json(c, 200, json_pack("{s:o, s:o}", "settings", warnings_of(c->conf), "alarms", alarms));
}

/* ---- changing ---- */

/* False after an answer. */
static bool is_accepted(struct call *c, enum status st, json_t *errors)
{
    const char *message = st == ST_INVALID ? "nothing was changed." : "it could not be written; the log says why.";

    if (st != ST_OK)
        reply_json(c, status_http(st), json_pack("{s:s, s:s, s:O*}", "code", error_code_of_status(st), "message", message, "errors", errors));
    return st == ST_OK;
}

/* False after an answer. */
static bool make_change(struct call *c, const struct conf_change *change)
{
    json_t *errors = json_object();
    bool    is_done = is_accepted(c, settings_apply(c->admin, change, errors), errors);

    json_decref(errors);
    return is_done;
}

/* False after an answer. */
static bool read_settings_file(struct call *c, struct buffer *text)
{
    const char   *path = call_string(c, "path", "");
    struct buffer why = { 0 };
    const char   *cause;

    if (file_read_quietly(path, FILE_MAX, text) == ST_OK)
        return true;
    cause = strerror(errno);
    buffer_printf(&why, "the node cannot read %s: %s", path, cause);
    reply_cause(c, ST_INVALID, buffer_view(&why));
    buffer_fini(&why);
    return false;
}

static json_t *sections_of(struct view text)
{
    json_t                  *names = json_array();
    struct conf_report       report;
    struct hocon             h;
    const struct conf_value *all = NULL;

    conf_report_init(&report);
    hocon_init(&h, &report);
    if (hocon_add_text(&h, "request", text) == ST_OK)
        all = hocon_resolve(&h);
    for (uint32_t i = 0; all && i < all->count; i++)
        (void)json_array_append_new(names, json_string(all->keys[i]));
    hocon_fini(&h);
    conf_report_fini(&report);
    return names;
}

/* Hidden denials are known only of a change that is in force. */
static json_t *warnings_of_change(const struct call *c, const struct conf *before, const struct conf *after)
{
    json_t *warnings = json_array();

    change_effects(before, after, false, warnings);
    rule_effects_warn_of_change(before, c->broker->conf, warnings);
    return warnings;
}

static void load_file(void *call)
{
    struct call       *c = call;
    struct buffer      text = { 0 }, notes = { 0 };
    struct conf_change change = { .by_root = json_is_true(json_object_get(c->body, "replace")), .is_document = true, .notes = &notes };
    struct conf       *before = broker_conf(c->broker);
    bool               is_read = read_settings_file(c, &text);

    change.text = buffer_view(&text);
    if (is_read && make_change(c, &change))
        reply_json(c, 200, json_pack("{s:o, s:o, s:o}", "sections", sections_of(change.text), "notes", json_text(buffer_view(&notes)),
                                     "warnings", warnings_of_change(c, before, c->broker->conf)));
    conf_unref(before);
    buffer_fini(&notes);
    buffer_fini(&text);
}

void api_settings_load(struct call *c)
{
    answer_on_main(c, load_file);
}

/* `not_in_file` in the answer is what pruning would change besides. */
static void plan_or_apply(struct call *c, struct conf_change wanted, bool applies)
{
    struct settings_preview result = { 0 }, pruned = { 0 };
    struct conf            *before = broker_conf(c->broker);
    struct conf_change      pruning = wanted;
    enum status             st = settings_preview(c->admin, &wanted, &result), pruning_st = ST_OK;

    pruning.prunes = true;
    if (st == ST_OK && !wanted.prunes)
        pruning_st = settings_preview(c->admin, &pruning, &pruned);
    if (is_accepted(c, st, result.errors) && (!applies || make_change(c, &wanted))) {
        const struct conf *after = applies ? c->broker->conf : result.conf;
        json_t            *changes = json_array(), *unnamed = json_array();

        setting_changes(before, after, changes);
        if (pruned.conf)
            setting_changes(after, pruned.conf, unnamed);
        reply_json(c, 200, json_pack("{s:o, s:o, s:b, s:o}", "changes", changes, "not_in_file", unnamed, "can_prune", pruning_st == ST_OK,
                                     "warnings", warnings_of_change(c, before, after)));
    }
    settings_preview_fini(&pruned);
    settings_preview_fini(&result);
    conf_unref(before);
}

static bool is_blank(struct view text)
{
    while (text.len > 0 && isspace((unsigned char)text.p[0]))
        text = view_skip(text, 1);
    return text.len == 0;
}

static void apply_file(void *call)
{
    struct call       *c = call;
    struct buffer      text = { 0 };
    struct conf_change change = { .file = call_string(c, "path", ""), .by_entry = true, .prunes = json_is_true(json_object_get(c->body, "prune")), .is_document = true, .refuse_unknown = true };

    if (!read_settings_file(c, &text))
        assert(c->response->status >= 400);
    else if (change.prunes && is_blank(buffer_view(&text))) /* as a failed download or template leaves it */
        reply_cause(c, ST_INVALID, VIEW("the file is empty. To remove all stored settings, write {} into it."));
    else
        plan_or_apply(c, change, !call_query_has(c, "dry_run", VIEW("true")));
    buffer_fini(&text);
}

void api_settings_apply(struct call *c)
{
    answer_on_main(c, apply_file);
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

/* A stored value can always go. The setting then is as the files have it. */
static void remove_setting(void *call)
{
    struct call       *c = call;
    const char        *key = call_string(c, "key", "");
    struct view        place[KEY_DEPTH_MAX];
    struct buffer      value = { 0 }, notes = { 0 };
    bool               was_hidden = is_hidden(key);
    struct conf_change change = { .text = VIEW(""), .place = place, .depth = api_split_key(view_of(key), place, 0), .notes = was_hidden ? NULL : &notes };

    change.pass_over = was_hidden || conf_cluster_file_get(stored_settings_path(c).text, place, change.depth, &value);
    if (change.depth == 0)
        reply_cause(c, ST_INVALID, VIEW("which key?"));
    else if (!change.pass_over && !is_setting(c->broker->conf, key))
        reply_cause(c, ST_NOT_FOUND,
                    VIEW("no such key; nothing was changed. `ctl conf show` lists the changed settings."));
    else if (make_change(c, &change))
        reply_json(c, 200, json_pack("{s:o}", "notes", json_text(buffer_view(&notes))));
    buffer_fini(&notes);
    buffer_fini(&value);
}

void api_settings_remove(struct call *c)
{
    if (api_check_last_name(c, view_of(call_string(c, "key", ""))))
        answer_on_main(c, remove_setting);
}

static void add_restart_key(void *keys, const char *key, UNUSED const char *before, UNUSED const char *after,
                            enum conf_applies applies)
{
    if (applies == AT_RESTART)
        (void)json_array_append_new(keys, json_string(key));
}

static void add_reload_error(const struct alarm *a, void *text)
{
    if (strcmp(a->name, "reload_failed") == 0)
        buffer_printf(text, "\n%s", a->message);
}

static void reload_files(void *call)
{
    struct call  *c = call;
    struct conf  *before = broker_conf(c->broker);
    json_t       *hidden = json_object();
    struct buffer why = { 0 };
    size_t        were_hidden;
    enum status   st;

    alarms_each(true, note_hidden, hidden);
    were_hidden = json_object_size(hidden);
    st = admin_reload_checked(c->admin);
    if (st == ST_OK) {
        json_t *restart_keys = json_array();

        alarms_each(true, note_hidden, hidden);
        (void)conf_diff(before, c->broker->conf, add_restart_key, restart_keys);
        reply_json(c, 200, json_pack("{s:b, s:o}", "hides_setting", json_object_size(hidden) > were_hidden, "after_restart", restart_keys));
    } else {
        buffer_printf(&why, "%s; the previous configuration stays in force.", status_text(st));
        alarms_each(true, add_reload_error, &why);
        reply_cause(c, ST_INVALID, buffer_view(&why));
    }
    buffer_fini(&why);
    json_decref(hidden);
    conf_unref(before);
}

void api_reload(struct call *c)
{
    answer_on_main(c, reload_files);
    if (c->response->status < 400)
        (void)!elsewhere_change(c, NULL, NULL); /* a refusal replaces the answer */
}
