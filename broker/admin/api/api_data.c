/* api_data.c - archives of the node's data, below <data>/backup; for `ctl` also backups, and archives at any path. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "bridge/bridge.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/download.h"
#include "broker/admin/api/upload.h"
#include "broker/admin/archive/archive.h"
#include "broker/admin/import/import.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/together.h"
#include "broker/backup/node_backup.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/file_io.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/data_error.h"
#include "broker/lib/base/text/log_recall.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/schema.h"

enum { EXPORT_WAIT_MS = 10 * 60 * 1000 };

/* To be freed; NULL: a name that would leave the folder. */
static char *path_of(const struct call *c, const char *name)
{
    char *path = NULL;

    if (!*name || name[0] == '.' || strchr(name, '/'))
        return NULL;
    if (asprintf(&path, "%s/backup", c->broker->data_dir) < 0)
        abort();
    (void)mkdir(path, 0750);
    free(path);
    if (asprintf(&path, "%s/backup/%s", c->broker->data_dir, name) < 0)
        abort();
    return path;
}

static json_t *file_row(const struct call *c, const char *name, const struct stat *st)
{
    return json_pack("{s:s, s:s, s:o, s:I, s:I}", "filename", name, "node", c->broker->node_name, "created_at",
                     json_time((uint64_t)st->st_mtime * 1000), "created_at_sec", (json_int_t)st->st_mtime, "size",
                     (json_int_t)st->st_size);
}

static bool is_root_key(const char *name)
{
    return conf_schema_find(conf_schema_root(), view_of(name)) || conf_root_is_later(view_of(name));
}

static bool is_table_set(const char *name)
{
    return conf_key_is_listed(ARCHIVE_TABLE_SETS, name);
}

/* False after an answer. */
static bool are_known(struct call *c, const json_t *names, bool (*is_known)(const char *name), const char *what)
{
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *name = json_string_value(json_array_get(names, i));

        if (!is_known(name)) {
            reply_error(c, 400, "BAD_REQUEST", "Invalid %s: %s", what, name);
            return false;
        }
    }
    return true;
}

static void reply_export_failure(struct call *c, const char *path, enum status st, const char *logged)
{
    struct buffer why = { 0 };

    data_error_describe(DATA_EXPORT, path, st, logged, &why);
    reply_cause(c, st, buffer_view(&why));
    buffer_fini(&why);
}

void api_data_export(struct call *c)
{
    uint64_t              now_ms = clock_unix_ms();
    time_t                now_s = (time_t)(now_ms / 1000);
    struct tm             utc;
    char                  date[32];
    char                  name[80];
    char                  logged[LOG_RECALL_BYTES];
    char                 *path;
    struct archive_counts counts;
    struct stat           st;
    enum status           result;
    struct archive_selection selection = { json_object_get(c->body, "root_keys"), json_object_get(c->body, "table_sets") };

    if (!are_known(c, selection.root_keys, is_root_key, "root keys") ||
        !are_known(c, selection.table_sets, is_table_set, "table sets"))
        return;
    if (elsewhere_by_core(c, EXPORT_WAIT_MS))    /* the file is there, as its row says */
        return;
    (void)gmtime_r(&now_s, &utc);
    (void)strftime(date, sizeof(date), "%Y-%m-%d-%H-%M-%S", &utc);
    (void)snprintf(name, sizeof(name), "mainspring-export-%s.%03u.jsonl", date, (unsigned)(now_ms % 1000));
    path = path_of(c, name);
    log_recall_begin(logged);
    result = archive_export_part(c->broker, path, &selection, &counts);
    log_recall_end();
    if (result == ST_OK && stat(path, &st) == 0) {
        json_t *row = file_row(c, name, &st);

        (void)json_object_set_new(row, "omitted", archive_omissions(&counts));
        reply_json(c, 200, row);
    } else {
        reply_export_failure(c, path, result == ST_OK ? ST_IO : result, logged);
    }
    free(path);
}

static json_t *files(const struct call *c)
{
    char          *folder = NULL;
    DIR           *d;
    struct dirent *entry;
    json_t        *list = json_array();

    if (asprintf(&folder, "%s/backup", c->broker->data_dir) < 0)
        abort();
    d = opendir(folder);
    while (d && (entry = readdir(d)) != NULL) {
        struct stat st;

        if (entry->d_name[0] != '.' && fstatat(dirfd(d), entry->d_name, &st, 0) == 0 && S_ISREG(st.st_mode))
            (void)json_array_append_new(list, file_row(c, entry->d_name, &st));
    }
    if (d)
        (void)closedir(d);
    free(folder);
    return list;
}

void api_data_files(struct call *c)
{
    together_reply_page(c, files(c), "created_at");
}

/* Behind a load balancer, the export or upload may have gone to another node. Returns a reference of its row there, or NULL. */
static json_t *row_on_other_node(struct call *c, const char *name)
{
    struct view node = call_query(c, "node");
    char       *path = path_of(c, name);
    bool        looks = path && (node.p ? !view_eq_str(node, c->broker->node_name) : access(path, F_OK) != 0);
    json_t     *others = looks ? elsewhere_documents(c, "/api/v5/data/files?all_rows=true", NULL) : NULL;
    json_t     *found = NULL, *other, *row;
    size_t      i, k;

    json_array_foreach(others, i, other) {
        if (node.p && !view_eq_str(node, json_text_at(other, "node")))
            continue;
        json_array_foreach(json_object_get(other, "document"), k, row) {
            if (!found && strcmp(json_text_at(row, "filename"), name) == 0)
                found = json_incref(row);
        }
    }
    json_decref(others);
    free(path);
    return found;
}

/* True: the node that has the file has answered the request. */
static bool is_answered_by_holder(struct call *c, const char *name)
{
    json_t *row = row_on_other_node(c, name);
    bool    is_answered = row && elsewhere_by_name(c, json_text_at(row, "node"), EXPORT_WAIT_MS);

    json_decref(row);
    return is_answered;
}

static void download_own_file(struct call *c)
{
    char       *path = path_of(c, c->path[0].p);
    struct stat st;
    int         fd = path && stat(path, &st) == 0 ? open(path, O_RDONLY | O_CLOEXEC) : -1;

    free(path);
    if (fd >= 0)
        download_local(c, fd, download_range_of(c, (uint64_t)st.st_size));
    else
        reply_error(c, 404, "NOT_FOUND", "File not found");
}

void api_data_file(struct call *c)
{
    json_t *row = row_on_other_node(c, c->path[0].p);

    if (row)
        download_from_node(c, json_text_at(row, "node"),
                           download_range_of(c, (uint64_t)json_integer_value(json_object_get(row, "size"))));
    else if (!elsewhere_by_query(c))
        download_own_file(c);
    json_decref(row);
}

void api_data_file_delete(struct call *c)
{
    char *path;

    if (elsewhere_by_query(c) || is_answered_by_holder(c, c->path[0].p))
        return;
    path = path_of(c, c->path[0].p);
    if (path && unlink(path) == 0)
        reply_nothing(c);
    else
        reply_error(c, 404, "NOT_FOUND", "File not found");
    free(path);
}

/* As in an export, the first MiB is not checked, so that a full node can still be given settings. */
static bool upload_fits(const struct call *c, uint64_t offset, size_t bytes)
{
    struct file_path folder = file_join(c->broker->data_dir, "backup"); /* it may be a volume of its own */
    const char      *volume = file_exists(folder.text) ? folder.text : c->broker->data_dir;

    return offset + bytes < MIB ||
           disk_reserve_fits(disk_reserve_for(&c->broker->state->disk->reserve, volume), DISK_COPY_OPTIONAL, bytes);
}

static uint64_t size_or_zero(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 ? (uint64_t)st.st_size : 0;
}

/* The piece replaces everything from `offset` on, so a request can be repeated. False: errno has the cause. */
static bool write_piece(const char *path, uint64_t offset, struct view piece)
{
    int  fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    bool is_written = fd >= 0 && ftruncate(fd, (off_t)offset) == 0 && file_write_fd(fd, piece);
    int  error = errno;

    if (fd >= 0)
        (void)close(fd);
    errno = error;
    return is_written;
}

void api_data_upload(struct call *c)
{
    uint64_t    offset = call_query_number(c, "from_byte", 0);
    struct view name;
    struct view content;
    char       *text;
    char       *path;

    if (!upload_find(c->request, &name, &content)) {
        reply_error(c, 400, "BAD_REQUEST", "multipart/form-data with a file is wanted");
        return;
    }
    if (offset == 0 && !import_knows_format(content)) {
        reply_error(c, 400, "BAD_REQUEST", "The file is no export of Mainspring or EMQX");
        return;
    }
    text = mem_strndup(name);
    path = path_of(c, text);
    if (!path)
        reply_error(c, 400, "BAD_REQUEST", "%s: not a name for a file", text);
    else if (offset > size_or_zero(path))
        reply_error(c, 400, "BAD_REQUEST",
                    "from_byte: node %s has only %" PRIu64 " bytes of %s. Send all pieces to one node, in order",
                    c->broker->node_name, size_or_zero(path), text);
    else if (!upload_fits(c, offset, content.len))
        reply_error(c, 503, "SERVICE_UNAVAILABLE", "The file would use up the disk reserve");
    else if (!write_piece(path, offset, content))
        reply_error(c, 500, "INTERNAL_ERROR", "%s: %s", text, strerror(errno));
    else
        reply_nothing(c);
    free(path);
    free(text);
}

static void list_left_out(const struct call *c, struct buffer *names)
{
    if (view_eq_str(call_query(c, "tables_only"), "true"))
        buffer_printf(names, "cluster.hocon,");
    for (unsigned i = 0; i < c->query_count; i++) {
        if (view_eq_str(c->query[i].name, "leave_out") && c->query[i].value.len > 0)
            buffer_printf(names, "%.*s,", VIEW_ARG(c->query[i].value));
    }
}

static void import_file(struct call *c, const char *path)
{
    struct buffer leave_out = { 0 }, why = { 0 };
    struct import_request request = { .path = path,
                                      .dry_run = view_eq_str(call_query(c, "dry_run"), "true"),
                                      .overwrite = view_eq_str(call_query(c, "overwrite"), "true") };
    json_t       *report = NULL;
    enum status   st;

    list_left_out(c, &leave_out);
    request.leave_out = buffer_view(&leave_out);
    st = import_run(c->admin, &request, &report, &why);
    if (st == ST_OK && (request.dry_run || call_query_has(c, "report", VIEW("true"))))
        reply_json(c, 200, json_incref(report));
    else if (st == ST_OK)
        reply_nothing(c);
    else
        reply_cause(c, st == ST_CLOSED ? ST_AGAIN : st, buffer_view(&why));
    json_decref(report);
    buffer_fini(&leave_out);
    buffer_fini(&why);
}

void api_data_import(struct call *c)
{
    const char *name = call_string(c, "filename", "");
    char       *path;

    if (elsewhere_by_name(c, call_string(c, "node", ""), EXPORT_WAIT_MS) || is_answered_by_holder(c, name))
        return;
    path = path_of(c, name);
    if (!path)
        reply_error(c, 400, "BAD_REQUEST", "cannot import \"%s\": not a file name. Use a name from GET /data/files",
                    name);
    else
        import_file(c, path);
    free(path);
}

/* ---- for `ctl` ---- */

void api_data_import_from_path(struct call *c)
{
    import_file(c, call_string(c, "path", ""));
}

void api_data_export_to_path(struct call *c)
{
    const char           *path = call_string(c, "path", "");
    struct archive_counts counts;
    struct buffer         summary = { 0 };
    char                  logged[LOG_RECALL_BYTES];
    enum status           st;

    log_recall_begin(logged);
    st = archive_export(c->broker, path, &counts);
    log_recall_end();
    if (st != ST_OK) {
        reply_export_failure(c, path, st, logged);
        return;
    }
    archive_describe(&counts, &summary);
    reply_json(c, 200, json_pack("{s:o}", "summary", json_text(buffer_view(&summary))));
    buffer_fini(&summary);
}

void api_data_backup(struct call *c)
{
    const char   *path = call_string(c, "path", "");
    bool          to_blob = view_starts_with(view_of(path), VIEW("azblob://"));
    struct buffer why = { 0 }, text = { 0 };
    char          logged[LOG_RECALL_BYTES];
    enum status   st;

    log_recall_begin(logged);
    st = to_blob ? bridge_backup_to_blob(c->broker, path, &why) : broker_backup(c->broker, path);
    log_recall_end();
    if (st == ST_OK) {
        node_backup_lacks(c->broker, &text);
        reply_json(c, 200, json_pack("{s:o}", "notes", json_text(buffer_view(&text))));
    } else {
        if (buffer_len(&why) > 0)
            buffer_printf(&text, "cannot back up to %s: %.*s", path, VIEW_ARG(buffer_view(&why)));
        else
            data_error_describe(DATA_BACKUP, path, st, logged, &text);
        reply_cause(c, st, buffer_view(&text));
    }
    buffer_fini(&text);
    buffer_fini(&why);
}

void api_data_key_rotate(struct call *c)
{
    unsigned    newest = 0;
    enum status st = broker_rotate_key(c->broker, &newest);

    if (st == ST_OK)
        reply_json(c, 200, json_pack("{s:I}", "number", (json_int_t)newest));
    else
        reply_cause(
            c, st, view_of(st == ST_UNSUPPORTED ? "the store is not encrypted (durable.encryption)" : status_text(st)));
}
