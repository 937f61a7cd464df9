/*
 * alarms.c - what becomes of an alarm (broker/lib/base/alarm.h): a log line, a message under $SYS, and a history that
 * outlives the process.
 *
 *   $SYS/brokers/<node>/alarms/activate     {"name":"high_cpu_usage","details":{...},"message":"...","activated":true,...}
 *                             /deactivate   the same, with deactivate_at
 *
 * <data>/alarms.json has active and past ones. Those that were active when the process ended are history to the next,
 * except source_session_lost, and those that broker/loss restores from its journal.
 *
 * Threads    on_alarm: any; published by worker 0. The file: the steward's, and main at start and end.
 */
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/drops/returning_receivers.h"
#include "broker/core/hook.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/feature/feature.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/property.h"
#include "broker/loss/loss_journal.h"
#include "broker/loss/loss_table.h"
#include "broker/loss/message_loss.h"

#define SAVE_S 10u    /* the file is written at most this often */
#define RETRY_S 60u    /* and this long after a failure */

static struct {
    pthread_mutex_t lock;
    struct broker  *broker;
    bool            up;               /* worker 0 takes letters */
    bool            log;              /* alarm.actions */
    bool            publish;
    char           *path;
    unsigned        saved_version;
    unsigned        age_s;            /* of the file */
    bool            was_up;
    bool            has_failed;
    atomic_bool     must_save;        /* an alarm that records a loss has begun or ended */
} alarms = { .lock = PTHREAD_MUTEX_INITIALIZER };

/* Nothing would raise such an alarm again, so only an operator clears it. */
static bool records_loss(const char *name)
{
    return view_starts_with(view_of(name), VIEW("source_session_lost/"));
}

/* ---- under $SYS ---- */

struct news {
    bool activated;
    bool publish;
    char payload[];
};

static void publish_news(struct worker *w, const struct news *n)
{
    struct view   topic = arena_printf(&w->arena, "$SYS/brokers/%s/alarms/%s", w->broker->node_name,
                                     n->activated ? "activate" : "deactivate");
    struct buffer props;

    buffer_init(&props);
    props_put_view(&props, PROP_CONTENT_TYPE, VIEW("application/json"));
    (void)publish_parts(w, &(struct message_parts){ .topic = topic,
                                                    .payload = view_of(n->payload),
                                                    .props = buffer_view(&props),
                                                    .flags = MESSAGE_SYS,
                                                    .now_ms = w->now_ms });
    buffer_fini(&props);
}

static void open_news(struct worker *w, void *arg)
{
    struct news *n = arg;

    hook_alarm_changed(w, n->activated, view_of(n->payload));
    if (n->publish)
        publish_news(w, n);
    free(n);
}

static json_t *document(const struct alarm *a)
{
    return json_pack("{s:s, s:O, s:s, s:I, s:o, s:b}", "name", a->name, "details", a->details, "message", a->message,
                     "activate_at", (json_int_t)a->activated_us, "deactivate_at",
                     a->deactivated_us ? json_integer((json_int_t)a->deactivated_us) : json_string("infinity"),
                     "activated", a->deactivated_us == 0);
}

static void post_news(const struct alarm *a, bool publish)
{
    json_t      *o = document(a);
    char        *text = o ? json_dumps(o, JSON_COMPACT) : NULL;    /* NULL: a name that is no UTF-8 */
    struct news *n;

    json_decref(o);
    if (!text)
        return;
    n = mem_alloc(sizeof(*n) + strlen(text) + 1);
    n->activated = a->deactivated_us == 0;
    n->publish = publish;
    strcpy(n->payload, text);
    free(text);
    (void)pthread_mutex_lock(&alarms.lock);
    if (alarms.up)
        worker_call(alarms.broker->workers[0], open_news, n);
    else
        free(n);
    (void)pthread_mutex_unlock(&alarms.lock);
}

static void on_alarm(const struct alarm *a)
{
    bool log, publish;

    (void)pthread_mutex_lock(&alarms.lock);
    log = alarms.log;
    publish = alarms.publish;
    (void)pthread_mutex_unlock(&alarms.lock);
    if (log)    /* without a limit: alerts are made from these lines, and each tells of one change */
        log_warn(NULL, "%s name=\"%s\" message=\"%s\"",
                 a->deactivated_us ? "alarm_is_deactivated" : "alarm_is_activated", a->name, a->message);
    if (records_loss(a->name))
        atomic_store(&alarms.must_save, true);
    post_news(a, publish);
}

/* ---- the file ---- */

static void add_document(const struct alarm *a, void *list)
{
    (void)json_array_append_new(list, document(a));
}

/* The newest first. */
static void save(void)
{
    json_t  *list = json_array();
    unsigned version = alarms_version();

    alarms_each(true, add_document, list);
    alarms_each(false, add_document, list);
    alarms.has_failed = json_text_save(alarms.path, list) != ST_OK;
    if (alarms.has_failed)
        log_limited(LOG_ERROR, NULL, "alarms_not_saved path=%s reason=\"%s\"", alarms.path, strerror(errno));
    json_decref(list);
    alarms.saved_version = version;
    alarms.age_s = 0;
}

static void load(void)
{
    json_t *list = json_load_file(alarms.path, 0, NULL);    /* NULL: none yet */
    size_t  i = json_array_size(list);

    while (i-- > 0) {
        json_t      *o = json_array_get(list, i);
        json_t      *details = json_object_get(o, "details");
        const char  *name = json_string_value(json_object_get(o, "name"));
        const char  *message = json_string_value(json_object_get(o, "message"));
        struct alarm a = { .name = name, .message = message, .details = details };

        if (!name || !message || !json_is_object(details))
            continue;
        a.activated_us = (uint64_t)json_integer_value(json_object_get(o, "activate_at"));
        a.deactivated_us = (uint64_t)json_integer_value(json_object_get(o, "deactivate_at"));
        if (loss_journal_adopt(&a))
            continue;
        if (a.deactivated_us == 0 && !records_loss(name))
            a.deactivated_us = clock_unix_us();
        alarms_remember(&a);
    }
    json_decref(list);
    alarms.saved_version = alarms_version();
}

static void on_node_tick(struct broker *b)
{
    message_loss_tick(b->state, &b->workers[0]->mailbox);
    alarms.was_up = true;
    alarms.age_s++;
    if (atomic_exchange(&alarms.must_save, false) || (alarms.age_s >= RETRY_S && alarms.has_failed) ||
        (alarms.age_s >= SAVE_S && alarms_version() != alarms.saved_version))
        save();
}

/* ---- life ---- */

static bool has_action(const struct conf_alarm *conf, const char *action)
{
    for (size_t i = 0; i < conf->actions.count; i++) {
        if (strcmp(conf->actions.items[i], action) == 0)
            return true;
    }
    return false;
}

static void configure(const struct conf_alarm *conf)
{
    alarms_limit(conf->size_limit, conf->validity_period * 1000);
    (void)pthread_mutex_lock(&alarms.lock);
    alarms.log = has_action(conf, "log");
    alarms.publish = has_action(conf, "publish");
    (void)pthread_mutex_unlock(&alarms.lock);
}

static void on_conf_changed(struct broker *b, const struct conf *before, const struct conf *after)
{
    (void)b, (void)before;
    configure(&after->alarm);
}

static void on_store_ready(struct broker *b)
{
    loss_table_attach(b->state);
}

static void set_up(const struct worker *w, bool up)
{
    if (w->index != 0)
        return;
    (void)pthread_mutex_lock(&alarms.lock);
    alarms.up = up;
    (void)pthread_mutex_unlock(&alarms.lock);
}

static void on_worker_started(struct worker *w)
{
    set_up(w, true);
}

static void on_worker_stopped(struct worker *w)
{
    set_up(w, false);
}

void alarms_start(struct broker *b)
{
    alarms.broker = b;
    if (asprintf(&alarms.path, "%s/alarms.json", b->data_dir) < 0)
        abort();
    configure(&b->conf->alarm);
    message_loss_start(b->data_dir, b->node_name);
    returning_receivers_start();
    load();
    alarm_set_listener(on_alarm);
    hook_add_store_ready(on_store_ready);
    hook_add_conf_changed(on_conf_changed);
    hook_add_worker_started(on_worker_started);
    hook_add_worker_stopped(on_worker_stopped);
    hook_add_node_tick(on_node_tick);
}

void alarms_stop(struct broker *b)
{
    (void)b;
    message_loss_stop();
    if (alarms.has_failed || atomic_load(&alarms.must_save) ||
        (alarms.was_up && alarms_version() != alarms.saved_version))
        save();
    alarms_fini();
    free(alarms.path);
    alarms.path = NULL;
}
