/*
 * stuck_consumers.c - the alarm consumer_stuck/CLIENTID, for a client whose unacknowledged messages have stopped its deliveries.
 *
 * Each tick looks at a part of the sessions, and watches those that are blocked. The alarm is raised when one of them has stayed
 * blocked for a minute without completing a message. Other connections cost no memory.
 *
 * Threads    each worker has a list of its own.
 */
#include <stdio.h>
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/session/cursor_stragglers.h"
#include "broker/core/durable/stream/queue_group.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/session/session.h"
#include "broker/core/session/session_restore.h"
#include "broker/core/session/session_scan.h"
#include "broker/core/worker.h"
#include "broker/feature/feature.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/mem.h"

enum { STUCK_MS = 60000, SESSIONS_PER_TICK = 2048, WATCHED_MAX = 64 };

struct watched {
    struct node     link;
    struct session *session; /* connected */
    char           *alarm;   /* its name while it is raised; else NULL */
    uint64_t        since_ms;
    uint16_t        oldest_id, next_id; /* of its window at that time */
};

static struct watcher {
    struct list watched;
    unsigned    count;
    uint32_t    place; /* in the session table */
} watchers[TOPIC_WORKERS_MAX];

static bool has_blocked_cursor(const struct session *s)
{
    return s->durable && cursors_await_straggler(s);
}

/* How long the session may stay as it is; UINT64_MAX: it has room. A queue has its own window, and its own time for a job. */
static uint64_t allowed_wait_ms(const struct session *s)
{
    uint64_t queue_room = 0, wait_ms = STUCK_MS;

    if (!session_window_is_open(s) || has_blocked_cursor(s))
        return STUCK_MS;
    for (const struct shared_member *m = s->shared; m; m = m->next) {
        if (!m->group->is_queue)
            continue;
        queue_room = queue_room ? min_u64(queue_room, m->room) : m->room;
        wait_ms = max_u64(wait_ms, queue_group_ack_timeout_ms(s->worker, m->group));
    }
    return queue_room > 0 && s->inflight.count >= queue_room ? wait_ms : UINT64_MAX;
}

/* Unsent messages wait for the log, not for the client. */
static bool is_blocked(const struct session *s)
{
    return s->connection && s->inflight.count > 0 && s->send_quota > 0 && !s->inflight.has_unsent &&
           allowed_wait_ms(s) != UINT64_MAX;
}

/* While one cursor is blocked, the others may still use the window. */
static bool is_still_blocked(const struct watched *one)
{
    const struct session *s = one->session;

    return is_blocked(s) && inflight_oldest_id(&s->inflight) == one->oldest_id &&
           (s->inflight.next == one->next_id || has_blocked_cursor(s));
}

static struct watched *find_watched(const struct watcher *all, const struct session *s)
{
    LIST_FOREACH(n, &all->watched) {
        if (NODE_OWNER(n, struct watched, link)->session == s)
            return NODE_OWNER(n, struct watched, link);
    }
    return NULL;
}

static void begin_watching(struct watcher *all, struct session *s)
{
    struct watched *one = mem_alloc(sizeof(*one));

    *one = (struct watched){ .session = s, .since_ms = s->worker->now_ms, .oldest_id = inflight_oldest_id(&s->inflight), .next_id = s->inflight.next };
    node_init(&one->link);
    list_push_back(&all->watched, &one->link);
    all->count++;
}

static void end_watching(struct watcher *all, struct watched *one)
{
    if (one->alarm)
        (void)alarm_deactivate(one->alarm);
    list_remove(&one->link);
    all->count--;
    free(one->alarm);
    free(one);
}

static void raise_alarm(struct watched *one)
{
    const struct session *s = one->session;

    if (asprintf(&one->alarm, "consumer_stuck/%.*s", VIEW_ARG(session_client_id(s))) < 0)
        abort();
    (void)alarm_activate(one->alarm, json_pack("{s:i, s:i}", "inflight", (int)s->inflight.count, "inflight_max", (int)s->send_quota),
                         "Deliveries to client %.*s have stopped for over a minute; unacknowledged messages: %u",
                         VIEW_ARG(session_client_id(s)), (unsigned)s->inflight.count);
}

static void on_tick(struct worker *w)
{
    struct watcher *all = &watchers[w->index];

    LIST_FOREACH(n, &all->watched) {
        struct watched *one = NODE_OWNER(n, struct watched, link);

        if (!is_still_blocked(one))
            end_watching(all, one);
        else if (!one->alarm && w->now_ms - one->since_ms >= allowed_wait_ms(one->session))
            raise_alarm(one);
    }
    for (unsigned i = 0; i < SESSIONS_PER_TICK && all->count < WATCHED_MAX; i++) {
        struct session *s = session_table_scan(&w->sessions, &all->place);

        if (!s) {
            all->place = 0;
            return;
        }
        if (is_blocked(s) && s->connection->state == CONN_CONNECTED && !connection_restores_session(s->connection) &&
            !find_watched(all, s))
            begin_watching(all, s);
    }
}

static void on_disconnected(struct connection *c, struct session *s, UNUSED const char *reason)
{
    struct watcher *all = &watchers[c->worker->index];
    struct watched *one = find_watched(all, s);

    if (one)
        end_watching(all, one);
}

void stuck_consumers_start(UNUSED struct broker *b)
{
    for (size_t i = 0; i < ARRAY_LEN(watchers); i++)
        list_init(&watchers[i].watched);
    hook_add_worker_tick(on_tick);
    hook_add_client_disconnected(on_disconnected);
}

void stuck_consumers_stop(UNUSED struct broker *b) {}
