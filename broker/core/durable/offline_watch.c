/* offline_watch.c - see offline_watch.h. */
#include "broker/core/durable/offline_watch.h"

#include <stdlib.h>

#include "broker/core/durable/drops/stored_cursor.h"
#include "broker/core/durable/durable.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"
#include "cluster/consensus/cluster.h"
#include "storage/shard/backlog_scan.h"

enum {
    SESSIONS_PER_STEP = 128,
    SUBSCRIPTIONS_MAX = 16,
    OFFLINE_MIN_MS = 10 * 60000, /* a shorter warning leaves an operator no time */
};

struct scan {
    struct offline_watch *watch;
    const struct durable *durable;
    struct client_shard  *clients;
    uint64_t              retention_ms;
};

static void add_cursors(void *cursors, struct subscription_row *row)
{
    stored_cursors_add(cursors, row);
}

static bool has_unread(const struct durable *d, const struct stored_cursor *c, struct filter_backlog *backlog)
{
    uint64_t floor, head;

    return c->qos > 0 && durable_has(d, c->name.t) && shard_bounds(d->shards[c->name.t], c->name.fid, &floor, &head) &&
           stored_cursor_count(c, floor + 1, head) > 0 && backlog_of_filter(d->shards[c->name.t], c->name.fid, backlog);
}

static void check_session(void *arg, struct view client_id, const struct session_row *row)
{
    const struct scan       *scan = arg;
    struct offline_watch    *watch = scan->watch;
    uint64_t                 now_ms = store_clock_ms(), offline_ms = now_ms - min_u64(now_ms, row->detached_ms);
    bool                     expires_soon = offline_ms > row->expiry_s * UINT64_C(500);
    struct stored_cursors    cursors = { 0 };
    struct subscription_mark at = { 0 };
    struct filter_backlog    backlog;

    if (watch->_is_at_risk || !session_row_is_away(row) || offline_ms < OFFLINE_MIN_MS ||
        (!expires_soon && offline_ms <= scan->retention_ms / 2))
        return;
    (void)client_some_subscriptions(scan->clients, row->sid, &at, SUBSCRIPTIONS_MAX, add_cursors, &cursors);
    for (size_t i = 0; i < cursors.count; i++) {
        if (has_unread(scan->durable, &cursors.all[i], &backlog) &&
            (expires_soon || backlog.oldest_ms + scan->retention_ms / 2 < now_ms)) {
            char *copy = mem_strndup(client_id); /* the view may be of watch->client_id */

            free(watch->client_id);
            free(watch->filter);
            watch->client_id = copy;
            watch->filter = mem_strndup(backlog.name.text);
            watch->oldest_ms = backlog.oldest_ms;
            watch->_is_at_risk = true;
            break;
        }
    }
    stored_cursors_fini(&cursors);
}

/* False: another node watches the current shard. */
static bool open_shard(struct scan *scan)
{
    uint16_t shard = scan->watch->_shard;

    if (!durable_has(scan->durable, shard) || !cluster_leads(scan->durable->cluster, shard))
        return false;
    scan->clients = shard_client(scan->durable->shards[shard]);
    return true;
}

static void recheck_found(struct scan *scan)
{
    struct offline_watch *watch = scan->watch;
    struct buffer         room = { 0 };
    struct session_row    row;

    watch->_is_at_risk = false;
    if (open_shard(scan) && client_session(scan->clients, view_of(watch->client_id), &room, &row))
        check_session(scan, view_of(watch->client_id), &row);
    buffer_fini(&room);
    buffer_clear(&watch->_at.client_id);
    if (!watch->_is_at_risk)
        watch->_shard = 0;
}

void offline_watch_step(struct offline_watch *watch, const struct durable *d, uint64_t retention_ms)
{
    struct scan scan = { .watch = watch, .durable = d, .retention_ms = retention_ms };
    bool        has_more;

    if (watch->_is_at_risk) {
        recheck_found(&scan);
        return;
    }
    has_more =
        open_shard(&scan) && client_some_sessions(scan.clients, &watch->_at, SESSIONS_PER_STEP, check_session, &scan);
    if (has_more || watch->_is_at_risk)
        return;
    buffer_clear(&watch->_at.client_id);
    if (++watch->_shard == d->placement.shards)
        offline_watch_fini(watch);
}

void offline_watch_fini(struct offline_watch *watch)
{
    free(watch->client_id);
    free(watch->filter);
    buffer_fini(&watch->_at.client_id);
    *watch = (struct offline_watch){ 0 };
}
