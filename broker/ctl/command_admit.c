/* command_admit.c - `ctl admit` lets a client in and shows how to try it; `ctl admitted` lists, changes and removes such clients.
 * `ctl authz` lists and moves their roles, and all others. */
#include <stdlib.h>

#include "broker/ctl/command.h"
#include "broker/lib/expr/json_text.h"

/* client.c has replaced the paths of the files by their text. */
static const struct {
    const char *option, *field;
} options[] = {
    { "--access", "access" },       { "--password", "password" }, { "--by", "by" },
    { "--client-ca", "client_ca" }, { "--cert", "certificate" },  { "--key", "private_key" },
};

/* NULL, or what is wrong with it. */
static const char *put_option(json_t *body, const char *option, const char *value)
{
    size_t found = 0;

    while (found < ARRAY_LEN(options) && strcmp(options[found].option, option) != 0)
        found++;
    if (value && strcmp(option, "--topic") == 0) {
        if (!json_object_get(body, "topics"))
            (void)json_object_set_new(body, "topics", json_array());
        (void)json_array_append_new(json_object_get(body, "topics"), json_string(value));
        return NULL;
    }
    if (value && strcmp(option, "--port") == 0) {
        json_t *number = json_loads(value, JSON_DECODE_ANY, NULL);

        (void)json_object_set_new(body, "port", number ? number : json_string(value));
        return NULL;
    }
    if (!value || found == ARRAY_LEN(options))
        return "Error: the options are --topic, --access, --password, --by, --client-ca, --cert, --key and --port, "
               "each with a "
               "value.";
    if (json_object_get(body, options[found].field))
        return "Error: give each option once; only --topic may be repeated.";
    (void)json_object_set_new(body, options[found].field, json_string(value));
    return NULL;
}

/* Of the words behind the name. NULL after an answer. */
static json_t *request_of(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t     *body = json_object();
    const char *error = NULL;

    for (size_t i = 1; i < r->arg_count && !error; i++) {
        if (strcmp(r->args[i], "--new-password") == 0) {
            (void)json_object_set_new(body, "new_password", json_true());
            continue;
        }
        error = put_option(body, r->args[i], i + 1 < r->arg_count ? r->args[i + 1] : NULL);
        i++;
    }
    if (!error)
        return body;
    ctl_fail(reply, error);
    json_decref(body);
    return NULL;
}

static void print_lines(struct buffer *out, const char *prefix, json_t *lines)
{
    json_t *line;
    size_t  i;

    json_array_foreach(lines, i, line) {
        buffer_printf(out, "%s", prefix);
        ctl_print_value(out, line);
        buffer_printf(out, "\n");
    }
}

static void print_rights(struct buffer *out, json_t *client)
{
    const char *access = json_text_at(client, "access");
    json_t     *topic;
    size_t      i;

    buffer_printf(out, "%s may %s to ", json_text_at(client, "name"),
                  strcmp(access, "all") == 0     ? "publish and subscribe"
                  : strcmp(access, "mixed") == 0 ? "publish or subscribe"
                                                 : access);
    json_array_foreach(json_object_get(client, "topics"), i, topic) {
        ctl_print_value(out, topic);
        buffer_printf(out, ", ");
    }
    buffer_printf(out, "%sby the role %s.\n", i == 0 ? "its topics, " : "", json_text_at(client, "role"));
    if (json_object_get(client, "password"))
        buffer_printf(out, "Its password is shown only now: %s\n", json_text_at(client, "password"));
    print_lines(out, "", json_object_get(client, "notes"));
    print_lines(out, "Warning: ", json_object_get(client, "warnings"));
}

/* A topic that the filter matches, quoted for a shell. */
static void print_example_topic(struct buffer *out, const char *filter)
{
    buffer_printf(out, "'");
    for (const char *p = filter; *p; p++) {
        if (*p == '#' || *p == '+')
            buffer_printf(out, "test");
        else
            buffer_printf(out, *p == '\'' ? "'\\'%c" : "%c", *p);
    }
    buffer_printf(out, "'");
}

static void print_next_step(struct buffer *out, json_t *client)
{
    const char *name = json_text_at(client, "name"), *password = json_text_at(client, "password");
    const char *colon = strrchr(json_text_at(client, "bind"), ':');
    bool        only_reads = strcmp(json_text_at(client, "access"), "subscribe") == 0;
    const char *program = only_reads ? "mosquitto_sub" : "mosquitto_pub";
    bool        has_tls = strncmp(json_text_at(client, "listener"), "ssl:", strlen("ssl:")) == 0;

    print_rights(out, client);
    if (strcmp(json_text_at(client, "by"), "password") == 0)
        buffer_printf(out, "Try it:\n  %s%s -p %s -u %s -P %s", program,
                      has_tls ? " -h BROKER_NAME --cafile BROKER_CA" : "", colon ? colon + 1 : "1883", name,
                      *password ? password : "PASSWORD");
    else
        buffer_printf(out,
                      "Its certificate must have the common name %s.\nTry it:\n  %s -h BROKER_NAME -p %s "
                      "--cafile BROKER_CA --cert %s.pem --key %s.key",
                      name, program, colon ? colon + 1 : "8883", name, name);
    buffer_printf(out, " -q 1%s -t ", only_reads ? "" : " -m hello");
    print_example_topic(out, json_text_at(client, "topic"));
    buffer_printf(out, "\n");
}

/* Takes over the client. */
static void print_client(const struct ctl_request *r, struct ctl_reply *reply, json_t *client,
                         void (*print)(struct buffer *out, json_t *client))
{
    if (r->json)
        ctl_print_json(reply, json_incref(client));
    else
        print(&reply->text, client);
    json_decref(client);
}

void ctl_admit(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *body = request_of(r, reply), *client;

    (void)json_object_set_new(body, "name", json_string(r->args[0]));
    if (body && ctl_rest(r, reply, &client, "POST", body, "/admit"))
        print_client(r, reply, client, print_next_step);
}

/* Whether the sentence of print_rights() is the whole truth. */
static bool has_only_admitted_rights(json_t *client)
{
    json_t *rights = json_object_get(client, "rights"), *topics = json_object_get(client, "topics"), *right;
    bool    is_so = json_array_size(rights) == json_array_size(topics) && json_array_size(rights) > 0;
    size_t  i;

    json_array_foreach(rights, i, right)
        is_so &= strcmp(json_text_at(right, "permission"), "allow") == 0 && !json_object_get(right, "only") &&
                 strcmp(json_text_at(right, "action"), json_text_at(client, "access")) == 0 &&
                 json_equal(json_object_get(right, "topic"), json_array_get(topics, i));
    return is_so;
}

static void print_row(struct buffer *out, json_t *client)
{
    json_t *rights = json_object_get(client, "rights"), *right;
    size_t  i;

    buffer_printf(out, "%-12s ", json_text_at(client, "by"));
    if (has_only_admitted_rights(client)) {
        print_rights(out, client);
        return;
    }
    buffer_printf(out, "%s %s\n", json_text_at(client, "name"),
                  json_array_size(rights) > 0 ? "has these rules, of which the first match decides:"
                                              : "may do nothing.");
    json_array_foreach(rights, i, right) {
        buffer_printf(out, "%-12s   %-5s %-9s ", "", json_text_at(right, "permission"), json_text_at(right, "action"));
        ctl_print_value(out, json_object_get(right, "topic"));
        buffer_printf(out, "%s%s  (", json_object_get(right, "only") ? ", only " : "", json_text_at(right, "only"));
        ctl_print_value(out, json_object_get(right, "from"));
        buffer_printf(out, ")\n");
    }
}

void ctl_admitted_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *clients;

    if (ctl_rest(r, reply, &clients, "GET", NULL, "/admit"))
        ctl_print_rows(r, reply, json_pack("{s:o}", "data", clients), "No client has been admitted.", print_row);
}

/* For a dry run, which refuses an invalid role. */
static json_t *denying_role(const char *username)
{
    return json_pack("{s:{s:s}, s:[{s:s, s:s, s:s}]}", "match", "username", username, "rules", "permission", "deny", "action", "all", "topic", "#");
}

void ctl_admitted_set(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *body = request_of(r, reply), *client;
    char   *name = ctl_escaped(r->args[0]);
    bool    changes_role = json_object_get(body, "topics") || json_object_get(body, "access");

    if (body && ctl_rest(r, reply, &client, "PUT", body, "/admit/%s", name)) {
        if (changes_role) /* the answer has the role's name, and any new rules have the same consequences */
            (void)!ctl_preview(r, reply, "PUT", denying_role(r->args[0]), "/authorization/roles/%s",
                               json_text_at(client, "role"));
        print_client(r, reply, client, print_rights);
    }
    free(name);
}

void ctl_admitted_remove(const struct ctl_request *r, struct ctl_reply *reply)
{
    char *name = ctl_escaped(r->args[0]);

    if (ctl_rest(r, reply, NULL, "DELETE", NULL, "/admit/%s", name))
        buffer_printf(&reply->text, "ok\n");
    free(name);
}

static void print_role(struct buffer *out, json_t *role)
{
    ctl_print_value(out, json_object_get(role, "name"));
    buffer_printf(out, "  ");
    ctl_print_value(out, json_object_get(role, "match"));
    buffer_printf(out, "\n");
}

void ctl_authz_roles(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *roles;

    if (ctl_rest(r, reply, &roles, "GET", NULL, "/authorization/roles"))
        ctl_print_rows(r, reply, json_pack("{s:o}", "data", roles), "No roles.", print_role);
}

static void print_move(struct buffer *out, json_t *answer)
{
    buffer_printf(out, "ok\n");
    print_lines(out, "Warning: ", json_object_get(answer, "warnings"));
}

void ctl_authz_move_role(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *name = ctl_escaped(r->args[0]);
    json_t *answer;

    if (ctl_rest(r, reply, &answer, "POST", json_pack("{s:o}", "position", json_text(view_of(r->args[1]))),
                 "/authorization/roles/%s/move", name))
        print_client(r, reply, answer, print_move);
    free(name);
}
