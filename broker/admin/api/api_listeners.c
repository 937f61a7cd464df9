/* api_listeners.c - listeners: what they are, and making, changing, starting and stopping them while others serve on. */
#include <stdio.h>
#include <stdlib.h>

#include "broker/admin/admin.h"
#include "broker/admin/api/api.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/together.h"
#include "broker/admin/settings/listener_check.h"
#include "broker/admin/settings/settings.h"
#include "broker/core/broker.h"
#include "broker/inspect/inspect.h"
#include "broker/lib/base/log.h"
#include "conf/settings/output/as_json.h"

/* ---- showing; on main ---- */

/* What is configured, and what is. */
static json_t *listener_json(const struct call *c, json_t *settings, const json_t *row)
{
    const char             *id = json_string_value(json_object_get(row, "id"));
    json_t                 *status = json_pack("{s:O, s:O, s:O}", "running", json_object_get(row, "running"), "max_connections",
                                               json_object_get(row, "max_conns"), "current_connections",
                                               json_object_get(row, "current_conn"));
    enum conf_listener_type type = CONF_TCP;
    const char             *name = "";
    json_t                 *o;

    (void)!conf_listener_parse(id, &type, &name);
    o = json_object_get(json_object_get(json_object_get(settings, "listeners"), conf_listener_type_name(type)), name);
    o = o ? json_copy(o) : json_object();
    (void)json_object_set_new(o, "id", json_string(id));
    (void)json_object_set_new(o, "type", json_string(conf_listener_type_name(type)));
    (void)json_object_set_new(o, "name", json_string(name));
    (void)json_object_set(o, "enable", json_object_get(row, "enable"));
    (void)json_object_set(o, "bind", json_object_get(row, "listen_on"));
    (void)json_object_set_new(o, "number", json_integer(1));
    (void)json_object_set(o, "running", json_object_get(row, "running"));
    (void)json_object_set(o, "current_connections", json_object_get(row, "current_conn"));
    (void)json_object_set(o, "status", status);
    (void)json_object_set_new(o, "node_status", json_pack("[{s:s, s:o}]", "node", c->broker->node_name, "status", status));
    return o;
}

/* All, of one type, or the one of this id. */
static json_t *list_listeners(const struct call *c, struct view type, struct view id)
{
    json_t *document = inspect_listeners(c->broker), *settings = conf_as_json(c->conf), *list = json_array(), *row;
    size_t  i;

    json_array_foreach(json_object_get(document, "data"), i, row) {
        struct view its = view_of(json_string_value(json_object_get(row, "id")));

        if ((!id.p || view_eq(id, its)) && (!type.p || view_eq(type, (struct view){ its.p, view_find(its, ':') })))
            (void)json_array_append_new(list, listener_json(c, settings, row));
    }
    json_decref(settings);
    json_decref(document);
    return list;
}

/* NULL: there is none. */
static json_t *one_listener(const struct call *c, const char *id)
{
    json_t *list = list_listeners(c, VIEW_NONE, view_of(id));
    json_t *one = json_incref(json_array_get(list, 0));

    json_decref(list);
    return one;
}

static void reply_not_found(struct call *c, const char *id)
{
    reply_error(c, 404, "BAD_LISTENER_ID", "Listener not found: %s", id);
}

static void show_all(struct call *c)
{
    reply_json(c, 200, list_listeners(c, call_query(c, "type"), VIEW_NONE));
}

static void show_one(struct call *c)
{
    json_t *one = one_listener(c, c->path[0].p);

    if (one)
        reply_json(c, 200, one);
    else
        reply_not_found(c, c->path[0].p);
}

/* By type: whether one is up, and how many clients there are. */
static void show_types(struct call *c)
{
    json_t *all = json_array();

    for (enum conf_listener_type type = 0; type < CONF_LISTENER_TYPES; type++) {
        const char *word = conf_listener_type_name(type);
        json_t     *list = list_listeners(c, view_of(word), VIEW_NONE), *ids = json_array(), *l, *status;
        json_int_t  connections = 0, most = 0;
        bool        enable = false, running = false, is_unlimited = false;
        size_t      i;

        json_array_foreach(list, i, l) {
            (void)json_array_append(ids, json_object_get(l, "id"));
            connections += json_integer_value(json_object_get(json_object_get(l, "status"), "current_connections"));
            most += json_integer_value(json_object_get(json_object_get(l, "status"), "max_connections"));
            is_unlimited |= json_is_string(json_object_get(json_object_get(l, "status"), "max_connections"));
            running |= json_is_true(json_object_get(json_object_get(l, "status"), "running"));
            enable |= json_is_true(json_object_get(l, "enable"));
        }
        json_decref(list);
        status = json_pack("{s:b, s:I, s:o}", "running", running, "current_connections", connections, "max_connections",
                           is_unlimited ? json_string("infinity") : json_integer(most));
        (void)json_array_append_new(all, json_pack("{s:s, s:b, s:o, s:O, s:[{s:s, s:o}]}", "type", word, "enable", enable, "ids",
                                                   ids, "status", status, "node_status", "node", c->broker->node_name,
                                                   "status", status));
    }
    reply_json(c, 200, all);
}

/* Settings are those of all nodes; whether it runs, each knows of itself. */
static void show(struct call *c, void (*own)(struct call *c))
{
    settings_change(c, own);
    together_parts(c);
}

void api_listeners_status(struct call *c) { show(c, show_types); }
void api_listeners(struct call *c) { show(c, show_all); }
void api_listener(struct call *c) { show(c, show_one); }

struct listing {
    struct broker *broker;
    json_t        *document;
};

static void list_own(void *arg)
{
    struct listing *l = arg;

    l->document = inspect_listeners(l->broker);
}

void api_listeners_by_node(struct call *c)
{
    struct listing own = { .broker = c->broker };

    if (admin_on_main(c->admin, list_own, &own))
        together_reply_by_node(c, own.document);
    else
        reply_error(c, 503, "SERVICE_UNAVAILABLE", "the node is stopping.");
}

/* ---- start, stop, restart ---- */

typedef enum status act_fn(struct broker *b, enum conf_listener_type type, const char *name);

/* False after an answer. */
static bool all_nodes_can(struct call *c, const char *verb)
{
    struct buffer why = { 0 };
    enum status   st = listener_check_everywhere(c->broker, verb, c->path[0].p, &why);

    if (st != ST_OK && c->request->command)
        reply_json(c, 412, json_pack("{s:s, s:o}", "code", "PRECONDITION_FAILED", "message", json_text(buffer_view(&why))));
    else if (st == ST_INVALID)
        reply_error(c, 400, "BAD_REQUEST", "%s: %.*s", c->path[0].p, VIEW_ARG(buffer_view(&why)));
    else if (st != ST_OK)
        reply_error(c, 500, "INTERNAL_ERROR", "nothing was changed: %.*s", VIEW_ARG(buffer_view(&why)));
    buffer_fini(&why);
    return st == ST_OK;
}

static void act(struct call *c, const char *verb, act_fn *fn)
{
    enum conf_listener_type type;
    const char             *name;
    enum status             st;

    if (!conf_listener_parse(c->path[0].p, &type, &name) || !conf_listener_find(c->conf, type, name)) {
        reply_not_found(c, c->path[0].p);
        return;
    }
    if (!c->request->relayed && !all_nodes_can(c, verb))
        return;
    st = fn(c->broker, type, name);
    if (st == ST_OK || (!c->request->command && (st == ST_EXISTS || st == ST_NOT_FOUND)))    /* it is as was asked for */
        c->response->status = 200;
    else if (st == ST_EXISTS || st == ST_NOT_FOUND)
        reply_status(c, st, c->path[0].p);
    else
        reply_error(c, 400, "BAD_REQUEST", "%s: %s", c->path[0].p,
                    st == ST_INVALID ? "no usable certificate" : status_text(st));
}

static void start(struct call *c) { act(c, "start", broker_listener_start); }
static void stop(struct call *c) { act(c, "stop", broker_listener_stop); }
static void restart(struct call *c) { act(c, "restart", broker_listener_restart); }

static enum status apply_enable(struct call *c, enum conf_listener_type type, const char *name, bool enable,
                                json_t *errors)
{
    json_t     *all = json_pack("{s:{s:{s:{s:b}}}}", "listeners", conf_listener_type_name(type), name, "enable", enable);
    char       *text = json_dumps(all, JSON_COMPACT);
    enum status st = text ? settings_apply(c->admin, &(struct conf_change){ .text = view_of(text) }, errors) : ST_INVALID;

    free(text);
    json_decref(all);
    return st;
}

static void set_enable(struct call *c)
{
    bool                    enable = json_is_true(json_object_get(c->body, "enable"));
    json_t                 *errors = json_object();
    enum conf_listener_type type;
    const char             *name;

    if (!conf_listener_parse(c->path[0].p, &type, &name))
        reply_not_found(c, c->path[0].p);
    else if (apply_enable(c, type, name, enable, errors) != ST_OK)
        reply_json(c, 400, json_pack("{s:s, s:O}", "code", "BAD_REQUEST", "message", errors));
    else /* the setting was false already if `listeners start` has opened the listener */
        reply_json(c, 200, json_pack("{s:b}", "was_started", !enable && broker_listener_stop(c->broker, type, name) == ST_OK));
    json_decref(errors);
}

void api_listener_enable(struct call *c) { settings_change(c, set_enable); }

/* Stores `enable` for all nodes, as EMQX does, so that a stopped listener stays stopped after a restart. The
 * configuration file and the environment overrule what is stored; then the action holds until the node ends. */
static void store_enable(struct call *c, bool enable)
{
    const struct conf_listener *l;
    enum conf_listener_type     type;
    const char                 *name;
    json_t                     *errors;
    enum status                 st;

    l = conf_listener_parse(c->path[0].p, &type, &name) ? conf_listener_find(c->conf, type, name) : NULL;
    if (!l || l->enable == enable)
        return;
    errors = json_object();
    st = apply_enable(c, type, name, enable, errors);
    if (st == ST_INVALID)
        log_warn(NULL, "listener_state_not_stored listener=%s enable=%s reason=\"%s\"", c->path[0].p,
                 enable ? "true" : "false", json_string_value(json_object_iter_value(json_object_iter(errors))));
    else if (st != ST_OK)
        reply_status(c, st, "settings");
    json_decref(errors);
}

static void store_enabled(struct call *c) { store_enable(c, true); }
static void store_disabled(struct call *c) { store_enable(c, false); }

/* All nodes act before the setting changes, because a listener that a setting closes disconnects its clients. As in
 * EMQX, `ctl` stores nothing. */
static void act_everywhere(struct call *c, void (*here)(struct call *c), void (*store)(struct call *c))
{
    settings_change(c, here);
    if (c->response->status != 200 || c->request->relayed)
        return;
    if (elsewhere_change(c, NULL, NULL) && !c->request->command)
        settings_change(c, store);
}

void api_listener_start(struct call *c) { act_everywhere(c, start, store_enabled); }
void api_listener_stop(struct call *c) { act_everywhere(c, stop, store_disabled); }
void api_listener_restart(struct call *c) { act_everywhere(c, restart, store_enabled); }

/* ---- making and changing ---- */

struct wanted {
    char         id[300];
    struct view  place[3];    /* "listeners", type, name: point into id */
    json_t      *settings;    /* without what only an answer has */
    json_t      *before;      /* what was changed of it already; NULL: nothing */
};

static bool is_name(const char *s)
{
    size_t len = strspn(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-");

    return len > 0 && len < 256 && s[len] == '\0';
}

/* False after an answer; else wanted_fini() follows. */
static bool read_wanted(struct call *c, struct wanted *w)
{
    static const char *const shown[] = { "id", "type", "name", "number", "status", "node_status", "running", "current_connections" };
    const char              *id = call_string(c, "id", NULL), *type = call_string(c, "type", NULL);
    const char              *name = call_string(c, "name", NULL);
    enum conf_listener_type  known;

    if (c->path[0].p)
        (void)snprintf(w->id, sizeof(w->id), "%s", c->path[0].p);
    else if (id)
        (void)snprintf(w->id, sizeof(w->id), "%s", id);
    else
        (void)snprintf(w->id, sizeof(w->id), "%s:%s", type ? type : "", name ? name : "");
    if (!conf_listener_parse(w->id, &known, &name) || !is_name(name)) {
        reply_error(c, 400, "BAD_LISTENER_ID",
                    "%s: type should be tcp, ssl, ws or wss; a name has letters, digits, _ and -", w->id);
        return false;
    }
    if ((id && strcmp(id, w->id) != 0) || (type && strcmp(type, conf_listener_type_name(known)) != 0)) {
        reply_error(c, 400, "BAD_LISTENER_ID", "Path and body's listener id not match");
        return false;
    }
    w->place[0] = VIEW("listeners");
    w->place[1] = (struct view){ w->id, strlen(conf_listener_type_name(known)) };
    w->place[2] = view_of(name);
    w->settings = json_copy(c->body);
    for (size_t i = 0; i < ARRAY_LEN(shown); i++)
        (void)json_object_del(w->settings, shown[i]);
    w->before = settings_kept(c, w->place, 3);
    return true;
}

static void wanted_fini(struct wanted *w)
{
    json_decref(w->settings);
    json_decref(w->before);
}

/* The listener as it is now; one that was to listen and does not goes back to what it was. */
static void conclude(struct call *c, struct wanted *w, bool was_running)
{
    json_t *now = one_listener(c, w->id);
    bool    down = json_is_true(json_object_get(now, "enable")) &&
                !json_is_true(json_object_get(json_object_get(now, "status"), "running"));

    if (!down || !was_running) {
        reply_json(c, 200, now);
        return;
    }
    if (settings_set(c, w->place, 3, json_incref(w->before)))
        reply_error(c, 400, "BAD_REQUEST",
                    "%s cannot listen at %s: the port is taken, or the address is not this machine's", w->id,
                    json_string_value(json_object_get(now, "bind")));
    json_decref(now);
}

static void create(struct call *c)
{
    struct wanted w;
    json_t       *known;

    if (!read_wanted(c, &w))
        return;
    known = one_listener(c, w.id);
    if (known)
        reply_error(c, 400, "BAD_LISTENER_ID", "Already Exist");
    else if (settings_set(c, w.place, 3, json_incref(w.settings)))
        conclude(c, &w, true);
    json_decref(known);
    wanted_fini(&w);
}

/* What is not named stays, as in EMQX. */
static void change(struct call *c)
{
    struct wanted w;
    json_t       *known;
    bool          was_running;

    if (!read_wanted(c, &w))
        return;
    known = one_listener(c, w.id);
    was_running = json_is_true(json_object_get(json_object_get(known, "status"), "running")) ||
                  !json_is_true(json_object_get(known, "enable"));
    if (!known)
        reply_not_found(c, w.id);
    else if (settings_merge(c, w.place, 3, settings_less_unchanged(w.settings, known, NULL)))
        conclude(c, &w, was_running);
    json_decref(known);
    wanted_fini(&w);
}

/* Its clients are disconnected. "default" is there without being written: it leaves a mark. */
static void remove_one(struct call *c)
{
    enum conf_listener_type type;
    const char             *name;

    if (!conf_listener_parse(c->path[0].p, &type, &name) || !conf_listener_find(c->conf, type, name)) {
        reply_not_found(c, c->path[0].p);
        return;
    }

    const struct view place[] = { VIEW("listeners"), view_of(conf_listener_type_name(type)), view_of(name) };

    if (settings_set(c, place, ARRAY_LEN(place),
                     strcmp(name, "default") == 0 ? json_string("marked_for_deletion") : NULL))
        reply_nothing(c);
}

void api_listeners_add(struct call *c) { settings_change(c, create); }
void api_listener_change(struct call *c) { settings_change(c, change); }
void api_listener_delete(struct call *c) { settings_change(c, remove_one); }
