/*
 * sessions.c - copies sessions to the target of a move, and deletes those that their clients have left.
 *
 * The bridge fills a client's sessions on both brokers. Only the session that the client used last knows what the client
 * has received; the other one would repeat those messages.
 */
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/text/rfc3339.h"
#include "broker/lib/expr/regex.h"
#include "broker/program/migrate/steps.h"

#define CLIENT_FIELDS                                                                                         \
    "clientid username dn cn proto_ver listener connected clean_start expiry_interval is_expired created_at " \
    "connected_at disconnected_at"

enum { COPY_EXPIRY_S = 86400 }; /* at least, on EMQX */

/* The selected clients, without the bridge: { client ID: row }. */
static json_t *clients_of(struct move *m, enum side side)
{
    json_t *rows, *row;
    size_t  i;

    if (m->clients[side])
        return m->clients[side];
    m->clients[side] = move_own(m, json_object());
    rows = move_list(m, side, "/clients", CLIENT_FIELDS);
    json_array_foreach(rows, i, row) {
        struct view id = json_view_at(row, "clientid");
        bool        is_selected = !m->selection || regex_search(m->selection, id, 0, NULL) == REGEX_MATCH;
        bool        has_ended = !json_at(row, "connected_at");

        if (is_selected && !has_ended && !view_starts_with(id, VIEW(BRIDGE_CLIENT_PREFIX)))
            (void)json_object_set(m->clients[side], id.p, row);
    }
    return m->clients[side];
}

static json_t *on_target(struct move *m, const char *id)
{
    return json_object_get(clients_of(m, m->to), id);
}

static const char *client_path(struct move *m, const char *id, const char *rest)
{
    return move_text(m, "/clients/%s%s", move_escape(m, id), rest);
}

static uint64_t time_of(struct move *m, json_t *row, const char *field)
{
    uint64_t unix_ms = 0;

    if (!rfc3339_parse(json_text_at(row, field), RFC3339_COMPLETE, &unix_ms))
        move_fail(m, "The client %s has no valid %s.", json_text_at(row, "clientid"), field);
    return unix_ms;
}

static bool is_connected(json_t *row)
{
    return json_is_true(json_at(row, "connected"));
}

static uint32_t expiry_of(json_t *row)
{
    return (uint32_t)min_u64((uint64_t)json_integer_value(json_at(row, "expiry_interval")), UINT32_MAX);
}

/* False for a copy to which its client has not connected. */
static bool was_used(const struct move *m, json_t *row)
{
    bool is_copy =
        strcmp(json_text_at(row, "listener"), "tcp:import") == 0 || strcmp(json_text_at(row, "username"), m->user) == 0;

    return row && !is_copy;
}

/* After a silent cut, a client looks connected to both brokers. */
static bool has_moved(struct move *m, json_t *origin, json_t *target)
{
    return was_used(m, target) &&
           (!was_used(m, origin) || time_of(m, target, "connected_at") > time_of(m, origin, "connected_at"));
}

/* Whether the client has been connected to the origin while the target's session collected messages. */
static bool is_outdated(struct move *m, json_t *origin, json_t *target)
{
    if (!target || !was_used(m, origin) || has_moved(m, origin, target))
        return false;
    return was_used(m, target) || is_connected(origin) ||
           time_of(m, target, "connected_at") < time_of(m, origin, "disconnected_at");
}

struct move_census move_take_census(struct move *m)
{
    struct move_census census = { 0 };
    const char        *id;
    json_t            *row;

    json_object_foreach(clients_of(m, m->from), id, row) {
        json_t *target = on_target(m, id);
        bool    lacks_copy = expiry_of(row) > 0 && (!target || was_used(m, target));

        if (has_moved(m, row, target)) {
            census.left_behind++;
            continue;
        }
        census.without_copy += lacks_copy;
        census.not_moved += is_connected(row);
        move_print(m, "Not moved: %s (%s%s)", id, is_connected(row) ? "connected" : "offline",
                   lacks_copy ? ", session not copied" : "");
    }
    json_object_foreach(clients_of(m, m->to), id, row)
        census.on_target += was_used(m, row);
    return census;
}

void move_check_clients_moved(struct move *m)
{
    struct move_census census = move_take_census(m);

    if (census.without_copy > 0)
        move_obstacle(m, "Sessions that are not copied to %s: %u. Run the step `sessions`.", side_name(m->to),
                      census.without_copy);
    if (census.not_moved > 0)
        move_obstacle(m, "Clients that are still connected to %s: %u.", side_name(m->from), census.not_moved);
}

/* ---- backlogs ---- */

/* After 404 for a list of messages. Either the session has ended, or this EMQX has no such lists. */
static bool has_counted_backlog(struct move *m, enum side side, const char *client_id)
{
    json_t *row = move_try(m, side, "GET", client_path(m, client_id, ""));

    m->has_unlisted_backlog |= row && side == EMQX;
    return json_integer_value(json_at(row, "mqueue_len")) > 0 ||
           (!is_connected(row) && json_integer_value(json_at(row, "inflight_cnt")) > 0);
}

void move_report_unlisted_backlogs(struct move *m)
{
    if (m->has_unlisted_backlog && !m->has_reported_unlisted)
        move_obstacle(m, "Which messages wait on EMQX is unknown. It lists them only from 5.6 on, and its counters may "
                         "be 15 seconds old. Upgrade EMQX, or check the consumers yourself.");
    m->has_reported_unlisted = m->has_unlisted_backlog;
}

/* EMQX's mqueue_len may be 15 seconds old, so this reads the oldest messages, in the order in which they pass the lists. */
bool move_has_backlog(struct move *m, enum side side, const char *client_id, uint64_t before_unix_ms)
{
    static const char *const lists[] = { "/mqueue_messages?limit=1&payload=none", "/inflight_messages?limit=1&payload=none" };

    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        json_t *oldest =
            json_array_get(json_at(move_try(m, side, "GET", client_path(m, client_id, lists[i])), "data"), 0);

        if (m->http_code == 404)
            return has_counted_backlog(m, side, client_id);
        if (m->http_code == 501) {
            move_obstacle(m, "The backlog of %s is unknown, because EMQX does not list that of a durable session.",
                          client_id);
            return false;
        }
        if (oldest && (uint64_t)json_integer_value(json_at(oldest, "publish_at")) < before_unix_ms)
            return true;
    }
    return false;
}

/* A connected client gets time to collect its messages. */
static void check_backlog(struct move *m, json_t *row, uint64_t before_unix_ms, uint64_t since_ms)
{
    const char *id = json_text_at(row, "clientid");
    bool        may_collect = is_connected(row) && !has_moved(m, row, on_target(m, id));

    while (expiry_of(row) > 0 && move_has_backlog(m, m->from, id, before_unix_ms)) {
        if (may_collect && move_wait(m, since_ms))
            continue;
        if (m->has_unlisted_backlog && m->from == EMQX)
            move_obstacle(m, "EMQX counts waiting messages for %s. Those from before the step `sessions` do not move.",
                          id);
        else
            move_obstacle(m, "Messages wait for %s on %s, and do not move. Let the client collect them there.", id,
                          side_name(m->from));
        break;
    }
    move_report_unlisted_backlogs(m);
}

void move_check_backlogs(struct move *m)
{
    uint64_t    since_ms = clock_monotonic_ms(), now_ms = clock_unix_ms();
    const char *id;
    json_t     *row;

    json_object_foreach(clients_of(m, m->from), id, row) {
        json_t *target = on_target(m, id);
        bool    wants_none = was_used(m, target) && json_is_true(json_at(target, "clean_start"));

        if (was_used(m, row) && !wants_none)
            check_backlog(m, row, target ? time_of(m, target, "created_at") : now_ms, since_ms);
    }
}

/* ---- the step `sessions` ---- */

static void delete_sessions(struct move *m, enum side side,
                            bool (*must_go)(struct move *, json_t *origin, json_t *target))
{
    const char *id;
    json_t     *row;

    json_object_foreach(clients_of(m, m->from), id, row) {
        if (must_go(m, row, on_target(m, id)) &&
            move_announce(m, "delete the outdated session of %s on %s", id, side_name(side)))
            (void)move_try(m, side, "DELETE", client_path(m, id, ""));
    }
}

static void import_sessions(struct move *m, json_t *clients, json_t *subscriptions)
{
    json_t *pages = json_pack("[{s:O, s:{s:i}}, {s:O, s:{s:i}}]", "data", clients, "meta", "page", 1, "data", subscriptions, "meta", "page", 1);
    char   *text = json_dumps(move_own(m, pages), JSON_COMPACT);

    move_import_file(m, move_write_temporary(m, view_of(text)), NULL, NULL);
    free(text);
}

/* Each client's own list is read, because the pages of GET /subscriptions shift while clients come and go. */
static void create_copies(struct move *m, json_t *clients)
{
    json_t *found = move_own(m, json_array()), *all = move_own(m, json_array()), *row;
    size_t  i;

    json_array_foreach(clients, i, row) {
        const char *id = json_text_at(row, "clientid");
        json_t     *subscriptions = move_try(m, m->from, "GET", client_path(m, id, "/subscriptions"));

        if (!subscriptions) /* the session has ended */
            continue;
        (void)json_array_append(found, row);
        (void)json_array_extend(all, subscriptions);
        if (m->to == EMQX) {
            move_open_emqx_session(m, id, (uint32_t)max_u64(expiry_of(row), COPY_EXPIRY_S), subscriptions);
            (void)move_get(m, EMQX, client_path(m, id, "")); /* a listener may replace the client ID */
        }
    }
    if (m->to == MAINSPRING)
        import_sessions(m, found, all);
}

/* A client may move once the origin has nothing for it that its copy lacks. */
static void check_copies(struct move *m)
{
    uint64_t    since_ms = clock_monotonic_ms(), now_ms = clock_unix_ms();
    const char *id;
    json_t     *row;

    m->clients[m->to] = NULL;
    json_object_foreach(clients_of(m, m->from), id, row) {
        json_t *copy = on_target(m, id);

        if (expiry_of(row) > 0 && !copy)
            move_obstacle(m, "The session of %s was not copied.", id);
        else if (copy && was_used(m, row) && !was_used(m, copy))
            check_backlog(m, row, is_connected(row) ? now_ms + MOVE_CLOCK_TOLERANCE_MS : time_of(m, copy, "created_at"),
                          since_ms);
    }
}

void move_check_logins(struct move *m)
{
    const char *id;
    json_t     *row;

    json_object_foreach(clients_of(m, m->from), id, row) {
        if (is_connected(row) && strcmp(json_text_at(row, "username"), m->user) == 0)
            move_fail(m, "The client %s logs in as MIGRATE_USER, which marks copies of sessions. Use another user.",
                      id);
    }
}

void move_copy_sessions(struct move *m)
{
    json_t     *missing = move_own(m, json_array()), *row;
    uint64_t    since_ms = clock_monotonic_ms(), now_ms = clock_unix_ms();
    const char *id;

    move_check_logins(m);
    json_object_foreach(clients_of(m, m->from), id, row) {
        if (is_outdated(
                m, row,
                on_target(m, id))) /* the session that is replaced has these messages, and the new one will not */
            check_backlog(m, row, now_ms, since_ms);
    }
    m->clients[m->to] = NULL; /* a client may have moved during the wait */
    json_object_foreach(clients_of(m, m->from), id, row) {
        if (expiry_of(row) > 0 && (!on_target(m, id) || is_outdated(m, row, on_target(m, id))))
            (void)json_array_append(missing, row);
    }
    if (m->selection && json_object_size(clients_of(m, m->from)) == 0)
        move_print(m, "No client on %s matches --clients.", side_name(m->from));
    delete_sessions(m, m->to, is_outdated);
    if (!move_announce(m, "copy %zu sessions to %s", json_array_size(missing), side_name(m->to)))
        return;
    create_copies(m, missing);
    move_await_bridge(m);
    check_copies(m);
}

/* ---- the step `settle` ---- */

/* Deleting a session publishes its will. After the wills, each client connects and announces itself again. */
void move_settle(struct move *m)
{
    const char *id;
    json_t     *row;

    move_check_clients_moved(m);
    move_check_backlogs(m);
    delete_sessions(m, m->from, has_moved);
    move_await_bridge(m);
    if (m->keeps_connections || !move_announce(m, "make the clients on %s reconnect", side_name(m->to)))
        return;
    json_object_foreach(clients_of(m, m->to), id, row) {
        if (is_connected(row) && m->to == EMQX)
            move_open_emqx_session(m, id, expiry_of(row), NULL);
        else if (is_connected(row))
            (void)move_try(m, MAINSPRING, "POST", client_path(m, id, "/disconnect"));
    }
}
