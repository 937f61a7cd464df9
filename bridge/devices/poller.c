/* poller.c - see poller.h. */
#include "bridge/devices/poller.h"

#include <stdarg.h>
#include <stdlib.h>

#include "bridge/devices/reconnect.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/server.h"

enum { IDLE_MS = 500, REQUESTS_PER_CYCLE = 64, MODE_EVERY_MS = 1000, MODE_ATTEMPTS = 2 };

struct poller {
    struct device                *device;
    const struct device_settings *settings;
    const struct poller_ops      *ops;
    void                         *link;       /* NULL: not connected */
    bool                          has_worked; /* this connection */
    uint64_t                      used_ms;    /* when it was last used */
    bool                          was_online; /* since the last outage */
    uint64_t                     *due_ms;     /* of each tag; 0: at once */
    const struct tag            **due;
    enum device_mode              mode;
    uint64_t                      mode_due_ms; /* UINT64_MAX: the device does not tell its mode */
    struct device_failure         failure;
};

bool device_fail(struct device_failure *f, const char *reason, const char *fmt, ...)
{
    va_list args;

    f->reason = reason;
    f->was_closed = false;
    va_start(args, fmt);
    (void)vsnprintf(f->detail, sizeof(f->detail), fmt, args);
    va_end(args);
    return false;
}

void poll_reading(struct poll *p, size_t index, const struct reading *r)
{
    if (p->_request) {
        request_add_reading(p->_request, (uint32_t)index, r);
        return;
    }
    device_online(p->device);
    device_reading(p->device, (uint32_t)(p->tags[index] - device_settings(p->device)->tags), r);
}

/* ---- the connection ---- */

static void disconnect(struct poller *p)
{
    if (p->link)
        p->ops->disconnect(p->link);
    p->link = NULL;
}

static bool open_link(struct poller *p)
{
    p->used_ms = clock_monotonic_ms();
    p->has_worked = false;
    p->link = p->ops->connect(p->device, &p->failure);
    return p->link != NULL;
}

static void note_success(struct poller *p)
{
    p->has_worked = true;
    p->used_ms = clock_monotonic_ms();
    p->was_online = true;
}

/* Many devices close a connection that is idle, which is no failure. True: there is a new one. */
static bool reconnect_if_closed(struct poller *p)
{
    if (!p->has_worked || !p->failure.was_closed)
        return false;
    disconnect(p);
    return open_link(p);
}

static bool read_tags(struct poller *p, struct poll *poll)
{
    if (!p->ops->read(p->link, poll, &p->failure) &&
        (!reconnect_if_closed(p) || !p->ops->read(p->link, poll, &p->failure)))
        return false;
    note_success(p);
    return true;
}

static bool keep_alive(struct poller *p)
{
    if (!p->ops->keep_alive(p->link, &p->failure))
        return reconnect_if_closed(p);
    note_success(p);
    return true;
}

/* ---- the operating mode ---- */

/* A small controller may close the connection or stay silent when it is asked for its mode. It is read without one then. */
static bool ask_mode(struct poller *p, enum device_mode *mode)
{
    for (unsigned i = 0; i < MODE_ATTEMPTS; i++) {
        if (p->ops->read_mode(p->link, mode, &p->failure))
            return true;
        if (p->mode != MODE_UNKNOWN)
            return reconnect_if_closed(p) && p->ops->read_mode(p->link, mode, &p->failure);
        disconnect(p);
        if (!open_link(p))
            return false;
    }
    *mode = MODE_UNKNOWN;
    return true;
}

static bool check_mode(struct poller *p)
{
    enum device_mode mode;

    if (!p->ops->read_mode || p->mode_due_ms == UINT64_MAX) {
        p->mode_due_ms = UINT64_MAX;
        return true;
    }
    if (!ask_mode(p, &mode))
        return false;
    p->mode_due_ms =
        mode == MODE_UNKNOWN && p->mode == MODE_UNKNOWN ? UINT64_MAX : clock_monotonic_ms() + MODE_EVERY_MS;
    if (mode_is_halted(p->mode) && !mode_is_halted(mode))
        memset(p->due_ms, 0, p->settings->tag_count * sizeof(*p->due_ms));
    p->mode = mode;
    device_mode(p->device, mode);
    return true;
}

/* ---- cycles ---- */

/* Lowers *next_ms to when the next cycle is due. */
static bool poll_due_tags(struct poller *p, uint64_t *next_ms)
{
    uint64_t    now_ms = clock_monotonic_ms();
    struct poll poll = { .device = p->device, .tags = p->due };

    for (uint32_t i = 0; i < p->settings->tag_count; i++) {
        const struct tag *t = &p->settings->tags[i];

        if (p->due_ms[i] <= now_ms) {
            uint64_t due_ms = p->due_ms[i] ? p->due_ms[i] : now_ms, missed = (now_ms - due_ms) / t->period_ms;

            if (missed > 0)
                device_missed_period(p->device, i);
            p->due_ms[i] = due_ms + (missed + 1) * t->period_ms;
            p->due[poll.count++] = t;
        }
        *next_ms = min_u64(*next_ms, p->due_ms[i]);
    }
    if (poll.count > 0 && !read_tags(p, &poll))
        return false;
    (void)device_commit(p->device);
    return true;
}

/* ---- requests ---- */

static bool serve_read(struct poller *p, struct request *r)
{
    const struct tag **tags = mem_alloc((r->tag_count + 1) * sizeof(const struct tag *));
    struct poll        poll = { .device = p->device, .tags = tags, .count = r->tag_count, ._request = r };
    bool               ok;

    for (uint32_t i = 0; i < r->tag_count; i++)
        tags[i] = &r->tags[i];
    ok = read_tags(p, &poll);
    free((void *)tags);
    if (ok)
        request_finish(r, COMMAND_OK, NULL);
    return ok;
}

/* A write cannot be repeated, so a connection that has been idle is tried with something else first. */
static bool prove_connection(struct poller *p, const struct request *r)
{
    if (clock_monotonic_ms() - p->used_ms < IDLE_MS)
        return true;
    if (p->ops->keep_alive)
        return keep_alive(p);
    if (r->kind == REQUEST_WRITE) {
        const struct tag *tag = &p->settings->tags[r->writes[0].tag];

        return read_tags(p, &(struct poll){ .device = p->device, .tags = &tag, .count = 1 });
    }
    return true;
}

static void change_tags(void *poller, struct request *r)
{
    struct poller *p = poller;
    uint64_t      *due_ms = request_remap(r, p->due_ms, sizeof(*due_ms));

    free(p->due_ms);
    p->due_ms = due_ms;
    p->due = mem_realloc((void *)p->due, (r->tag_count + 1) * sizeof(const struct tag *));
    request_finish_change(p->device, r);
    if (p->link)
        p->ops->tags_changed(p->link);
}

static bool serve_request(struct poller *p, struct request *r)
{
    enum command_result failed = COMMAND_OFFLINE;

    if (r->kind == REQUEST_CHANGE) {
        change_tags(p, r);
        return true;
    }
    if (r->kind == REQUEST_READ) {
        if (serve_read(p, r))
            return true;
    } else if (prove_connection(p, r) && check_mode(p)) {
        if (r->kind == REQUEST_WRITE && mode_is_halted(p->mode)) {
            request_finish(r, COMMAND_OFFLINE, "the CPU is not in RUN");
            return true;
        }
        if (r->kind == REQUEST_WRITE)
            failed = COMMAND_UNKNOWN;
        if (p->ops->serve(p->link, r, &p->failure)) {
            note_success(p);
            return true;
        }
    }
    request_finish(r, failed, p->failure.detail);
    return false;
}

/* Does what is due, and waits until more is. */
static bool serve_cycle(struct poller *p)
{
    uint64_t        next_ms;
    struct request *r;

    if (clock_monotonic_ms() >= p->mode_due_ms && !check_mode(p))
        return false;
    for (unsigned i = 0; i < REQUESTS_PER_CYCLE && (r = device_next_request(p->device)) != NULL; i++) {
        if (!serve_request(p, r))
            return false;
    }
    if (p->settings->tag_count == 0)
        device_online(p->device);
    next_ms = p->mode_due_ms;
    if (!poll_due_tags(p, &next_ms))
        return false;
    if (p->ops->keep_alive) {
        if (clock_monotonic_ms() >= p->used_ms + p->ops->idle_ms && !keep_alive(p))
            return false;
        next_ms = min_u64(next_ms, p->used_ms + p->ops->idle_ms);
    }
    (void)device_wait(p->device, -1, next_ms);
    return true;
}

static enum connection_end serve_connection(void *poller, struct device_failure *f)
{
    struct poller *p = poller;

    memset(p->due_ms, 0, p->settings->tag_count * sizeof(*p->due_ms));
    p->mode_due_ms = 0;
    p->was_online = false;
    if (open_link(p)) {
        while (!device_is_stopping(p->device) && serve_cycle(p)) {}
    }
    disconnect(p);
    *f = p->failure;
    return p->was_online ? CONNECTION_WORKED : CONNECTION_FAILED;
}

void poller_run(struct device *d, const struct poller_ops *ops)
{
    static const struct reconnect_ops connection = { .serve = serve_connection, .change_tags = change_tags };
    struct poller                     p = { .device = d, .settings = device_settings(d), .ops = ops };

    p.due_ms = mem_zalloc((p.settings->tag_count + 1) * sizeof(*p.due_ms));
    p.due = mem_alloc((p.settings->tag_count + 1) * sizeof(const struct tag *));
    reconnect_run(d, &connection, &p);
    free(p.due_ms);
    free((void *)p.due);
}

/* ---- TCP ---- */

bool endpoint_check(const struct device_settings *s, const char **key, struct buffer *why)
{
    char    *host = NULL;
    uint16_t port;
    bool     ok = s->endpoint && !strchr(s->endpoint, '/') && server_split_address(s->endpoint, 1, &host, &port);

    free(host);
    if (!ok) {
        *key = "endpoint";
        buffer_printf(why, "%smust be \"HOST:PORT\"", s->endpoint ? "" : "is required, and ");
    }
    return ok;
}

uint64_t device_deadline_ms(const struct device *d)
{
    return clock_monotonic_ms() + device_settings(d)->timeout_ms;
}

struct stream *endpoint_connect(const struct device *d, uint16_t default_port, struct device_failure *f)
{
    const char    *endpoint = device_settings(d)->endpoint;
    struct stream *s = NULL;
    char          *host = NULL, error[160] = "it is no address";
    uint16_t       port;

    if (server_split_address(endpoint, default_port, &host, &port))
        s = stream_connect(host, port, NULL, device_deadline_ms(d), error, sizeof(error));
    if (!s)
        (void)device_fail(f, "no_answer", "cannot connect to %s: %s", endpoint, error);
    free(host);
    return s;
}

static bool fail_transfer(enum status st, struct device_failure *f)
{
    (void)device_fail(f, "no_answer", "%s",
                      st == ST_CLOSED ? "the device has closed the connection" : "the device did not answer in time");
    f->was_closed = st == ST_CLOSED;
    return false;
}

bool endpoint_send(struct stream *s, struct view bytes, uint64_t deadline_ms, struct device_failure *f)
{
    enum status st = stream_write(s, bytes, deadline_ms);

    return st == ST_OK || fail_transfer(st, f);
}

enum status endpoint_receive_some(struct stream *s, struct buffer *in, uint64_t deadline_ms, struct device_failure *f)
{
    enum { ROOM = 16 * KIB }; /* a whole TLS record, so that none of it waits where poll() does not see it */
    size_t      len;
    enum status st = stream_read(s, buffer_reserve(in, ROOM), ROOM, &len, deadline_ms);

    if (st == ST_OK)
        buffer_commit(in, len);
    else
        (void)fail_transfer(st, f);
    return st;
}
