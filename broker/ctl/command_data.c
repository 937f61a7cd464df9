/* command_data.c - `data ...`: copies of what the node has, as files. */
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "bridge/bridge.h"
#include "broker/admin/archive/archive.h"
#include "broker/admin/import/import.h"
#include "broker/backup/node_backup.h"
#include "broker/ctl/command.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/data_error.h"
#include "broker/lib/base/text/log_recall.h"

static void fail_operation(struct ctl_reply *reply, enum data_operation operation, const char *path, enum status st,
                           const char *logged)
{
    buffer_printf(&reply->text, "Error: ");
    data_error_describe(operation, path, st, logged, &reply->text);
    ctl_fail(reply, ".");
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

static void back_up_to(const struct ctl_request *r, struct ctl_reply *reply, const char *path, bool to_blob)
{
    struct buffer why = { 0 };
    char          logged[LOG_RECALL_BYTES];
    enum status   st;

    log_recall_begin(logged);
    st = to_blob ? bridge_backup_to_blob(r->broker, path, &why) : broker_backup(r->broker, path);
    log_recall_end();
    if (st == ST_OK) {
        buffer_printf(&reply->text, "ok\n");
        node_backup_lacks(r->broker, &reply->text);
    } else if (buffer_len(&why) > 0) {
        buffer_printf(&reply->text, "Error: cannot back up to %s: %.*s.\n", path, VIEW_ARG(buffer_view(&why)));
        reply->exit_code = 1;
    } else {
        fail_operation(reply, DATA_BACKUP, path, st, logged);
    }
    buffer_fini(&why);
}

void ctl_data_backup(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct view given = view_of(r->args[0]);
    char       *path;

    if (view_starts_with(given, VIEW("azblob://"))) {
        back_up_to(r, reply, r->args[0], true);
        return;
    }
    while (given.len > 1 && given.p[given.len - 1] == '/') /* PATH.part must lie beside the backup, not in it */
        given.len--;
    path = mem_strndup(given);
    if (require_absolute(reply, path) && ctl_path_is_usable(reply, path, true))
        back_up_to(r, reply, path, false);
    free(path);
}

static void export_to_path(const struct ctl_request *r, struct ctl_reply *reply, const char *path)
{
    struct archive_counts n;
    struct buffer counts = { 0 };
    char          logged[LOG_RECALL_BYTES];
    enum status   st;

    if (!require_absolute(reply, path) || !ctl_path_is_usable(reply, path, true))
        return;
    log_recall_begin(logged);
    st = archive_export(r->broker, path, &n);
    log_recall_end();
    archive_describe(&n, &counts);
    if (st == ST_OK)
        buffer_printf(&reply->text, "Data has been successfully exported to %s.\n%.*s\n", path,
                      VIEW_ARG(buffer_view(&counts)));
    else
        fail_operation(reply, DATA_EXPORT, path, st, logged);
    buffer_fini(&counts);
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
        buffer_printf(&reply->text, "Data has been successfully exported to %s/backup/%s.\n", r->broker->data_dir,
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

static bool read_import_options(const struct ctl_request *r, struct import_request *o, struct buffer *leave_out)
{
    for (size_t i = 0; i < r->arg_count; i++) {
        const char *word = r->args[i];

        if (strcmp(word, "--dry-run") == 0)
            o->dry_run = true;
        else if (strcmp(word, "--overwrite") == 0)
            o->overwrite = true;
        else if (strcmp(word, "--tables-only") == 0)
            buffer_printf(leave_out, "cluster.hocon,");
        else if (strcmp(word, "--leave-out") == 0 && i + 1 < r->arg_count)
            buffer_printf(leave_out, "%s,", r->args[++i]);
        else if (o->path || strncmp(word, "--", 2) == 0)
            return false;
        else
            o->path = word;
    }
    o->leave_out = buffer_view(leave_out);
    return o->path != NULL;
}

static void print_import_report(const struct ctl_request *r, struct ctl_reply *reply, json_t *report)
{
    char *json;

    (void)json_object_set_new(report, "ok", json_true());
    json = r->json ? json_dumps(report, JSON_INDENT(2)) : NULL;
    if (json)
        buffer_printf(&reply->text, "%s\n", json);
    else
        buffer_printf(&reply->text, "%s", json_string_value(json_object_get(report, "text")));
    free(json);
}

static void import_file(const struct ctl_request *r, struct ctl_reply *reply, struct import_request o)
{
    char          in_backup[PATH_MAX];
    json_t       *report = NULL;
    struct buffer why = { 0 };

    (void)snprintf(in_backup, sizeof(in_backup), "%s/backup/%s", r->broker->data_dir, o.path);
    if (!strchr(o.path, '/') && access(in_backup, F_OK) == 0) /* as in EMQX */
        o.path = in_backup;
    if (!ctl_path_is_usable(reply, o.path, false))
        return;
    if (import_run(r->admin, &o, &report, &why) == ST_OK) {
        print_import_report(r, reply, report);
    } else {
        buffer_printf(&reply->text, "Error: %.*s.\n", VIEW_ARG(buffer_view(&why)));
        reply->exit_code = 1;
    }
    json_decref(report);
    buffer_fini(&why);
}

void ctl_data_import(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct import_request o = { .path = NULL };
    struct buffer         leave_out = { 0 };

    if (read_import_options(r, &o, &leave_out))
        import_file(r, reply, o);
    else
        ctl_fail(reply, "Usage: data import [--dry-run] [--overwrite] [--tables-only] [--leave-out <name>,...] <path>");
    buffer_fini(&leave_out);
}

static void backlog_line(struct buffer *out, json_t *row)
{
    const char *key;
    json_t     *value;

    json_object_foreach(row, key, value) {
        if (strcmp(key, "filter") != 0)
            buffer_printf(out, " %s=", key);
        ctl_print_value(out, value);
    }
    buffer_printf(out, "\n");
}

void ctl_data_backlogs(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *rows;

    (void)ctl_rest_get(r, true, &rows, "/monitor/backlogs");
    ctl_print_rows(r, reply, json_pack("{s:o}", "data", rows), "No backlogs.", backlog_line);
}

void ctl_data_rotate_key(const struct ctl_request *r, struct ctl_reply *reply)
{
    unsigned    newest = 0;
    enum status st = broker_rotate_key(r->broker, &newest);

    if (st == ST_OK) {
        buffer_printf(&reply->text, "Data key %u seals what is written from now on.\n", newest);
        return;
    }
    buffer_printf(&reply->text, "Error: %s\n",
                  st == ST_UNSUPPORTED ? "the store is not encrypted (durable.encryption)" : status_text(st));
    reply->exit_code = 1;
}
