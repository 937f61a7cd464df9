/* start_faults.c - see start_faults.h. */
#include "broker/admin/settings/start_faults.h"

#include <errno.h>
#include <stdio.h>

#include "broker/admin/admin.h"
#include "broker/admin/settings/changed_keys.h"
#include "broker/admin/settings/listener_check.h"
#include "broker/core/node/pending_restart.h"
#include "broker/core/transport/listener_probe.h"
#include "broker/feature/banned.h"
#include "broker/lib/base/log_divert.h"
#include "broker/store/durable_store.h"

/* ---- steps that log why they fail ---- */

struct cause {
    char text[600];
};

static struct cause last_error;

static void keep_error(const struct log_line *line)
{
    if (line->level == LOG_ERROR)
        (void)snprintf(last_error.text, sizeof(last_error.text), "%.*s", VIEW_ARG(line->message));
}

/* Empty: the step succeeds. */
static struct cause why_step_fails(bool (*step)(const struct conf *conf), const struct conf *conf)
{
    bool succeeds;

    last_error = (struct cause){ "see `mainspring check`" };
    log_divert(keep_error);
    succeeds = step(conf);
    log_divert(nullptr);
    return succeeds ? (struct cause){} : last_error;
}

/* Of a log line. One without a reason is its own. */
static struct view reason_in(const char *line)
{
    const char *field = strstr(line, "reason=\""), *reason = field ? field + strlen("reason=\"") : line;

    return (struct view){ reason, field ? strcspn(reason, "\"") : strlen(line) };
}

static void try_step(const struct start_trial *t, const char *key, bool (*step)(const struct conf *conf))
{
    struct cause cause;
    char         why[sizeof(cause.text) + 40];

    if (!changed_keys_touch(t->changed, key))
        return;
    cause = why_step_fails(step, t->candidate);
    if (!cause.text[0] || strcmp(cause.text, why_step_fails(step, t->running).text) == 0)
        return;
    (void)snprintf(why, sizeof(why), "the node would not start again: %.*s", VIEW_ARG(reason_in(cause.text)));
    t->error(t->arg, key, why);
}

/* ---- addresses ---- */

/* The addresses of a node are numbered: first those that only a start binds, then those of the MQTT listeners. */
constexpr size_t BOUND_AT_START = 4;

struct address {
    char                    key[340];
    const struct conf_addr *bind; /* nullptr: nothing listens */
};

static struct address address_at(const struct conf *conf, size_t i)
{
    const struct conf_dashboard_listeners *d = &conf->dashboard.listeners;
    const struct {
        const char             *key;
        bool                    enable;
        const struct conf_addr *bind;
    } apis[BOUND_AT_START] = {
        { "dashboard.listeners.http", d->http.enable, &d->http.bind },
        { "dashboard.listeners.https", d->https.enable, &d->https.bind },
        { "dashboard.listeners.probes", true, &d->probes.bind },
        { "edge.rest", conf->edge.rest.enable, &conf->edge.rest.bind },
    };
    const struct conf_listener *l = i < BOUND_AT_START ? nullptr : &conf->listeners[i - BOUND_AT_START];
    struct address              a = {};

    if (l)
        conf_listener_key(l, a.key, sizeof(a.key));
    else
        (void)snprintf(a.key, sizeof(a.key), "%s", apis[i].key);
    if (l ? l->enable : admin_listener_is_on(apis[i].enable, apis[i].bind))
        a.bind = l ? &l->bind : apis[i].bind;
    return a;
}

static size_t address_count(const struct conf *conf)
{
    return BOUND_AT_START + conf->listeners_count;
}

static bool covers_host(const struct conf_addr *a, const struct conf_addr *b)
{
    return !a->host[0] || strcmp(a->host, b->host) == 0 ||
           strcmp(a->host, strchr(b->host, ':') ? "::" : "0.0.0.0") == 0;
}

static bool overlap(const struct conf_addr *a, const struct conf_addr *b)
{
    return a && b && a->port != 0 && a->port == b->port && (covers_host(a, b) || covers_host(b, a));
}

static bool is_new_address(const struct start_trial *t, const struct address *a)
{
    for (size_t i = 0; i < address_count(t->running); i++) {
        struct address old = address_at(t->running, i);

        if (strcmp(old.key, a->key) == 0)
            return !old.bind || old.bind->port != a->bind->port || strcmp(old.bind->host, a->bind->host) != 0;
    }
    return true;
}

/* This process gives such a port up when it ends. */
static bool is_own_port(const struct start_trial *t, const struct conf_addr *bind)
{
    for (size_t i = 0; i < address_count(t->running); i++) {
        if (overlap(address_at(i < BOUND_AT_START ? pending_restart_started_with() : t->running, i).bind, bind))
            return true;
    }
    return false;
}

static void report_address(const struct start_trial *t, const struct address *a, const char *why)
{
    char key[sizeof(a->key) + 8];

    (void)snprintf(key, sizeof(key), "%s.bind", a->key);
    t->error(t->arg, key, why);
}

static void probe_address(const struct start_trial *t, const struct address *a)
{
    const struct conf_listener as_listener = { .bind = *a->bind, .tcp_options = { .reuseaddr = true, .keepalive = (char[]){ "none" } } };
    char                       why[LISTENER_WHY_MAX];
    int                        error = listener_check_address(&as_listener, "the next start", why);

    if (error == 0 && t->held_ports)
        buffer_append(t->held_ports, &(int){ listener_hold_address(&as_listener) }, sizeof(int));
    if (error != 0 && !(error == EADDRINUSE && is_own_port(t, a->bind)))
        report_address(t, a, why);
}

/* The loader compares the MQTT listeners with each other. */
static void check_address_of_api(const struct start_trial *t, size_t i)
{
    struct address a = address_at(t->candidate, i);
    char           why[400];

    if (a.bind && is_new_address(t, &a))
        probe_address(t, &a);
    for (size_t k = i + 1; k < address_count(t->candidate); k++) {
        struct address b = address_at(t->candidate, k);

        if (!overlap(a.bind, b.bind) || !(is_new_address(t, &a) || is_new_address(t, &b)))
            continue;
        (void)snprintf(why, sizeof(why), "port %u is taken by %s already", a.bind->port,
                       is_new_address(t, &b) ? a.key : b.key);
        report_address(t, is_new_address(t, &b) ? &b : &a, why);
    }
}

void start_faults_find_new(const struct start_trial *t)
{
    bool enable_changes = t->running->durable.encryption.enable != t->candidate->durable.encryption.enable;

    try_step(t, enable_changes ? "durable.encryption.enable" : "durable.encryption", durable_store_check_encryption);
    try_step(t, "banned.bootstrap_file", banned_file_check);
    if (!changed_keys_touch(t->changed, "listeners") && !changed_keys_touch(t->changed, "dashboard.listeners") &&
        !changed_keys_touch(t->changed, "edge.rest"))
        return;
    for (size_t i = 0; i < BOUND_AT_START; i++)
        check_address_of_api(t, i);
}
