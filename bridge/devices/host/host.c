/* host.c - see host.h. The event loop owns the socket and the list of devices. */
#include "bridge/devices/host/host.h"

#include <dirent.h>
#include <errno.h>
#include <event2/event.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "bridge/devices/drivers.h"
#include "bridge/devices/host/host_parts.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/footprint.h"
#include "broker/lib/base/os/timed_wait.h"
#include "broker/lib/client/server.h"

enum {
    QUEUE_BYTES = 4 * MIB,
    READ_BYTES = 64 * KIB,
    THREAD_STACK_BYTES = 2 * MIB,
    SETTLED_S = 3, /* the start is over */
    HUNG_S = 60, /* plus four timeouts */
    STOP_MS = 2000,
};

pthread_mutex_t host_lock = PTHREAD_MUTEX_INITIALIZER;

static struct {
    const struct driver *driver;
    int                  fd, wake_fd;
    struct event_base   *base;
    struct event        *writable, *lease_timer;
    atomic_ullong        lease_end_ms; /* 0: the broker is no node of a cluster */
    struct list          devices;
    struct buffer        in;
    bool                 is_over;
    struct buffer        out GUARDED_BY(host_lock);
    pthread_cond_t       has_room;
} host = { .has_room = PTHREAD_COND_INITIALIZER };

static _Thread_local bool is_on_loop;

/* ---- to the broker ---- */

void host_send(struct view frames)
{
    bool was_empty;

    (void)pthread_mutex_lock(&host_lock);
    was_empty = buffer_len(&host.out) == 0;
    buffer_append_view(&host.out, frames);
    (void)pthread_mutex_unlock(&host_lock);
    if (was_empty && !is_on_loop)
        (void)eventfd_write(host.wake_fd, 1);
}

void host_send_cycle(struct device *d, bool reports_outage)
{
    bool must_wait;

    (void)pthread_mutex_lock(&host_lock);
    must_wait = atomic_load(&host.lease_end_ms) && (reports_outage || buffer_len(&d->held) > 0);
    if (must_wait)
        buffer_append_view(&d->held, buffer_view(&d->cycle));
    (void)pthread_mutex_unlock(&host_lock);
    if (!must_wait)
        host_send(buffer_view(&d->cycle));
}

static void send_held_cycles(void)
{
    (void)pthread_mutex_lock(&host_lock);
    LIST_FOREACH(n, &host.devices) {
        struct buffer *held = &NODE_OWNER(n, struct device, link)->held;

        buffer_append_view(&host.out, buffer_view(held));
        buffer_fini(held);
    }
    (void)pthread_mutex_unlock(&host_lock);
}

bool host_is_congested(void)
{
    bool is_congested;

    (void)pthread_mutex_lock(&host_lock);
    is_congested = buffer_len(&host.out) >= QUEUE_BYTES;
    (void)pthread_mutex_unlock(&host_lock);
    return is_congested;
}

void host_await_room(struct device *d)
{
    if (is_on_loop)
        return;
    (void)pthread_mutex_lock(&host_lock);
    while (buffer_len(&host.out) >= QUEUE_BYTES && !atomic_load(&d->is_stopping)) {
        struct timespec until = clock_deadline(CLOCK_MONOTONIC, 500);

        atomic_store(&d->idle_s, 0);
        (void)wait_for_condition(&host.has_room, &host_lock, &until);
    }
    (void)pthread_mutex_unlock(&host_lock);
}

/* Once in each iteration of the loop, so that the cycles of many devices share one write, and one commit of the broker. */
static void flush(void)
{
    (void)pthread_mutex_lock(&host_lock);
    if (buffer_len(&host.out) > 0) {
        ssize_t n = send(host.fd, buffer_view(&host.out).p, buffer_len(&host.out), MSG_NOSIGNAL | MSG_DONTWAIT);

        if (n > 0)
            buffer_consume(&host.out, (size_t)n);
        host.is_over |= n < 0 && errno != EAGAIN && errno != EINTR;
        if (buffer_len(&host.out) > 0)
            (void)event_add(host.writable, NULL);
        else if (host.out.capacity > READ_BYTES)
            buffer_release_if_empty(&host.out);
        (void)pthread_cond_broadcast(&host.has_room);
    }
    (void)pthread_mutex_unlock(&host_lock);
}

/* ---- devices ---- */

static void *run_device(void *device)
{
    struct device *d = device;

    server_wait_unless(&d->is_stopping);
    host.driver->run(d);
    atomic_store(&d->has_ended, true);
    return NULL;
}

static bool start_thread(struct device *d)
{
    pthread_attr_t attributes;
    int            error;

    d->wake_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
    (void)pthread_attr_init(&attributes);
    (void)pthread_attr_setstacksize(&attributes, THREAD_STACK_BYTES);
    error = d->wake_fd < 0 ? errno : pthread_create(&d->thread, &attributes, run_device, d);
    (void)pthread_attr_destroy(&attributes);
    if (error)
        (void)fprintf(stderr, "mainspring-driver: cannot start a thread: %s\n", strerror(error));
    return error == 0;
}

static void free_device(struct device *d)
{
    requests_refuse(d);
    list_remove(&d->link);
    if (d->wake_fd >= 0)
        (void)close(d->wake_fd);
    buffer_fini(&d->cycle);
    buffer_fini(&d->held);
    json_decref(d->facts);
    json_decref(d->notes);
    device_settings_free(d->settings);
    conf_arena_fini(&d->tag_arena);
    free(d->data_dir);
    free(d->folder);
    free(d);
}

static void start_device(uint32_t id, struct cursor *body)
{
    struct device *d = mem_zalloc(sizeof(*d));

    d->id = id;
    d->wake_fd = -1;
    d->mode = DEVICE_MODES;
    d->data_dir = mem_strndup(read_le_view(body, 4));
    d->notes = wire_read_notes(body);
    d->settings = wire_read_settings(body, host.driver);
    if (asprintf(&d->folder, "%s/devices/%s", d->data_dir, host.driver->name) < 0)
        abort();
    list_init(&d->requests);
    conf_arena_init(&d->tag_arena);
    list_push_back(&host.devices, &d->link);
    if (host.driver->open) {
        d->state = host.driver->open(d, host.base);
    } else if (!start_thread(d)) {
        free_device(d);
        host.is_over = true;
    }
}

static void wake_device(struct device *d)
{
    if (host.driver->open)
        host.driver->wake(d->state);
    else
        (void)eventfd_write(d->wake_fd, 1);
}

/* A device with a thread is freed when that has ended. */
static void stop_device(struct device *d)
{
    atomic_store(&d->is_stopping, true);
    if (!host.driver->open) {
        wake_device(d);
        return;
    }
    host.driver->close(d->state);
    free_device(d);
}

static struct device *find_device(uint32_t id)
{
    LIST_FOREACH(n, &host.devices) {
        if (NODE_OWNER(n, struct device, link)->id == id)
            return NODE_OWNER(n, struct device, link);
    }
    return NULL;
}

/* ---- the lease ---- */

bool host_lease_has_ended(void)
{
    uint64_t end_ms = atomic_load(&host.lease_end_ms);

    return end_ms && clock_boottime_ms() >= end_ms;
}

/* After an ordinary close, the kernel goes on retransmitting, and a write could reach its device minutes later. Some sockets
 * belong to libraries, so this goes through all descriptors. */
static void reset_connections_on_close(void)
{
    DIR *fds = opendir("/proc/self/fd");

    for (const struct dirent *e; fds && (e = readdir(fds)) != NULL;) {
        int fd = (int)strtol(e->d_name, NULL, 10);

        if (fd > STDERR_FILENO)
            (void)setsockopt(fd, SOL_SOCKET, SO_LINGER, &(struct linger){ .l_onoff = 1 }, sizeof(struct linger));
    }
    if (fds)
        (void)closedir(fds);
}

/* The broker may hang. The next owner needs the connections, of which some devices accept only one. */
static void on_lease_end(UNUSED evutil_socket_t fd, UNUSED short what, UNUSED void *arg)
{
    reset_connections_on_close();
    _exit(0);
}

static void extend_lease(uint64_t end_ms)
{
    uint64_t left_ms = end_ms - min_u64(end_ms, clock_boottime_ms());

    atomic_store(&host.lease_end_ms, max_u64(end_ms, 1));
    (void)event_add(host.lease_timer,
                    &(struct timeval){ (time_t)(left_ms / 1000), (suseconds_t)(left_ms % 1000 * 1000) });
}

/* ---- events ---- */

static void handle_frame(struct wire_frame *f)
{
    struct device *d = f->type == WIRE_START ? NULL : find_device(f->device);

    if (f->type == WIRE_START) {
        start_device(f->device, &f->body);
    } else if (f->type == WIRE_LEASE) {
        extend_lease(read_le(&f->body, 8));
        send_held_cycles();
    } else if (d && f->type == WIRE_STOP) {
        stop_device(d);
    } else if (d && f->type == WIRE_CONFIRM) {
        atomic_store(&d->confirmed, read_le(&f->body, 8));
        wake_device(d);
    } else if (d && f->type == WIRE_REQUEST) {
        request_receive(d, &f->body);
        wake_device(d);
    }
}

static void on_readable(evutil_socket_t fd, UNUSED short what, UNUSED void *arg)
{
    ssize_t           n = recv(fd, buffer_reserve(&host.in, READ_BYTES), READ_BYTES, MSG_DONTWAIT);
    struct wire_frame f;
    enum status       st;

    if (n <= 0) {
        host.is_over |= n == 0 || (errno != EAGAIN && errno != EINTR);
        return;
    }
    buffer_commit(&host.in, (size_t)n);
    while ((st = wire_take(&host.in, &f)) == ST_OK)
        handle_frame(&f);
    host.is_over |= st != ST_AGAIN;
    buffer_release_if_empty(&host.in);
}

/* flush() follows every event. */
static void on_wake(evutil_socket_t fd, UNUSED short what, UNUSED void *arg)
{
    eventfd_t ignored;

    if (fd == host.wake_fd)
        (void)eventfd_read(fd, &ignored);
}

/* False: its thread hangs, or has ended by itself. */
static bool watch_thread(struct device *d)
{
    if (!atomic_load(&d->has_ended))
        return atomic_fetch_add(&d->idle_s, 1) < HUNG_S + 4 * d->settings->timeout_ms / 1000;
    if (!atomic_load(&d->is_stopping))
        return false;
    (void)pthread_join(d->thread, NULL);
    free_device(d);
    return true;
}

static void on_second(UNUSED evutil_socket_t fd, UNUSED short what, UNUSED void *arg)
{
    static unsigned seconds;
    struct buffer   alive = { 0 };

    if (seconds <= SETTLED_S && seconds++ == SETTLED_S)
        footprint_shrink();
    if (atomic_load(&host.lease_end_ms))
        reset_connections_on_close();
    LIST_FOREACH(n, &host.devices) {
        if (!host.driver->open && !watch_thread(NODE_OWNER(n, struct device, link)))
            host.is_over = true; /* the broker starts a new process */
    }
    wire_end(&alive, wire_begin(&alive, WIRE_ALIVE, 0));
    if (!host_is_congested())
        host_send(buffer_view(&alive));
    buffer_fini(&alive);
}

/* Drivers get a moment to close their sessions. False: a thread still runs. */
static bool stop_devices(void)
{
    struct timespec until = clock_deadline(CLOCK_MONOTONIC, STOP_MS);

    LIST_FOREACH(n, &host.devices)
        stop_device(NODE_OWNER(n, struct device, link));
    LIST_FOREACH(n, &host.devices) {
        struct device *d = NODE_OWNER(n, struct device, link);

        if (wait_for_thread(d->thread, &until))
            free_device(d);
    }
    return list_empty(&host.devices);
}

/* The default clock of libevent is coarser than the pauses of a serial line. */
static struct event_base *new_base(void)
{
    struct event_config *config = event_config_new();
    struct event_base   *base;

    (void)event_config_set_flag(config, EVENT_BASE_FLAG_PRECISE_TIMER | EVENT_BASE_FLAG_NO_CACHE_TIME);
    base = event_base_new_with_config(config);
    event_config_free(config);
    return base;
}

int host_serve(int fd, const struct driver *driver)
{
    struct event *events[3];

    is_on_loop = true;
    host.fd = fd;
    host.driver = driver;
    host.wake_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
    host.base = new_base();
    if (host.wake_fd < 0 || !host.base)
        return 1;
    list_init(&host.devices);
    host.writable = event_new(host.base, fd, EV_WRITE, on_wake, NULL);
    host.lease_timer = event_new(host.base, -1, 0, on_lease_end, NULL);
    events[0] = event_new(host.base, fd, EV_READ | EV_PERSIST, on_readable, NULL);
    events[1] = event_new(host.base, host.wake_fd, EV_READ | EV_PERSIST, on_wake, NULL);
    events[2] = event_new(host.base, -1, EV_PERSIST, on_second, NULL);
    for (size_t i = 0; i < ARRAY_LEN(events); i++)
        (void)event_add(events[i], i == 2 ? &(struct timeval){ .tv_sec = 1 } : NULL);
    if (driver->init)
        driver->init();
    while (!host.is_over && event_base_loop(host.base, EVLOOP_ONCE) == 0)
        flush();
    if (atomic_load(&host.lease_end_ms))
        reset_connections_on_close();
    if (!stop_devices())
        _exit(1); /* exit handlers would free what the thread uses */
    for (size_t i = 0; i < ARRAY_LEN(events); i++)
        event_free(events[i]);
    event_free(host.writable);
    event_free(host.lease_timer);
    event_base_free(host.base);
    buffer_fini(&host.in);
    buffer_fini(&host.out);
    (void)close(host.wake_fd);
    return 0;
}

int host_main(const char *driver_name)
{
    static const int     ignored[] = { SIGPIPE, SIGINT, SIGHUP, SIGUSR1 }; /* the last three are meant for the broker */
    const struct driver *driver = driver_find(driver_name, NULL);
    char                 name[16];

    if (!driver || (!driver->run && !driver->open))
        return 2;
    for (size_t i = 0; i < ARRAY_LEN(ignored); i++)
        (void)signal(ignored[i], SIG_IGN);
    (void)snprintf(name, sizeof(name), "drv-%s", driver->name);
    (void)prctl(PR_SET_NAME, name);
    hash_seed_init();
    return host_serve(STDIN_FILENO, driver);
}
