/* broker_reload.c - see broker_reload.h. */
#include "broker/core/broker_reload.h"

#include <pthread.h>

#include "auth/auth.h"
#include "broker/core/broker.h"
#include "broker/core/broker_listeners.h"
#include "broker/core/hook.h"
#include "broker/core/limits/limiter.h"
#include "broker/core/node/pending_restart.h"
#include "broker/core/worker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/log.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "conf/settings/features/proxy_setting.h"
#include "conf/settings/walk.h"

static void log_key(const char *key, const char *before, const char *after, enum conf_applies applies)
{
    static const char *const when[] = {
        [AT_ONCE] = "now",
        [AT_CONNECT] = "for new connections",
        [AT_LISTENER_RESTART] = "when the listener is restarted",
        [AT_RESTART] = "after a restart of the node",
    };

    if (applies == AT_RESTART)
        log_warn(NULL, "setting_needs_restart key=%s before=\"%s\" after=\"%s\"", key, before ? before : "",
                 after ? after : "");
    else
        log_info(NULL, "setting_changed key=%s before=\"%s\" after=\"%s\" applies=\"%s\"", key, before ? before : "",
                 after ? after : "", when[applies]);
}

/* Names what differs inside a free-form setting such as `connectors`, without values. */
static void log_inner_keys(const char *key, const struct conf_value *before, const struct conf_value *after,
                           enum conf_applies applies)
{
    char inner[512];

    if (!before || !after || before->type != CONF_V_OBJECT || after->type != CONF_V_OBJECT) {
        if (!conf_value_is_same(before, after))
            log_key(key, before ? "..." : NULL, after ? "..." : NULL, applies);
        return;
    }
    for (uint32_t i = 0; i < before->count + after->count; i++) {
        bool        is_old = i < before->count;
        const char *key_name = is_old ? before->keys[i] : after->keys[i - before->count];
        const struct conf_value *old = is_old ? before->items[i] : conf_value_get(before, view_of(key_name));
        const struct conf_value *new = is_old || !old ? conf_value_get(after, view_of(key_name)) : old;

        if (old == new)    /* the snapshots share it, or it was handled among the old keys */
            continue;
        (void)snprintf(inner, sizeof(inner), "%.300s.%.200s", key, key_name);
        log_inner_keys(inner, old, new, applies);
    }
}

struct snapshots {
    const struct conf *before, *after;
};

static void log_change(void *arg, const char *key, const char *before, const char *after, enum conf_applies applies)
{
    const struct snapshots  *s = arg;
    const struct conf_value *old = conf_value_at(s->before->_tree, key), *new = conf_value_at(s->after->_tree, key);
    bool                     is_object = (before && *before == '{') || (after && *after == '{');

    if (is_object && !conf_value_is_same(old, new))
        log_inner_keys(key, old, new, applies);
    else
        log_key(key, before, after, applies);
}

/* Of broker.conf; main, who alone changes it, reads without. */
static pthread_mutex_t conf_lock = PTHREAD_MUTEX_INITIALIZER;

/* On each worker: the snapshot it reads from now on. */
static void take_conf(struct worker *w, void *arg)
{
    conf_unref(w->conf);
    w->conf = arg;
}

static bool is_routine_reload;

void broker_reload_set_routine(bool is_routine)
{
    is_routine_reload = is_routine;
}

void broker_put_in_force(struct broker *b, struct conf *conf)
{
    struct conf *old = b->conf;
    size_t changes = conf_diff_brief(old, conf, log_change, &(struct snapshots){ old, conf });

    (void)pthread_mutex_lock(&conf_lock);
    b->conf = conf;
    (void)pthread_mutex_unlock(&conf_lock);
    for (unsigned i = 0; i < b->worker_count; i++)
        worker_call(b->workers[i], take_conf, conf_ref(conf));
    proxy_set_for_node(conf);
    if (!conf_is_same_load(old, conf))    /* rules and actions apply at once */
        pending_restart_update(conf);
    zone_limits_change(b->zone_limits, conf);
    hook_conf_changing(b);
    auth_reload(old, conf);
    (void)authorization_reload(conf);
    broker_listeners_reload(b, old, conf);
    durable_store_reload(b->state->disk, &conf->durable);
    hook_conf_changed(b, old, conf);
    conf_unref(old);
    log_at(is_routine_reload ? LOG_INFO : LOG_WARN, NULL, "reloaded changes=%zu", changes);
}

#define RELOAD_ALARM "reload_failed"

/* With the first error, which is the one to correct. */
static void raise_reload_alarm(const struct conf_report *report, enum status st)
{
    const struct conf_issue *error = NULL;
    char                     message[1000];

    for (size_t i = report->count; i-- > 0;)
        error = report->items[i].severity == CONF_ERROR ? &report->items[i] : error;
    if (error)
        (void)snprintf(message, sizeof(message), "%s:%u %s%s%s", error->file, error->line, error->key,
                       *error->key ? ": " : "", error->message);
    else
        (void)snprintf(message, sizeof(message), "the configuration cannot be read: %s", status_text(st));
    alarm_update(RELOAD_ALARM, NULL, message);
}

enum status broker_reload(struct broker *b, reload_check_fn *check)
{
    struct conf_report report;
    struct conf       *conf = NULL;
    enum status        st;

    conf_report_init(&report);
    st = conf_load(&b->source, &conf, &report);
    if (st == ST_OK && check)
        check(b, conf, &report);
    if (st == ST_OK && report.errors > 0) {
        conf_unref(conf);
        st = ST_INVALID;
    }
    for (size_t i = 0; i < report.count; i++) {
        const struct conf_issue *it = &report.items[i];

        log_at(it->severity == CONF_ERROR     ? LOG_ERROR
               : it->severity == CONF_WARNING ? LOG_WARN
                                              : LOG_INFO,
               NULL, "configuration file=%s line=%u key=%s %s", it->file, it->line, it->key, it->message);
    }
    if (st == ST_OK)
        (void)alarm_deactivate(RELOAD_ALARM);
    else
        raise_reload_alarm(&report, st);
    conf_report_fini(&report);
    if (st != ST_OK) {
        log_error(NULL, "reload_failed reason=\"%s\" in_force=\"the configuration of before\"", status_text(st));
        return st;
    }
    broker_put_in_force(b, conf);
    return ST_OK;
}

struct conf *broker_conf(struct broker *b)
{
    struct conf *conf;

    if (this_worker)
        return conf_ref(this_worker->conf);
    (void)pthread_mutex_lock(&conf_lock);    /* a reload may let go of it between our look and our reference */
    conf = conf_ref(b->conf);
    (void)pthread_mutex_unlock(&conf_lock);
    return conf;
}
