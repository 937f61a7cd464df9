/* command_data.c - `data ...`: copies of what the node has, as files. */
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/ctl/command.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/http_client.h"
#include "broker/lib/expr/json_text.h"

/* Returns the answer of a route that takes a file's path; NULL after an error. */
static json_t *post_path(const struct ctl_request *r, struct ctl_reply *reply, const char *route, const char *path)
{
    json_t *answer;

    if (ctl_rest_status(r, &answer, "POST", json_pack("{s:s}", "path", path), "%s", route) == 200)
        return answer;
    buffer_printf(&reply->text, "Error: %s", json_text_at(answer, "message"));
    ctl_fail(reply, ".");
    json_decref(answer);
    return NULL;
}

/* The node opens the files, and its working folder is not the operator's. */
static bool require_absolute(struct ctl_reply *reply, const char *path)
{
    if (path[0] == '/')
        return true;
    buffer_printf(&reply->text, "Error: the path must be absolute, such as \"$PWD/%s\".\n", path);
    reply->exit_code = 1;
    return false;
}

static void back_up_to(const struct ctl_request *r, struct ctl_reply *reply, const char *path)
{
    json_t *answer = post_path(r, reply, "/ctl/backup", path);

    if (answer)
        buffer_printf(&reply->text, "ok\n%s", json_text_at(answer, "notes"));
    json_decref(answer);
}

void ctl_data_backup(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct view given = view_of(r->args[0]);
    char       *path;

    if (view_starts_with(given, VIEW("azblob://"))) {
        back_up_to(r, reply, r->args[0]);
        return;
    }
    while (given.len > 1 && given.p[given.len - 1] == '/') /* PATH.part must lie beside the backup, not in it */
        given.len--;
    path = mem_strndup(given);
    if (require_absolute(reply, path) && ctl_path_is_usable(reply, path, true))
        back_up_to(r, reply, path);
    free(path);
}

static void export_to_path(const struct ctl_request *r, struct ctl_reply *reply, const char *path)
{
    json_t *answer;

    if (!require_absolute(reply, path) || !ctl_path_is_usable(reply, path, true))
        return;
    answer = post_path(r, reply, "/ctl/export", path);
    if (answer)
        buffer_printf(&reply->text, "Data has been successfully exported to %s.\n%s\n", path,
                      json_text_at(answer, "summary"));
    json_decref(answer);
}

/* "a,b" */
static json_t *names_in(const char *list)
{
    json_t *names = json_array();

    for (size_t len; *list; list += len + (list[len] == ',')) {
        len = strcspn(list, ",");
        (void)json_array_append_new(names, json_stringn(list, len));
    }
    return names;
}

/* As EMQX: into <data>/backup, with --root-keys and --table-sets. */
static void export_to_backup(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *body = json_object(), *answer = NULL;

    for (size_t i = 0; i < r->arg_count; i += 2) {
        const char *field = strcmp(r->args[i], "--root-keys") == 0    ? "root_keys"
                            : strcmp(r->args[i], "--table-sets") == 0 ? "table_sets"
                                                                      : NULL;

        if (!field || i + 1 == r->arg_count) {
            ctl_fail(reply, "Usage: data export [<path> | --dir <folder> | [--root-keys a,b] [--table-sets a,b]]");
            json_decref(body);
            return;
        }
        (void)json_object_set_new(body, field, names_in(r->args[i + 1]));
    }
    if (ctl_rest(r, reply, &answer, "POST", body, "/data/export"))
        buffer_printf(&reply->text, "Data has been successfully exported to %s/backup/%s.\n", r->node.data_dir,
                      json_string_value(json_object_get(answer, "filename")));
    for (size_t i = 0; i < json_array_size(json_object_get(answer, "omitted")); i++) {
        const json_t *omission = json_array_get(json_object_get(answer, "omitted"), i);

        buffer_printf(&reply->text, "Not included: %lld %s\n",
                      (long long)json_integer_value(json_object_get(omission, "count")),
                      json_string_value(json_object_get(omission, "description")));
    }
    json_decref(answer);
}

void ctl_data_export(const struct ctl_request *r, struct ctl_reply *reply)
{
    char in_folder[PATH_MAX];

    if (r->arg_count == 2 && strcmp(r->args[0], "--dir") == 0) {
        (void)snprintf(in_folder, sizeof(in_folder), "%s/mainspring-export-%llu.jsonl", r->args[1],
                       (unsigned long long)clock_unix_ms());
        export_to_path(r, reply, in_folder);
    } else if (r->arg_count != 1 || r->args[0][0] == '-') {
        export_to_backup(r, reply);
    } else {
        export_to_path(r, reply, r->args[0]);
    }
}

/* Appends the options to `query`, and returns the path; NULL: the words are wrong. */
static const char *read_import_options(const struct ctl_request *r, struct buffer *query)
{
    const char *path = NULL;

    for (size_t i = 0; i < r->arg_count; i++) {
        const char *word = r->args[i];

        if (strcmp(word, "--dry-run") == 0) {
            buffer_printf(query, "&dry_run=true");
        } else if (strcmp(word, "--overwrite") == 0) {
            buffer_printf(query, "&overwrite=true");
        } else if (strcmp(word, "--tables-only") == 0) {
            buffer_printf(query, "&tables_only=true");
        } else if (strcmp(word, "--leave-out") == 0 && i + 1 < r->arg_count) {
            buffer_printf(query, "&leave_out=");
            http_escape(view_of(r->args[++i]), query);
        } else if (path || strncmp(word, "--", 2) == 0) {
            return NULL;
        } else {
            path = word;
        }
    }
    return path;
}

static void import_file(const struct ctl_request *r, struct ctl_reply *reply, const char *route, const char *path)
{
    char    in_backup[PATH_MAX];
    json_t *report;

    (void)snprintf(in_backup, sizeof(in_backup), "%s/backup/%s", r->node.data_dir, path);
    if (!strchr(path, '/') && access(in_backup, F_OK) == 0) /* as in EMQX */
        path = in_backup;
    report = ctl_path_is_usable(reply, path, false) ? post_path(r, reply, route, path) : NULL;
    if (!report)
        return;
    (void)json_object_set_new(report, "ok", json_true());
    if (r->json)
        ctl_print_json(reply, json_incref(report));
    else
        buffer_printf(&reply->text, "%s", json_text_at(report, "text"));
    json_decref(report);
}

void ctl_data_import(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct buffer route = { 0 };
    const char   *path;

    buffer_printf(&route, "/ctl/import?report=true");
    path = read_import_options(r, &route);
    buffer_append(&route, "", 1);
    if (path)
        import_file(r, reply, buffer_view(&route).p, path);
    else
        ctl_fail(reply, "Usage: data import [--dry-run] [--overwrite] [--tables-only] [--leave-out <name>,...] <path>");
    buffer_fini(&route);
}

void ctl_data_rotate_key(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *key = NULL;

    if (ctl_rest(r, reply, &key, "POST", NULL, "/ctl/data_keys"))
        buffer_printf(&reply->text, "Data key %lld seals what is written from now on.\n",
                      json_integer_at(key, "number"));
    json_decref(key);
}
