/* process.c - see process.h. */
#include "bridge/devices/service/process.h"

#include <errno.h>
#include <signal.h>
#include <spawn.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "bridge/devices/service/notes.h"
#include "bridge/devices/service/ownership.h"
#include "broker/core/broker.h"
#include "broker/core/receipts/hold.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/shutdown.h"
#include "broker/lib/base/text/unicode.h"

enum {
    SILENCE_S = 10,
    EXIT_S = 3, /* for a process to close its sessions */
    READ_BYTES = 64 * KIB,
    UNCOMMITTED_BYTES_MAX = 4 * MIB,
    ENVIRONMENT_MAX = 16,
};

struct process {
    struct node          link; /* of `running` or `ending` */
    const struct driver *driver;
    size_t               device_count;
    pid_t                pid; /* 0: none */
    int                  fd;  /* -1: none */
    struct event        *readable, *writable;
    struct buffer        in, out;
    unsigned             silent_s;
    bool                 is_paused; /* it is not read, because the broker is behind or cut off */
    size_t               uncommitted_bytes;
    struct list          receipts; /* in the order of reading */
    struct list          questions;
};

/* What one read of the socket has published. */
struct receipt {
    struct node     link;
    struct process *process; /* NULL: it has ended */
    size_t          bytes;
    bool            is_over;
    struct buffer   confirmations;
    struct buffer   device_ids; /* 4 bytes for each cycle */
};

struct question {
    struct node        link;
    uint32_t           id, device;
    bool               is_write;
    uint64_t           left_s;
    process_answer_fn *answer;
    void              *arg;
};

static struct list running = LIST_INIT(running), ending = LIST_INIT(ending);

static void fail_process(struct process *p, const char *why);

/* ---- to the driver ---- */

/* A failure shows when the socket is read. */
static void flush(struct process *p)
{
    ssize_t n = buffer_len(&p->out) ? send(p->fd, buffer_view(&p->out).p, buffer_len(&p->out), MSG_NOSIGNAL) : 0;

    if (n > 0)
        buffer_consume(&p->out, (size_t)n);
    if (buffer_len(&p->out) > 0 && (n >= 0 || errno == EAGAIN || errno == EINTR))
        (void)event_add(p->writable, NULL);
    buffer_release_if_empty(&p->out);
}

static void on_writable(UNUSED evutil_socket_t fd, UNUSED short what, void *process)
{
    worker_awake(service_worker());
    flush(process);
}

static void send_start(struct process *p, const struct live_device *d)
{
    size_t begun = wire_begin(&p->out, WIRE_START, d->id);

    model_forget_changes(d->model);
    put_le_view(&p->out, view_of(service.broker->data_dir), 4);
    notes_write(d, &p->out);
    wire_put_settings(&p->out, d->settings);
    wire_end(&p->out, begun);
}

static void send_lease(struct process *p)
{
    size_t begun = wire_begin(&p->out, WIRE_LEASE, 0);

    put_le(&p->out, ownership_lease_end_ms(), 8);
    wire_end(&p->out, begun);
}

void processes_extend_lease(void)
{
    LIST_FOREACH(n, &running) {
        if (NODE_OWNER(n, struct process, link)->fd >= 0)
            send_lease(NODE_OWNER(n, struct process, link));
    }
}

/* ---- questions ---- */

bool process_has_questions(const struct live_device *d)
{
    if (!d->process)
        return false;
    LIST_FOREACH(n, &d->process->questions) {
        if (NODE_OWNER(n, struct question, link)->device == d->id)
            return true;
    }
    return false;
}

static void answer_question(struct question *q, enum command_result result, const char *detail, struct view output)
{
    list_remove(&q->link);
    q->answer(q->arg, result, detail, output);
    free(q);
}

static void give_up_question(struct question *q, const char *why)
{
    answer_question(q, q->is_write ? COMMAND_UNKNOWN : COMMAND_OFFLINE, why, VIEW(""));
}

void process_ask(const struct live_device *d, const struct process_request *r, process_answer_fn *answer, void *arg)
{
    static uint32_t  last_id;
    struct process  *p = d->process;
    struct question *q;
    size_t           begun;

    if (!p || p->fd < 0) {
        answer(arg, COMMAND_OFFLINE, "the driver is not running", VIEW(""));
        return;
    }
    q = mem_alloc(sizeof(*q));
    *q = (struct question){ .id = ++last_id,
                            .device = d->id,
                            .is_write = r->kind == REQUEST_WRITE,
                            .left_s = (r->valid_ms + 4 * (uint64_t)d->settings->timeout_ms) / 1000 + SILENCE_S,
                            .answer = answer,
                            .arg = arg };
    list_push_back(&p->questions, &q->link);
    begun = wire_begin(&p->out, WIRE_REQUEST, d->id);
    put_le(&p->out, q->id, 4);
    put_le(&p->out, r->kind, 1);
    put_le(&p->out, clock_steady_us() + r->valid_ms * 1000, 8);
    put_le(&p->out, r->write_count, 4);
    put_le_view(&p->out, r->text.len ? r->text : VIEW(""), 4);
    wire_put_tags(&p->out, r->tags, r->tag_count);
    wire_end(&p->out, begun);
    flush(p);
}

static void ignore_answer(UNUSED void *arg, UNUSED enum command_result result, UNUSED const char *detail,
                          UNUSED struct view output)
{
}

/* As a request, it keeps its place between the writes, which name their tags by index. It must not expire. */
void process_change_tags(const struct live_device *d, const uint32_t *old_indexes)
{
    const struct device_settings *s = d->settings;
    struct process_request        r = { .kind = REQUEST_CHANGE,
                                        .valid_ms = UINT64_C(1) << 40,
                                        .text = { (const char *)old_indexes, s->tag_count * sizeof(*old_indexes) },
                                        .tags = s->tags,
                                        .tag_count = s->tag_count };

    process_ask(d, &r, ignore_answer, NULL);
}

static bool take_answer(struct process *p, struct cursor *body)
{
    uint32_t    id = (uint32_t)read_le(body, 4);
    unsigned    result = read_u8(body);
    char       *detail = mem_strndup(read_le_view(body, 4));
    struct view output = read_le_view(body, 4);
    bool        ok = !cursor_failed(body) && result < COMMAND_RESULTS;

    unicode_repair(detail);
    LIST_FOREACH(n, &p->questions) {
        if (ok && NODE_OWNER(n, struct question, link)->id == id) {
            answer_question(NODE_OWNER(n, struct question, link), (enum command_result)result, detail, output);
            break;
        }
    }
    free(detail);
    return ok;
}

/* ---- cycles ---- */

static void set_paused(struct process *p)
{
    bool must_pause =
        p->uncommitted_bytes >= UNCOMMITTED_BYTES_MAX || worker_held(service_worker()) || !ownership_is_current();

    if (p->fd < 0 || must_pause == p->is_paused)
        return;
    p->is_paused = must_pause;
    (void)(must_pause ? event_del(p->readable) : event_add(p->readable, NULL));
}

static void free_receipt(struct receipt *r)
{
    list_remove(&r->link);
    buffer_fini(&r->confirmations);
    buffer_fini(&r->device_ids);
    free(r);
}

/* Shards commit in any order, and a confirmation covers all earlier cycles. A cycle that could not be stored is a gap,
 * and is then confirmed too: the device would not deliver it again. */
static void on_committed(void *receipt, bool stored)
{
    struct receipt *done = receipt;
    struct process *p = done->process;
    bool            is_noted = !stored || service_is_clustered();

    for (struct cursor ids = cursor_of(buffer_view(&done->device_ids)); is_noted && cursor_left(&ids) > 0;)
        service_note_commit((uint32_t)read_le(&ids, 4), stored);
    done->is_over = true;
    if (!p) {
        free_receipt(done);
        return;
    }
    LIST_FOREACH(n, &p->receipts) {
        struct receipt *r = NODE_OWNER(n, struct receipt, link);

        if (!r->is_over)
            break;
        p->uncommitted_bytes -= r->bytes;
        buffer_append_view(&p->out, buffer_view(&r->confirmations));
        free_receipt(r);
    }
    flush(p);
    set_paused(p);
}

static bool take_cycle(struct process *p, struct wire_frame *f, struct receipt *r)
{
    struct live_device *d = service_find_by_id(f->device);
    uint64_t            cycle = read_le(&f->body, 8);

    r->bytes += cursor_left(&f->body);
    if (!d || !service_reads(d))
        return true;
    d->unstored++;
    put_le(&r->device_ids, d->id, 4);
    if (p->driver->needs_confirmations) {
        size_t begun = wire_begin(&r->confirmations, WIRE_CONFIRM, d->id);

        put_le(&r->confirmations, cycle, 8);
        wire_end(&r->confirmations, begun);
    }
    if (!model_apply(d->model, &f->body))
        return false;
    notes_store(d);
    return true;
}

static void take_online(const struct wire_frame *f)
{
    struct live_device *d = service_find_by_id(f->device);

    if (d)
        d->candidacy.probe.has_answer = true;
}

static bool take_frames(struct process *p)
{
    struct worker    *w = service_worker();
    struct receipt   *r = mem_zalloc(sizeof(*r));
    struct wire_frame f;
    struct hold      *h;
    enum status       st;

    r->process = p;
    list_push_back(&p->receipts, &r->link);
    service_repeat_unstored();
    hold_open(w);
    while ((st = wire_take(&p->in, &f)) == ST_OK) {
        if (f.type == WIRE_ONLINE)
            take_online(&f);
        else if (f.type == WIRE_CYCLE ? !take_cycle(p, &f, r) : f.type == WIRE_ANSWER && !take_answer(p, &f.body))
            break;
    }
    h = hold_close(w);
    p->uncommitted_bytes += r->bytes;
    if (h)
        hold_then(h, on_committed, r);
    else
        on_committed(r, true);
    return st == ST_AGAIN;
}

static void on_readable(evutil_socket_t fd, UNUSED short what, void *process)
{
    struct process *p = process;
    ssize_t         n;

    worker_awake(service_worker());
    if (!ownership_is_current()) {
        set_paused(p);
        return;
    }
    n = recv(fd, buffer_reserve(&p->in, READ_BYTES), READ_BYTES, 0);
    if (n < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (n <= 0) {
        fail_process(p, "it has ended");
        return;
    }
    p->silent_s = 0;
    buffer_commit(&p->in, (size_t)n);
    if (!take_frames(p)) {
        fail_process(p, "it has sent a malformed frame");
        return;
    }
    if (p->in.capacity > 4 * (size_t)READ_BYTES)
        buffer_release_if_empty(&p->in);
    set_paused(p);
}

/* ---- starting and ending ---- */

/* The broker's environment may have secrets. A driver needs only what the loader and the sanitizers read. */
static void copy_environment(char *to[ENVIRONMENT_MAX])
{
    static const char *const kept[] = { "LD_LIBRARY_PATH=", "ASAN_OPTIONS=", "UBSAN_OPTIONS=", "TSAN_OPTIONS=",
                                        "LSAN_OPTIONS=",    "OPENSSL_CONF=", "GCOV_PREFIX=", "TZDIR=" };
    size_t                   count = 0;

    for (char **e = environ; *e && count + 1 < ENVIRONMENT_MAX; e++) {
        for (size_t i = 0; i < ARRAY_LEN(kept); i++) {
            if (view_starts_with(view_of(*e), view_of(kept[i])))
                to[count++] = *e;
        }
    }
    to[count] = NULL;
}

/* Returns an errno. */
static int spawn(struct process *p, int fd)
{
    char *argv[] = { (char[]){ "mainspring-driver" }, (char *)(uintptr_t)p->driver->name, NULL };
    char *environment[ENVIRONMENT_MAX];
    posix_spawn_file_actions_t files;
    posix_spawnattr_t          attributes;
    sigset_t                   none;
    int                        error;

    copy_environment(environment);
    (void)posix_spawn_file_actions_init(&files);
    (void)posix_spawn_file_actions_adddup2(&files, fd, STDIN_FILENO);
    (void)posix_spawn_file_actions_adddup2(&files, STDERR_FILENO, STDOUT_FILENO);
    (void)posix_spawn_file_actions_addclosefrom_np(&files, STDERR_FILENO + 1);
    (void)sigemptyset(&none);
    (void)posix_spawnattr_init(&attributes);
    (void)posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK);
    (void)posix_spawnattr_setsigmask(&attributes, &none);
    error = posix_spawn(&p->pid, "/proc/self/exe", &files, &attributes, argv, environment);
    (void)posix_spawnattr_destroy(&attributes);
    (void)posix_spawn_file_actions_destroy(&files);
    return error;
}

static void set_devices_offline(const struct process *p, const char *reason, const char *detail)
{
    for (size_t i = 0; i < service.count; i++) {
        if (service.devices[i]->process == p && service_reads(service.devices[i]) && ownership_is_current())
            service_set_offline(service.devices[i], reason, detail);
    }
}

/* Returns an errno. */
static int start_process(struct process *p)
{
    struct event_base *base = service_worker()->base;
    int                ends[2], error;

    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, ends) != 0)
        return errno;
    error = spawn(p, ends[1]);
    (void)close(ends[1]);
    if (error) {
        (void)close(ends[0]);
        p->pid = 0;
        return error;
    }
    p->fd = ends[0];
    p->silent_s = 0;
    p->readable = event_new(base, p->fd, EV_READ | EV_PERSIST, on_readable, p);
    p->writable = event_new(base, p->fd, EV_WRITE, on_writable, p);
    (void)event_add(p->readable, NULL);
    if (service_is_clustered())
        send_lease(p);
    for (size_t i = 0; i < service.count; i++) {
        if (service.devices[i]->process == p)
            send_start(p, service.devices[i]);
    }
    flush(p);
    log_info(NULL, "driver_started driver=%s pid=%d", p->driver->name, (int)p->pid);
    return 0;
}

/* The process ends when it sees that. */
static void close_socket(struct process *p, const char *why)
{
    if (p->fd < 0)
        return;
    event_free(p->readable);
    event_free(p->writable);
    (void)close(p->fd);
    buffer_fini(&p->in);
    buffer_fini(&p->out);
    p->in = p->out = (struct buffer){ 0 };
    p->fd = -1;
    p->silent_s = 0;
    p->is_paused = false;
    p->uncommitted_bytes = 0;
    LIST_FOREACH(n, &p->receipts) {
        struct receipt *r = NODE_OWNER(n, struct receipt, link);

        list_remove(n);
        r->process = NULL;
        if (r->is_over)
            free_receipt(r);
    }
    LIST_FOREACH(n, &p->questions)
        give_up_question(NODE_OWNER(n, struct question, link), why);
}

/* Its successor starts when it has been reaped, so that two never hold one serial line. */
static void fail_process(struct process *p, const char *why)
{
    char detail[120];

    (void)kill(p->pid, SIGKILL);
    (void)snprintf(detail, sizeof(detail), "the driver's process is replaced, because %s", why);
    close_socket(p, detail);
    if (shutdown_is_asked()) /* a service manager signals all processes at once */
        return;
    metric_inc(METRIC_DEVICES_RESTARTS);
    log_error(NULL, "driver_restarted driver=%s pid=%d reason=\"%s\"", p->driver->name, (int)p->pid, why);
    set_devices_offline(p, "driver_restarted", detail);
}

static bool is_reaped(struct process *p)
{
    if (p->pid && waitpid(p->pid, NULL, WNOHANG) != 0)
        p->pid = 0;
    return p->pid == 0;
}

static void end_process(struct process *p)
{
    close_socket(p, "the driver was stopped");
    list_remove(&p->link);
    list_push_back(&ending, &p->link);
}

void process_add_device(struct live_device *d)
{
    struct process *p = NULL;

    LIST_FOREACH(n, &running) {
        if (NODE_OWNER(n, struct process, link)->driver == d->settings->driver)
            p = NODE_OWNER(n, struct process, link);
    }
    if (!p) {
        p = mem_zalloc(sizeof(*p));
        p->driver = d->settings->driver;
        p->fd = -1;
        list_init(&p->receipts);
        list_init(&p->questions);
        list_push_back(&running, &p->link);
    }
    d->process = p;
    p->device_count++;
    if (p->fd >= 0)
        send_start(p, d);
}

void process_remove_device(struct live_device *d)
{
    struct process *p = d->process;

    d->process = NULL;
    p->device_count--;
    if (p->fd >= 0)
        wire_end(&p->out, wire_begin(&p->out, WIRE_STOP, d->id));
}

/* If a start fails here, the next second tries again and reports it. */
void processes_settle(void)
{
    LIST_FOREACH(n, &running) {
        struct process *p = NODE_OWNER(n, struct process, link);

        if (p->device_count == 0)
            end_process(p);
        else if (p->fd >= 0)
            flush(p);
        else if (!p->pid)
            (void)start_process(p);
    }
}

static void supervise(struct process *p)
{
    int error = p->fd < 0 && is_reaped(p) && !shutdown_is_asked() ? start_process(p) : 0;

    if (error) {
        log_limited(LOG_ERROR, NULL, "driver_not_started driver=%s reason=\"%s\"", p->driver->name, strerror(error));
        set_devices_offline(p, "driver_not_started", strerror(error));
    }
    if (p->fd < 0 || p->is_paused)
        return;
    if (++p->silent_s > SILENCE_S) {
        fail_process(p, "it has been silent for 10 s");
        return;
    }
    LIST_FOREACH(n, &p->questions) {
        if (--NODE_OWNER(n, struct question, link)->left_s == 0)
            give_up_question(NODE_OWNER(n, struct question, link), "the driver did not answer");
    }
}

void processes_tick(bool is_second)
{
    LIST_FOREACH(n, &running) {
        set_paused(NODE_OWNER(n, struct process, link));
        if (is_second)
            supervise(NODE_OWNER(n, struct process, link));
    }
    LIST_FOREACH(n, &ending) {
        struct process *p = NODE_OWNER(n, struct process, link);

        if (is_reaped(p)) {
            list_remove(n);
            free(p);
        } else if (is_second && ++p->silent_s > EXIT_S) {
            (void)kill(p->pid, SIGKILL);
        }
    }
}

void processes_close(void)
{
    for (size_t i = 0; i < service.count; i++)
        service.devices[i]->process = NULL;
    LIST_FOREACH(n, &running)
        end_process(NODE_OWNER(n, struct process, link));
}

bool processes_are_gone(void)
{
    return list_empty(&running) && list_empty(&ending);
}

void processes_stop(void)
{
    processes_close();
    LIST_FOREACH(n, &ending) {
        struct process *p = NODE_OWNER(n, struct process, link);

        if (p->pid && kill(p->pid, SIGKILL) == 0)
            (void)waitpid(p->pid, NULL, 0);
        free(p);
    }
    list_init(&ending);
}
