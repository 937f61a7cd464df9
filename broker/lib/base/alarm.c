/* alarm.c - the alarms of this process: active ones by name, and the history. */
#include "broker/lib/base/alarm.h"

#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/table.h"
#include "broker/lib/base/text/unicode.h"

struct entry {
    struct table_item item;       /* in active.by_name */
    struct node       link;       /* in active.list or history.list, the newest first */
    unsigned          refs;       /* under the lock: the list's, and one for a listener at work */
    struct alarm      alarm;
};

static struct {
    pthread_mutex_t lock;
    struct table    by_name;      /* the active ones */
    struct list     active;
    struct list     history;
    size_t          history_count;
    size_t          history_max;
    uint64_t        history_us;
    unsigned        version;
} all = {
    .lock = PTHREAD_MUTEX_INITIALIZER,
    .active = LIST_INIT(all.active),
    .history = LIST_INIT(all.history),
    .history_max = 1000,
    .history_us = 24 * 3600 * 1000000ull,
};

static _Atomic(alarm_listener_fn *) listener;

void alarm_set_listener(alarm_listener_fn *fn)
{
    atomic_store(&listener, fn);
}

/* ---- entries; all with the lock held ---- */

/* A text that was cut inside a character, or that quotes a file, would keep the alarm out of every JSON document. */
static char *copy_as_utf8(const char *text)
{
    char *copy = mem_strdup(text);

    unicode_repair(copy);
    return copy;
}

/* Takes over details. */
static struct entry *entry_new(const char *name, const char *message, json_t *details)
{
    struct entry *e = mem_zalloc(sizeof(*e));

    node_init(&e->link);
    e->refs = 1;
    e->alarm = (struct alarm){ .name = copy_as_utf8(name),
                               .message = copy_as_utf8(message),
                               .details = details ? details : json_object() };
    return e;
}

static void entry_unref(struct entry *e)
{
    if (--e->refs > 0)
        return;
    free((char *)e->alarm.name);
    free((char *)e->alarm.message);
    json_decref((json_t *)e->alarm.details);
    free(e);
}

static bool has_name(const struct table_item *item, const void *name)
{
    return strcmp(CONTAINER_OF(item, struct entry, item)->alarm.name, name) == 0;
}

static struct entry *find(const char *name)
{
    char              *repaired = unicode_is_valid(view_of(name)) ? NULL : copy_as_utf8(name);
    const char        *key = repaired ? repaired : name;
    struct table_item *item = table_find(&all.by_name, hash_view(view_of(key)), has_name, key);

    free(repaired);
    return item ? CONTAINER_OF(item, struct entry, item) : NULL;
}

static void trim_history(void)
{
    uint64_t now_us = clock_unix_us();

    while (all.history_count > 0) {
        struct entry *oldest = NODE_OWNER(all.history.head.prev, struct entry, link);

        if (all.history_count <= all.history_max &&
            now_us - min_u64(now_us, oldest->alarm.deactivated_us) <= all.history_us)
            return;
        list_remove(&oldest->link);
        entry_unref(oldest);
        all.history_count--;
        all.version++;
    }
}

static void into_active(struct entry *e)
{
    table_add(&all.by_name, &e->item, hash_view(view_of(e->alarm.name)));
    list_push_front(&all.active, &e->link);
    all.version++;
    metric_inc(METRIC_ALARMS_COUNT);
}

static void into_history(struct entry *e)
{
    list_push_front(&all.history, &e->link);
    all.history_count++;
    all.version++;
    trim_history();
}

/* ---- changes ---- */

/* Without the lock; gives back the reference taken for it. */
static void tell(struct entry *e)
{
    alarm_listener_fn *fn = atomic_load(&listener);

    if (fn)
        fn(&e->alarm);
    (void)pthread_mutex_lock(&all.lock);
    entry_unref(e);
    (void)pthread_mutex_unlock(&all.lock);
}

bool alarm_activate(const char *name, json_t *details, const char *fmt, ...)
{
    struct entry *e = NULL;
    char          message[512];
    va_list       args;

    va_start(args, fmt);
    (void)vsnprintf(message, sizeof(message), fmt, args);
    va_end(args);
    (void)pthread_mutex_lock(&all.lock);
    if (all.by_name.count >= ALARMS_ACTIVE_MAX) {
        metric_inc(METRIC_ALARMS_LEFT_OUT);
    } else if (!find(name)) {
        e = entry_new(name, message, details);
        details = NULL;
        e->alarm.activated_us = clock_unix_us();
        e->refs++;
        into_active(e);
    }
    (void)pthread_mutex_unlock(&all.lock);
    json_decref(details);
    if (e)
        tell(e);
    return e != NULL;
}

/* A listener may still be reading the old entry. */
void alarm_update(const char *name, json_t *details, const char *message)
{
    struct entry *old;

    (void)pthread_mutex_lock(&all.lock);
    old = all.by_name.count > 0 ? find(name) : NULL;
    if (old) {
        struct entry *e = entry_new(name, message, details);

        e->alarm.activated_us = old->alarm.activated_us;
        table_remove(&all.by_name, &old->item);
        table_add(&all.by_name, &e->item, hash_view(view_of(e->alarm.name)));
        node_insert_before(&e->link, &old->link);
        list_remove(&old->link);
        entry_unref(old);
    }
    (void)pthread_mutex_unlock(&all.lock);
    if (!old)
        (void)alarm_activate(name, details, "%s", message);
}

/* Who looks at an alarm that has just begun must not see it end: the end is an entry of its own. */
static struct entry *end_of(const struct entry *e)
{
    struct entry *end = entry_new(e->alarm.name, e->alarm.message, json_incref((json_t *)e->alarm.details));

    end->alarm.activated_us = e->alarm.activated_us;
    end->alarm.deactivated_us = clock_unix_us();
    return end;
}

bool alarm_deactivate(const char *name)
{
    struct entry *e;
    struct entry *end = NULL;

    (void)pthread_mutex_lock(&all.lock);
    e = all.by_name.count > 0 ? find(name) : NULL;
    if (e) {
        end = end_of(e);
        end->refs++;
        table_remove(&all.by_name, &e->item);
        list_remove(&e->link);
        entry_unref(e);
        into_history(end);
        metric_dec(METRIC_ALARMS_COUNT);
    }
    (void)pthread_mutex_unlock(&all.lock);
    if (end)
        tell(end);
    return end != NULL;
}

void alarms_remember(const struct alarm *a)
{
    struct entry *e;

    (void)pthread_mutex_lock(&all.lock);
    e = entry_new(a->name, a->message, json_incref((json_t *)a->details));
    e->alarm.activated_us = a->activated_us;
    e->alarm.deactivated_us = a->deactivated_us;
    if (a->deactivated_us == 0 && !find(a->name))
        into_active(e);
    else
        into_history(e);
    (void)pthread_mutex_unlock(&all.lock);
}

/* ---- looking ---- */

void alarms_each(bool active, void (*fn)(const struct alarm *a, void *arg), void *arg)
{
    (void)pthread_mutex_lock(&all.lock);
    trim_history();
    LIST_FOREACH(n, active ? &all.active : &all.history)
        fn(&NODE_OWNER(n, struct entry, link)->alarm, arg);
    (void)pthread_mutex_unlock(&all.lock);
}

size_t alarms_count(bool active)
{
    size_t count;

    (void)pthread_mutex_lock(&all.lock);
    count = active ? all.by_name.count : all.history_count;
    (void)pthread_mutex_unlock(&all.lock);
    return count;
}

unsigned alarms_version(void)
{
    unsigned version;

    (void)pthread_mutex_lock(&all.lock);
    version = all.version;
    (void)pthread_mutex_unlock(&all.lock);
    return version;
}

/* ---- forgetting ---- */

void alarms_limit(size_t history_max, uint64_t history_us)
{
    (void)pthread_mutex_lock(&all.lock);
    all.history_max = history_max;
    all.history_us = history_us;
    trim_history();
    (void)pthread_mutex_unlock(&all.lock);
}

static void drain(struct list *l)
{
    struct node *n;

    while ((n = list_pop_front(l)) != NULL)
        entry_unref(NODE_OWNER(n, struct entry, link));
    all.version++;
}

void alarms_forget(void)
{
    (void)pthread_mutex_lock(&all.lock);
    drain(&all.history);
    all.history_count = 0;
    (void)pthread_mutex_unlock(&all.lock);
}

static void leave_table(struct table_item *item)
{
    (void)item;
}

void alarms_fini(void)
{
    alarm_set_listener(NULL);
    alarms_forget();
    (void)pthread_mutex_lock(&all.lock);
    metric_add(METRIC_ALARMS_COUNT, -(long long)all.by_name.count);
    table_drain(&all.by_name, leave_table);
    drain(&all.active);
    (void)pthread_mutex_unlock(&all.lock);
}
