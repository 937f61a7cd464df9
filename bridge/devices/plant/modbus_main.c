/* modbus_main.c - mainspring-modbus: the Modbus driver on a thread, and a tag model for each device. */
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <unistd.h>

#include "bridge/devices/host/host.h"
#include "bridge/devices/plant/publisher.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/thread.h"

enum { TICK_MS = 100, READ_BYTES = 64 * KIB, COMPLAINT_MS = 60000 };

extern const struct driver driver_modbus;

struct polled_device {
    struct model *model;
    uint64_t      missed_periods, complained_ms;
};

static struct {
    struct plant_conf    *conf;
    struct polled_device *devices;  /* in the order of the file */
    uint32_t              first_id; /* a reload gives all devices new numbers */
    int                   ends[2];  /* ours and the driver's */
    struct buffer         in;
} poller = { .first_id = 1 };

static void log_state(UNUSED void *arg, const struct model *m)
{
    if (m->state == DEVICE_OFFLINE && strcmp(m->reason, "no_answer") == 0)
        (void)fprintf(stderr, "mainspring-modbus: device %s does not answer: %s\n", m->settings->name, m->detail);
}

static const struct model_output output = {
    .publish = publisher_put, .state_changed = log_state, .max_payload_bytes = MIB, .is_plain = true
};

static void free_conf(struct plant_conf *conf)
{
    plant_conf_fini(conf);
    free(conf);
}

/* NULL after its messages. */
static struct plant_conf *read_conf(const char *path)
{
    struct plant_conf *conf = mem_alloc(sizeof(*conf));
    struct conf_report report;
    bool               ok;

    conf_report_init(&report);
    ok = plant_conf_read(path, &report, conf);
    conf_report_print(&report, stderr);
    conf_report_fini(&report);
    if (!ok)
        free_conf(conf);
    return ok ? conf : NULL;
}

/* ---- the driver ---- */

static void *serve(UNUSED void *arg)
{
    (void)host_serve(poller.ends[1], &driver_modbus);
    (void)close(poller.ends[1]);
    return NULL;
}

/* The driver never waits for us, so this may block. */
static void send_frames(struct buffer *frames)
{
    for (ssize_t n = 0; buffer_len(frames) > 0 && n >= 0;) {
        n = send(poller.ends[0], buffer_view(frames).p, buffer_len(frames), MSG_NOSIGNAL);
        buffer_consume(frames, n > 0 ? (size_t)n : 0);
    }
    buffer_fini(frames);
}

static bool start_polling(struct plant_conf *conf)
{
    struct buffer frames = { 0 };

    if (!publisher_start(&conf->broker)) {
        (void)fputs("mainspring-modbus: cannot start a thread\n", stderr);
        free_conf(conf);
        return false;
    }
    poller.conf = conf;
    poller.devices = mem_zalloc(conf->devices.count * sizeof(*poller.devices));
    for (uint32_t i = 0; i < conf->devices.count; i++) {
        size_t begun = wire_begin(&frames, WIRE_START, poller.first_id + i);

        put_le_view(&frames, VIEW(""), 4);
        wire_put_notes(&frames, nullptr);
        wire_put_settings(&frames, conf->devices.items[i].settings);
        wire_end(&frames, begun);
        poller.devices[i].model = model_new(conf->devices.items[i].settings, &output);
    }
    send_frames(&frames);
    return true;
}

static void stop_polling(void)
{
    struct buffer frames = { 0 };

    if (!poller.conf)
        return;
    for (size_t i = 0; i < poller.conf->devices.count; i++) {
        wire_end(&frames, wire_begin(&frames, WIRE_STOP, poller.first_id++));
        model_set_offline(poller.devices[i].model, "poller_stopped", "");
        model_free(poller.devices[i].model);
    }
    send_frames(&frames);
    publisher_stop();
    free(poller.devices);
    free_conf(poller.conf);
    poller.conf = NULL;
}

static bool take_cycles(void)
{
    ssize_t           n = recv(poller.ends[0], buffer_reserve(&poller.in, READ_BYTES), READ_BYTES, 0);
    struct wire_frame f;

    if (n <= 0) {
        (void)fputs("mainspring-modbus: the driver has ended\n", stderr);
        return false;
    }
    buffer_commit(&poller.in, (size_t)n);
    while (wire_take(&poller.in, &f) == ST_OK) {
        if (f.type != WIRE_CYCLE || f.device - poller.first_id >= poller.conf->devices.count)
            continue;
        (void)read_le(&f.body, 8);
        (void)!model_apply(poller.devices[f.device - poller.first_id].model, &f.body);
    }
    return true;
}

static void tick(uint64_t now_ms)
{
    for (struct polled_device *d = poller.devices; d < poller.devices + poller.conf->devices.count; d++) {
        model_tick(d->model, now_ms);
        if (d->model->missed_periods == d->missed_periods ||
            (d->complained_ms && now_ms < d->complained_ms + COMPLAINT_MS))
            continue;
        (void)fprintf(stderr, "mainspring-modbus: device %s: a tag was not read within its period, %llu times\n",
                      d->model->settings->name, (unsigned long long)(d->model->missed_periods - d->missed_periods));
        d->missed_periods = d->model->missed_periods;
        d->complained_ms = now_ms;
    }
}

/* ---- running ---- */

static bool reload(const char *path)
{
    struct plant_conf *conf = read_conf(path);

    (void)fprintf(stderr, "mainspring-modbus: %s\n",
                  conf ? "reloaded" : "the file is wrong; the settings stay as they were");
    if (conf)
        stop_polling();
    return !conf || start_polling(conf);
}

/* Until SIGTERM or SIGINT. False: it has failed. */
static bool poll_devices(const char *path, int signal_fd)
{
    for (;;) {
        struct pollfd fds[] = { { .fd = poller.ends[0], .events = POLLIN }, { .fd = signal_fd, .events = POLLIN } };
        struct signalfd_siginfo taken;

        (void)poll(fds, ARRAY_LEN(fds), TICK_MS);
        if (fds[0].revents && !take_cycles())
            return false;
        tick(clock_monotonic_ms());
        if (!fds[1].revents || read(signal_fd, &taken, sizeof(taken)) != sizeof(taken))
            continue;
        if (taken.ssi_signo != SIGHUP)
            return true;
        if (!reload(path))
            return false;
    }
}

/* Takes over `conf`. */
static bool run(const char *path, struct plant_conf *conf)
{
    sigset_t  signals;
    pthread_t driver = { 0 };
    int       signal_fd, error;
    bool      ok;

    (void)sigemptyset(&signals);
    (void)sigaddset(&signals, SIGTERM);
    (void)sigaddset(&signals, SIGINT);
    (void)sigaddset(&signals, SIGHUP);
    (void)pthread_sigmask(SIG_BLOCK, &signals, NULL);
    (void)signal(SIGPIPE, SIG_IGN);
    hash_seed_init();
    signal_fd = signalfd(-1, &signals, SFD_CLOEXEC);
    if (signal_fd < 0 || socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, poller.ends) != 0)
        error = errno;
    else
        error = thread_start(&driver, "modbus", serve, NULL) ? 0 : errno;
    if (error) {
        (void)fprintf(stderr, "mainspring-modbus: cannot start: %s\n", strerror(error));
        free_conf(conf);
        return false;
    }
    ok = start_polling(conf) && poll_devices(path, signal_fd);
    stop_polling();
    (void)close(poller.ends[0]);
    (void)pthread_join(driver, NULL);
    buffer_fini(&poller.in);
    return ok;
}

int main(int argc, char **argv)
{
    bool               only_check = argc == 3 && strcmp(argv[1], "--check") == 0;
    struct plant_conf *conf;

    if (!only_check && (argc != 2 || argv[1][0] == '-')) {
        bool asked = argc == 2 && (strcmp(argv[1], "--help") == 0 || strcmp(argv[1], "-h") == 0);

        (void)fputs(
            "Usage: mainspring-modbus [--check] FILE\nPolls Modbus TCP and RTU tags, and publishes them over MQTT.\n",
            asked ? stdout : stderr);
        return asked ? 0 : 2;
    }
    conf = read_conf(argv[argc - 1]);
    if (!conf)
        return 1;
    if (!only_check)
        return run(argv[argc - 1], conf) ? 0 : 1;
    free_conf(conf);
    return 0;
}
