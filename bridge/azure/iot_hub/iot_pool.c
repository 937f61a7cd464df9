/* iot_pool.c - the set of identities and the thread that serves them; see iot_pool.h. Lock order: all.lock, pool->lock. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "bridge/azure/iot_hub/iot_identity.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/os/timed_wait.h"
#include "broker/lib/client/server.h"

enum {
    LOGIN_THREADS = 8,
    SWEEP_MS = 500,        /* resolution of keep-alives, timeouts and renewals */
    DUE_POLL_MS = 10,      /* while an identity waits for a rate limit or a login thread */
    WAIT_STEP_MS = 100,
    READY_MAX = 256,
    RECENT_FAILURE_MS = 60000,
    UNRESOLVED_MS = 25 * 3600 * 1000, /* a device that reports daily keeps its alarm */
};

static struct {
    pthread_mutex_t  lock;
    struct iot_pool *first;
} all = { .lock = PTHREAD_MUTEX_INITIALIZER };

static struct iot_identity *identity_of(struct node *n)
{
    return NODE_OWNER(n, struct iot_identity, in_pool);
}

void iot_wake(const struct iot_pool *pool)
{
    (void)eventfd_write(pool->wake_fd, 1);
}

void iot_make_due(struct iot_identity *i)
{
    if (!node_linked(&i->in_due) && !i->is_retired)
        list_push_back(&i->pool->due, &i->in_due);
}

void iot_wait(struct iot_pool *pool, pthread_cond_t *condition, uint64_t until_ms)
{
    struct timespec at = clock_deadline_at(CLOCK_MONOTONIC, min_u64(until_ms, clock_monotonic_ms() + WAIT_STEP_MS));

    (void)wait_for_condition(condition, &pool->lock, &at);
}

/* ---- the set of identities ---- */

static bool has_name(const struct table_item *item, const void *name)
{
    return strcmp(CONTAINER_OF(item, struct iot_identity, by_name)->name, name) == 0;
}

struct iot_identity *iot_find_identity(const struct iot_pool *pool, const char *name)
{
    struct table_item *item = table_find(&pool->by_name, hash_view(view_of(name)), has_name, name);

    return item ? CONTAINER_OF(item, struct iot_identity, by_name) : NULL;
}

static struct iot_identity *add_identity(struct iot_pool *pool, const char *name)
{
    struct iot_identity *i = iot_identity_new(pool, name);

    table_add(&pool->by_name, &i->by_name, hash_view(view_of(name)));
    return i;
}

static void add_listed(void *arg, const char *name, const struct conf_value *entry, bool is_own)
{
    struct iot_pool     *pool = arg;
    struct iot_identity *i = iot_find_identity(pool, name);

    if (!i) {
        i = add_identity(pool, name);
        i->entry = entry;
        i->is_listed = true;
        list_push_back(&pool->listed, &i->in_pool);
    }
    if (is_own)
        pool->own = i->name;
}

static bool is_busy(const struct iot_identity *i)
{
    return i->state == IOT_CONNECTING || i->is_wanted || iot_outbound_is_waiting(i) || !list_empty(&i->in_flight) ||
           !list_empty(&i->calls) || i->connection.unsettled > 0 ||
           (i->kept_until_ms && clock_monotonic_ms() < i->kept_until_ms);
}

static void retire(struct iot_identity *i)
{
    table_remove(&i->pool->by_name, &i->by_name);
    list_remove(&i->in_due);
    list_remove(&i->in_pool);
    list_push_back(&i->pool->retired, &i->in_pool);
    i->pool->recent_count--;
    i->is_retired = true;
}

static bool evict_least_recently_used(struct iot_pool *pool)
{
    LIST_FOREACH(n, &pool->recent) {
        if (!is_busy(identity_of(n))) {
            retire(identity_of(n));
            return true;
        }
    }
    return false;
}

struct iot_identity *iot_use_identity(struct iot_pool *pool, const char *name, uint64_t now_ms)
{
    struct iot_identity *i = iot_find_identity(pool, name);

    if (!i) {
        if (pool->recent_count >= pool->settings.server->max_identities && !evict_least_recently_used(pool))
            return NULL;
        i = add_identity(pool, name);
        pool->recent_count++;
    }
    i->used_ms = now_ms;
    i->kept_until_ms = 0;
    if (!i->is_listed) {
        list_remove(&i->in_pool);
        list_push_back(&pool->recent, &i->in_pool);
    }
    return i;
}

/* ---- health ---- */

struct census {
    size_t                     connected;
    const struct iot_identity *last_refused, *last_troubled;
    const struct iot_identity *unresolved;
};

static bool is_recent(const struct iot_identity *i, uint64_t failed_ms, uint64_t now_ms)
{
    return failed_ms && now_ms <= max_u64(failed_ms, i->not_before_ms) + RECENT_FAILURE_MS;
}

/* The identity has failed, and has not worked since. */
static bool is_unresolved(const struct iot_identity *i, uint64_t now_ms)
{
    return i->troubled_ms && now_ms <= i->troubled_ms + UNRESOLVED_MS;
}

static struct census take_census(struct iot_pool *pool, uint64_t now_ms)
{
    struct list *const lists[] = { &pool->listed, &pool->recent };
    struct census      c = { 0 };

    for (size_t k = 0; k < ARRAY_LEN(lists); k++) {
        LIST_FOREACH(n, lists[k]) {
            const struct iot_identity *i = identity_of(n);

            c.connected += iot_is_connected(i);
            if (is_unresolved(i, now_ms))
                c.unresolved = i;
            if (is_recent(i, i->refused_ms, now_ms) && (!c.last_refused || i->refused_ms > c.last_refused->refused_ms))
                c.last_refused = i;
            if (is_recent(i, i->troubled_ms, now_ms) &&
                (!c.last_troubled || i->troubled_ms > c.last_troubled->troubled_ms))
                c.last_troubled = i;
        }
    }
    return c;
}

struct identity_alarm {
    char name[300];
    bool is_active;
};

static void note_active(const struct alarm *a, void *arg)
{
    struct identity_alarm *own = arg;

    own->is_active |= strcmp(a->name, own->name) == 0;
}

/* While other identities work, the status of actions and sources is `connected`, and only this alarm tells of the rest.
 * An older failure keeps the alarm but does not raise it, so that an operator can clear it for a removed device. */
static void set_alarm(struct iot_pool *pool, struct census c)
{
    const struct iot_identity *failed = c.last_troubled;
    struct identity_alarm      own = { .is_active = false };
    char                       message[sizeof(failed->failure.why) + 32];

    if (!failed && !pool->has_alarm)
        return;
    (void)snprintf(own.name, sizeof(own.name), "iot_hub_identity_failed/%.256s", pool->origin.connector);
    alarms_each(true, note_active, &own);
    if (!failed && own.is_active)
        failed = c.unresolved;
    pool->has_alarm = failed != NULL;
    if (!failed) {
        (void)alarm_deactivate(own.name);
        return;
    }
    (void)snprintf(message, sizeof(message), "an identity cannot %s: %s", failed->refused_ms ? "log in" : "send",
                   failed->failure.why);
    alarm_update(own.name, json_pack("{s:s}", "identity", failed->name), message);
}

bool iot_pool_check(struct iot_pool *pool, bool counts_logins, char *error, size_t error_size)
{
    struct census c;

    (void)pthread_mutex_lock(&pool->lock);
    c = take_census(pool, clock_monotonic_ms());
    if (c.last_refused)
        (void)snprintf(error, error_size, "%s", c.last_refused->failure.why);
    (void)pthread_mutex_unlock(&pool->lock);
    if (c.connected > 0)
        return true;
    return !(counts_logins && c.last_refused) && iot_is_reachable(&pool->settings, error, error_size);
}

size_t iot_pool_count_connected(struct iot_pool *pool, char *failure, size_t failure_size)
{
    struct census c;

    (void)pthread_mutex_lock(&pool->lock);
    c = take_census(pool, clock_monotonic_ms());
    if (c.last_troubled)
        (void)snprintf(failure, failure_size, "%s", c.last_troubled->failure.why);
    (void)pthread_mutex_unlock(&pool->lock);
    return c.connected;
}

/* ---- the pool thread ---- */

static void mark_readable(struct iot_identity *i)
{
    i->connection.readable = true;
    iot_make_due(i);
}

static void sweep(struct iot_pool *pool, uint64_t now_ms)
{
    LIST_FOREACH(n, &pool->listed)
        mark_readable(identity_of(n));
    LIST_FOREACH(n, &pool->recent) {
        struct iot_identity *i = identity_of(n);
        bool is_idle = now_ms > i->used_ms && now_ms - i->used_ms > pool->settings.server->idle_timeout;
        bool keeps_alarm = !iot_is_connected(i) && is_unresolved(i, now_ms);

        if (is_idle && !keeps_alarm && !is_busy(i))
            retire(i);
        else
            mark_readable(i);
    }
    set_alarm(pool, take_census(pool, now_ms));
    iot_budget_watch(&pool->budget);
}

static void free_identities(struct list *identities)
{
    LIST_FOREACH(n, identities)
        iot_identity_free(identity_of(n));
}

static void attend_due(struct iot_pool *pool)
{
    struct list due;

    list_init(&due);
    list_splice_back(&due, &pool->due);
    while (!list_empty(&due))
        iot_identity_attend(NODE_OWNER(list_pop_front(&due), struct iot_identity, in_due), clock_monotonic_ms());
}

static void *serve(void *arg)
{
    struct iot_pool   *pool = arg;
    struct epoll_event ready[READY_MAX];
    uint64_t           sweep_ms = 0;
    int                timeout_ms = 0;

    server_wait_unless(&pool->stopping);
    while (!atomic_load(&pool->stopping)) {
        int       count = epoll_wait(pool->epoll_fd, ready, READY_MAX, timeout_ms);
        eventfd_t ignored;
        uint64_t  now_ms;

        (void)pthread_mutex_lock(&pool->lock);
        now_ms = clock_monotonic_ms();
        for (int k = 0; k < count; k++) {
            if (ready[k].data.ptr)
                mark_readable(ready[k].data.ptr);
            else
                (void)eventfd_read(pool->wake_fd, &ignored);
        }
        if (now_ms >= sweep_ms) {
            sweep(pool, now_ms);
            sweep_ms = now_ms + SWEEP_MS;
        }
        free_identities(&pool->retired);
        attend_due(pool);
        timeout_ms = list_empty(&pool->due) ? (int)(sweep_ms - now_ms) : DUE_POLL_MS;
        (void)pthread_mutex_unlock(&pool->lock);
    }
    return NULL;
}

/* ---- life ---- */

static void forget_item(struct table_item *item)
{
    (void)item;
}

static void pool_free(struct iot_pool *pool)
{
    atomic_store(&pool->stopping, true);
    if (pool->thread) {
        iot_wake(pool);
        (void)pthread_join(pool->thread, NULL);
    }
    thread_pool_free(pool->logins);
    set_alarm(pool, (struct census){ 0 });
    iot_budget_fini(&pool->budget);
    table_drain(&pool->by_name, forget_item);
    free_identities(&pool->listed);
    free_identities(&pool->recent);
    free_identities(&pool->retired);
    if (pool->epoll_fd >= 0)
        (void)close(pool->epoll_fd);
    if (pool->wake_fd >= 0)
        (void)close(pool->wake_fd);
    (void)pthread_cond_destroy(&pool->batch_done);
    (void)pthread_cond_destroy(&pool->source_news);
    (void)pthread_mutex_destroy(&pool->lock);
    buffer_fini(&pool->out);
    buffer_fini(&pool->topic);
    iot_settings_fini(&pool->settings);
    conf_unref(pool->origin.conf);
    free((char *)(uintptr_t)pool->origin.connector);
    free((char *)(uintptr_t)pool->origin.node);
    free(pool->key);
    free(pool);
}

static struct iot_pool *pool_new(const struct iot_origin *origin, struct view key)
{
    struct iot_pool   *pool = mem_zalloc(sizeof(*pool));

    pool->key = mem_strndup(key);
    pool->origin = (struct iot_origin){ conf_ref(origin->conf), origin->entry, mem_strdup(origin->connector),
                                        mem_strdup(origin->node) };
    pool->epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    pool->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    (void)pthread_mutex_init(&pool->lock, NULL);
    (void)pthread_cond_init(&pool->batch_done, NULL);
    (void)pthread_cond_init(&pool->source_news, NULL);
    list_init(&pool->listed);
    list_init(&pool->recent);
    list_init(&pool->retired);
    list_init(&pool->due);
    list_init(&pool->events);
    return pool;
}

static bool pool_start(struct iot_pool *pool, struct buffer *why)
{
    struct iot_settings *s = &pool->settings;

    if (!iot_settings_read(s, &pool->origin, why) || !iot_settings_list(s, add_listed, pool, why))
        return false;
    iot_budget_init(&pool->budget, s);
    for (size_t k = 0; k < IOT_RATES; k++)
        pool->buckets[k].per_second = s->rates[k];
    pool->login_threads = iot_settings_cover_any_identity(s)
                              ? LOGIN_THREADS
                              : (unsigned)min_size(max_size(pool->by_name.count, 1), LOGIN_THREADS);
    if (epoll_ctl(pool->epoll_fd, EPOLL_CTL_ADD, pool->wake_fd, &(struct epoll_event){ .events = EPOLLIN }) == 0 &&
        thread_start(&pool->thread, "iot-hub", serve, pool))
        return true;
    pool->thread = 0;
    buffer_printf(why, "no thread or file descriptor is left");
    return false;
}

/* Users of a connector share a pool only under the same settings. */
struct iot_pool *iot_pool_acquire(const struct connector_place *p, struct buffer *why)
{
    struct iot_origin origin = iot_origin_of(p);
    struct buffer     key = { 0 };
    struct iot_pool  *pool;

    buffer_printf(&key, "%s %s ", origin.node, origin.connector);
    conf_value_print(origin.entry, &key, false);
    (void)pthread_mutex_lock(&all.lock);
    for (pool = all.first; pool && !view_eq_str(buffer_view(&key), pool->key);)
        pool = pool->next;
    if (!pool) {
        pool = pool_new(&origin, buffer_view(&key));
        if (pool_start(pool, why)) {
            pool->next = all.first;
            all.first = pool;
        } else {
            pool_free(pool);
            pool = NULL;
        }
    }
    if (pool)
        pool->refs++;
    (void)pthread_mutex_unlock(&all.lock);
    buffer_fini(&key);
    return pool;
}

void iot_pool_release(struct iot_pool *pool)
{
    struct iot_pool **at = &all.first;
    bool              is_last;

    if (!pool)
        return;
    (void)pthread_mutex_lock(&all.lock);
    is_last = --pool->refs == 0;
    while (is_last && *at != pool)
        at = &(*at)->next;
    if (is_last)
        *at = pool->next;
    (void)pthread_mutex_unlock(&all.lock);
    if (is_last)
        pool_free(pool);
}

const char *iot_pool_own_identity(const struct iot_pool *pool)
{
    return pool->own;
}

struct iot_budget *iot_pool_budget(struct iot_pool *pool)
{
    return &pool->budget;
}
