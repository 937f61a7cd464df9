/* queue_limit.c - see queue_limit.h. */
#include "broker/core/durable/queue_limit.h"

#include <errno.h>
#include <pthread.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_limits.h"
#include "broker/core/hook.h"
#include "broker/core/node/deletion_guard.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/checks/queue_cap.h"

#define FILE_NAME "queue_limits.json"
#define PENDING_ALARM "queue_limit_pending"

static pthread_mutex_t   file_lock = PTHREAD_MUTEX_INITIALIZER; /* taken first; workers never wait for it */
static pthread_mutex_t   lock = PTHREAD_MUTEX_INITIALIZER;
static json_t *postponed GUARDED_BY(lock); /* { zone: store time }; lives as long as the process */
static atomic_uint       generation;       /* of the cached limits */

/* 0: it is not postponed. */
static uint64_t postponed_since_ms(const struct conf_zone *zone)
{
    uint64_t since_ms;

    (void)pthread_mutex_lock(&lock);
    since_ms = (uint64_t)json_integer_value(json_object_get(postponed, zone->name));
    (void)pthread_mutex_unlock(&lock);
    return since_ms;
}

static void set_postponed(const struct broker *b, const struct conf_zone *zone, uint64_t since_ms)
{
    struct file_path path = file_join(b->data_dir, FILE_NAME);
    json_t          *copy;

    (void)pthread_mutex_lock(&file_lock);
    (void)pthread_mutex_lock(&lock);
    if (!postponed)
        postponed = json_object();
    (void)json_object_set_new(postponed, zone->name, json_integer((json_int_t)since_ms));
    copy = json_deep_copy(postponed);
    (void)pthread_mutex_unlock(&lock);
    if (json_text_save(path.text, copy) != ST_OK)
        log_error(NULL, "queue_limits_not_saved path=%s reason=\"%s\"", path.text, strerror(errno));
    (void)pthread_mutex_unlock(&file_lock);
    json_decref(copy);
}

uint32_t queue_limit_own(const struct conf_zone *zone)
{
    uint32_t implied = conf_implied_queue_cap(zone);

    if (zone->durable_sessions.max_queue_len != CONF_INFINITY_U32)
        return zone->durable_sessions.max_queue_len;
    return implied > 0 && postponed_since_ms(zone) == 0 ? implied : 0;
}

uint32_t queue_limit_enforced(const struct conf_zone *zone)
{
    static _Thread_local struct cached_limit {
        const struct conf_zone *zone;
        unsigned                generation;
        uint32_t                limit;
    } cached;
    unsigned now;

    if (LIKELY(zone->mqtt.max_mqueue_len == CONF_MQUEUE_DEFAULT &&
               zone->durable_sessions.max_queue_len == CONF_INFINITY_U32))
        return 0;
    now = atomic_load_explicit(&generation, memory_order_acquire);
    if (cached.zone != zone || cached.generation != now)
        cached = (struct cached_limit){ zone, now, deletion_limits_are_known() ? durable_max_queue_len(zone) : 0 };
    return cached.limit;
}

/* A change that is undone stays postponed, because a worker may still have its snapshot. */
static void change_zone(const struct broker *b, const struct conf_zone *before, const struct conf_zone *after)
{
    uint32_t cap = conf_implied_queue_cap(after), old_limit = queue_limit_own(before);
    bool     is_lowered = before->mqtt.max_mqueue_len == 0 || cap < before->mqtt.max_mqueue_len;

    if (cap == 0 || !after->durable_sessions.enable)
        return;
    if (!is_lowered && conf_implied_queue_cap(before) == 0 && (old_limit == 0 || cap < old_limit))
        set_postponed(b, after, max_u64(store_clock_ms(), 1));
    else if (is_lowered && cap < CONF_MQUEUE_DEFAULT && postponed_since_ms(after) != 0)
        set_postponed(b, after, 0);
}

void queue_limit_change(const struct broker *b, const struct conf *before, const struct conf *after)
{
    for (size_t i = 0; b->is_serving && i < after->zones_count; i++)
        change_zone(b, conf_zone_find(before, after->zones[i].name), &after->zones[i]);
    atomic_fetch_add_explicit(&generation, 1, memory_order_release);
}

static void follow_grace_period(struct broker *b)
{
    struct conf            *conf = broker_conf(b);
    const struct conf_zone *pending = NULL;

    for (const struct conf_zone *zone = conf->zones; zone < conf->zones + conf->zones_count; zone++) {
        uint64_t since_ms = postponed_since_ms(zone);

        if (since_ms != 0 && deletion_grace_is_over(b, conf, since_ms))
            set_postponed(b, zone, 0);
        else if (since_ms != 0 && conf_implied_queue_cap(zone) > 0)
            pending = zone;
    }
    if (pending)
        (void)alarm_activate(PENDING_ALARM, json_pack("{s:s}", "zone", pending->name),
                             "mqtt.max_mqueue_len will also limit the durable sessions of zone %.200s when "
                             "durable.deletion_grace_period is over",
                             pending->name);
    else
        (void)alarm_deactivate(PENDING_ALARM);
    atomic_fetch_add_explicit(&generation, 1, memory_order_release);
    conf_unref(conf);
}

void queue_limit_start(const struct broker *b)
{
    struct file_path path = file_join(b->data_dir, FILE_NAME);
    json_t          *stored = json_load_file(path.text, 0, NULL);

    (void)pthread_mutex_lock(&lock);
    json_decref(postponed);
    postponed = json_is_object(stored) ? json_incref(stored) : NULL;
    (void)pthread_mutex_unlock(&lock);
    json_decref(stored);
    hook_add_node_tick(follow_grace_period);
}
