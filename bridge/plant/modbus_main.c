/* modbus_main.c - mainspring-modbus: one thread for each bus, and one MQTT connection for all of them. */
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>

#include "bridge/plant/modbus_bus.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/mqtt_client.h"

enum { KEEP_ALIVE_S = 30 };

static struct {
    struct plant_conf  conf;
    atomic_bool        stopping;
    pthread_mutex_t    lock;
    struct mqtt_client client GUARDED_BY(lock);
    bool               complained GUARDED_BY(lock);    /* since the last success */
} poller = { .lock = PTHREAD_MUTEX_INITIALIZER };

/* With the lock held. */
static bool note_result(bool ok)
{
    if (!ok && !poller.complained)
        (void)fprintf(stderr, "mainspring-modbus: broker %s:%u: %s\n", poller.conf.host, poller.conf.port,
                      poller.client.error);
    if (!ok && !poller.client.refused)
        mqtt_client_close(&poller.client, false);
    poller.complained = !ok;
    return ok;
}

static bool publish(UNUSED void *arg, const char *topic, struct view payload)
{
    bool ok;

    (void)pthread_mutex_lock(&poller.lock);
    ok = poller.client.stream &&
         note_result(mqtt_client_publish(&poller.client, (struct publish){ .topic = view_of(topic), .payload = payload, .qos = poller.conf.qos }, VIEW("")));
    (void)pthread_mutex_unlock(&poller.lock);
    return ok;
}

/* The will tells subscribers that the last values are no longer watched. */
static bool connect_to_broker(void)
{
    const struct plant_conf   *conf = &poller.conf;
    struct mqtt_client_options o = {
        .host = conf->host,
        .port = conf->port,
        .connect = { .version = MQTT_5_0,
                     .clean_start = true,
                     .keep_alive_s = KEEP_ALIVE_S,
                     .client_id = view_of(conf->client_id),
                     .has_username = conf->username != NULL,
                     .username = view_of(conf->username),
                     .has_password = conf->password != NULL,
                     .password = view_of(conf->password),
                     .will = { .present = true,
                               .retain = true,
                               .qos = 1,
                               .topic = view_of(conf->status_topic),
                               .payload = VIEW("offline") } },
    };

    return mqtt_client_connect(&poller.client, &o) &&
           mqtt_client_publish(&poller.client, (struct publish){ .topic = o.connect.will.topic, .payload = VIEW("online"), .qos = 1, .retain = true }, VIEW(""));
}

static void keep_connected(void)
{
    struct publish ignored;

    (void)pthread_mutex_lock(&poller.lock);
    if (!poller.client.stream)
        (void)note_result(connect_to_broker());
    else if (!mqtt_client_receive(&poller.client, 0, &ignored))
        (void)note_result(false);
    (void)pthread_mutex_unlock(&poller.lock);
}

static void *run_bus(void *device)
{
    (void)pthread_setname_np(pthread_self(), "modbus");
    bus_run(&poller.conf, (size_t)((struct device *)device - poller.conf.devices), publish, NULL, &poller.stopping);
    return NULL;
}

static bool is_first_on_its_bus(size_t i)
{
    for (size_t k = 0; k < i; k++) {
        if (devices_share_bus(&poller.conf.devices[k], &poller.conf.devices[i]))
            return false;
    }
    return true;
}

static bool run(void)
{
    pthread_t *threads = mem_zalloc(poller.conf.device_count * sizeof(*threads));
    size_t     count = 0;
    sigset_t   signals;
    bool       ok = true;

    (void)sigemptyset(&signals);
    (void)sigaddset(&signals, SIGTERM);
    (void)sigaddset(&signals, SIGINT);
    (void)pthread_sigmask(SIG_BLOCK, &signals, NULL);
    (void)signal(SIGPIPE, SIG_IGN);
    keep_connected();
    for (size_t i = 0; i < poller.conf.device_count && ok; i++) {
        if (is_first_on_its_bus(i) &&
            (ok = pthread_create(&threads[count], NULL, run_bus, &poller.conf.devices[i]) == 0))
            count++;
    }
    if (!ok)
        (void)fprintf(stderr, "mainspring-modbus: cannot start a thread\n");
    while (ok && sigtimedwait(&signals, NULL, &(struct timespec){ .tv_sec = 1 }) < 0)
        keep_connected();
    atomic_store(&poller.stopping, true);
    while (count > 0)
        (void)pthread_join(threads[--count], NULL);
    mqtt_client_close(&poller.client, false);    /* the broker publishes the will */
    free(threads);
    return ok;
}

int main(int argc, char **argv)
{
    bool               only_check = argc == 3 && strcmp(argv[1], "--check") == 0, ok;
    struct conf_report report;
    struct hocon       h;

    if (!only_check && (argc != 2 || argv[1][0] == '-')) {
        bool asked = argc == 2 && (strcmp(argv[1], "--help") == 0 || strcmp(argv[1], "-h") == 0);

        (void)fputs(
            "Usage: mainspring-modbus [--check] FILE\nPolls Modbus TCP and RTU tags, and publishes them over MQTT.\n",
            asked ? stdout : stderr);
        return asked ? 0 : 2;
    }
    conf_report_init(&report);
    hocon_init(&h, &report);
    ok = plant_conf_read(&h, argv[argc - 1], &poller.conf);
    conf_report_print(&report, stderr);
    ok = ok && (only_check || run());
    hocon_fini(&h);
    conf_report_fini(&report);
    return ok ? 0 : 1;
}
