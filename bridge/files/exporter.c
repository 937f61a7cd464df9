/* exporter.c - see exporter.h. */
#include "bridge/files/exporter.h"

#include "bridge/federation/connection/file_channel.h"
#include "bridge/files/local_export.h"
#include "bridge/files/reader.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/backoff.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "conf/settings/features/exporter_choice.h"

#define ALARM "file_export_failing"

enum { LOOK_MS = 250, FIRST_PAUSE_MS = 500, PAUSE_MAX_MS = 30000, IDLE_MS = 60000 };

/* A round tries each waiting file once, so one that cannot be exported does not hold up the others. */
struct exporter {
    struct ft_key last;        /* the file that was tried last in this round; len 0: none */
    struct ft_key failed;      /* the file that the alarm names; len 0: none */
    bool          has_failure; /* in this round */
    uint64_t      pause_ms, due_ms, used_ms;
    struct conf  *conf;
    struct buffer bytes; /* of `file` */
    struct ft_row file;
    bool          has_file;
};

/* The rows come newest first, and the last that is newer than x->last is kept. */
static bool consider_file(void *arg, const struct ft_row *row)
{
    struct exporter *x = arg;
    struct ft_key    key = ft_row_key(row);

    if (x->last.len > 0 && memcmp(key.bytes, x->last.bytes, key.len) >= 0)
        return false;
    if (row->state == FT_WAITING) {
        x->file = (struct ft_row){ .state = FT_WAITING, .id = row->id, .time_ms = row->time_ms };
        x->has_file = true;
    }
    return true;
}

static bool find_next_file(struct exporter *x)
{
    x->has_file = false;
    ft_rows_each(FT_FILE_ROW, NULL, consider_file, x);
    return x->has_file && ft_row_get(ft_row_key(&x->file), &x->bytes, &x->file) && x->file.state == FT_WAITING;
}

/* For files that waited when the exporter was changed to the folder. */
static bool export_locally(const struct conf *conf, const struct ft_row *file, struct buffer *location,
                           struct ft_error *e)
{
    struct ft_reader       *reader = ft_reader_open(file, 0, e);
    struct ft_local_export *output = reader ? ft_local_export_open(conf, file->size, e) : NULL;
    struct view             piece;
    bool                    ok = output != NULL;

    while (ok && !ft_reader_is_done(reader))
        ok = ft_reader_next(reader, &piece, e) && ft_local_export_write(output, piece, e);
    ok = ok && ft_local_export_commit(output, file, location, e);
    ft_local_export_close(output);
    ft_reader_close(reader);
    return ok;
}

static bool send_to_target(struct conf *conf, struct ft_row *file, struct buffer *location, struct ft_error *e)
{
    const char *link = conf->file_transfer.storage.local.exporter.federation.link, *problem;

    file->exporter = (uint8_t)conf_exporter_choose(conf, &problem);
    switch (file->exporter) {
    case CONF_EXPORTER_LOCAL: return export_locally(conf, file, location, e);
    case CONF_EXPORTER_BLOB: return ft_blob_export(conf, file, location, e);
    case CONF_EXPORTER_LINK: buffer_append_view(location, view_of(link)); return ft_link_export(link, file, e);
    default: return ft_fail(e, "no_exporter", "file_transfer.storage.local.exporter: %s", problem);
    }
}

static bool export_file(struct conf *conf, struct ft_row file, struct ft_error *e)
{
    struct buffer location = { 0 };
    bool          ok = send_to_target(conf, &file, &location, e);

    file.state = FT_EXPORTED;
    file.node = view_of(ft.broker->node_name);
    file.location = buffer_view(&location);
    ok = ok && ft_rows_commit(&(struct ft_change){ .key = ft_row_key(&file), .row = &file }, 1, e);
    metric_add(METRIC_FILE_TRANSFER_FILES_EXPORTED, ok);
    buffer_fini(&location);
    return ok;
}

static void report_failure(const struct ft_row *file, const struct ft_error *e)
{
    const struct ft_origin *o = &file->origin;
    struct buffer           message = { 0 };

    metric_inc(METRIC_FILE_TRANSFER_EXPORTS_FAILED);
    log_limited(LOG_WARN, NULL, "file_export_failed clientid=\"%.*s\" fileid=\"%.*s\" reason=\"%s\"",
                VIEW_ARG(o->client_id), VIEW_ARG(o->file_id), e->text);
    buffer_printf(&message, "A file cannot be exported, and waits: %s%c", e->text, '\0');
    alarm_update(ALARM,
                 json_pack("{s:s%, s:s%, s:s%, s:s}", "site", o->site.p, o->site.len, "clientid", o->client_id.p, o->client_id.len,
                           "fileid", o->file_id.p, o->file_id.len, "reason", e->text),
                 buffer_view(&message).p);
    buffer_fini(&message);
}

static void back_off(struct exporter *x)
{
    x->pause_ms = backoff_next_ms(x->pause_ms, FIRST_PAUSE_MS, PAUSE_MAX_MS);
    x->due_ms = clock_monotonic_ms() + x->pause_ms;
}

/* False: no file was left in this round. */
static bool export_next(struct exporter *x)
{
    struct ft_error e;
    bool            was_empty = x->last.len == 0;

    if (!find_next_file(x)) {
        if (!x->has_failure)
            (void)alarm_deactivate(ALARM);
        x->last.len = 0;
        x->has_failure = false;
        return !was_empty;
    }
    x->used_ms = clock_monotonic_ms();
    if (export_file(x->conf, x->file, &e)) {
        x->pause_ms = 0;
    } else if (strcmp(e.code, FT_LINK_DOWN) == 0 || atomic_load(&ft.is_stopping)) {
        return true; /* the same file goes on when the link is back */
    } else {
        report_failure(&x->file, &e);
        x->failed = ft_row_key(&x->file);
        x->has_failure = true;
        back_off(x);
    }
    x->last = ft_row_key(&x->file);
    return true;
}

/* New settings end a pause. */
static void follow_settings(struct exporter *x)
{
    struct conf *conf = broker_conf(ft.broker);

    if (conf != x->conf)
        x->pause_ms = x->due_ms = 0;
    conf_unref(x->conf);
    x->conf = conf;
}

/* A former leader keeps its alarm until the file has been exported or discarded. */
static void review_alarm_as_follower(struct exporter *x)
{
    if (x->failed.len == 0 || (ft_row_get(x->failed, &x->bytes, &x->file) && x->file.state == FT_WAITING))
        return;
    x->failed.len = 0;
    (void)alarm_deactivate(ALARM);
}

static bool may_export(struct exporter *x)
{
    if (!tables_are_led_here(ft_tables())) {
        review_alarm_as_follower(x);
        return false;
    }
    return clock_monotonic_ms() >= x->due_ms &&
           (conf_exporter_choose(x->conf, NULL) != CONF_EXPORTER_LINK ||
            fed_file_route_is_open(fed_file_route_of(x->conf->file_transfer.storage.local.exporter.federation.link)));
}

void ft_exporter_run(UNUSED void *unused)
{
    struct exporter x = { .conf = NULL };
    unsigned        idle_version = atomic_load(&ft.rows_version) - 1; /* of the rows among which none waits */

    (void)unused;
    while (!atomic_load(&ft.is_stopping)) {
        unsigned version = atomic_load(&ft.rows_version);

        follow_settings(&x);
        if (may_export(&x) && version != idle_version) {
            idle_version = export_next(&x) ? idle_version : version;
            continue;
        }
        if (clock_monotonic_ms() > x.used_ms + IDLE_MS)
            ft_blob_export_close();
        (void)ft_await_change(LOOK_MS);
    }
    ft_blob_export_close();
    conf_unref(x.conf);
    buffer_fini(&x.bytes);
}
