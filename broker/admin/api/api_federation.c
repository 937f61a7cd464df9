/* api_federation.c - the sites that connect to this cluster, and the links that it opens. */
#include "bridge/federation/status/federation_status.h"
#include "broker/admin/api/api.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/expr/json_text.h"

static void set_age(json_t *object, const char *age_key, const char *time_key)
{
    json_int_t then_ms = json_integer_value(json_object_get(object, time_key)), now_ms = (json_int_t)clock_unix_ms();

    (void)json_object_set_new(object, age_key, json_integer(then_ms > 0 && then_ms < now_ms ? now_ms - then_ms : 0));
}

static void set_backlog_ages(json_t *direction)
{
    const char *name;
    json_t     *priority;

    set_age(direction, "oldest_age_ms", "oldest_ms");
    json_object_foreach(json_object_get(direction, "priorities"), name, priority)
        set_age(priority, "oldest_age_ms", "oldest_ms");
}

/* Ages are computed here, so that they do not depend on the clock of a browser or of Prometheus. */
static void set_ages(json_t *peer)
{
    set_age(peer, "last_seen_age_ms", "last_seen_ms");
    set_backlog_ages(json_object_get(peer, "up"));
    set_backlog_ages(json_object_get(peer, "down"));
}

/* The sender has the queue. Without a connection, the figures of the incoming direction are only its last report. */
static void mark_unknown_backlog(json_t *peer, bool is_link)
{
    bool is_away = strcmp(json_text_at(peer, "state"), "connected") != 0;

    (void)json_object_set_new(json_object_get(peer, "up"), "backlog_unknown", json_boolean(is_away && !is_link));
    (void)json_object_set_new(json_object_get(peer, "down"), "backlog_unknown", json_boolean(is_away && is_link));
}

json_t *api_federation_peers(bool links)
{
    json_t *peers = links ? federation_links() : federation_sites(), *peer;
    size_t  i;

    json_array_foreach(peers, i, peer) {
        set_ages(peer);
        mark_unknown_backlog(peer, links);
    }
    return peers;
}

static bool asks_for_links(const struct call *c) { return strstr(c->route->path, "/links") != NULL; }

void api_federation_list(struct call *c) { reply_json(c, 200, api_federation_peers(asks_for_links(c))); }

void api_federation_one(struct call *c)
{
    json_t *peer = federation_peer(asks_for_links(c), c->path[0].p);

    if (!peer) {
        reply_error(c, 404, "NOT_FOUND", "%s",
                    asks_for_links(c) ? "No link of this name is configured."
                                      : "No site of this name has connected or been invited.");
        return;
    }
    set_ages(peer);
    mark_unknown_backlog(peer, asks_for_links(c));
    reply_json(c, 200, peer);
}

void api_federation_discard(struct call *c)
{
    enum status st = federation_discard_ungranted(asks_for_links(c), c->path[0]);

    if (st == ST_OK)
        reply_nothing(c);
    else if (st == ST_NOT_FOUND)
        reply_error(c, 404, "NOT_FOUND", "%s",
                    asks_for_links(c) ? "No link of this name is configured." : "No site of this name has connected.");
    else
        reply_status(c, st, "The order");
}
