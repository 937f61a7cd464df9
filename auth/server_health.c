/* server_health.c - see server_health.h. */
#include "auth/server_health.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"

enum { FAILURES_MAX = 3, PROBE_IDLE_MS = 15000, PROBE_DOWN_MS = 2000, ALARM_NAME_MAX = 400 };

static pthread_mutex_t       lock = PTHREAD_MUTEX_INITIALIZER;
static struct server_health *all_servers GUARDED_BY(lock);

static void set_alarm(const struct server_health *h, const char *error)
{
    char name[ALARM_NAME_MAX];

    (void)snprintf(name, sizeof(name), "backend/%s", h->name);
    if (error)
        (void)alarm_activate(name, json_pack("{s:s}", "resource_id", h->name), "resource down: %s", error);
    else
        (void)alarm_deactivate(name);
}

static void schedule_probe(struct server_health *h)
{
    atomic_store(&h->probe_ms,
                 clock_monotonic_ms() + (atomic_load(&h->is_unreachable) ? PROBE_DOWN_MS : PROBE_IDLE_MS));
}

static void update(struct server_health *h, const char *error)
{
    bool is_down = atomic_load(&h->is_unreachable) || atomic_load(&h->failures) >= FAILURES_MAX;

    schedule_probe(h);
    if ((is_down && !error) || atomic_exchange(&h->is_down, is_down) == is_down)
        return;
    if (is_down)
        log_error(NULL, "backend_down backend=\"%s\" reason=\"%s\"", h->name, error);
    else
        log_warn(NULL, "backend_up backend=\"%s\"", h->name);
    set_alarm(h, is_down ? error : NULL);
}

void server_health_init(struct server_health *h, const char *name)
{
    h->name = mem_strdup(name);
    schedule_probe(h);
    (void)pthread_mutex_lock(&lock);
    h->next = all_servers;
    all_servers = h;
    (void)pthread_mutex_unlock(&lock);
}

void server_health_fini(struct server_health *h)
{
    unsigned alarm = atomic_load(&h->inherited);
    bool     has_successor = false;

    if (server_health_is_down(h))
        alarm = atomic_load(&h->is_unreachable) ? INHERITED_UNTIL_CONNECTED : INHERITED_UNTIL_ANSWERED;
    (void)pthread_mutex_lock(&lock);
    if (all_servers == h)
        all_servers = h->next;
    for (struct server_health *other = all_servers; other; other = other->next) {
        if (other->next == h)
            other->next = h->next;
        if (alarm != INHERITED_NONE && strcmp(other->name, h->name) == 0) {
            atomic_store(&other->inherited, alarm);
            atomic_store(&other->probe_ms, 0);
            has_successor = true;
        }
    }
    (void)pthread_mutex_unlock(&lock);
    if (alarm != INHERITED_NONE && !has_successor)
        set_alarm(h, NULL);
    free(h->name);
}

static void end_inherited_alarm(struct server_health *h)
{
    atomic_store(&h->inherited, INHERITED_NONE);
    if (!server_health_is_down(h))
        set_alarm(h, NULL);
}

void server_health_succeeded(struct server_health *h)
{
    if (atomic_load(&h->inherited) != INHERITED_NONE)
        end_inherited_alarm(h);
    atomic_store(&h->failures, 0);
    atomic_store(&h->is_unreachable, false);
    update(h, NULL);
}

void server_health_failed(struct server_health *h, const char *error)
{
    atomic_fetch_add(&h->failures, 1);
    update(h, error);
}

void server_health_connected(struct server_health *h, const char *error)
{
    if (!error && atomic_load(&h->inherited) == INHERITED_UNTIL_CONNECTED)
        end_inherited_alarm(h);
    atomic_store(&h->is_unreachable, error != NULL);
    update(h, error);
}

bool server_health_tick(struct server_health *h)
{
    /* Another user of the same server shares the alarm, and may have ended it. */
    if (server_health_is_down(h)) {
        set_alarm(h, "the server does not answer");
        if (!server_health_is_down(h))
            set_alarm(h, NULL);
    }
    return clock_monotonic_ms() >= atomic_load(&h->probe_ms) && !atomic_exchange(&h->is_probing, true);
}

void server_health_probe_ended(struct server_health *h)
{
    schedule_probe(h);
    atomic_store(&h->is_probing, false);
}
