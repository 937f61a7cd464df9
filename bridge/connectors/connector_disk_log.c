/*
 * connector_disk_log.c - each record is a line of a file, which is rotated when it is large.
 *
 * Several actions may write to one file. A writer holds flock() on it while it rotates and appends, and follows the path
 * when another writer or program has renamed the file.
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "bridge/delivery/connector.h"
#include "bridge/queue/sink.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/file_io.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/server.h"

#define SERVER(F)                                                                             \
    F(STRING, filepath, "", IS(.file = CONF_FILE_OTHER, .scope = CONF_PER_NODE, .required = true),        \
      "File path. Rotated files get the suffixes .1, .2 ...")                                             \
    F(BYTES,  max_file_size, "10MB", NULL, "Size at which the file is rotated.")              \
    F(RAW, rotation, NULL, NULL, "Accepted for EMQX's rotation by time; files are rotated by size only.") \
    F(UINT, max_file_number, "10", NULL,                                                                  \
      "Number of files to keep. The action's metric rotated_away counts the lines of deleted files.")
CONF_SECTION(disk_log_server, SERVER)

/* clang-format off */
#define ROTATION(F) \
    F(STRING, period, "none", IS(.one_of = "none hour day"), "No effect: files are rotated by size only.") \
    F(DURATION, retention_period, "infinity", "infinity", "No effect: max_file_number limits the files.") \
    F(STRING, timezone, "UTC", NULL, "No effect.")
CONF_SECTION(disk_log_rotation, ROTATION)
CONF_RAW_FIELDS(disk_log_server, rotation, disk_log_rotation)
/* clang-format on */

#define ACTION(F)                                                                             \
    F(STRING, template, "${.}",      NULL, "The line; each placeholder is written as JSON.")                               \
    F(STRING, write_mode, "sync", IS(.one_of = "sync async"),            \
      "sync: on disk before the record leaves the queue; async: handed to the system.")
CONF_SECTION(disk_log_action, ACTION)

struct link_file {
    const struct disk_log_server *server;
    const char                   *action_id;
    char                         *path;
    int                           fd;
    uint64_t                      size;    /* valid while the file is locked */
    uint64_t                      timeout_ms;
    bool                          synced;
    struct text_template         *line;
};

static void close_link(void *link)
{
    struct link_file *l = link;

    if (l->fd >= 0)
        (void)close(l->fd);
    template_free(l->line);
    free(l->path);
    free(l);
}

static bool open_file(struct link_file *l)
{
    if (l->fd >= 0)
        (void)close(l->fd);
    l->fd = open(l->path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0640);
    return l->fd >= 0;
}

static bool take_lock(const struct link_file *l, uint64_t deadline_ms)
{
    while (flock(l->fd, LOCK_EX | LOCK_NB) != 0) {
        if (errno != EWOULDBLOCK || clock_monotonic_ms() >= deadline_ms || server_is_given_up())
            return false;
        (void)usleep(1000);
    }
    return true;
}

/* Locks the file that the path names now. */
static bool lock_file(struct link_file *l)
{
    uint64_t    deadline_ms = clock_monotonic_ms() + l->timeout_ms;
    struct stat ours, named;

    while (take_lock(l, deadline_ms) && fstat(l->fd, &ours) == 0) {
        if (stat(l->path, &named) == 0 && named.st_dev == ours.st_dev && named.st_ino == ours.st_ino) {
            l->size = (uint64_t)ours.st_size;
            return true;
        }
        if (!open_file(l))
            break;
    }
    return false;
}

/* The caller frees it. Number 0 is the current file. */
static char *numbered_path(const struct link_file *l, unsigned number)
{
    char *path = NULL;

    if ((number ? asprintf(&path, "%s.%u", l->path, number) : asprintf(&path, "%s", l->path)) < 0)
        abort();
    return path;
}

static bool rename_file(const struct link_file *l, unsigned from)
{
    char *a = numbered_path(l, from), *b = numbered_path(l, from + 1);
    bool  ok = rename(a, b) == 0 || errno == ENOENT;

    free(a);
    free(b);
    return ok;
}

/* `deleted_fd` is set if the oldest file was deleted. It is read later, so that other writers do not wait for that. */
static bool rotate(struct link_file *l, int *deleted_fd)
{
    unsigned last = l->server->max_file_number > 1 ? l->server->max_file_number - 1 : 0;
    char    *oldest;
    bool     ok;

    if (l->size == 0 || l->size < l->server->max_file_size)
        return true;
    oldest = numbered_path(l, last);
    *deleted_fd = open(oldest, O_RDONLY | O_CLOEXEC);
    ok = unlink(oldest) == 0 || errno == ENOENT;
    free(oldest);
    if (!ok && *deleted_fd >= 0) {
        (void)close(*deleted_fd);
        *deleted_fd = -1;
    }
    for (unsigned i = last; ok && i-- > 0;)
        ok = rename_file(l, i);
    return ok && lock_file(l);
}

/* Closes `fd`. */
static void count_deleted_lines(const struct link_file *l, int fd)
{
    char     block[16 * KIB];
    uint64_t lines = 0;

    for (ssize_t len; (len = read(fd, block, sizeof(block))) > 0;) {
        for (ssize_t i = 0; i < len; i++)
            lines += block[i] == '\n';
    }
    (void)close(fd);
    sink_count(&sink_of(view_of(l->action_id))->rotated_away, lines);
}

/* A write that fails leaves no part of a line. */
static bool write_all(struct link_file *l, struct view text)
{
    int problem;

    if (file_write_fd(l->fd, text))
        return true;
    problem = errno;
    (void)!ftruncate(l->fd, (off_t)l->size);
    errno = problem;
    return false;
}

static bool send_batch(void *link, struct batch *d)
{
    struct link_file *l = link;
    struct buffer     text;
    int               deleted_fd = -1;
    bool              ok;

    buffer_init(&text);
    for (size_t i = 0; i < d->count; i++) {
        if (delivery_json(d, &d->items[i], l->line, &text))
            buffer_append_view(&text, VIEW("\n"));
        else
            delivery_judge(d, &d->items[i], DELIVERY_REFUSED, "a value is too large");
    }
    ok = lock_file(l) && rotate(l, &deleted_fd) && write_all(l, buffer_view(&text)) && flock(l->fd, LOCK_UN) == 0 &&
         (!l->synced || fdatasync(l->fd) == 0);
    if (!ok)
        (void)snprintf(d->error, sizeof(d->error), "%s: %s", l->path, strerror(errno));
    if (deleted_fd >= 0)
        count_deleted_lines(l, deleted_fd);
    buffer_fini(&text);
    for (size_t i = 0; ok && i < d->count; i++)
        if (d->items[i].outcome == DELIVERY_AGAIN)
            d->items[i].outcome = DELIVERY_DONE;
    d->reconnect = !ok;    /* closing releases the lock */
    return ok;
}

static bool check(void *link, char *error, size_t error_size)
{
    struct link_file *l = link;

    if (access(l->path, W_OK) == 0 || open_file(l))    /* another writer may be rotating it */
        return true;
    (void)snprintf(error, error_size, "%s: %s", l->path, strerror(errno));
    return false;
}

static enum status open_link(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    const struct disk_log_action *a = p->parameters;
    struct link_file             *l;

    if (!*((const struct disk_log_server *)p->server)->filepath) {
        (void)snprintf(error, error_size, "filepath is missing");
        return ST_INVALID;
    }
    if (p->is_dry_run)
        return ST_IO;
    l = mem_zalloc(sizeof(*l));
    l->fd = -1;
    l->timeout_ms = min_u64(p->timeout_ms, 3600 * 1000);
    l->server = p->server;
    l->action_id = p->id;
    l->path = conf_expand_path(p->conf, l->server->filepath);
    l->line = template_new(view_of(a && *a->template ? a->template : "${.}"));
    l->synced = !a || strcmp(a->write_mode, "async") != 0;
    if (open_file(l)) {
        *out = l;
        return ST_OK;
    }
    (void)snprintf(error, error_size, "%s: %s", l->path, strerror(errno));
    close_link(l);
    return ST_IO;
}

const struct connector_type connector_disk_log = {
    .name = "disk_log",
    .title = "File",
    .server = disk_log_server_schema,
    .action = disk_log_action_schema,
    .inflight = 1000,
    .is_local = true,
    .open = open_link,
    .close = close_link,
    .check = check,
    .send = send_batch,
};
