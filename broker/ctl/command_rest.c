/*
 * command_rest.c - commands that are requests to the REST API: who may log in, who may do what, what is retained, rules.
 *
 * That API checks, writes the same on all nodes, and says what is wrong.
 */
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "broker/ctl/command.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/text/rfc3339.h"

enum { TOPICS_AT_ONCE = 1000 };

/* A change that has nothing to show. */
static void change(const struct ctl_request *r, struct ctl_reply *reply, const char *method, json_t *body,
                   const char *below, const char *name, const char *more)
{
    char *escaped = ctl_escaped(name);

    if (ctl_rest(r, reply, NULL, method, body, "%s/%s%s", below, escaped, more))
        buffer_printf(&reply->text, "ok\n");
    free(escaped);
}

/* Word(a=1, b=x): what is neither list nor object. */
static void print_fields(struct buffer *out, const char *word, json_t *row)
{
    const char *between = "";
    const char *key;
    json_t     *value;

    buffer_printf(out, "%s(", word);
    json_object_foreach(row, key, value) {
        if (json_is_object(value) || json_is_array(value) || json_is_null(value))
            continue;
        buffer_printf(out, "%s%s=", between, key);
        ctl_print_value(out, value);
        between = ", ";
    }
    buffer_printf(out, ")\n");
}

static void list(const struct ctl_request *r, struct ctl_reply *reply, const char *path, const char *none,
                 void (*line)(struct buffer *out, json_t *row))
{
    json_t *answer = NULL;
    json_t *rows;

    if (!ctl_rest(r, reply, &answer, "GET", NULL, "%s", path))
        return;
    rows = json_object_get(answer, "data");
    rows = json_incref(rows ? rows : answer);
    json_decref(answer);
    ctl_print_rows(r, reply, json_pack("{s:o}", "data", rows), none, line);
}

/* One thing, as JSON: it has parts that no line can show. */
static void show(const struct ctl_request *r, struct ctl_reply *reply, const char *below, const char *name,
                 const char *more)
{
    char   *escaped = ctl_escaped(name);
    json_t *answer = NULL;

    if (ctl_rest(r, reply, &answer, "GET", NULL, "%s/%s%s", below, escaped, more))
        ctl_print_json(reply, answer);
    free(escaped);
}

/* ---- users of the dashboard ---- */

static void line_admin(struct buffer *out, json_t *row) { print_fields(out, "Admin", row); }

void ctl_admins_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    list(r, reply, "/users", "No users.", line_admin);
}

void ctl_admins_add(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *body = json_pack("{s:s, s:s, s:s, s:s}", "username", r->args[0], "password", r->args[1], "description",
                             r->arg_count > 2 ? r->args[2] : "", "role", r->arg_count > 3 ? r->args[3] : "administrator");

    if (ctl_rest(r, reply, NULL, "POST", body, "/users"))
        buffer_printf(&reply->text, "ok\n");
}

void ctl_admins_password(const struct ctl_request *r, struct ctl_reply *reply)
{
    change(r, reply, "POST", json_pack("{s:s, s:s}", "old_pwd", "", "new_pwd", r->args[1]), "/users", r->args[0],
           "/change_pwd");
}

static void print_remaining_keys(const struct ctl_request *r, struct ctl_reply *reply, bool is_sso)
{
    json_t *creator = json_sprintf("%s%s", is_sso ? "oidc:" : "", r->args[0]), *keys = NULL, *key;
    size_t  i;

    (void)ctl_rest_get(r, false, &keys, "/api_key");
    json_array_foreach(keys, i, key) {
        if (json_equal(json_object_get(key, "created_by"), creator))
            buffer_printf(&reply->text, "Warning: the API key %s, which this user has created, remains.\n",
                          json_string_value(json_object_get(key, "name")));
    }
    json_decref(keys);
    json_decref(creator);
}

void ctl_admins_delete(const struct ctl_request *r, struct ctl_reply *reply)
{
    bool is_sso = r->arg_count > 1 && strcmp(r->args[1], "oidc") == 0;

    if (r->arg_count > 1 && !is_sso && strcmp(r->args[1], "local") != 0)
        ctl_fail(reply, "Error: the backend is local or oidc");
    else
        change(r, reply, "DELETE", NULL, "/users", r->args[0], is_sso ? "?backend=oidc" : "");
    if (reply->exit_code == 0 && !r->json)
        print_remaining_keys(r, reply, is_sso);
}

void ctl_admins_mfa(const struct ctl_request *r, struct ctl_reply *reply)
{
    const char *last = r->arg_count > 2 ? r->args[2] : "totp";
    bool        is_sso = strcmp(last, "oidc") == 0, enable = strcmp(r->args[1], "enable") == 0;

    if ((!enable && strcmp(r->args[1], "disable") != 0) ||
        (!is_sso && strcmp(last, "totp") != 0 && strcmp(last, "local") != 0))
        ctl_fail(reply, "Error: expected enable or disable, and then totp, local or oidc");
    else
        change(r, reply, enable ? "POST" : "DELETE", enable ? json_pack("{s:s}", "mechanism", "totp") : NULL, "/users", r->args[0],
               is_sso ? "/mfa?backend=oidc" : "/mfa");
}

/* ---- keys of scripts ---- */

static void line_key(struct buffer *out, json_t *row) { print_fields(out, "Key", row); }

void ctl_keys_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    list(r, reply, "/api_key", "No keys.", line_key);
}

/* EMQX writes --name before it. NULL after an answer. */
static const char *key_name(const struct ctl_request *r, struct ctl_reply *reply)
{
    if (r->arg_count == 1 || strcmp(r->args[0], "--name") == 0)
        return r->args[r->arg_count - 1];
    ctl_fail(reply, "Error: the only option is --name");
    return NULL;
}

void ctl_keys_show(const struct ctl_request *r, struct ctl_reply *reply)
{
    const char *name = key_name(r, reply);

    if (name)
        show(r, reply, "/api_key", name, "");
}

/* "30" days from now, as the API has times; "infinity" stays. */
static json_t *end_of(const char *days)
{
    uint64_t end_s = clock_unix_ms() / 1000 + (uint64_t)strtol(days, NULL, 10) * 86400;

    return json_string(strcmp(days, "infinity") == 0 ? days : rfc3339_format(end_s * 1000000, 0, "+00:00").text);
}

static json_t *list_of(const char *names)
{
    json_t *list = json_array();

    while (*names) {
        size_t len = strcspn(names, ",");

        (void)json_array_append_new(list, json_stringn(names, len));
        names += len + (names[len] == ',');
    }
    return list;
}

/* --name N [--role R] [--scopes A,B] [--desc D] [--valid-days N|infinity] */
void ctl_keys_add(const struct ctl_request *r, struct ctl_reply *reply)
{
    static const char *const options[][2] = { { "--name", "name" }, { "--role", "role" }, { "--desc", "desc" } };
    json_t                  *body = json_object();
    json_t                  *answer = NULL;

    if (r->arg_count % 2 != 0) { /* a final --scopes must not be passed over */
        buffer_printf(&reply->text, "Error: %s needs a value\n", r->args[r->arg_count - 1]);
        reply->exit_code = 1;
        json_decref(body);
        return;
    }
    for (size_t i = 0; i + 1 < r->arg_count; i += 2) {
        bool known = strcmp(r->args[i], "--valid-days") == 0;

        if (known)
            (void)json_object_set_new(body, "expired_at", end_of(r->args[i + 1]));
        if (strcmp(r->args[i], "--scopes") == 0) {
            (void)json_object_set_new(body, "scopes", list_of(r->args[i + 1]));
            known = true;
        }
        for (size_t k = 0; k < ARRAY_LEN(options); k++) {
            if (strcmp(r->args[i], options[k][0]) != 0)
                continue;
            (void)json_object_set_new(body, options[k][1], json_string(r->args[i + 1]));
            known = true;
        }
        if (known)
            continue;
        buffer_printf(&reply->text, "Error: unknown option %s\n", r->args[i]);
        reply->exit_code = 1;
        json_decref(body);
        return;
    }
    if (ctl_rest(r, reply, &answer, "POST", body, "/api_key"))
        ctl_print_json(reply, answer);
}

/* The rest of it stays as it is. */
static void set_enabled(const struct ctl_request *r, struct ctl_reply *reply, bool enable)
{
    const char *given = key_name(r, reply);
    char       *name = given ? ctl_escaped(given) : NULL;
    json_t     *key = NULL;
    json_t     *body;

    if (name && ctl_rest(r, reply, &key, "GET", NULL, "/api_key/%s", name)) {
        body = json_pack("{s:O, s:O, s:O, s:b}", "desc", json_object_get(key, "desc"), "role", json_object_get(key, "role"),
                         "expired_at", json_object_get(key, "expired_at"), "enable", (int)enable);
        if (ctl_rest(r, reply, NULL, "PUT", body, "/api_key/%s", name))
            buffer_printf(&reply->text, "ok\n");
        json_decref(key);
    }
    free(name);
}

void ctl_keys_enable(const struct ctl_request *r, struct ctl_reply *reply) { set_enabled(r, reply, true); }
void ctl_keys_disable(const struct ctl_request *r, struct ctl_reply *reply) { set_enabled(r, reply, false); }

void ctl_keys_delete(const struct ctl_request *r, struct ctl_reply *reply)
{
    const char *name = key_name(r, reply);

    if (name)
        change(r, reply, "DELETE", NULL, "/api_key", name, "");
}

/* ---- who may connect, and do what ---- */

static void line_authenticator(struct buffer *out, json_t *row) { print_fields(out, "Authenticator", row); }
static void line_user(struct buffer *out, json_t *row) { print_fields(out, "User", row); }

void ctl_authn_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    list(r, reply, "/authentication", "No authenticators.", line_authenticator);
}

void ctl_authn_status(const struct ctl_request *r, struct ctl_reply *reply)
{
    show(r, reply, "/authentication", r->args[0], "/status");
}

void ctl_authn_users(const struct ctl_request *r, struct ctl_reply *reply)
{
    char *id = ctl_escaped(r->args[0]);
    char *path = NULL;

    if (asprintf(&path, "/authentication/%s/users?limit=10000", id) < 0)
        abort();
    list(r, reply, path, "No users.", line_user);
    free(path);
    free(id);
}

void ctl_authn_add_user(const struct ctl_request *r, struct ctl_reply *reply)
{
    change(r, reply, "POST", json_pack("{s:s, s:s}", "user_id", r->args[1], "password", r->args[2]), "/authentication",
           r->args[0], "/users");
}

void ctl_authn_delete_user(const struct ctl_request *r, struct ctl_reply *reply)
{
    char *id = ctl_escaped(r->args[0]);
    char *user = ctl_escaped(r->args[1]);

    if (ctl_rest(r, reply, NULL, "DELETE", NULL, "/authentication/%s/users/%s", id, user))
        buffer_printf(&reply->text, "ok\n");
    free(id);
    free(user);
}

void ctl_authn_delete_unused(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *id = ctl_escaped(r->args[0]);
    json_t *authenticator = NULL;

    if (ctl_rest_get(r, false, &authenticator, "/authentication/%s", id) != 404)
        ctl_fail(reply, "Error: authentication has this authenticator, so its users are not unused.");
    else if (ctl_rest(r, reply, NULL, "DELETE", NULL, "/authentication/%s", id))
        buffer_printf(&reply->text, "ok\n");
    json_decref(authenticator);
    free(id);
}

static void line_source(struct buffer *out, json_t *row)
{
    buffer_printf(out, "Source(type=%s, enable=%s)\n", json_string_value(json_object_get(row, "type")),
                  json_is_true(json_object_get(row, "enable")) ? "true" : "false");
}

void ctl_authz_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *answer = NULL;

    if (!ctl_rest(r, reply, &answer, "GET", NULL, "/authorization/sources"))
        return;
    ctl_print_rows(r, reply, json_pack("{s:O}", "data", json_object_get(answer, "sources")), "No sources.", line_source);
    json_decref(answer);
}

void ctl_authz_status(const struct ctl_request *r, struct ctl_reply *reply)
{
    show(r, reply, "/authorization/sources", r->args[0], "/status");
}

/* all | node <name> | <clientid>. That of one node is forgotten everywhere: it costs a question, and denies nobody. */
void ctl_authz_forget(const struct ctl_request *r, struct ctl_reply *reply)
{
    bool  all = strcmp(r->args[0], "all") == 0 || strcmp(r->args[0], "node") == 0;
    char *id;
    bool  done;

    if (r->arg_count > 1 && strcmp(r->args[0], "node") != 0) {
        ctl_refuse_word(reply, r->args[1]);
        return;
    }
    id = ctl_escaped(r->args[0]);
    done = all ? ctl_rest(r, reply, NULL, "DELETE", NULL, "/authorization/cache")
               : ctl_rest(r, reply, NULL, "DELETE", NULL, "/clients/%s/authorization/cache", id);
    if (done)
        buffer_printf(&reply->text, "Authorization cache drain started on %s OK\n", all ? "all nodes" : r->args[0]);
    free(id);
}

/* ---- retained messages ---- */

void ctl_retainer_info(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t    *answer = NULL;
    json_int_t count;

    if (!ctl_rest(r, reply, &answer, "GET", NULL, "/mqtt/retainer/messages?limit=1"))
        return;
    count = json_integer_value(json_object_get(json_object_get(answer, "meta"), "count"));
    json_decref(answer);
    if (r->json)
        ctl_print_json(reply, json_pack("{s:I}", "count", count));
    else
        buffer_printf(&reply->text, "Number of retained messages: %" JSON_INTEGER_FORMAT "\n", count);
}

static void line_topic(struct buffer *out, json_t *row)
{
    ctl_print_value(out, json_object_get(row, "topic"));
    buffer_printf(out, "\n");
}

/* The page that begins nearest to `start`. */
void ctl_retainer_topics(const struct ctl_request *r, struct ctl_reply *reply)
{
    unsigned long start = r->arg_count > 0 ? strtoul(r->args[0], NULL, 10) : 1;
    unsigned long limit = r->arg_count > 1 ? strtoul(r->args[1], NULL, 10) : TOPICS_AT_ONCE;
    char          path[100];

    if (start == 0 || limit == 0) {
        ctl_fail(reply, "Error: start and limit are numbers from 1.");
        return;
    }
    (void)snprintf(path, sizeof(path), "/mqtt/retainer/messages?limit=%lu&page=%lu", limit, (start - 1) / limit + 1);
    if (!r->json)
        ctl_retainer_info(r, reply);
    list(r, reply, path, "No retained messages.", line_topic);
}

/* The first page again and again: what is removed is not on it any more. */
static bool clean_some(const struct ctl_request *r, struct ctl_reply *reply, const char *filter, size_t *found)
{
    json_t *answer = NULL;
    json_t *rows;
    json_t *row;
    size_t  i;
    bool    good =
        ctl_rest(r, reply, &answer, "GET", NULL, "/mqtt/retainer/messages?limit=%d&topic=%s", TOPICS_AT_ONCE, filter);

    rows = json_object_get(answer, "data");
    *found = json_array_size(rows);
    json_array_foreach(rows, i, row) {
        char *topic = ctl_escaped(json_string_value(json_object_get(row, "topic")));

        good = good && ctl_rest(r, reply, NULL, "DELETE", NULL, "/mqtt/retainer/message/%s", topic);
        free(topic);
    }
    json_decref(answer);
    return good;
}

void ctl_retainer_clean(const struct ctl_request *r, struct ctl_reply *reply)
{
    char  *filter = r->arg_count > 0 ? ctl_escaped(r->args[0]) : NULL;
    size_t found = filter ? 1 : 0;

    if (filter && !*filter) {
        ctl_fail(reply, "Error: the topic filter is empty; nothing was deleted");
        found = 0;
    }
    if (!filter)
        (void)!ctl_rest(r, reply, NULL, "DELETE", NULL, "/mqtt/retainer/messages");    /* it has said what is wrong */
    while (found > 0 && clean_some(r, reply, filter, &found))
        continue;
    free(filter);
}

/* ---- rules and integrations ---- */

static void line_rule(struct buffer *out, json_t *row)
{
    buffer_printf(out, "Rule{id=");
    ctl_print_value(out, json_object_get(row, "id"));
    buffer_printf(out, ", name=");
    ctl_print_value(out, json_object_get(row, "name"));
    buffer_printf(out, ", enabled=%s, descr=", json_is_true(json_object_get(row, "enable")) ? "true" : "false");
    ctl_print_value(out, json_object_get(row, "description"));
    buffer_printf(out, "}\n");
}

void ctl_rules_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    list(r, reply, "/rules?limit=10000", "No rules.", line_rule);
}

/* With what came of it on each node, and why it failed there. */
void ctl_rules_show(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *id = ctl_escaped(r->args[0]);
    json_t *rule = NULL, *figures = NULL;

    if (ctl_rest(r, reply, &rule, "GET", NULL, "/rules/%s", id) &&
        ctl_rest(r, reply, &figures, "GET", NULL, "/rules/%s/metrics", id)) {
        (void)json_object_set(rule, "node_metrics", json_object_get(figures, "node_metrics"));
        ctl_print_json(reply, json_incref(rule));
    }
    json_decref(figures);
    json_decref(rule);
    free(id);
}

static void line_lookup_table(struct buffer *out, json_t *row)
{
    static const char *const fields[] = { "key", "source", "rows", "columns" };

    ctl_print_value(out, json_object_get(row, "name"));
    for (size_t i = 0; i < ARRAY_LEN(fields); i++) {
        buffer_printf(out, " %s=", fields[i]);
        ctl_print_value(out, json_object_get(row, fields[i]));
    }
    buffer_printf(out, "\n");
}

void ctl_rules_tables(const struct ctl_request *r, struct ctl_reply *reply)
{
    list(r, reply, "/lookup_tables", "No lookup tables.", line_lookup_table);
}

static void line_part(struct buffer *out, json_t *row)
{
    ctl_print_value(out, json_object_get(row, "type"));
    buffer_printf(out, ":");
    ctl_print_value(out, json_object_get(row, "name"));
    buffer_printf(out, " enable=%s status=", json_is_true(json_object_get(row, "enable")) ? "true" : "false");
    ctl_print_value(out, json_object_get(row, "status"));
    if (json_string_length(json_object_get(row, "status_reason")) > 0) {
        buffer_printf(out, " reason=");
        ctl_print_value(out, json_object_get(row, "status_reason"));
    }
    buffer_printf(out, "\n");
}

/* connectors, actions or sources: the first word says which. */
void ctl_parts_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    char path[40];

    (void)snprintf(path, sizeof(path), "/%s", r->words[0]);
    list(r, reply, path, "None.", line_part);
}

/* dead-letters, retry or delete-dead-letters: the second word says which. */
void ctl_action_dead_letters(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *id = ctl_escaped(r->args[0]), *after = ctl_escaped(r->arg_count > 1 ? r->args[1] : "0");
    json_t *answer = NULL;
    bool    ok;

    if (strcmp(r->words[1], "retry") == 0)
        ok = ctl_rest(r, reply, &answer, "POST", NULL, "/actions/%s/failed/retry", id);
    else if (strcmp(r->words[1], "delete-dead-letters") == 0)
        ok = ctl_rest(r, reply, &answer, "DELETE", NULL, "/actions/%s/failed", id);
    else
        ok = ctl_rest(r, reply, &answer, "GET", NULL, "/actions/%s/failed?after=%s", id, after);
    if (ok)
        ctl_print_json(reply, answer);
    free(after);
    free(id);
}

static void line_orphan(struct buffer *out, json_t *row)
{
    static const char *const fields[] = { "queuing", "queuing_bytes", "failed_records" };
    json_t                  *node;
    size_t                   i;

    ctl_print_value(out, json_object_get(row, "id"));
    for (i = 0; i < ARRAY_LEN(fields); i++) {
        buffer_printf(out, " %s=", fields[i]);
        ctl_print_value(out, json_object_get(row, fields[i]));
    }
    json_array_foreach(json_object_get(row, "nodes"), i, node) {
        buffer_printf(out, "%s", i == 0 ? " nodes=" : ",");
        ctl_print_value(out, node);
    }
    buffer_printf(out, "\n");
}

void ctl_orphans_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    list(r, reply, "/orphaned_queues", "None.", line_orphan);
}

/* Repeats the request while records remain. `action` is NULL for a purge. */
static void empty_orphan(const struct ctl_request *r, struct ctl_reply *reply, const char *action)
{
    char      *id = ctl_escaped(r->args[0]);
    json_int_t count = 0, remaining = 1;
    json_t    *answer = NULL, *missing = NULL, *node;
    size_t     i;

    while (remaining > 0 && ctl_rest(r, reply, &answer, action ? "POST" : "DELETE", action ? json_pack("{s:s}", "action", action) : NULL,
                                     "/orphaned_queues/%s%s", id, action ? "/move" : "")) {
        count += json_integer_value(json_object_get(answer, "count"));
        remaining = json_integer_value(json_object_get(answer, "remaining"));
        json_decref(missing);
        missing = json_incref(json_object_get(answer, "missing_nodes"));
        json_decref(answer);
    }
    free(id);
    if (remaining == 0 && r->json) {
        ctl_print_json(reply, json_pack("{s:I, s:O}", "count", count, "missing_nodes", missing));
    } else if (remaining == 0) {
        buffer_printf(&reply->text, "%s %lld records.\n", action ? "Moved" : "Discarded", (long long)count);
        json_array_foreach(missing, i, node)
            buffer_printf(&reply->text, "Node %s did not answer, and may have more.\n", json_string_value(node));
    }
    json_decref(missing);
}

void ctl_orphans_move(const struct ctl_request *r, struct ctl_reply *reply)
{
    empty_orphan(r, reply, r->args[1]);
}

void ctl_orphans_purge(const struct ctl_request *r, struct ctl_reply *reply)
{
    empty_orphan(r, reply, NULL);
}

void ctl_plugins_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    (void)r;
    ctl_print_json(reply, json_array());
}

void ctl_gateway_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    if (r->json)
        ctl_plugins_list(r, reply);
}
