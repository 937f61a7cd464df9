/* connector_disk_log.c - each record is a line of a file, which is changed for a new one when it is large. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "bridge/delivery/connector.h"
#include "broker/lib/base/mem.h"

#define SERVER(F)                                                                             \
    F(STRING, filepath, "",          NULL, "File path. Rotated files get the suffixes .1, .2 ...")   \
    F(BYTES,  max_file_size, "10MB", NULL, "Size at which the file is rotated.")              \
    F(UINT,   max_file_number, "10", NULL, "Number of files to keep.")
CONF_SECTION(disk_log_server, SERVER)

#define ACTION(F)                                                                             \
    F(STRING, template, "${.}",      NULL, "The line.")                                       \
    F(STRING, write_mode, "sync", NULL,            \
      "sync: on disk before the record leaves the queue; async: handed to the system.")
CONF_SECTION(disk_log_action, ACTION)

struct link_file {
    const struct disk_log_server *server;
    char                         *path;
    int                           fd;
    uint64_t                      size;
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
    off_t end;

    l->fd = open(l->path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0640);
    if (l->fd < 0)
        return false;
    end = lseek(l->fd, 0, SEEK_END);
    l->size = end < 0 ? 0 : (uint64_t)end;
    return true;
}

static void rename_file(const struct link_file *l, unsigned from)
{
    char *a = NULL, *b = NULL;

    if ((from ? asprintf(&a, "%s.%u", l->path, from) : asprintf(&a, "%s", l->path)) < 0 ||
        asprintf(&b, "%s.%u", l->path, from + 1) < 0)
        abort();
    (void)rename(a, b);
    free(a);
    free(b);
}

static bool rotate(struct link_file *l)
{
    if (l->size < l->server->max_file_size)
        return true;
    for (unsigned i = l->server->max_file_number > 1 ? l->server->max_file_number - 1 : 0; i-- > 0;)
        rename_file(l, i);
    if (l->server->max_file_number <= 1 && unlink(l->path) != 0)
        return false;
    (void)close(l->fd);
    return open_file(l);
}

static bool write_all(struct link_file *l, struct view text)
{
    while (text.len > 0) {
        ssize_t n = write(l->fd, text.p, text.len);

        if (n < 0 && errno != EINTR)
            return false;
        if (n > 0) {
            text = view_skip(text, (size_t)n);
            l->size += (uint64_t)n;
        }
    }
    return !l->synced || fdatasync(l->fd) == 0;
}

static bool send_batch(void *link, struct batch *d)
{
    struct link_file *l = link;
    struct buffer     text;
    bool              ok;

    buffer_init(&text);
    for (size_t i = 0; i < d->count; i++) {
        delivery_text(d, &d->items[i], l->line, &text);
        buffer_append_view(&text, VIEW("\n"));
    }
    ok = rotate(l) && write_all(l, buffer_view(&text));
    buffer_fini(&text);
    if (!ok)
        (void)snprintf(d->error, sizeof(d->error), "%s: %s", l->path, strerror(errno));
    for (size_t i = 0; ok && i < d->count; i++)
        d->items[i].outcome = DELIVERY_DONE;
    return ok;
}

static bool check(void *link, char *error, size_t error_size)
{
    struct link_file *l = link;

    if (access(l->path, W_OK) == 0)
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
    l = mem_zalloc(sizeof(*l));
    l->server = p->server;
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
    .open = open_link,
    .close = close_link,
    .check = check,
    .send = send_batch,
};
