/*
 * missing_guards.c - a setting that should keep somebody out, and is not supported, fails closed.
 *
 * Each entry of the snapshot's missing_guards has an alarm. One with the scope CONF_GUARD_CLIENTS also refuses every CONNECT.
 */
#include <stdio.h>

#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/feature/feature.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/log.h"

enum { ALARM_NAME_MAX = 600 };

static bool on_arriving(struct connection *c, enum mqtt_reason *reason)
{
    const struct conf_missing_guard *g = conf_missing_guard_find(c->conf, CONF_GUARD_CLIENTS, NULL);
    struct log_context               ctx;

    if (LIKELY(!g))
        return true;
    ctx = connection_log(c);
    log_limited(LOG_WARN, &ctx, "client_refused_by_missing_guard key=%s", g->key);
    *reason = RC_NOT_AUTHORIZED;
    return false;
}

static bool has_guard(const struct conf *conf, const struct conf_missing_guard *g)
{
    for (size_t i = 0; i < conf->missing_guard_count; i++) {
        if (strcmp(conf->missing_guards[i].key, g->key) == 0 && conf->missing_guards[i].scope == g->scope)
            return true;
    }
    return false;
}

static void raise_alarms(const struct conf *conf)
{
    char name[ALARM_NAME_MAX];

    for (size_t i = 0; i < conf->missing_guard_count; i++) {
        const struct conf_missing_guard *g = &conf->missing_guards[i];

        (void)snprintf(name, sizeof(name), "missing_guard/%s", g->key);
        (void)alarm_activate(name, json_pack("{s:s}", "key", g->key), "%s: %s", g->key, g->message);
    }
}

static void on_conf_changed(struct broker *b, const struct conf *before, const struct conf *after)
{
    char name[ALARM_NAME_MAX];

    (void)b;
    for (size_t i = 0; i < before->missing_guard_count; i++) {
        (void)snprintf(name, sizeof(name), "missing_guard/%s", before->missing_guards[i].key);
        if (!has_guard(after, &before->missing_guards[i]))
            (void)alarm_deactivate(name);
    }
    raise_alarms(after);
}

void missing_guards_start(struct broker *b)
{
    raise_alarms(b->conf);
    hook_add_client_arriving(on_arriving);
    hook_add_conf_changed(on_conf_changed);
}

void missing_guards_stop(struct broker *b)
{
    (void)b;
}
