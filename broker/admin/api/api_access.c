/* api_access.c - login, users, API keys. */
#include "broker/admin/api/api_access.h"

#include <stdlib.h>
#include <time.h>

#include "broker/admin/access/token.h"
#include "broker/admin/api/api.h"
#include "broker/admin/queries/notices.h"
#include "broker/admin/signon/signon.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/version.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"

/* ---- logins ---- */

void api_reply_login(struct call *c, const struct login_proof *proof, const char *mfa_generation)
{
    char    token[TOKEN_TEXT + 1];
    json_t *answer;

    identity_issue_token(proof, mfa_generation, token);
    answer = json_pack("{s:s, s:s, s:{s:s}, s:s}", "token", token, "version", broker_version, "license", "edition", "opensource",
                       "role", role_name(proof->role));
    if (proof->is_sso)
        (void)json_object_update_new(answer, json_pack("{s:s, s:s}", "username", identity_username(proof->record.username, true), "backend", "oidc"));
    reply_json(c, 200, answer);
}

void api_login(struct call *c)
{
    const char        *username = call_string(c, "username", "");
    struct login_proof proof;
    struct mfa_state   factor;

    if (login_is_locked(username, c->request->peer)) {
        reply_error(c, 401, "LOGIN_LOCKED", "Login attempts exceeded; try again in some minutes");
        return;
    }
    if (!identity_check_password(username, call_string(c, "password", ""), &proof)) {
        notices_login_failed(c, username);
        reply_error(c, 401, "BAD_USERNAME_OR_PWD", "Auth failed");
        return;
    }
    factor = mfa_state_of(c->broker->state->tables, username);
    if ((factor.secret[0] || mfa_is_mandatory(&factor, c->conf, false)) &&
        !signon_check_second_factor(c, username, &factor))
        return;
    notices_login_succeeded(c, username);
    api_reply_login(c, &proof, factor.generation);
}

void api_logout(struct call *c)
{
    const char *username = call_string(c, "username", "");
    enum status st;

    if (c->who.kind != IDENTITY_USER || strcmp(username, identity_username(c->who.name, c->who.is_sso)) != 0) {
        reply_error(c, 401, "WRONG_TOKEN_OR_USERNAME", "Wrong token or username");
        return;
    }
    st = identity_logout(c->request);
    if (st == ST_OK)
        reply_nothing(c);
    else
        reply_status(c, st, "the token is not revoked");
}

/* The routes in scope that have the query parameter ("": all), from which the dashboard chooses its pages. */
static json_t *routes_in_scope(struct scopes scopes, const char *parameter)
{
    json_t *list = json_array();

    for (size_t i = 0; i < route_count; i++) {
        const struct route *r = &routes[i];

        if (strstr(r->query, parameter) &&
            (r->access == ANYONE || scopes_allow_route(scopes, r->path, r->method != HTTP_GET)))
            (void)json_array_append_new(list, json_sprintf("%s %s", http_method_name(r->method), r->path));
    }
    return list;
}

void api_whoami(struct call *c)
{
    json_t *me = c->who.kind == IDENTITY_USER ? users_get(c->who.name) : NULL;

    if (!me)
        me = json_pack("{s:o, s:s, s:o}", "username", json_text(view_of(c->who.name)), "role", role_name(c->who.role), "scopes",
                       scopes_as_json(c->who.scopes));
    (void)json_object_set_new(me, "routes", routes_in_scope(c->who.scopes, ""));
    (void)json_object_set_new(me, "dry_runs", routes_in_scope(c->who.scopes, "dry_run"));
    (void)json_object_set_new(me, "feature_level", json_integer(api_level_in_force(c->broker)));
    reply_json(c, 200, me);
}

/* ---- scopes ---- */

void api_scopes(struct call *c)
{
    reply_json(c, 200, json_pack("{s:o}", "scopes", scopes_catalog(strcmp(c->route->path, "/user_scopes") == 0)));
}

/* False after an answer. */
static bool parse_scopes(struct call *c, const json_t *given, struct scopes *out)
{
    struct scopes s = { .is_limited = json_is_array(given) };

    if (!s.is_limited && !view_eq_str(json_string_view(given), "unset")) {
        reply_error(c, 400, "BAD_REQUEST", "scopes: expected a list of names, or unset");
        return false;
    }
    for (size_t i = 0; i < json_array_size(given); i++) {
        const char *name = json_string_value(json_array_get(given, i));

        if (!scopes_add(&s, view_of(name))) {
            reply_error(c, 400, "BAD_REQUEST", "Unknown scope name: %s", name ? name : "not a text");
            return false;
        }
    }
    *out = s;
    return true;
}

/* The scopes of the body; without them, those of `before`, the user or key as it is shown now. False after an answer. */
static bool read_scopes(struct call *c, enum scope_holder holder, const json_t *before, struct scopes *out)
{
    const json_t *given = json_object_get(c->body, "scopes");
    struct scopes old = scopes_of_json(json_object_get(before, "scopes")), s = old;
    const char   *wrong;

    if (given && !parse_scopes(c, given, &s))
        return false;
    wrong = scopes_misfit(s, holder);
    s = scopes_simplified(s, holder);
    if (!wrong && s.bits != old.bits && scopes_mix_privileges(s))
        wrong = "system, user_management, sso_management and api_key_management can each lead to all rights, so they "
                "cannot "
                "be combined with other scopes";
    if (wrong) {
        reply_error(c, 400, "BAD_REQUEST", "scopes: %s", wrong);
        return false;
    }
    *out = s;
    return true;
}

/* ---- users ---- */

static const char *backend_of(const struct call *c)
{
    return call_query(c, "backend").len > 0 ? call_query(c, "backend").p : "local";
}

/* The user as it is shown; NULL after an answer. */
static json_t *find_user(struct call *c, char user[static IDENTITY_NAME_MAX + 1])
{
    json_t *shown = identity_user_key(backend_of(c), c->path[0].p, user) ? users_get(user) : NULL;

    if (view_eq_str(json_string_view(json_object_get(shown, "backend")), backend_of(c)))
        return shown;
    json_decref(shown);
    reply_error(c, 404, "USER_NOT_FOUND", "User not found");
    return NULL;
}

bool api_find_user(struct call *c, char user[static IDENTITY_NAME_MAX + 1])
{
    json_t *shown = find_user(c, user);
    bool    exists = shown != NULL;

    json_decref(shown);
    return exists;
}

bool api_path_names_caller(const struct call *c)
{
    return c->who.kind == IDENTITY_USER && strcmp(backend_of(c), c->who.is_sso ? "oidc" : "local") == 0 &&
           view_eq_str(c->path[0], identity_username(c->who.name, c->who.is_sso));
}

void api_users(struct call *c)
{
    reply_json(c, 200, users_list());
}

static bool is_name(const char *s, size_t max)
{
    size_t len = strspn(s, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_");

    return len > 0 && len <= max && s[len] == '\0';
}

/* The field of the body. If an update omits it, the secure profile keeps the value of `before`, and legacy has EMQX's default. */
static const char *field_or_kept(const struct call *c, const json_t *before, const char *field, const char *dflt)
{
    const char *kept = json_string_value(json_object_get(before, field));

    return call_string(c, field, kept && c->conf->profile == CONF_PROFILE_SECURE ? kept : dflt);
}

static enum role body_role(const struct call *c, const json_t *before)
{
    enum role r = ROLE_VIEWER;

    (void)role_parse(field_or_kept(c, before, "role", "administrator"), &r);    /* the schema has looked */
    return r;
}

static bool password_refused(struct call *c, const char *password)
{
    if (password_is_good(password))
        return false;
    reply_error(c, 400, "BAD_REQUEST", "A password has 8 to 64 characters: two of letters, digits and others");
    return true;
}

void api_users_add(struct call *c)
{
    const char *name = call_string(c, "username", "");
    const char *password = call_string(c, "password", "");
    enum role   role = body_role(c, NULL);
    struct scopes scopes;
    enum status st;

    if (!is_name(name, 100)) {
        reply_error(c, 400, "BAD_REQUEST", "Bad Username. Only upper and lower case letters, numbers, - and _");
        return;
    }
    if (password_refused(c, password) || !read_scopes(c, identity_scope_holder(IDENTITY_USER, role), NULL, &scopes))
        return;
    st = users_put(&(struct user_change){ name, password, call_string(c, "description", ""), &role, &scopes }, true);
    if (st == ST_EXISTS)
        reply_error(c, 400, "BAD_REQUEST", "username_already_exists");
    else if (st != ST_OK)
        reply_status(c, st, name);
    else
        reply_json(c, 200, users_get(name));
}

void api_users_change(struct call *c)
{
    char          user[IDENTITY_NAME_MAX + 1];
    json_t       *before = find_user(c, user);
    enum role     role = body_role(c, before);
    struct scopes scopes;
    bool          is_valid = before && read_scopes(c, identity_scope_holder(IDENTITY_USER, role), before, &scopes);
    enum status   st;

    json_decref(before);
    if (!is_valid)
        return;
    if (scopes.is_limited && strcmp(user, c->conf->dashboard.default_username) == 0) {
        reply_error(c, 400, "NOT_ALLOWED", "The default administrator cannot be limited to scopes");
        return;
    }
    st = users_put(&(struct user_change){ user, NULL, call_string(c, "description", NULL), &role, &scopes }, false);
    if (st == ST_NOT_FOUND)
        reply_error(c, 404, "USER_NOT_FOUND", "User not found");
    else if (st == ST_DENIED)
        reply_error(c, 400, "NOT_ALLOWED",
                    "This is the last administrator who can manage users. Add another one first.");
    else if (st != ST_OK)
        reply_status(c, st, user);
    else
        reply_json(c, 200, users_get(user));
}

static void log_remaining_keys(const char *user)
{
    json_t *keys = keys_list(), *key;
    size_t  i;

    json_array_foreach(keys, i, key) {
        if (strcmp(json_text_at(key, "created_by"), user) == 0)
            log_warn(NULL, "api_key_outlives_its_creator name=%s user=\"%s\"", json_text_at(key, "name"), user);
    }
    json_decref(keys);
}

void api_users_delete(struct call *c)
{
    char        user[IDENTITY_NAME_MAX + 1];
    enum status st;

    if (!api_find_user(c, user))
        return;
    if (api_path_names_caller(c)) {
        reply_error(c, 400, "NOT_ALLOWED", "Cannot delete self");
        return;
    }
    st = users_delete(user);
    if (st == ST_OK)
        log_remaining_keys(user);
    if (st == ST_DENIED)
        reply_error(c, 400, "NOT_ALLOWED", "Cannot delete the last administrator");
    else if (st != ST_OK)
        reply_status(c, st, user);
    else
        reply_nothing(c);
}

void api_users_password(struct call *c)
{
    const char *password = call_string(c, "new_pwd", "");
    bool        is_reset = !api_path_names_caller(c) && !json_object_get(c->body, "old_pwd");
    char        user[IDENTITY_NAME_MAX + 1];
    enum status st;

    if (!api_path_names_caller(c) &&
        (c->who.role != ROLE_ADMINISTRATOR || !scopes_have(c->who.scopes, SCOPE_USER_MANAGEMENT))) {
        reply_error(c, 403, "UNAUTHORIZED_ROLE", "You don't have permission to access this resource");
        return;
    }
    if (strcmp(backend_of(c), "local") != 0) {
        reply_error(c, 400, "BAD_REQUEST", "A user of single sign-on has no password");
        return;
    }
    if (!api_find_user(c, user))
        return;
    if (!is_reset && c->who.kind != IDENTITY_LOCAL &&    /* the owner of the node sets one that was lost */
        (login_is_locked(user, c->request->peer) || !users_password_is(user, call_string(c, "old_pwd", "")))) {
        notices_login_failed(c, user);
        reply_error(c, 400, "BAD_USERNAME_OR_PWD", "Incorrect old password");
        return;
    }
    if (password_refused(c, password))
        return;
    st = users_put(&(struct user_change){ .name = user, .password = password }, false);
    if (st != ST_OK) {
        reply_status(c, st, user);
        return;
    }
    notices_password_changed(c, user);
    reply_nothing(c);
}

/* ---- keys ---- */

void api_keys(struct call *c)
{
    reply_json(c, 200, keys_list());
}

void api_key(struct call *c)
{
    json_t *k = keys_get(c->path[0].p);

    if (k)
        reply_json(c, 200, k);
    else
        reply_error(c, 404, "NOT_FOUND", "NOT_FOUND");
}

static bool parse_expiry(const char *text, json_int_t *unix_s)
{
    uint64_t ms = 0;

    if (strcmp(text, "infinity") != 0 && (!api_time_parse(text, &ms) || ms < 1000))
        return false;
    *unix_s = (json_int_t)(ms / 1000);
    return true;
}

/* `before` is the key as it is shown now, or NULL. False after an answer. */
static bool read_key(struct call *c, const json_t *before, struct api_key *k)
{
    const json_t *enable = json_object_get(c->body, "enable");

    k->role = body_role(c, before);
    if (!read_scopes(c, identity_scope_holder(IDENTITY_KEY, k->role), before, &k->scopes))
        return false;
    k->description = field_or_kept(c, before, "desc", "");
    k->enable = !json_is_false(enable ? enable : json_object_get(before, "enable"));
    if (parse_expiry(field_or_kept(c, before, "expired_at", "infinity"), &k->expires_s))
        return true;
    reply_error(c, 400, "BAD_REQUEST", "expired_at: infinity or a time as 2030-01-31T00:00:00Z");
    return false;
}

void api_keys_add(struct call *c)
{
    struct api_key k = { .name = call_string(c, "name", "") };
    char           key[TOKEN_TEXT + 1];
    char           secret[TOKEN_TEXT + 1];
    enum status    st;
    json_t        *shown;

    if (!is_name(k.name, 256)) {
        reply_error(c, 400, "BAD_REQUEST", "name: letters, digits, - and _");
        return;
    }
    if (!read_key(c, NULL, &k))
        return;
    if (k.expires_s != 0 && (uint64_t)k.expires_s <= clock_unix_ms() / 1000) {
        reply_error(c, 400, "BAD_REQUEST", "expired_at: this time has passed. Choose a later one.");
        return;
    }
    k.creator = c->who.name;
    st = keys_add(&k, key, secret);
    if (st != ST_OK) {
        if (st == ST_EXISTS)
            reply_error(c, 400, "BAD_REQUEST", "name_already_exists");
        else
            reply_status(c, st, k.name);
        return;
    }
    shown = keys_get(k.name);
    (void)json_object_set_new(shown, "api_secret", json_string(secret));
    reply_json(c, 200, shown);
}

void api_keys_change(struct call *c)
{
    struct api_key k = { .name = c->path[0].p };
    json_t        *before = keys_get(k.name);
    bool           is_valid = read_key(c, before, &k);
    enum status    st = is_valid ? keys_change(&k) : ST_INVALID;

    json_decref(before);
    if (!is_valid)
        return;
    if (st == ST_OK)
        reply_json(c, 200, keys_get(k.name));
    else if (st == ST_NOT_FOUND)
        reply_error(c, 404, "NOT_FOUND", "NOT_FOUND");
    else
        reply_status(c, st, k.name);
}

void api_keys_delete(struct call *c)
{
    enum status st = keys_delete(c->path[0].p);

    if (st == ST_OK)
        reply_nothing(c);
    else if (st == ST_NOT_FOUND)
        reply_error(c, 404, "NOT_FOUND", "NOT_FOUND");
    else
        reply_status(c, st, c->path[0].p);
}
