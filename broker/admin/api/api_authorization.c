/* api_authorization.c - where access rules come from, and what holds where none matches. Rules themselves: api_security.c. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "auth/auth.h"
#include "auth/authn/stored_data.h"
#include "auth/authz/acl_file.h"
#include "auth/changes.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/consequences.h"
#include "broker/admin/api/defaults.h"
#include "broker/admin/api/ordered.h"
#include "broker/admin/api/rule_effects.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/together.h"
#include "broker/admin/settings/auth_data.h"
#include "broker/admin/settings/settings.h"
#include "broker/lib/base/file_io.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/features/role_order.h"
#include "conf/settings/hocon/edit.h"

#define SOURCE_TYPES "file built_in_database http mysql postgresql redis mongodb ldap client_info"
#define DEFAULT_FILE "${EMQX_ETC_DIR}/acl.conf"

/* ---- sources, as they were written ---- */

/* Without a word about sources it is EMQX's file, if it is there. */
static json_t *default_sources(const struct conf *conf)
{
    char   *path = conf_expand_path(conf, DEFAULT_FILE);
    json_t *list = json_array();

    if (access(path, F_OK) == 0)
        (void)json_array_append_new(list, json_pack("{s:s, s:b, s:s}", "type", "file", "enable", 1, "path", DEFAULT_FILE));
    free(path);
    return list;
}

static json_t *sources_read(const struct conf *conf, bool hide_secrets)
{
    json_t *list = settings_json(conf_value_at(conf->_tree, "authorization.sources"), hide_secrets), *item;
    size_t  i;

    if (json_is_object(list)) {    /* written by index */
        json_t     *by_index = list;
        const char *key;

        list = json_array();
        json_object_foreach(by_index, key, item)
            (void)json_array_append(list, item);
        json_decref(by_index);
    }
    json_array_foreach(list, i, item) {
        if (!json_object_get(item, "enable"))
            (void)json_object_set_new(item, "enable", json_true());
    }
    return list ? list : default_sources(conf);
}

/* Takes the list over; false after an answer. */
static bool sources_write(struct call *c, json_t *list)
{
    const struct view place[] = { VIEW("authorization"), VIEW("sources") };

    return settings_set(c, place, ARRAY_LEN(place), list);
}

static json_t *file_text(const struct conf *conf, const char *where)
{
    char         *path = conf_expand_path(conf, where);
    struct buffer text = { 0 };
    json_t       *v;

    if (file_read_quietly(path, ACL_FILE_MAX, &text) == ST_OK)
        v = json_text(buffer_view(&text));
    else
        v = json_sprintf("%%%% %s: %s\n", path, strerror(errno));
    buffer_fini(&text);
    free(path);
    return v;
}

/* A file is shown by what is in it: rules, or they could not be in force. Any other file is only named. */
static void show_rules(const struct conf *conf, json_t *source)
{
    const char *type = json_string_value(json_object_get(source, "type"));
    const char *path = json_string_value(json_object_get(source, "path"));

    if (!type || strcmp(type, "file") != 0 || json_object_get(source, "rules"))
        return;
    if (path && strcmp(path, DEFAULT_FILE) != 0 && !json_is_true(json_object_get(source, "enable")))
        return;
    (void)json_object_set_new(source, "rules", file_text(conf, path ? path : DEFAULT_FILE));
    (void)json_object_del(source, "path");
}

/* Its place in the list; -1 after an answer. */
static long find(struct call *c, const json_t *list)
{
    long at = ordered_find(list, "type", c->path[0]);

    if (at < 0 && conf_key_is_listed(SOURCE_TYPES, c->path[0].p))
        reply_error(c, 404, "NOT_FOUND", "Not found: %s", c->path[0].p);
    else if (at < 0)
        reply_error(c, 400, "BAD_REQUEST", "type: expected one of " SOURCE_TYPES);
    return at;
}

/* ---- reading ---- */

/* As an answer has them: without secrets, with defaults. */
static json_t *sources_shown(const struct call *c)
{
    const struct view place[] = { VIEW("authorization"), VIEW("sources") };
    json_t           *list = sources_read(c->conf, true), *in_force = settings_shown(c, place, ARRAY_LEN(place)), *item;
    size_t            i;

    json_array_foreach(list, i, item)
        defaults_of_backend(item, json_array_get(in_force, i));
    json_decref(in_force);
    return list;
}

void api_authorization_sources(struct call *c)
{
    json_t *list = sources_shown(c), *item;
    size_t  i;

    json_array_foreach(list, i, item)
        show_rules(c->conf, item);
    reply_json(c, 200, json_pack("{s:o}", "sources", list));
}

void api_authorization_source(struct call *c)
{
    json_t *list = sources_shown(c);
    long    at = find(c, list);

    if (at >= 0) {
        show_rules(c->conf, json_array_get(list, (size_t)at));
        reply_json(c, 200, json_incref(json_array_get(list, (size_t)at)));
    }
    json_decref(list);
}

void api_authorization_source_status(struct call *c)
{
    struct authorization_counts n = { 0 };
    json_t                     *list = sources_read(c->conf, true), *metrics;
    long                        at = find(c, list);
    const char                 *status;

    if (at >= 0) {
        status =
            json_is_true(json_object_get(json_array_get(list, (size_t)at), "enable")) ? "connected" : "disconnected";
        if (authorization_counts(c->path[0].p, &n) && n.is_down)
            status = "disconnected";
        metrics = json_pack("{s:I, s:I, s:I, s:I}", "total", (json_int_t)(n.allow + n.deny + n.nomatch), "allow",
                            (json_int_t)n.allow, "deny", (json_int_t)n.deny, "nomatch", (json_int_t)n.nomatch);
        (void)json_object_set_new(metrics, "ignore", json_integer(0));    /* a source that is asked always has a result */
        api_set_pace(metrics, n.pace);
        api_reply_backend_status(c, status, metrics);
    }
    json_decref(list);
}

void api_authorization_source_reset(struct call *c)
{
    json_t *list = sources_read(c->conf, true);

    if (find(c, list) >= 0) {
        authorization_counts_reset(c->path[0].p);
        elsewhere_too(c);
        reply_nothing(c);
    }
    json_decref(list);
}

/* ---- changing; on main ---- */

/* Rules that are sent take the place of a file. */
static json_t *sent_source(const struct call *c)
{
    json_t *sent = json_copy(c->body);

    if (json_object_get(sent, "rules"))
        (void)json_object_del(sent, "path");
    return sent;
}

static void add(struct call *c)
{
    const char *type = call_string(c, "type", "");
    json_t     *list = sources_read(c->conf, false);

    if (ordered_find(list, "type", view_of(type)) >= 0) {
        reply_error(c, 400, "BAD_REQUEST", "There is a source of type %s already", type);
    } else {
        (void)json_array_insert_new(list, 0, sent_source(c));    /* as EMQX: asked first */
        if (sources_write(c, json_incref(list)))
            reply_nothing(c);
    }
    json_decref(list);
}

/* Rules that come back as they were shown stay in their file, so that edits of the file keep their effect. */
static void keep_rule_file(const struct conf *conf, json_t *sent, json_t *before)
{
    json_t *shown = json_copy(before);

    show_rules(conf, shown);
    if (!json_object_get(before, "rules") &&
        json_equal(json_object_get(sent, "rules"), json_object_get(shown, "rules"))) {
        (void)json_object_del(sent, "rules");
        (void)json_object_set(sent, "path", json_object_get(before, "path"));
    }
    json_decref(shown);
}

static void change_source(struct call *c, bool may_keep_file)
{
    json_t *list = sources_read(c->conf, false), *sent = sent_source(c);
    long    at = find(c, list);

    if (at >= 0 && !view_eq_str(c->path[0], call_string(c, "type", ""))) {
        reply_error(c, 400, "BAD_REQUEST", "Type mismatch");
        at = -1;
    }
    if (at >= 0) {
        if (may_keep_file)
            keep_rule_file(c->conf, sent, json_array_get(list, (size_t)at));
        settings_restore_secrets(sent, json_array_get(list, (size_t)at));
        settings_keep_limits(c, sent, json_array_get(list, (size_t)at));
        (void)json_array_set(list, (size_t)at, sent);
        if (sources_write(c, json_incref(list)))
            reply_nothing(c);
    }
    json_decref(sent);
    json_decref(list);
}

static void change(struct call *c) { change_source(c, true); }
static void change_and_store_rules(struct call *c) { change_source(c, false); }

/* Rules that only this node's file has must be stored, or the other nodes would not get them. */
static bool another_node_may_have_other_rules(struct call *c)
{
    const json_t *sent = json_object_get(c->body, "rules");
    json_t       *others, *other;
    bool          differ = false;
    size_t        i;

    if (!sent || !view_eq_str(c->path[0], "file") || !elsewhere_is_some(c))
        return false;
    others = elsewhere_documents(c, "/api/v5/authorization/sources/file", NULL);
    json_array_foreach(others, i, other)
        differ |= !json_equal(json_object_get(json_object_get(other, "document"), "rules"), sent);
    json_decref(others);
    return differ || json_array_size(c->missing_nodes) > 0;
}

/* Replaces the answer to a request that has saved a source, if a denial of that source is hidden. */
static void warn_of_hidden_denials(struct call *c)
{
    if (c->response->status == 204)
        rule_effects_reply_saved(c, (struct saved_source){ .type = call_string(c, "type", "") });
}

void api_authorization_source_change(struct call *c)
{
    if (another_node_may_have_other_rules(c))
        settings_change(c, change_and_store_rules);
    else
        settings_update(c, api_authorization_source, change);
    warn_of_hidden_denials(c);
}

static void remove_one(struct call *c)
{
    json_t *list = sources_read(c->conf, false);
    long    at = find(c, list);

    if (at >= 0) {
        (void)json_array_remove(list, (size_t)at);
        if (sources_write(c, json_incref(list)))
            reply_nothing(c);
    }
    json_decref(list);
}

static void move(struct call *c)
{
    struct view to = view_of(call_string(c, "position", ""));
    json_t     *list = sources_read(c->conf, false);
    long        at = find(c, list);

    if (at >= 0) {
        enum status st = ordered_move(list, "type", (size_t)at, to);

        if (st == ST_INVALID)
            reply_error(c, 400, "BAD_REQUEST", "Invalid parameter. Unknown position");
        else if (st == ST_NOT_FOUND)
            reply_error(c, 404, "NOT_FOUND", "source %s not found", to.p + view_find(to, ':') + 1);
        else if (sources_write(c, json_incref(list)))
            reply_nothing(c);
    }
    json_decref(list);
}

static void arrange(struct call *c)
{
    json_t       *list = sources_read(c->conf, false), *ordered;
    struct buffer why;

    buffer_init(&why);
    ordered = ordered_arrange(list, "type", c->body, "authorization source", &why);
    if (!ordered)
        reply_error(c, 400, "BAD_REQUEST", "%.*s", (int)buffer_len(&why), buffer_view(&why).p);
    else if (sources_write(c, ordered))
        reply_nothing(c);
    buffer_fini(&why);
    json_decref(list);
}

void api_authorization_sources_add(struct call *c)
{
    settings_change(c, add);
    warn_of_hidden_denials(c);
}

void api_authorization_source_move(struct call *c) { settings_change(c, move); }
void api_authorization_sources_order(struct call *c) { settings_change(c, arrange); }

/* ---- what holds besides sources ---- */

/* All but the sources, which have rows of their own. */
void api_authorization(struct call *c)
{
    json_t *o = settings_shown(c, &VIEW("authorization"), 1);

    (void)json_object_del(o, "sources");
    reply_json(c, 200, o);
}

static void set_settings(struct call *c)
{
    const struct view place[] = { VIEW("authorization") };
    json_t           *sent = json_copy(c->body), *shown = settings_shown(c, place, 1), *less;

    (void)json_object_del(sent, "sources");
    less = settings_less_unchanged(sent, shown, NULL);
    json_decref(sent);
    json_decref(shown);
    if (settings_merge(c, place, 1, less))
        api_authorization(c);
}

void api_authorization_put(struct call *c) { settings_change(c, set_settings); }

/* A policy that is made anew forgets what clients remember of the one before. */
static void forget_decisions(struct call *c)
{
    if (authorization_reload(c->conf) != ST_OK) {
        reply_error(c, 500, "INTERNAL_ERROR", "The rules cannot be read again; the log says why");
        return;
    }
    auth_changes_note(VIEW(""));    /* rules on a server may have changed */
    reply_nothing(c);
}

void api_authorization_cache_clear(struct call *c)
{
    settings_change(c, forget_decisions);
    elsewhere_too(c);
}

/* It also reaches the rules of a built-in database that the settings no longer have. */
void api_authorization_source_delete(struct call *c)
{
    bool        has_unused = view_eq_str(c->path[0], "built_in_database") &&
                             auth_data_count_unused(c->broker, c->conf, AUTH_RULES_OWNER) > 0;
    enum status st;

    if (has_unused && consequences_stop(c))
        return;
    st = has_unused ? auth_data_delete_unused(c->broker, c->conf, AUTH_RULES_OWNER) : ST_NOT_FOUND;
    if (st == ST_NOT_FOUND)
        settings_change(c, remove_one);
    else if (st == ST_OK)
        reply_nothing(c);
    else
        reply_status(c, st, "rules");
}

/* ---- roles ---- */

void api_role(struct call *c)
{
    const struct view place[] = { VIEW("authorization"), VIEW("roles"), c->path[0] };
    json_t           *role = settings_shown(c, place, ARRAY_LEN(place));

    if (role)
        reply_json(c, 200, role);
    else
        reply_error(c, 404, "NOT_FOUND", "There is no role %s.", c->path[0].p);
}

void api_roles(struct call *c)
{
    json_t     *roles = settings_shown(c, (const struct view[]){ VIEW("authorization"), VIEW("roles") }, 2), *role;
    json_t     *list = json_array();
    const char *name;

    json_object_foreach(roles, name, role)
        (void)json_array_append_new(list, json_pack("{s:s, s:O?, s:O?}", "name", name, "match", json_object_get(role, "match"),
                                                    "rules", json_object_get(role, "rules")));
    json_decref(roles);
    reply_json(c, 200, list);
}

static bool has_role(const struct call *c)
{
    return conf_value_get(conf_value_at(c->conf->_tree, "authorization.roles"), c->path[0]) != NULL;
}

static json_t *role_names(const struct conf *conf)
{
    json_t *names = json_array();

    for (size_t i = 0; i < conf->authorization.roles_count; i++)
        (void)json_array_append_new(names, json_text(view_of(conf->authorization.roles[i].name)));
    return names;
}

/* The names of all roles, with that of the request at `position`. NULL after an answer. */
static json_t *order_with(struct call *c, struct view position)
{
    json_t     *names = role_names(c->conf), *list = json_array(), *item;
    enum status st;
    size_t      i;

    if (!has_role(c))
        (void)json_array_append_new(names, json_text(c->path[0]));
    json_array_foreach(names, i, item)
        (void)json_array_append_new(list, json_pack("{s:O}", "name", item));
    st = ordered_move(list, "name", (size_t)ordered_find(list, "name", c->path[0]), position);
    json_array_foreach(list, i, item)
        (void)json_array_set(names, i, json_object_get(item, "name"));
    json_decref(list);
    if (st == ST_OK)
        return names;
    if (st == ST_NOT_FOUND)
        reply_error(c, 400, "BAD_REQUEST", "position: there is no role %s.", position.p + view_find(position, ':') + 1);
    else
        reply_error(c, 400, "BAD_REQUEST", "position: expected front, rear, before:ROLE or after:ROLE");
    json_decref(names);
    return NULL;
}

/* Stores the order, and a new role unless that is NULL, as one change. False after an answer. */
static bool place_role(struct call *c, struct view position, json_t *role)
{
    json_t *names = order_with(c, position), *change, *now;
    bool    is_placed;

    if (!names)
        return false;
    change = json_pack("{s:O}", CONF_ROLE_ORDER, names);
    if (role)
        (void)json_object_set_new(change, "roles", json_pack("{s:O}", c->path[0].p, role));
    is_placed = settings_merge(c, &VIEW("authorization"), 1, change);
    now = role_names(c->conf);
    if (is_placed && !json_equal(now, names)) {
        reply_error(c, 400, "BAD_REQUEST",
                    "The role is stored, but not at that position: the roles of a fleet's bundle "
                    "come first, and those of the files keep their order. `ctl authz roles` shows the order.");
        is_placed = false;
    }
    json_decref(now);
    json_decref(names);
    return is_placed;
}

static json_t *warnings_of_role(const struct call *c)
{
    json_t *warnings = json_array();

    rule_effects_warn_of_role(c->conf, c->path[0].p, warnings);
    return warnings;
}

static void reply_saved_role(struct call *c, const struct view place[static 3])
{
    json_t *role = settings_shown(c, place, 3), *warnings = warnings_of_role(c);

    if (json_array_size(warnings) > 0)
        (void)json_object_set(role, "warnings", warnings);
    json_decref(warnings);
    if (role)
        reply_json(c, 200, role);
    else
        api_role(c);
}

static void change_role(struct call *c)
{
    const struct view place[] = { VIEW("authorization"), VIEW("roles"), c->path[0] };
    bool              is_new = c->route->method == HTTP_POST, is_saved = false;
    struct view       position = is_new ? call_query(c, "position") : VIEW_NONE;
    json_t           *role = json_copy(c->body);

    (void)json_object_del(role, "warnings"); /* of an answer that is sent back */
    if (is_new && has_role(c))
        reply_error(c, 409, "ALREADY_EXISTS", "name: the role %s exists already.", c->path[0].p);
    else if (!is_new && !has_role(c))
        api_role(c);
    else if (position.p)
        is_saved = place_role(c, position, role);
    else
        is_saved = settings_set(c, place, ARRAY_LEN(place), json_incref(role));
    json_decref(role);
    if (is_saved && c->route->method == HTTP_DELETE)
        reply_nothing(c);
    else if (is_saved)
        reply_saved_role(c, place);
}

void api_role_change(struct call *c)
{
    settings_change(c, change_role);
}

static void move_role(struct call *c)
{
    if (!has_role(c))
        api_role(c);
    else if (place_role(c, view_of(call_string(c, "position", "")), NULL))
        reply_json(c, 200, json_pack("{s:o, s:o}", "roles", role_names(c->conf), "warnings", warnings_of_role(c)));
}

void api_role_move(struct call *c)
{
    settings_change(c, move_role);
}
