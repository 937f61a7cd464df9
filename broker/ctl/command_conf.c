/* command_conf.c - `ctl conf ...`: settings shown, explained and changed. */
#include <stdlib.h>
#include <strings.h>

#include "broker/ctl/command.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/hocon/edit.h"

/* Prints why each key is refused, and then the message. */
static void print_refusal(struct ctl_reply *reply, const json_t *answer)
{
    const char *key;
    json_t     *why;

    json_object_foreach(json_object_get(answer, "errors"), key, why)
        buffer_printf(&reply->text, "%s: %s\n", key, json_string_value(why));
    buffer_printf(&reply->text, "Error: %s\n", json_text_at(answer, "message"));
    reply->exit_code = 1;
}

/* Takes over `body`. NULL after a refusal. */
static json_t *request_settings(const struct ctl_request *r, struct ctl_reply *reply, const char *method, json_t *body,
                                const char *path)
{
    json_t *answer;

    if (ctl_rest_status(r, &answer, method, body, "%s", path) == 200)
        return answer;
    print_refusal(reply, answer);
    json_decref(answer);
    return NULL;
}

static void print_lines(struct buffer *out, const char *before, const json_t *texts, const char *after)
{
    for (size_t i = 0; i < json_array_size(texts); i++)
        buffer_printf(out, "%s%s%s\n", before, json_string_value(json_array_get(texts, i)), after);
}

/* `kind` is "settings" or "alarms". */
static void print_warnings(const struct ctl_request *r, struct ctl_reply *reply, const char *kind)
{
    json_t *warnings;

    (void)ctl_rest_get(r, true, &warnings, "/ctl/settings/warnings");
    print_lines(&reply->text, "Warning: ", json_object_get(warnings, kind), "");
    json_decref(warnings);
}

/* Those of a change that has been made, and then those of all settings. A rule's fault is in both, in the first as a sentence. */
static void print_all_warnings(const struct ctl_request *r, struct ctl_reply *reply, const json_t *of_change)
{
    json_t *all;

    (void)ctl_rest_get(r, true, &all, "/ctl/settings/warnings");
    for (size_t i = 0; i < json_array_size(of_change); i++) {
        const char *sentence = json_string_value(json_array_get(of_change, i));
        bool        follows = false;
        json_t     *other;
        size_t      k;

        json_array_foreach(json_object_get(all, "settings"), k, other)
            follows |= strncasecmp(sentence, json_string_value(other), json_string_length(other)) == 0;
        if (!follows)
            buffer_printf(&reply->text, "Warning: %s\n", sentence);
    }
    print_lines(&reply->text, "Warning: ", json_object_get(all, "settings"), "");
    json_decref(all);
}

/* ---- showing ---- */

void ctl_conf_show(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *key = ctl_escaped(r->arg_count > 0 ? r->args[0] : "");
    json_t *refusal;

    if (ctl_rest_text(r, &reply->text, &refusal, "/ctl/settings?json=%s%s%s", r->json ? "true" : "false",
                      r->arg_count > 0 ? "&key=" : "", key) != 200)
        print_refusal(reply, refusal);
    json_decref(refusal);
    free(key);
}

/* A list as EMQX prints it. */
void ctl_conf_show_keys(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *names = request_settings(r, reply, "GET", NULL, "/ctl/settings/sections"), *name;
    size_t  i;

    json_array_foreach(names, i, name)
        buffer_printf(&reply->text, "%s%s", i == 0 ? "[" : ",\n ", json_string_value(name));
    if (names)
        buffer_printf(&reply->text, "]\n");
    json_decref(names);
}

static void print_origins(struct buffer *out, json_t *row)
{
    json_t *place;
    size_t  i;

    buffer_printf(out, "%s = %s\n", json_text_at(row, "key"), json_text_at(row, "value"));
    json_array_foreach(json_object_get(row, "places"), i, place)
        buffer_printf(out, "  %-16s: %s    %s\n", json_text_at(place, "state"), json_text_at(place, "value"),
                      json_text_at(place, "where"));
}

void ctl_conf_diff(const struct ctl_request *r, struct ctl_reply *reply)
{
    ctl_print_rows(r, reply, request_settings(r, reply, "GET", NULL, "/ctl/settings/origins"),
                   "Every setting is in force as it is written, and written in one place.", print_origins);
}

/* ---- changing ---- */

void ctl_conf_load(const struct ctl_request *r, struct ctl_reply *reply)
{
    const char *mode = r->arg_count > 1 ? r->args[0] : "--merge", *path = r->args[r->arg_count - 1];
    bool        replaces = strcmp(mode, "--replace") == 0;
    json_t     *answer = NULL;

    if (!replaces && strcmp(mode, "--merge") != 0)
        ctl_fail(reply, "Error: the mode is --merge or --replace.");
    else if (ctl_path_is_usable(reply, path, false))
        answer = request_settings(r, reply, "POST", json_pack("{s:s, s:b}", "path", path, "replace", replaces), "/ctl/settings/load");
    if (!answer)
        return;
    print_lines(&reply->text, "load ", json_object_get(answer, "sections"), " on cluster ok"); /* as EMQX says it */
    buffer_printf(&reply->text, "%s", json_text_at(answer, "notes"));
    print_all_warnings(r, reply, json_object_get(answer, "warnings"));
    json_decref(answer);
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

static void print_plan(const json_t *plan, struct buffer *out)
{
    print_changes(json_object_get(plan, "changes"), out);
    print_unnamed(json_object_get(plan, "not_in_file"), out);
    if (!json_is_true(json_object_get(plan, "can_prune")))
        buffer_printf(out, "Some settings are not in the file, and cannot be removed; `conf plan --prune` says why.\n");
}

static void follow_file(const struct ctl_request *r, struct ctl_reply *reply, bool applies)
{
    size_t  file = r->arg_count > 1 && r->args[0][0] == '-' ? 1 : 0;
    json_t *plan = NULL;

    if (r->arg_count > 1 && strcmp(r->args[1 - file], "--prune") != 0)
        ctl_refuse_word(reply, r->args[1 - file]);
    else if (ctl_path_is_usable(reply, r->args[file], false))
        plan = request_settings(r, reply, "POST", json_pack("{s:s, s:b}", "path", r->args[file], "prune", r->arg_count > 1),
                                applies ? "/ctl/settings/apply" : "/ctl/settings/apply?dry_run=true");
    if (plan && r->json) {
        (void)json_object_del(plan, "can_prune");
        if (json_array_size(json_object_get(plan, "warnings")) == 0)
            (void)json_object_del(plan, "warnings");
        ctl_print_json(reply, json_incref(plan));
    } else if (plan) {
        print_plan(plan, &reply->text);
        if (applies)
            print_all_warnings(r, reply, json_object_get(plan, "warnings"));
        else
            print_lines(&reply->text, "Warning: ", json_object_get(plan, "warnings"), "");
    }
    json_decref(plan);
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

void ctl_conf_remove(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *answer = request_settings(r, reply, "DELETE", json_pack("{s:s}", "key", r->args[0]), "/ctl/settings");

    if (answer)
        buffer_printf(&reply->text, "ok\n%s", json_text_at(answer, "notes"));
    json_decref(answer);
}

/* Of this node's files. */
static void reload(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct ctl_request here = *r;
    json_t            *answer;

    here.here = true;
    if (ctl_rest_nodes(&here, &reply->text, &answer, "POST", NULL, "/ctl/reload") == 200) {
        reply->exit_code = json_is_true(json_object_get(answer, "hides_setting"));
        buffer_printf(&reply->text, reply->exit_code ? "Reloaded, but one setting hides another.\n" : "ok\n");
        print_lines(&reply->text, "", json_object_get(answer, "after_restart"),
                    " takes effect after a restart of the node");
        print_warnings(r, reply, "settings");
        print_warnings(r, reply, "alarms");
    } else {
        print_refusal(reply, answer);
    }
    json_decref(answer);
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
        print_warnings(r, reply, "alarms");
}
