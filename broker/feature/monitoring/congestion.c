/*
 * congestion.c - conn_congestion: an alarm for each client that does not read what it is sent.
 *
 *   socket full ──► watched ──(still full after a second)──► alarm conn_congestion/<clientid>/<username>
 *                      ▲                                        │ min_alarm_sustain_duration without congestion,
 *                      └────────────────────────────────────────┘ or the client goes
 *
 * Threads    each worker has a list of its own.
 */
#include <stdio.h>
#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/output.h"
#include "broker/core/routing/topic_index.h"
#include "broker/core/worker.h"
#include "broker/feature/feature.h"
#include "broker/lib/base/alarm.h"

#define PATIENCE_MS 1000u    /* every socket is full for a moment */

struct congested {
    struct node        link;
    struct connection *connection;
    char              *alarm;      /* its name while it is raised; else NULL */
    uint64_t           last_ms;    /* when it was last seen congested */
};

static struct list watched[TOPIC_WORKERS_MAX];    /* by worker */

static struct congested *find(const struct connection *c)
{
    LIST_FOREACH(n, &watched[c->worker->index]) {
        struct congested *one = NODE_OWNER(n, struct congested, link);

        if (one->connection == c)
            return one;
    }
    return NULL;
}

static void let_go(struct congested *one)
{
    if (one->alarm)
        (void)alarm_deactivate(one->alarm);
    list_remove(&one->link);
    free(one->alarm);
    free(one);
}

static void on_blocked(struct connection *c)
{
    struct congested *one;

    if (c->state != CONN_CONNECTED || !c->zone->conn_congestion.enable_alarm || find(c))
        return;
    one = mem_zalloc(sizeof(*one));
    one->connection = c;
    one->last_ms = c->worker->now_ms;
    list_push_back(&watched[c->worker->index], &one->link);
}

static void raise_alarm(struct congested *one, uint64_t blocked_ms)
{
    const struct connection  *c = one->connection;
    const struct client_info *ci = c->client;
    uint64_t                  bytes = c->out->bytes + buffer_len(&c->out->rest);
    char                      peer[80];
    json_t                   *details;

    if (asprintf(&one->alarm, "conn_congestion/%.*s/%.*s", VIEW_ARG(ci->client_id),
                 VIEW_ARG(ci->has_username ? client_info_shown_name(ci) : VIEW("unknown_user"))) < 0)
        abort();
    peer[client_info_peer(ci, peer, sizeof(peer) - 1)] = '\0';
    details = json_pack("{s:s, s:I, s:I, s:I}", "peername", peer, "connected_at", (json_int_t)client_info_connected_ms(ci),
                        "queued_bytes", (json_int_t)bytes, "blocked_ms", (json_int_t)blocked_ms);
    (void)alarm_activate(one->alarm, details, "connection congested: %llu bytes wait", (unsigned long long)bytes);
}

static void on_tick(struct worker *w)
{
    LIST_FOREACH(n, &watched[w->index]) {
        struct congested    *one = NODE_OWNER(n, struct congested, link);
        const struct output *out = one->connection->out;
        uint64_t             since_ms = out ? out->blocked_since_ms : 0;

        if (since_ms) {
            one->last_ms = w->now_ms;
            if (!one->alarm && w->now_ms - since_ms >= PATIENCE_MS)
                raise_alarm(one, w->now_ms - since_ms);
        } else if (!one->alarm ||
                   w->now_ms - one->last_ms >= one->connection->zone->conn_congestion.min_alarm_sustain_duration) {
            let_go(one);
        }
    }
}

static void on_disconnected(struct connection *c, struct session *s, const char *reason)
{
    struct congested *one = list_empty(&watched[c->worker->index]) ? NULL : find(c);

    (void)s, (void)reason;
    if (one)
        let_go(one);
}

static void on_worker_started(struct worker *w)
{
    list_init(&watched[w->index]);
}

/* ---- whether anybody wants it ---- */

static bool some_zone_wants_it(const struct conf *conf)
{
    for (size_t i = 0; i < conf->zones_count; i++) {
        if (conf->zones[i].conn_congestion.enable_alarm)
            return true;
    }
    return false;
}

static void on_conf_changed(struct broker *b, const struct conf *before, const struct conf *after)
{
    (void)b;
    if (some_zone_wants_it(before) != some_zone_wants_it(after))
        hook_watch_connection_blocked(some_zone_wants_it(after));
}

void congestion_start(struct broker *b)
{
    hook_add_connection_blocked(on_blocked);
    hook_add_client_disconnected(on_disconnected);
    hook_add_worker_started(on_worker_started);
    hook_add_worker_tick(on_tick);
    hook_add_conf_changed(on_conf_changed);
    if (some_zone_wants_it(b->conf))
        hook_watch_connection_blocked(true);
}

void congestion_stop(struct broker *b)
{
    (void)b;
}
