/* logging.c - settings of the log. */
#include "broker/program/logging.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "broker/lib/base/mem.h"

static enum log_level level_of(enum conf_log_level level)
{
    enum log_level out = LOG_WARN;

    return log_level_parse(view_of(conf_log_level_word(level)), &out) ? out : LOG_WARN;
}

/* "system", "utc", "+02:00"; what is none of them counts as the first. */
static int32_t offset_of(const char *text)
{
    int  hours;
    int  minutes;
    char end;

    if (strcmp(text, "utc") == 0)
        return 0;
    if ((*text != '+' && *text != '-') || sscanf(text + 1, "%2d:%2d%c", &hours, &minutes, &end) != 2)
        return LOG_OFFSET_SYSTEM;
    return (hours * 3600 + minutes * 60) * (*text == '-' ? -1 : 1);
}

static bool is_epoch(enum conf_log_timestamp format, bool json)
{
    return format == CONF_TIMESTAMP_EPOCH || (format == CONF_TIMESTAMP_AUTO && json);
}

static struct log_sink_options console_of(const struct conf_log_console *c)
{
    bool json = c->formatter != CONF_LOG_TEXT;

    return (struct log_sink_options){
        .name = "console",
        .level = level_of(c->level),
        .json = json,
        .ecs = c->formatter == CONF_LOG_ECS,
        .epoch = is_epoch(c->timestamp_format, json),
        .offset_s = offset_of(c->time_offset),
    };
}

static struct log_sink_options file_of(const struct conf_log_file *f, const char *path)
{
    bool json = f->formatter != CONF_LOG_TEXT;

    return (struct log_sink_options){
        .name = f->name,
        .level = level_of(f->level),
        .json = json,
        .ecs = f->formatter == CONF_LOG_ECS,
        .epoch = is_epoch(f->timestamp_format, json),
        .offset_s = offset_of(f->time_offset),
        .file = path,
        .rotate_bytes = f->rotation_size == CONF_INFINITY ? 0 : f->rotation_size,
        .rotate_count = f->rotation_count,
    };
}

static struct log_sink_options syslog_of(const struct conf_log_syslog *s)
{
    return (struct log_sink_options){
        .name = "syslog",
        .level = level_of(s->level),
        .json = s->formatter != CONF_LOG_TEXT,
        .ecs = s->formatter == CONF_LOG_ECS,
        .bare = true,
        .syslog = s->address,
    };
}

static void set_component(enum log_component of, enum conf_component_level level)
{
    enum log_level own = LOG_WARN;

    log_set_level(of, log_level_parse(view_of(conf_component_level_word(level)), &own) ? (int)own : LOG_UNSET);
}

static void set_components(const struct conf_log_components *c)
{
    set_component(LOG_OF_BASE, c->base);
    set_component(LOG_OF_CONF, c->conf);
    set_component(LOG_OF_STORAGE, c->storage);
    set_component(LOG_OF_AUTH, c->auth);
    set_component(LOG_OF_CLUSTER, c->cluster);
    set_component(LOG_OF_BROKER, c->broker);
    set_component(LOG_OF_FEATURE, c->feature);
    set_component(LOG_OF_BRIDGE, c->bridge);
    set_component(LOG_OF_ADMIN, c->admin);
}

/* The folders of a path that are not there yet. What cannot be made shows when the file is opened. */
static void make_folders(char *path)
{
    for (char *slash = strchr(path, '/'); slash; slash = strchr(slash + 1, '/')) {
        if (slash == path)
            continue;
        *slash = '\0';
        (void)mkdir(path, 0750);
        *slash = '/';
    }
}

void logging_configure(const struct conf *conf)
{
    const struct conf_log   *log = &conf->log;
    struct log_sink_options *sinks = mem_alloc((2 + log->file_count) * sizeof(*sinks));
    char                   **paths = mem_zalloc((1 + log->file_count) * sizeof(*paths));
    size_t                   count = 0;
    size_t                   failed = 0;

    if (log->console.enable)
        sinks[count++] = console_of(&log->console);
    if (log->syslog.enable)
        sinks[count++] = syslog_of(&log->syslog);
    for (size_t i = 0; i < log->file_count; i++) {
        if (!log->file[i].enable)
            continue;
        paths[i] = conf_expand_path(conf, log->file[i].path);
        make_folders(paths[i]);
        sinks[count++] = file_of(&log->file[i], paths[i]);
    }
    if (!log_configure(sinks, count, &failed))
        log_error(NULL, "log_file_failed path=%s reason=\"%s\"%s",
                  sinks[failed].syslog ? sinks[failed].syslog : sinks[failed].file, strerror(errno),
                  errno == EACCES
                      ? " hint=\"chown the file and its folder to the broker's user, 65532 in the edge image\""
                      : "");
    set_components(&log->components);
    for (size_t i = 0; i < log->file_count; i++)
        free(paths[i]);
    free(paths);
    free(sinks);
}
