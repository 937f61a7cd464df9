/* api_exhook.c - /exhooks: the list exhook.servers of the settings, with what each node knows of its servers. */
#include "broker/admin/api/api.h"
#include "broker/admin/api/ordered.h"
#include "broker/admin/queries/together.h"
#include "broker/admin/settings/settings.h"
#include "broker/core/broker.h"
#include "broker/feature/exhook/exhook.h"

enum { LOAD_WAIT_MS = 5000 };

static const struct view place[] = { { "exhook", 6 }, { "servers", 7 } };

/* With all defaults; to be freed. */
static json_t *shown_servers(const struct call *c)
{
    json_t *list = settings_shown(c, place, ARRAY_LEN(place));

    return list ? list : json_array();
}

/* Its place in the list; -1 after an answer. */
static long find_server(struct call *c, const json_t *list, struct view name)
{
    long at = ordered_find(list, "name", name);

    if (at < 0)
        reply_error(c, 404, "NOT_FOUND", "Server not found");
    return at;
}

/* ---- showing ---- */

static void add_node_metrics(const struct call *c, json_t *row, json_t *metrics)
{
    (void)json_object_set_new(row, "node_metrics",
                              json_pack("[{s:s, s:O}]", "node", c->broker->node_name, "metrics", metrics));
    (void)json_object_set(row, "metrics", metrics);
}

static void add_status(const struct call *c, json_t *server)
{
    json_t *status = exhook_status(json_string_value(json_object_get(server, "name"))), *hook;
    json_t *hooks = json_object_get(status, "hooks");
    json_t *reconnect = json_object_get(server, "auto_reconnect");
    size_t  i;

    if (json_is_string(reconnect) && strcmp(json_string_value(reconnect), "false") == 0)
        (void)json_object_set_new(server, "auto_reconnect", json_false());
    json_array_foreach(hooks, i, hook)
        (void)json_object_del(hook, "metrics");
    (void)json_object_set(server, "hooks", hooks);
    add_node_metrics(c, server, json_object_get(status, "metrics"));
    (void)json_object_del(status, "hooks");
    (void)json_object_del(status, "metrics");
    (void)json_object_set_new(status, "node", json_string(c->broker->node_name));
    (void)json_object_set_new(server, "node_status", json_pack("[o]", status));
}

static void reply_server(struct call *c, struct view name)
{
    json_t *list = shown_servers(c);
    long    at = find_server(c, list, name);

    if (at >= 0) {
        add_status(c, json_array_get(list, (size_t)at));
        reply_json(c, 200, json_incref(json_array_get(list, (size_t)at)));
    }
    json_decref(list);
}

void api_exhooks(struct call *c)
{
    json_t *list = shown_servers(c), *server;
    size_t  i;

    json_array_foreach(list, i, server)
        add_status(c, server);
    reply_json(c, 200, list);
    together_parts(c);
}

static void show_server(struct call *c)
{
    reply_server(c, c->path[0]);
}

void api_exhook(struct call *c)
{
    show_server(c);
    together_parts(c);
}

void api_exhook_hooks(struct call *c)
{
    json_t *list = shown_servers(c), *status = exhook_status(c->path[0].p), *hook;
    size_t  i;

    json_array_foreach(json_object_get(status, "hooks"), i, hook)
        add_node_metrics(c, hook, json_object_get(hook, "metrics"));
    if (ordered_find(list, "name", c->path[0]) < 0) /* EMQX's status */
        reply_error(c, 400, "BAD_REQUEST", "Server not found");
    else
        reply_json(c, 200, json_incref(json_object_get(status, "hooks")));
    together_parts(c);
    json_decref(status);
    json_decref(list);
}

/* ---- changing; on main ---- */

static json_t *written_servers(const struct call *c)
{
    return settings_list(c, place, ARRAY_LEN(place), false);
}

/* Takes the list over. */
static void write_servers(struct call *c, json_t *list)
{
    if (settings_set(c, place, ARRAY_LEN(place), list))
        reply_nothing(c);
}

/* A script may send back what it has read. */
static json_t *sent_settings(const struct call *c)
{
    static const char *const states[] = { "metrics", "node_metrics", "node_status", "hooks" };
    json_t                  *sent = json_deep_copy(c->body);

    for (size_t i = 0; i < ARRAY_LEN(states); i++)
        (void)json_object_del(sent, states[i]);
    return sent;
}

static void add_server(struct call *c)
{
    json_t *list = written_servers(c);

    if (ordered_find(list, "name", view_of(call_string(c, "name", ""))) >= 0) {
        reply_error(c, 400, "BAD_REQUEST", "Already exists");
    } else {
        (void)json_array_append_new(list, sent_settings(c));
        write_servers(c, json_incref(list));
    }
    json_decref(list);
}

static void change_server(struct call *c)
{
    json_t *list = written_servers(c), *sent = sent_settings(c);
    long    at = find_server(c, list, c->path[0]);

    if (at >= 0 && !view_eq_str(c->path[0], call_string(c, "name", c->path[0].p))) {
        reply_error(c, 400, "BAD_REQUEST", "name: a server cannot be renamed");
    } else if (at >= 0) {
        (void)json_object_set_new(sent, "name", json_text(c->path[0]));
        settings_restore_secrets(sent, json_array_get(list, (size_t)at));
        (void)json_array_set(list, (size_t)at, sent);
        write_servers(c, json_incref(list));
    }
    json_decref(sent);
    json_decref(list);
}

static void delete_server(struct call *c)
{
    json_t *list = written_servers(c);
    long    at = find_server(c, list, c->path[0]);

    if (at >= 0) {
        (void)json_array_remove(list, (size_t)at);
        write_servers(c, json_incref(list));
    }
    json_decref(list);
}

static void move_server(struct call *c)
{
    json_t     *list = written_servers(c);
    long        at = find_server(c, list, c->path[0]);
    enum status st = at < 0 ? ST_OK : ordered_move(list, "name", (size_t)at, view_of(call_string(c, "position", "")));

    if (st == ST_INVALID)
        reply_error(c, 400, "BAD_REQUEST", "Invalid Position: expected front, rear, before:NAME or after:NAME");
    else if (st != ST_OK)
        reply_error(c, 404, "NOT_FOUND", "The server that the position names is not found");
    else if (at >= 0)
        write_servers(c, json_incref(list));
    json_decref(list);
}

/* The answer has this node's first result, for which a handler can wait and main cannot. */
static void change_and_show(struct call *c, void (*change)(struct call *c), struct view name)
{
    settings_update(c, change == change_server ? show_server : NULL, change);
    if (c->response->status != 204)
        return;
    exhook_await_servers(LOAD_WAIT_MS);
    reply_server(c, name);
}

void api_exhooks_add(struct call *c)
{
    change_and_show(c, add_server, view_of(call_string(c, "name", "")));
}

void api_exhook_change(struct call *c)
{
    change_and_show(c, change_server, c->path[0]);
}

void api_exhook_delete(struct call *c)
{
    settings_change(c, delete_server);
}

void api_exhook_move(struct call *c)
{
    settings_change(c, move_server);
}
