/* api_authentication.c - chains of authenticators, the node's and those of listeners. Users: api_auth_users.c. */
#include <stdio.h>

#include "auth/authn/stored_data.h"
#include "auth/authn/users.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/chain_path.h"
#include "broker/admin/api/consequences.h"
#include "broker/admin/api/defaults.h"
#include "broker/admin/api/ordered.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/together.h"
#include "broker/admin/settings/auth_data.h"
#include "broker/admin/settings/settings.h"
#include "broker/core/broker.h"

/* ---- which chain ---- */

static bool is_of_listener(const struct call *c)
{
    return view_starts_with(view_of(c->route->path), VIEW("/listeners/"));
}

bool chain_delete_unused(struct call *c, bool is_user)
{
    unsigned    id = is_of_listener(c) ? 1 : 0;
    char        owner[AUTH_OWNER_BYTES];
    enum status st;

    (void)snprintf(owner, sizeof(owner), "%s/%s", id ? c->path[0].p : "mqtt:global", c->path[id].p);
    if (strcmp(owner, AUTH_RULES_OWNER) == 0)
        return false;
    if (consequences_are_asked_for(c))
        return auth_data_count_unused(c->broker, c->conf, owner) > 0 && consequences_stop(c);
    st = is_user ? auth_data_delete_unused_user(c->broker, c->conf, owner, c->path[id + 1])
                 : auth_data_delete_unused(c->broker, c->conf, owner);
    if (st == ST_OK)
        reply_nothing(c);
    else if (st != ST_NOT_FOUND)
        reply_status(c, st, "users");
    return st != ST_NOT_FOUND;
}

bool chain_of(struct call *c, struct chain *out)
{
    struct view             id = c->path[0];
    size_t                  colon = view_find(id, ':');
    enum conf_listener_type type;

    *out = (struct chain){ .name = "mqtt:global", .place = { VIEW("authentication") }, .depth = 1 };
    if (!is_of_listener(c))
        return true;
    for (type = 0; type < CONF_LISTENER_TYPES && colon < id.len; type++) {
        if (view_eq_str((struct view){ id.p, colon }, conf_listener_type_name(type)) &&
            conf_listener_find(c->conf, type, id.p + colon + 1)) {
            *out = (struct chain){
                .name = id.p,
                .place = { VIEW("listeners"), { id.p, colon }, view_skip(id, colon + 1), VIEW("authentication") },
                .depth = 4,
                .next = 1
            };
            return true;
        }
    }
    reply_error(c, 404, "NOT_FOUND", "Listener '%s' does not exist", id.p);
    return false;
}

/* ---- authenticators, as they were written ---- */

static void put_default(json_t *o, const char *key, json_t *value)
{
    if (json_object_get(o, key))
        json_decref(value);
    else
        (void)json_object_set_new(o, key, value);
}

/* EMQX's: mechanism, and the back end where there is one. */
static void put_id(json_t *a)
{
    const char *backend = json_string_value(json_object_get(a, "backend"));
    const char *mechanism;

    put_default(a, "mechanism", json_string("password_based"));
    put_default(a, "enable", json_true());
    mechanism = json_string_value(json_object_get(a, "mechanism"));
    (void)json_object_set_new(
        a, "id", json_sprintf("%s%s%s", mechanism ? mechanism : "", backend ? ":" : "", backend ? backend : ""));
}

/* With their ids. */
static json_t *chain_read(const struct call *c, const struct chain *ch, bool hide_secrets)
{
    json_t *list = settings_list(c, ch->place, ch->depth, hide_secrets), *item;
    size_t  i;

    json_array_foreach(list, i, item)
        put_id(item);
    return list;
}

/* As an answer has them: without secrets, with defaults. */
static json_t *chain_shown(const struct call *c, const struct chain *ch)
{
    json_t *list = chain_read(c, ch, true), *in_force = settings_shown(c, ch->place, ch->depth), *item;
    size_t  i;

    json_array_foreach(list, i, item)
        defaults_of_backend(item, json_array_get(in_force, i));
    json_decref(in_force);
    return list;
}

/* Takes the list over; false after an answer. */
static bool chain_write(struct call *c, const struct chain *ch, json_t *list)
{
    size_t  i;
    json_t *item;

    json_array_foreach(list, i, item)
        (void)json_object_del(item, "id");
    return settings_set(c, ch->place, ch->depth, list);
}

/* Its place in the list; -1 after an answer. */
static long find(struct call *c, const struct chain *ch, const json_t *list)
{
    long at = ordered_find(list, "id", c->path[ch->next]);

    if (at < 0)
        reply_error(c, 404, "NOT_FOUND", "Authenticator '%s' does not exist", c->path[ch->next].p);
    return at;
}

/* ---- reading ---- */

void api_authenticators(struct call *c)
{
    struct chain ch;

    if (chain_of(c, &ch))
        reply_json(c, 200, chain_shown(c, &ch));
}

void api_authenticator(struct call *c)
{
    struct chain ch;
    json_t      *list;
    long         at;

    if (!chain_of(c, &ch))
        return;
    list = chain_shown(c, &ch);
    at = find(c, &ch, list);
    if (at >= 0)
        reply_json(c, 200, json_incref(json_array_get(list, (size_t)at)));
    json_decref(list);
}

void api_set_pace(json_t *metrics, struct pace_seen pace)
{
    (void)json_object_set_new(metrics, "rate", json_real(pace.now));
    (void)json_object_set_new(metrics, "rate_max", json_real(pace.most));
    (void)json_object_set_new(metrics, "rate_last5m", json_real(pace.last5m));
}

void api_reply_backend_status(struct call *c, const char *status, json_t *metrics)
{
    const char *node = c->conf->node.name;
    json_t     *resource = json_pack("{s:O, s:O, s:O, s:O}", "matched", json_object_get(metrics, "total"), "rate", json_object_get(metrics, "rate"),
                                     "rate_max", json_object_get(metrics, "rate_max"), "rate_last5m", json_object_get(metrics, "rate_last5m"));

    reply_json(c, 200,
               json_pack("{s:s, s:O, s:[{s:s, s:s}], s:[{s:s, s:o}], s:[], s:O, s:[{s:s, s:o}]}", "status", status, "metrics", metrics,
                         "node_status", "node", node, "status", status, "node_metrics", "node", node, "metrics", metrics, "node_error",
                         "resource_metrics", resource, "node_resource_metrics", "node", node, "metrics", resource));
    together_parts(c);
}

void api_authenticator_status(struct call *c)
{
    struct chain       ch;
    struct auth_counts n = { 0 };
    const char        *status = "connected";
    json_t            *metrics, *list;
    long               at;

    if (!chain_of(c, &ch))
        return;
    list = chain_read(c, &ch, true);
    at = find(c, &ch, list);
    json_decref(list);
    if (at < 0)
        return;
    if (auth_counts_get(ch.name, c->path[ch.next].p, &n) != ST_OK || !n.available)
        status = "disconnected";
    metrics = json_pack("{s:I, s:I, s:I, s:I}", "total", (json_int_t)n.total, "success", (json_int_t)n.success, "failed",
                        (json_int_t)n.failed, "nomatch", (json_int_t)n.nomatch);
    api_set_pace(metrics, n.pace);
    api_reply_backend_status(c, status, metrics);
}

void api_authenticator_reset(struct call *c)
{
    struct chain ch;

    if (!chain_of(c, &ch))
        return;
    if (auth_counts_reset(ch.name, c->path[ch.next].p) == ST_OK) {
        elsewhere_too(c);
        reply_nothing(c);
    } else {
        reply_error(c, 404, "NOT_FOUND", "Authenticator '%s' does not exist, or is off", c->path[ch.next].p);
    }
}

/* ---- what is remembered of back ends' answers ---- */

void api_auth_cache(struct call *c)
{
    struct auth_cache_counts n = auth_cache_counts();
    json_t *metrics = json_pack("{s:I, s:I, s:{s:I}, s:{s:I}, s:{s:I}}", "count", (json_int_t)n.count, "memory",
                                (json_int_t)n.bytes, "hits", "value", (json_int_t)n.hits, "misses", "value",
                                (json_int_t)n.misses, "inserts", "value", (json_int_t)n.inserts);

    reply_json(c, 200, json_pack("{s:O, s:[{s:s, s:o}]}", "metrics", metrics, "node_metrics", "node", c->broker->node_name,
                                 "metrics", metrics));
    together_parts(c);
}

void api_auth_cache_forget(struct call *c)
{
    auth_cache_forget();
    elsewhere_too(c);
    reply_nothing(c);
}

/* ---- changing; on main ---- */

static void add(struct call *c)
{
    struct chain ch;
    json_t      *list, *sent;
    char         id[200];

    if (!chain_of(c, &ch))
        return;
    list = chain_read(c, &ch, false);
    sent = json_copy(c->body);
    put_id(sent);
    (void)snprintf(id, sizeof(id), "%s", json_string_value(json_object_get(sent, "id")));
    if (ordered_find(list, "id", view_of(id)) >= 0) {
        reply_error(c, 409, "ALREADY_EXISTS", "Authenticator '%s' already exist", id);
        json_decref(sent);
        json_decref(list);
        return;
    }
    (void)json_array_append_new(list, sent);
    if (!chain_write(c, &ch, list))
        return;
    list = chain_shown(c, &ch);
    reply_json(c, 200, json_incref(json_array_get(list, (size_t)ordered_find(list, "id", view_of(id)))));
    json_decref(list);
}

static void change(struct call *c)
{
    struct chain ch;
    json_t      *list, *sent;
    long         at;

    if (!chain_of(c, &ch))
        return;
    list = chain_read(c, &ch, false);
    at = find(c, &ch, list);
    sent = json_copy(c->body);
    if (at >= 0)
        settings_keep_limits(c, sent, json_array_get(list, (size_t)at));
    put_id(sent);
    if (at >= 0 && !view_eq_str(c->path[ch.next], json_string_value(json_object_get(sent, "id")))) {
        reply_error(c, 400, "BAD_REQUEST", "Change of authentication type is not allowed");
        at = -1;
    }
    if (at >= 0) {
        settings_restore_secrets(sent, json_array_get(list, (size_t)at));
        (void)json_array_set(list, (size_t)at, sent);
        if (chain_write(c, &ch, json_incref(list)))
            reply_nothing(c);
    }
    json_decref(sent);
    json_decref(list);
}

static void remove_one(struct call *c)
{
    struct chain ch;
    json_t      *list;
    long         at;

    if (!chain_of(c, &ch))
        return;
    list = chain_read(c, &ch, false);
    at = find(c, &ch, list);
    if (at >= 0) {
        (void)json_array_remove(list, (size_t)at);
        if (chain_write(c, &ch, json_incref(list)))
            reply_nothing(c);
    }
    json_decref(list);
}

static void move(struct call *c)
{
    struct chain ch;
    json_t      *list;
    struct view  to;
    long         at;

    if (!chain_of(c, &ch))
        return;
    to = c->path[ch.next + 1];
    list = chain_read(c, &ch, false);
    at = find(c, &ch, list);
    if (at >= 0) {
        enum status st = ordered_move(list, "id", (size_t)at, to);

        if (st == ST_INVALID)
            reply_error(c, 400, "BAD_REQUEST", "Invalid value for 'position'");
        else if (st == ST_NOT_FOUND)
            reply_error(c, 404, "NOT_FOUND", "Authenticator '%s' does not exist", to.p + view_find(to, ':') + 1);
        else if (chain_write(c, &ch, json_incref(list)))
            reply_nothing(c);
    }
    json_decref(list);
}

static void arrange(struct call *c)
{
    struct chain  ch;
    struct buffer why;
    json_t       *list, *ordered;

    if (!chain_of(c, &ch))
        return;
    buffer_init(&why);
    list = chain_read(c, &ch, false);
    ordered = ordered_arrange(list, "id", c->body, "authenticator", &why);
    if (!ordered)
        reply_error(c, 400, "BAD_REQUEST", "%.*s", (int)buffer_len(&why), buffer_view(&why).p);
    else if (chain_write(c, &ch, ordered))
        reply_nothing(c);
    buffer_fini(&why);
    json_decref(list);
}

void api_authenticators_add(struct call *c) { settings_change(c, add); }
void api_authenticator_change(struct call *c) { settings_update(c, api_authenticator, change); }
void api_authenticator_move(struct call *c) { settings_change(c, move); }
void api_authenticators_order(struct call *c) { settings_change(c, arrange); }

void api_authenticator_delete(struct call *c)
{
    if (!chain_delete_unused(c, false))
        settings_change(c, remove_one);
}

/* ---- what all share ---- */

void api_authentication_settings(struct call *c)
{
    reply_json(c, 200, settings_shown(c, &VIEW("authentication_settings"), 1));
}

static void set_settings(struct call *c)
{
    const struct view place[] = { VIEW("authentication_settings") };

    if (settings_merge(c, place, 1, json_incref(c->body)))
        reply_nothing(c);
}

void api_authentication_settings_put(struct call *c) { settings_update(c, api_authentication_settings, set_settings); }
