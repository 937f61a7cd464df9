/* part_history.c - see part_history.h. */
#include "broker/admin/metrics/part_history.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "bridge/bridge.h"
#include "broker/admin/admin.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/thread_pool.h"
#include "broker/lib/expr/json_text.h"

enum { SAMPLE_MS = 10000, SAMPLES = 90 };

struct series {
    char    *key;         /* KIND/NAME */
    uint64_t total;       /* the part's counter at the latest sample */
    uint64_t first_round; /* that has a rate */
    struct {
        uint32_t per_minute, backlog;
    } ring[SAMPLES];
};

static struct {
    struct job    job;
    struct admin *admin;
    atomic_bool   is_sampling;
    uint64_t      period_ms; /* UTC, the start of the period in which the latest sample was due */

    pthread_mutex_t lock;
    struct series **all GUARDED_BY(lock);
    size_t          count GUARDED_BY(lock);
    uint64_t        rounds GUARDED_BY(lock);
    uint64_t        sampled_ms GUARDED_BY(lock);        /* monotonic */
    uint64_t        times_ms[SAMPLES] GUARDED_BY(lock); /* UTC, by round */
} history = { .lock = PTHREAD_MUTEX_INITIALIZER };

/* ---- reading the parts: { "KIND/NAME": [counter, backlog] } ---- */

static void put_reading(json_t *readings, json_t *key, json_int_t total, json_int_t backlog)
{
    if (key)
        (void)json_object_set_new(readings, json_string_value(key), json_pack("[I, I]", total, backlog));
    json_decref(key);
}

static void read_rules(json_t *readings)
{
    json_t     *rules = bridge_rule_metrics(), *metrics;
    const char *id;

    json_object_foreach(rules, id, metrics)
        put_reading(readings, json_sprintf("rules/%s", id), json_integer_at(metrics, "matched"), 0);
    json_decref(rules);
}

static void read_actions(json_t *readings, const struct conf_value *by_type)
{
    for (uint32_t t = 0; by_type && by_type->type == CONF_V_OBJECT && t < by_type->count; t++) {
        const struct conf_value *by_name = by_type->items[t];

        for (uint32_t n = 0; by_name->type == CONF_V_OBJECT && n < by_name->count; n++) {
            json_t *id = json_sprintf("%s:%s", by_type->keys[t], by_name->keys[n]);
            json_t *metrics = id ? bridge_action_metrics(json_string_view(id)) : NULL;

            if (metrics)
                put_reading(readings, json_sprintf("actions/%s", json_string_value(id)),
                            json_integer_at(metrics, "matched"), json_integer_at(metrics, "queuing"));
            json_decref(metrics);
            json_decref(id);
        }
    }
}

/* NULL if the request fails. */
static json_t *get_list(const char *path, bool of_this_node)
{
    struct buffer text = { 0 };
    json_t       *list = NULL;

    if (admin_command_request(history.admin,
                              &(struct command_request){ .method = "GET", .path = path, .here = of_this_node },
                              &text) == 200)
        list = json_loadb(buffer_view(&text).p, buffer_len(&text), 0, NULL);
    buffer_fini(&text);
    return list;
}

static void read_devices(json_t *readings)
{
    json_t *devices = get_list("/devices", true), *d;
    size_t  i;

    json_array_foreach(devices, i, d)
        put_reading(readings, json_sprintf("devices/%s", json_text_at(d, "name")), json_integer_at(d, "readings"), 0);
    json_decref(devices);
}

static void read_links(json_t *readings)
{
    json_t *links = get_list("/federation/links", false), *link;
    size_t  i;

    json_array_foreach(links, i, link) {
        const json_t *up = json_object_get(link, "up");

        put_reading(readings, json_sprintf("links/%s", json_text_at(link, "name")), json_integer_at(up, "messages"),
                    json_integer_at(up, "backlog_messages"));
    }
    json_decref(links);
}

static json_t *read_parts(void)
{
    struct conf *conf = broker_conf(admin_broker(history.admin));
    json_t      *readings = json_object();

    put_reading(readings, json_string("packets/received"), metric_get(METRIC_PACKETS_PUBLISH_RECEIVED), 0);
    put_reading(readings, json_string("packets/sent"), metric_get(METRIC_PACKETS_PUBLISH_SENT), 0);
    if (conf->federation.links_count > 0)
        read_links(readings);
    read_actions(readings, conf->actions);
    if (conf->devices)
        read_devices(readings);
    read_rules(readings);
    conf_unref(conf);
    return readings;
}

/* ---- samples ---- */

static void free_series(struct series *s)
{
    free(s->key);
    free(s);
}

/* A counter that was reset counts from 0. */
static void extend_series(struct series *s, uint64_t round, uint64_t elapsed_ms, const json_t *reading)
{
    uint64_t total = (uint64_t)json_integer_value(json_array_get(reading, 0));
    uint64_t backlog = (uint64_t)json_integer_value(json_array_get(reading, 1));
    uint64_t growth = total >= s->total ? total - s->total : total;

    s->ring[round % SAMPLES].per_minute = (uint32_t)min_u64((growth * 60000 + elapsed_ms / 2) / elapsed_ms, UINT32_MAX);
    s->ring[round % SAMPLES].backlog = (uint32_t)min_u64(backlog, UINT32_MAX);
    s->total = total;
}

/* Drops the series of parts that are gone, and begins those of new parts. Empties `readings` of the known ones. */
static void keep_readings(json_t *readings)
{
    struct series **kept = (struct series **)mem_alloc(json_object_size(readings) * sizeof(struct series *));
    uint64_t        now_ms = clock_monotonic_ms();
    size_t          count = 0;
    const char     *key;
    json_t         *reading;

    (void)pthread_mutex_lock(&history.lock);
    for (size_t i = 0; i < history.count; i++) {
        struct series *s = history.all[i];

        reading = json_object_get(readings, s->key);
        if (!reading) {
            free_series(s);
            continue;
        }
        extend_series(s, history.rounds, max_u64(now_ms - history.sampled_ms, 1), reading);
        (void)json_object_del(readings, s->key);
        kept[count++] = s;
    }
    json_object_foreach(readings, key, reading) {
        kept[count] = mem_alloc(sizeof(struct series));
        *kept[count++] = (struct series){ .key = mem_strdup(key),
                                          .total = (uint64_t)json_integer_value(json_array_get(reading, 0)),
                                          .first_round = history.rounds + 1 };
    }
    free((void *)history.all);
    history.all = kept;
    history.count = count;
    history.times_ms[history.rounds++ % SAMPLES] = history.period_ms;
    history.sampled_ms = now_ms;
    (void)pthread_mutex_unlock(&history.lock);
}

static void take_sample(UNUSED struct job *job)
{
    json_t *readings = read_parts();

    keep_readings(readings);
    json_decref(readings);
    atomic_store(&history.is_sampling, false);
}

struct job *part_history_due(struct admin *a)
{
    uint64_t     period_ms = clock_unix_ms() / SAMPLE_MS * SAMPLE_MS;
    struct conf *conf;
    bool         has_parts;

    if (period_ms == history.period_ms || atomic_load(&history.is_sampling))
        return NULL;
    conf = broker_conf(admin_broker(a));
    has_parts = conf->rule_engine.rules_count > 0 || conf->actions || conf->devices || conf->federation.links_count > 0;
    conf_unref(conf);
    if (!has_parts)
        return NULL;
    history.period_ms = period_ms;
    history.admin = a;
    history.job.run = take_sample;
    atomic_store(&history.is_sampling, true);
    return &history.job;
}

void part_history_stop(void)
{
    (void)pthread_mutex_lock(&history.lock);
    while (history.count > 0)
        free_series(history.all[--history.count]);
    free((void *)history.all);
    history.all = NULL;
    (void)pthread_mutex_unlock(&history.lock);
}

static bool is_series_of(const struct series *s, struct view kind, struct view name)
{
    struct view key = view_of(s->key);

    return view_starts_with(key, kind) && key.len > kind.len && key.p[kind.len] == '/' &&
           view_eq(view_skip(key, kind.len + 1), name);
}

json_t *part_history_samples(struct view kind, struct view name)
{
    json_t *samples = json_array();

    (void)pthread_mutex_lock(&history.lock);
    for (size_t i = 0; i < history.count; i++) {
        const struct series *s = history.all[i];

        if (!is_series_of(s, kind, name))
            continue;
        for (uint64_t r = max_u64(s->first_round, history.rounds - min_u64(history.rounds, SAMPLES));
             r < history.rounds; r++)
            (void)json_array_append_new(samples, json_pack("{s:I, s:I, s:I}", "time_stamp",
                                                           (json_int_t)history.times_ms[r % SAMPLES], "per_minute",
                                                           (json_int_t)s->ring[r % SAMPLES].per_minute, "backlog",
                                                           (json_int_t)s->ring[r % SAMPLES].backlog));
    }
    (void)pthread_mutex_unlock(&history.lock);
    return samples;
}
