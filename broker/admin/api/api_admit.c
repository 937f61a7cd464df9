/*
 * api_admit.c - admits a client in one request: its login, by password or by certificate, and a role for its topics. Lists,
 * changes and removes such clients, which are known by the names of their roles.
 *
 * Each step is a request to another route, which checks and replicates it. access_check.h then tries the result.
 */
#include <stdio.h>

#include "broker/admin/access/token.h"
#include "broker/admin/admin.h"
#include "broker/admin/api/access_check.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/rule_effects.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/settings/auth_data.h"
#include "broker/core/broker.h"
#include "broker/lib/base/pem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/topic.h"
#include "conf/settings/conf.h"
#include "storage/shard/placement.h"

#define DATABASE_ID  "password_based:built_in_database"
#define DATABASE     "/authentication/" DATABASE_ID
#define TLS_LISTENER "ssl:default"
#define OWN_LISTENER "ssl:certificates"
#define MIXED        "mixed"
#define BY_FILE                                                                                            \
    "Define listeners.ssl.certificates in each node's file, as docs/secure/certificates.md shows, and admit " \
    "the client without files (with ctl: --by certificate)"
#define FILE_OPTIONS " (with ctl: --client-ca, --cert and --key). docs/secure/certificates.md shows how to make them"

enum { NAME_MAX_BYTES = 64, PASSWORD_BYTES = 12, TEXT_BYTES = 200 };

struct admitted {
    const char *name;
    char        role[TEXT_BYTES];
    bool        by_password;
    const char *listener;  /* of a client with a certificate */
    const char *access;    /* the action of its rules, or MIXED */
    json_t     *topics;    /* owned */
    const json_t *rules;   /* of its stored role; NULL if it has none */
    size_t
        allows_at; /* new topics go before this one of them, so that each denial stays above the allows that it was above */
};

/* Takes over `body`. Returns the status; *answer may be NULL. */
static int request(struct call *c, const char *method, const char *path, json_t *body, json_t **answer)
{
    struct buffer text = { 0 };
    int           status = admin_request(c->admin, method, path, body, &text);

    if (answer)
        *answer = json_loadb(buffer_view(&text).p, buffer_len(&text), JSON_DECODE_ANY, NULL);
    buffer_fini(&text);
    json_decref(body);
    return status;
}

/* A refusal becomes the answer of the call. */
static bool take_step(struct call *c, const char *method, const char *path, json_t *body)
{
    json_t *answer;
    int     status = request(c, method, path, body, &answer);

    if (status >= 400)
        reply_json(c, status, answer ? json_incref(answer) : json_object());
    json_decref(answer);
    return status < 400;
}

static bool is_allow(const json_t *rule)
{
    return strcmp(json_text_at(rule, "permission"), "allow") == 0;
}

static void append_denials(json_t *to, const json_t *rules, size_t first, size_t end)
{
    for (size_t i = first; i < end; i++) {
        if (!is_allow(json_array_get(rules, i)))
            (void)json_array_append(to, json_array_get(rules, i));
    }
}

static json_t *settings_with_role(const struct admitted *a)
{
    json_t *rules = json_array(), *topic;
    size_t  i;

    append_denials(rules, a->rules, 0, a->allows_at);
    json_array_foreach(a->topics, i, topic)
        (void)json_array_append_new(rules, json_pack("{s:s, s:s, s:O}", "permission", "allow", "action", a->access, "topic", topic));
    append_denials(rules, a->rules, a->allows_at, json_array_size(a->rules));
    return json_pack("{s:{s:{s:{s:o, s:o}}}}", "authorization", "roles", a->role, "match",
                     a->by_password ? json_pack("{s:s}", "username", a->name)
                                    : json_pack("{s:s, s:s}", "cert_common_name", a->name, "listener", a->listener),
                     "rules", rules);
}

static bool has_role(const struct conf *conf, const char *role)
{
    for (size_t i = 0; i < conf->authorization.roles_count; i++) {
        if (strcmp(conf->authorization.roles[i].name, role) == 0)
            return true;
    }
    return false;
}

static json_t *find_listener(struct call *c, const char *id)
{
    char    path[TEXT_BYTES];
    json_t *listener;

    (void)snprintf(path, sizeof(path), "/listeners/%s", id);
    if (request(c, "GET", path, NULL, &listener) == 200)
        return listener;
    json_decref(listener);
    return NULL;
}

/* Null if there is no such listener. */
static json_t *bind_of(struct call *c, const char *id)
{
    json_t *listener = find_listener(c, id), *bind = json_incref(json_object_get(listener, "bind"));

    json_decref(listener);
    return bind ? bind : json_null();
}

/* `password` NULL: none was made. */
static json_t *describe(const struct admitted *a, const char *password)
{
    const char *topic = json_string_value(json_array_get(a->topics, 0));

    return json_pack("{s:s, s:s, s:s, s:O, s:s, s:s, s:s*}", "name", a->name, "by", a->by_password ? "password" : "certificate",
                     "topic", topic ? topic : "", "topics", a->topics, "access", a->access, "role", a->role, "password", password);
}

/* `password` NULL: the login is not tried. */
static json_t *check_access(struct call *c, const struct admitted *a, const char *password)
{
    const char *action = strcmp(a->access, MIXED) == 0 ? "all" : a->access;

    return access_check(c, &(struct intended_access){ a->name, password, a->listener, action, a->topics });
}

static void add_note(json_t *checked, json_t *text)
{
    (void)json_array_append_new(json_object_get(checked, "notes"), text);
}

/* Takes over `checked`. */
static void reply_admitted(struct call *c, int status, const struct admitted *a, const char *password, json_t *checked)
{
    json_t     *client = describe(a, password);
    const char *listener = json_text_at(checked, "listener");
    json_t     *hidden = json_array();

    rule_effects_ask_of_role(c, a->role, hidden);
    (void)json_array_extend(json_object_get(checked, "warnings"), hidden);
    json_decref(hidden);
    if (!*listener)
        listener = a->by_password ? "tcp:default" : a->listener;
    (void)json_object_update_new(client, json_pack("{s:o, s:s, s:O, s:O}", "bind", bind_of(c, listener), "listener",
                                                   listener, "warnings", json_object_get(checked, "warnings"), "notes",
                                                   json_object_get(checked, "notes")));
    json_decref(checked);
    reply_json(c, status, client);
}

static bool remove_role(struct call *c, const struct admitted *a)
{
    char path[2 * TEXT_BYTES];

    (void)snprintf(path, sizeof(path), "/configs_reset/authorization?conf_path=roles.%s", a->role);
    return take_step(c, "POST", path, NULL);
}

/* ---- by password ---- */

struct user_path {
    char text[TEXT_BYTES];
};

static struct user_path user_path_of(const char *name)
{
    struct user_path path;

    (void)snprintf(path.text, sizeof(path.text), DATABASE "/users/%s", name);
    return path;
}

static bool has_user(struct call *c, const char *name)
{
    return request(c, "GET", user_path_of(name).text, NULL, NULL) != 404;
}

/* Takes over `checked`. A role that the client had before stays. */
static void undo_admission(struct call *c, const struct admitted *a, bool had_role, json_t *checked)
{
    struct buffer reasons = { 0 };
    json_t       *warning;
    size_t        i;

    json_array_foreach(json_object_get(checked, "warnings"), i, warning)
        buffer_printf(&reasons, ". %s", json_string_value(warning));
    if (take_step(c, "DELETE", user_path_of(a->name).text, NULL) && (had_role || remove_role(c, a)))
        reply_error(c, 400, "BAD_REQUEST", "%s is not admitted%.*s", a->name, VIEW_ARG(buffer_view(&reasons)));
    buffer_fini(&reasons);
    json_decref(checked);
}

/* `before` is a result of access_check_open_listeners(). */
static void note_end_of_anonymous_access(struct call *c, json_t *before, json_t *checked)
{
    json_t       *now = json_object_size(before) > 0 ? access_check_open_listeners(c) : NULL, *unused;
    struct buffer closed = { 0 };
    const char   *id;

    json_object_foreach(before, id, unused) {
        if (!json_object_get(now, id))
            buffer_printf(&closed, "%s%s", buffer_len(&closed) ? ", " : "", id);
    }
    if (buffer_len(&closed) > 0)
        add_note(checked, json_sprintf("This ends anonymous access on %.*s. Admit the other clients too, or set "
                                       "%senable_authn = false on a listener that needs no login.",
                                       VIEW_ARG(buffer_view(&closed)),
                                       c->broker->source.nanomq ? "mainspring.listeners.TYPE.NAME." : ""));
    buffer_fini(&closed);
    json_decref(now);
}

static void add_user_and_role(struct call *c, const struct admitted *a, bool keeps_role, json_t *open_before)
{
    json_t     *checked;
    const char *given = call_string(c, "password", NULL);
    char        made[2 * PASSWORD_BYTES + 1];

    random_text(made, PASSWORD_BYTES);
    if (!take_step(c, "POST", DATABASE "/users", json_pack("{s:s, s:s}", "user_id", a->name, "password", given ? given : made)))
        return;
    if (!keeps_role && !take_step(c, "PUT", "/configs?mode=merge", settings_with_role(a))) {
        (void)request(c, "DELETE", user_path_of(a->name).text, NULL, NULL);
        return;
    }
    checked = check_access(c, a, given ? given : made);
    note_end_of_anonymous_access(c, open_before, checked);
    if (json_is_true(json_object_get(checked, "cannot_work")))
        undo_admission(c, a, has_role(c->conf, a->role), checked);
    else
        reply_admitted(c, 201, a, given ? NULL : made, checked);
}

/* A new built-in database would get the users of a removed one. True after an answer. */
static bool would_revive_users(struct call *c)
{
    size_t count = auth_data_count_unused(c->broker, c->conf, "mqtt:global/" DATABASE_ID);

    if (count > 0)
        reply_error(c, 409, "ALREADY_EXISTS",
                    "authentication has no built-in database, but %zu of its users %s still stored, and could log in "
                    "again. To keep them, first add { mechanism = password_based, backend = built_in_database } to "
                    "authentication. To delete them, run `ctl authn delete-unused " DATABASE_ID
                    "`, or send DELETE " DATABASE,
                    count, count == 1 ? "is" : "are");
    return count > 0;
}

static void admit_by_password(struct call *c, const struct admitted *a, bool keeps_role)
{
    bool    has_database = request(c, "GET", DATABASE, NULL, NULL) != 404;
    json_t *open_before;

    if (would_revive_users(c))
        return;
    open_before = has_database ? NULL : access_check_open_listeners(c);
    if (has_database ||
        take_step(c, "POST", "/authentication",
                  json_pack("{s:s, s:s}", "mechanism", "password_based", "backend", "built_in_database")))
        add_user_and_role(c, a, keeps_role, open_before);
    json_decref(open_before);
}

/* ---- by certificate ---- */

static const struct conf_listener *tls_listener(const struct conf *conf, const char *id)
{
    return conf_listener_find(conf, CONF_SSL, id + strlen("ssl:"));
}

/* The listener that logs clients in by certificate; NULL: there is none yet. */
static const char *certificate_listener(const struct conf *conf)
{
    static const char *const ids[] = { OWN_LISTENER, TLS_LISTENER };

    for (size_t i = 0; i < ARRAY_LEN(ids); i++) {
        const struct conf_listener *l = tls_listener(conf, ids[i]);

        if (l && l->ssl_options.verify == CONF_VERIFY_PEER && l->enable_authn == CONF_AUTHN_OFF)
            return ids[i];
    }
    return NULL;
}

static bool is_running(struct call *c, const char *id)
{
    json_t *listener = find_listener(c, id);
    bool    runs = json_is_true(json_object_get(listener, "running")) ||
                json_is_true(json_object_get(json_object_get(listener, "status"), "running"));

    json_decref(listener);
    return runs;
}

/* The zone takes the user name and the client ID from the certificate, because the listener checks no password. */
static json_t *zone_settings(void)
{
    return json_pack("{s:{s:{s:{s:s, s:s}}}}", "zones", "certificates", "mqtt", "peer_cert_as_username", "cn",
                     "peer_cert_as_clientid", "cn");
}

static json_t *bind_with_port(const struct conf_listener *l, json_int_t port)
{
    const char *host = l && *l->bind.host ? l->bind.host : "0.0.0.0";

    return json_sprintf(strchr(host, ':') ? "[%s]:%lld" : "%s:%lld", host, port);
}

/* `open` is the running default listener, or NULL. It lends its certificate, unless the request has one. */
static json_t *listener_settings(struct call *c, const struct conf_listener *open)
{
    const json_t *port = json_object_get(c->body, "port");
    json_t       *bind = NULL;
    json_t       *tls = json_pack("{s:s, s:s, s:s, s:s, s:b}", "cacertfile", call_string(c, "client_ca", ""),
                                  "certfile", call_string(c, "certificate", open ? open->ssl_options.certfile : ""),
                                  "keyfile", call_string(c, "private_key", open ? open->ssl_options.keyfile : ""),
                                  "verify", "verify_peer", "fail_if_no_peer_cert", 1);

    if (port)
        bind = bind_with_port(tls_listener(c->conf, TLS_LISTENER), json_integer_value(port));
    else if (open)
        bind = bind_with_port(open, open->bind.port ? open->bind.port + 1 : 0);
    return json_pack("{s:b, s:b, s:s, s:o, s:o*}", "enable", 1, "enable_authn", 0, "zone", "certificates", "ssl_options", tls, "bind", bind);
}

/* False after an answer. */
static bool has_needed_files(struct call *c, const struct conf_listener *open, bool has_files)
{
    bool borrows_pair = open && !open->ssl_options.managed_certs && !*open->ssl_options.password &&
                        !json_object_get(c->body, "certificate") && !json_object_get(c->body, "private_key");
    bool has_pair = pem_is_text(call_string(c, "certificate", "")) && pem_is_text(call_string(c, "private_key", ""));

    if (pem_is_text(call_string(c, "client_ca", "")) && (has_pair || borrows_pair))
        return true;
    reply_error(c, 400, "BAD_REQUEST", "%sGive the clients' CA%s, in PEM format" FILE_OPTIONS,
                has_files ? "" : "The broker does not log clients in by certificate yet. ",
                borrows_pair ? "" : ", the broker's certificate and its private key");
    return false;
}

static bool nodes_share_certificate_paths(struct call *c)
{
    static const char *const keys[] = { "certfile", "keyfile" };
    json_t *own = find_listener(c, TLS_LISTENER), *other;
    json_t *others = elsewhere_documents(c, "/api/v5/listeners/" TLS_LISTENER, NULL);
    bool    are_shared = true;
    size_t  i;

    json_array_foreach(others, i, other) {
        const json_t *theirs = json_object_get(json_object_get(other, "document"), "ssl_options");

        for (size_t k = 0; k < ARRAY_LEN(keys); k++)
            are_shared &=
                view_eq(json_view_at(theirs, keys[k]), json_view_at(json_object_get(own, "ssl_options"), keys[k]));
    }
    json_decref(others);
    json_decref(own);
    return are_shared;
}

/* Every node gets the same settings, so they must not copy what is this node's own. False after an answer. */
static bool suits_all_nodes(struct call *c, const struct conf_listener *open)
{
    const struct conf_listener *l = tls_listener(c->conf, TLS_LISTENER);
    bool has_own_address = l && l->bind.host[strspn(l->bind.host, "0.:")] != '\0';

    if (!elsewhere_is_some(c))
        return true;
    if (has_own_address && (open || json_object_get(c->body, "port")))
        reply_error(c, 400, "BAD_REQUEST", "listeners.ssl.default.bind has this node's own address. " BY_FILE);
    else if (open && !json_object_get(c->body, "certificate") && !nodes_share_certificate_paths(c))
        reply_error(c, 400, "BAD_REQUEST",
                    "The nodes have different paths for the certificate of " TLS_LISTENER ". " BY_FILE);
    else
        return true;
    return false;
}

/* A node that cannot open a listener becomes unready, so the listener is then removed again. False after an answer. */
static bool add_own_listener(struct call *c, const struct conf_listener *open)
{
    const char *failed = NULL;
    json_t     *listener, *node;
    size_t      i;

    if (!take_step(c, "POST", "/listeners/" OWN_LISTENER, listener_settings(c, open)))
        return false;
    listener = find_listener(c, OWN_LISTENER);
    json_array_foreach(json_object_get(listener, "node_status"), i, node) {
        if (json_is_false(json_object_get(json_object_get(node, "status"), "running")))
            failed = json_text_at(node, "node");
    }
    if (failed && take_step(c, "DELETE", "/listeners/" OWN_LISTENER, NULL))
        reply_error(c, 400, "BAD_REQUEST", "%s cannot listen at %s; choose another port", failed,
                    json_text_at(listener, "bind"));
    json_decref(listener);
    return failed == NULL;
}

/* A running listener is not changed, because that could lock its clients out: certificates then get a listener of their own.
 * Returns the listener's ID, or NULL after an answer. */
static const char *open_certificate_listener(struct call *c, bool has_files)
{
    const struct conf_listener *open = is_running(c, TLS_LISTENER) ? tls_listener(c->conf, TLS_LISTENER) : NULL;
    json_t                     *settings;

    if (!has_needed_files(c, open, has_files) || !suits_all_nodes(c, open))
        return NULL;
    settings = zone_settings();
    if (!open)
        (void)json_object_set_new(settings, "listeners", json_pack("{s:{s:o}}", "ssl", "default", listener_settings(c, NULL)));
    if (!take_step(c, "PUT", "/configs?mode=merge", settings))
        return NULL;
    if (!open)
        return TLS_LISTENER;
    return add_own_listener(c, open) ? OWN_LISTENER : NULL;
}

static void admit_by_certificate(struct call *c, struct admitted *a, bool has_files)
{
    a->listener = certificate_listener(c->conf);
    if (a->listener && has_files && (strcmp(a->listener, OWN_LISTENER) == 0 || is_running(c, a->listener))) {
        reply_error(
            c, 409, "ALREADY_EXISTS",
            "The listener %s has a certificate already. Admit the client without files (with ctl: --by certificate). "
            "To trust a further CA, add it to that listener's ssl_options.cacertfile",
            a->listener);
        return;
    }
    if (!a->listener || has_files)
        a->listener = open_certificate_listener(c, has_files);
    if (a->listener && take_step(c, "PUT", "/configs?mode=merge", settings_with_role(a)))
        reply_admitted(c, 201, a, NULL, check_access(c, a, NULL));
}

/* ---- names and roles ---- */

#define WORD_BYTES "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-"

static bool is_name(const char *name)
{
    size_t len = strspn(name, WORD_BYTES ".:@");

    return len > 0 && len <= NAME_MAX_BYTES && name[len] == '\0' && name[0] != '.';
}

/* A role's name is a key of the settings, so it is one word. The hash keeps a.b and a_b apart. */
static void name_role(struct admitted *a)
{
    size_t len = (size_t)snprintf(a->role, sizeof(a->role), "client_%s", a->name);

    if (a->role[strspn(a->role, WORD_BYTES)] == '\0')
        return;
    for (size_t i = 0; i < len; i++)
        a->role[i] = strchr(WORD_BYTES, a->role[i]) ? a->role[i] : '_';
    (void)snprintf(a->role + len, sizeof(a->role) - len, "_%08x", (unsigned)stable_hash(view_of(a->name)));
}

/* Fills `a`, which borrows from the role. False: the role is not that of an admitted client. */
static bool read_role(const char *key, const json_t *role, struct admitted *a)
{
    const json_t *match = json_object_get(role, "match");
    json_t       *rule;
    size_t        i;

    *a = (struct admitted){ .by_password = json_object_get(match, "username") != NULL, .access = "all" };
    a->name = json_text_at(match, a->by_password ? "username" : "cert_common_name");
    a->listener = a->by_password ? NULL : TLS_LISTENER;
    if (!a->by_password && *json_text_at(match, "listener"))
        a->listener = json_text_at(match, "listener");
    if (!is_name(a->name))
        return false;
    name_role(a);
    if (strcmp(a->role, key) != 0)
        return false;
    a->topics = json_array();
    a->rules = json_object_get(role, "rules");
    json_array_foreach(a->rules, i, rule) {
        bool allows = is_allow(rule);

        if (!allows && strcmp(json_text_at(rule, "action"), "all") == 0 &&
            strcmp(json_text_at(rule, "topic"), "#") == 0)
            break; /* the rules below it grant nothing */
        if (allows || json_array_size(a->topics) == 0)
            a->allows_at = i + 1;
        if (!allows)
            continue;
        (void)json_array_append(a->topics, json_object_get(rule, "topic"));
        if (json_array_size(a->topics) == 1)
            a->access = json_text_at(rule, "action");
        else if (strcmp(a->access, json_text_at(rule, "action")) != 0)
            a->access = MIXED;
    }
    return true;
}

/* The caller's. */
static json_t *read_roles(struct call *c)
{
    json_t *authorization, *roles;

    (void)request(c, "GET", "/configs/authorization", NULL, &authorization);
    roles = json_incref(json_object_get(authorization, "roles"));
    json_decref(authorization);
    return roles;
}

static bool find_admitted(const json_t *roles, const char *name, struct admitted *a)
{
    struct admitted wanted = { .name = name };

    if (!is_name(name))
        return false;
    name_role(&wanted);
    return read_role(wanted.role, json_object_get(roles, wanted.role), a);
}

static bool names_rights(const struct call *c)
{
    return json_object_get(c->body, "topic") || json_object_get(c->body, "topics") ||
           json_object_get(c->body, "access");
}

/* What the request names replaces what the client has. False after an answer. */
static bool read_rights(struct call *c, struct admitted *a)
{
    json_t *topics = json_array(), *topic;
    size_t  i;

    (void)json_array_append(topics, json_object_get(c->body, "topic"));
    (void)json_array_extend(topics, json_object_get(c->body, "topics"));
    if (json_array_size(topics) > 0) {
        json_decref(a->topics);
        a->topics = json_incref(topics);
    }
    json_decref(topics);
    a->access = call_string(c, "access", a->access);
    if (names_rights(c) && json_is_string(a->rules)) {
        reply_error(c, 400, "BAD_REQUEST", "The rules of %s are written as in acl.conf. Edit the role %s", a->name,
                    a->role);
        return false;
    }
    if (names_rights(c) && strcmp(a->access, MIXED) == 0) {
        reply_error(c, 400, "BAD_REQUEST",
                    "The rules of %s have different actions. Give the access too, or edit the role %s", a->name,
                    a->role);
        return false;
    }
    json_array_foreach(a->topics, i, topic) {
        if (names_rights(c) && !topic_filter_valid(json_string_view(topic))) {
            reply_error(c, 400, "BAD_REQUEST", "The topic is not a valid topic filter");
            return false;
        }
    }
    if (!json_object_get(c->body, "password") || (a->by_password && *call_string(c, "password", "")))
        return true;
    reply_error(c, 400, "BAD_REQUEST", "%s",
                a->by_password ? "The password is empty" : "A client with a certificate has no password");
    return false;
}

/* ---- the routes ---- */

/* A password client whose user has been deleted gets a new one, and keeps the rights that the request does not name. */
static void admit_again(struct call *c, const struct admitted *wanted)
{
    json_t         *roles = read_roles(c);
    struct admitted a = { .topics = NULL };

    if (!wanted->by_password || !find_admitted(roles, wanted->name, &a) || !a.by_password || has_user(c, a.name))
        reply_error(c, 409, "ALREADY_EXISTS",
                    "%s has been admitted already. Change it with `ctl admitted set`, or remove it with `ctl admitted "
                    "remove %s`",
                    wanted->name, wanted->name);
    else if (read_rights(c, &a))
        admit_by_password(c, &a, !names_rights(c));
    json_decref(a.topics);
    json_decref(roles);
}

void api_admit(struct call *c)
{
    bool            has_files = json_object_get(c->body, "client_ca") || json_object_get(c->body, "certificate") ||
                     json_object_get(c->body, "private_key");
    struct admitted a = { .name = call_string(c, "name", ""),
                          .by_password = !has_files && strcmp(call_string(c, "by", "password"), "certificate") != 0,
                          .access = "all" };

    if (!is_name(a.name)) {
        reply_error(c, 400, "BAD_REQUEST",
                    "The name needs 1 to 64 letters, digits, or any of _ - . : @, and no leading dot");
        return;
    }
    name_role(&a);
    a.topics = json_pack("[o]", json_sprintf("plant/%s/#", a.name));
    if (read_rights(c, &a)) {
        if (has_role(c->conf, a.role))
            admit_again(c, &a);
        else if (a.by_password)
            admit_by_password(c, &a, false);
        else
            admit_by_certificate(c, &a, has_files);
    }
    json_decref(a.topics);
}

void api_admitted_list(struct call *c)
{
    json_t         *roles = read_roles(c), *list = json_array(), *role;
    const char     *key;
    struct admitted a;

    json_object_foreach(roles, key, role) {
        json_t *client = read_role(key, role, &a) ? describe(&a, NULL) : NULL;

        if (client && a.listener)
            (void)json_object_set_new(client, "listener", json_string(a.listener));
        if (client)
            (void)json_array_append_new(list, client);
        json_decref(a.topics);
    }
    json_decref(roles);
    if (rule_effects_add_rights(c, list))
        reply_json(c, 200, json_incref(list));
    json_decref(list);
}

static void change_admitted(struct call *c, struct admitted *a)
{
    const char *password = call_string(c, "password", NULL);
    bool        makes_password = !password && json_is_true(json_object_get(c->body, "new_password"));
    char        made[2 * PASSWORD_BYTES + 1];

    random_text(made, PASSWORD_BYTES);
    if (makes_password && !a->by_password) {
        reply_error(c, 400, "BAD_REQUEST", "A client with a certificate has no password");
        return;
    }
    if ((password || makes_password) && a->by_password && !has_user(c, a->name)) {
        reply_error(c, 400, "BAD_REQUEST",
                    "%s has a role, but no login. `ctl admit %s` gives it a new one, and keeps its topics", a->name,
                    a->name);
        return;
    }
    if (!read_rights(c, a) || (names_rights(c) && !take_step(c, "PUT", "/configs?mode=merge", settings_with_role(a))))
        return;
    if ((!password && !makes_password) ||
        take_step(c, "PUT", user_path_of(a->name).text, json_pack("{s:s}", "password", password ? password : made)))
        reply_admitted(c, 200, a, makes_password ? made : NULL, check_access(c, a, makes_password ? made : password));
}

/* Also one that waits, unused, for its authenticator. False after an answer. */
static bool remove_user(struct call *c, const char *name)
{
    enum status st = auth_data_delete_unused_user(c->broker, c->conf, "mqtt:global/" DATABASE_ID, view_of(name));

    if (st == ST_OK || st == ST_NOT_FOUND)
        return !has_user(c, name) || take_step(c, "DELETE", user_path_of(name).text, NULL);
    reply_status(c, st, "user");
    return false;
}

/* The login goes first, so that a request that fails half way can be repeated. */
static void remove_admitted(struct call *c, struct admitted *a)
{
    if ((!a->by_password || remove_user(c, a->name)) && remove_role(c, a))
        reply_nothing(c);
}

void api_admitted_act(struct call *c)
{
    json_t         *roles = read_roles(c);
    struct admitted a = { .topics = NULL };

    if (!find_admitted(roles, c->path[0].p, &a))
        reply_error(c, 404, "NOT_FOUND", "No client of this name has been admitted");
    else if (c->route->method == HTTP_PUT)
        change_admitted(c, &a);
    else
        remove_admitted(c, &a);
    json_decref(a.topics);
    json_decref(roles);
}
