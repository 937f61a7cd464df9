/* command_clients.c - the commands about clients, and what they subscribe to: of all nodes, or with --here of this one. */
#include <stdlib.h>
#include <time.h>

#include "broker/ctl/command.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/topic.h"

enum {
    KICK_WAIT_MS = 8000,    /* where the disk is slow */
    KICK_STEP_MS = 250,     /* between two looks, at most */
    SILENCE_MS = 5000,      /* that a look without an answer has taken at least */
};

enum {
    PAGE_ROWS = 1024,   /* above 1,000 the API counts no backlogs, which may take long */
    BACKLOGS_MS =
        2000, /* for counting them client by client; a node that relays the command does not wait much longer */
};

static void copy_field(json_t *to, const char *name, const json_t *from, const char *field)
{
    (void)json_object_set(to, name, json_object_get(from, field));
}

static void copy_time(json_t *to, const json_t *from, const char *field)
{
    (void)json_object_set_new(to, field, json_integer(ctl_time_at(from, field)));
}

/* GET of one client, and of `below` it. */
static int get_client(const struct ctl_request *r, bool here, const char *client_id, const char *below, json_t **answer)
{
    char *id = ctl_escaped(client_id);
    int   status = 404;

    *answer = NULL;
    if (*id)
        status = ctl_rest_get(r, here, answer, "/clients/%s%s", id, below);
    free(id);
    return status;
}

/* Prints the rows of the client that the command names: an object or an array at `below` it. */
static void show_client(const struct ctl_request *r, struct ctl_reply *reply, const char *below,
                        json_t *(*convert)(const json_t *row), void (*line)(struct buffer *out, json_t *row))
{
    json_t *answer, *rows = json_array();
    int     status = get_client(r, r->here, r->args[0], below, &answer);

    if (json_is_array(answer) &&
        json_array_size(answer) == 0) { /* the session may have moved between memory and disk */
        json_decref(answer);
        status = get_client(r, r->here, r->args[0], below, &answer);
    }
    if (status == 200 && json_is_object(answer))
        (void)json_array_append_new(rows, convert(answer));
    for (size_t i = 0; i < json_array_size(answer); i++)
        (void)json_array_append_new(rows, convert(json_array_get(answer, i)));
    if (json_array_size(rows) > 0) {
        ctl_print_rows(r, reply, json_pack("{s:O, s:i}", "data", rows, "left_off", 0), "", line);
    } else if (status == 200 || status == 404) {
        ctl_fail(reply, "Not Found.");
        reply->exit_code = r->json;    /* EMQX, which has no --json, exits with 0 */
    } else {
        ctl_rest_fail(reply, status, answer);
    }
    json_decref(rows);
    json_decref(answer);
}

/* A session that moves between memory and disk meanwhile is in the API's list twice. NULL after an answer. */
static json_t *list_once(const struct ctl_request *r, struct ctl_reply *reply, const char *path,
                         json_t *(*convert)(const json_t *row))
{
    json_t *document = ctl_list(r, reply, &(struct ctl_listing){ path, PAGE_ROWS, false, convert });

    ctl_remove_repeated_rows(document);
    return document;
}

/* ---- clients ---- */

static void copy_drops(json_t *row, const json_t *client)
{
    static const char *const causes[] = { "send_msg.dropped.expired", "send_msg.dropped.queue_full", "send_msg.dropped.too_large", "send_msg.dropped.retention", "send_msg.dropped.quota" };

    copy_field(row, "dropped_msgs", client, "mqueue_dropped");
    for (size_t i = 0; json_is_true(json_object_get(client, "durable")) && i < ARRAY_LEN(causes); i++) {
        if (json_integer_value(json_object_get(client, causes[i])) > 0)
            copy_field(row, causes[i], client, causes[i]);
    }
}

/* With the names and the order of EMQX's command line. */
static json_t *client_row(const json_t *client)
{
    const char *host = json_text_at(client, "ip_address");
    json_t     *username = json_object_get(client, "username"), *row = json_object();
    bool        is_connected = json_is_true(json_object_get(client, "connected"));

    copy_field(row, "clientid", client, "clientid");
    (void)json_object_set_new(row, "username",
                              json_is_string(username) ? json_incref(username) : json_string("undefined"));
    if (is_connected)
        (void)json_object_set_new(row, "peername",
                                  json_sprintf(strchr(host, ':') ? "[%s]:%lld" : "%s:%lld", host,
                                               json_integer_value(json_object_get(client, "port"))));
    copy_field(row, "clean_start", client, "clean_start");
    if (is_connected)
        copy_field(row, "keepalive", client, "keepalive");
    copy_field(row, "session_expiry_interval", client, "expiry_interval");
    copy_field(row, "subscriptions", client, "subscriptions_cnt");
    copy_field(row, "inflight", client, "inflight_cnt");
    copy_field(row, "awaiting_rel", client, "awaiting_rel_cnt");
    copy_field(row, "delivered_msgs", client, "send_msg");
    copy_field(row, "enqueued_msgs", client, "mqueue_len");
    copy_drops(row, client);
    copy_field(row, "connected", client, "connected");
    copy_time(row, client, "created_at");
    copy_time(row, client, is_connected ? "connected_at" : "disconnected_at");
    copy_field(row, "backlog_unknown", client, "backlog_unknown");
    return row;
}

/* Client(<id>, username=u, ...): the fields the row has, in its order. */
static void client_line(struct buffer *out, json_t *row)
{
    const char *key;
    json_t     *value;

    buffer_printf(out, "Client(");
    json_object_foreach(row, key, value) {
        if (strcmp(key, "clientid") != 0)
            buffer_printf(out, ", %s=", key);
        ctl_print_value(out, value);
    }
    buffer_printf(out, ")\n");
}

static void count_backlogs(const struct ctl_request *r, json_t *rows)
{
    uint64_t until_ms = clock_monotonic_ms() + BACKLOGS_MS;

    for (size_t i = 0; i < json_array_size(rows) && clock_monotonic_ms() < until_ms; i++) {
        const json_t *row = json_array_get(rows, i);
        json_t       *client = NULL;

        if (json_object_get(row, "backlog_unknown") &&
            get_client(r, r->here, json_text_at(row, "clientid"), "", &client) == 200)
            (void)json_array_set_new(rows, i, client_row(client));
        json_decref(client);
    }
}

void ctl_clients_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *document = list_once(r, reply, "/clients?", client_row);

    count_backlogs(r, json_object_get(document, "data"));
    ctl_print_rows(r, reply, document, "No clients.", client_line);
}

void ctl_clients_show(const struct ctl_request *r, struct ctl_reply *reply)
{
    show_client(r, reply, "", client_row, client_line);
}

/* When the client's session on this node was made, in ms since 1970; 0: there is none, -1: no answer. */
static json_int_t session_made_at(const struct ctl_request *r)
{
    json_t    *client;
    int        status = get_client(r, true, r->args[0], "", &client);
    json_int_t at = ctl_time_at(client, "created_at");

    json_decref(client);
    return status == 200 || status == 404 ? at : -1;
}

/* The same, once the session made then has ended; or what is known after KICK_WAIT_MS. No clock is read: a machine that stood
 * still had no time for the kick, either. */
static json_int_t await_end(const struct ctl_request *r, json_int_t made_at)
{
    json_int_t at = session_made_at(r);
    unsigned   waited_ms = 0;
    unsigned   step_ms = 1;

    while ((at == made_at || at < 0) && waited_ms < KICK_WAIT_MS) {
        (void)nanosleep(&(struct timespec){ 0, step_ms * 1000000l }, NULL);
        waited_ms += step_ms + (at < 0 ? SILENCE_MS : 0);
        step_ms = min_u32(2 * step_ms, KICK_STEP_MS);
        at = session_made_at(r);
    }
    return at;
}

/* The API waits only briefly. For a session on this node, `ok` is said when it is gone, or is another one. */
static void confirm_kick(const struct ctl_request *r, struct ctl_reply *reply, json_int_t made_at)
{
    json_int_t now = made_at ? await_end(r, made_at) : 0;

    if (made_at && now == made_at)
        ctl_fail(reply, "Error: the client was kicked, but its session is still there.");
    else if (now < 0)
        ctl_fail(reply, "Error: the client was kicked, but the node does not say whether its session has ended.");
    else
        buffer_printf(&reply->text, "ok\n");
}

void ctl_clients_kick(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_int_t made_at = session_made_at(r);
    char      *id = ctl_escaped(r->args[0]);

    if (made_at < 0)
        ctl_fail(reply, "Error: the node did not answer in time.");
    else if (made_at == 0 && r->here)
        ctl_fail(reply, "Not Found.");
    else if (ctl_preview(r, reply, "DELETE", NULL, "/clients/%s", id) &&
             ctl_rest(r, reply, NULL, "DELETE", NULL, "/clients/%s", id))
        confirm_kick(r, reply, made_at);
    free(id);
}

/* ---- subscriptions ---- */

static json_t *subscription_row(const json_t *subscription)
{
    static const char *const fields[] = { "clientid", "topic", "qos", "nl", "rh", "rap", "suspended" };
    json_t                  *row = json_object();

    for (size_t i = 0; i < ARRAY_LEN(fields); i++)
        copy_field(row, fields[i], subscription, fields[i]);
    return row;
}

static void subscription_line(struct buffer *out, json_t *row)
{
    const json_t *id = json_object_get(row, "clientid");
    const char   *key;
    json_t       *value;

    ctl_print_value(out, id);
    buffer_printf(out, " ->");
    json_object_foreach(row, key, value) {
        if (value == id)
            continue;
        buffer_printf(out, " %s:", key);
        ctl_print_value(out, value);
    }
    buffer_printf(out, "\n");
}

void ctl_subscriptions_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    ctl_print_rows(r, reply, list_once(r, reply, "/subscriptions?", subscription_row), "No subscriptions.",
                   subscription_line);
}

void ctl_subscriptions_show(const struct ctl_request *r, struct ctl_reply *reply)
{
    show_client(r, reply, "/subscriptions", subscription_row, subscription_line);
}

void ctl_subscriptions_add(const struct ctl_request *r, struct ctl_reply *reply)
{
    char *id = ctl_escaped(r->args[0]);

    if (strlen(r->args[2]) != 1 || r->args[2][0] < '0' || r->args[2][0] > '2')
        ctl_fail(reply, "QoS should be 0, 1, 2");
    else if (ctl_rest(r, reply, NULL, "POST", json_pack("{s:s, s:i}", "topic", r->args[1], "qos", r->args[2][0] - '0'),
                      "/clients/%s/subscribe", id))
        buffer_printf(&reply->text, "ok\n");
    free(id);
}

void ctl_subscriptions_delete(const struct ctl_request *r, struct ctl_reply *reply)
{
    char *id = ctl_escaped(r->args[0]);

    if (ctl_preview(r, reply, "POST", json_pack("{s:s}", "topic", r->args[1]), "/clients/%s/unsubscribe", id) &&
        ctl_rest(r, reply, NULL, "POST", json_pack("{s:s}", "topic", r->args[1]), "/clients/%s/unsubscribe", id))
        buffer_printf(&reply->text, "ok\n");
    free(id);
}

void ctl_subscriptions_end_suspended(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *topic = NULL, *id = NULL;
    json_t *answer = NULL;
    bool    is_valid = r->arg_count % 2 == 0;

    for (size_t i = 0; is_valid && i < r->arg_count; i += 2) {
        char **value = strcmp(r->args[i], "--topic") == 0 ? &topic : &id;

        is_valid = !*value && r->args[i + 1][0] && (value == &topic || strcmp(r->args[i], "--client") == 0);
        if (is_valid)
            *value = ctl_escaped(r->args[i + 1]);
    }
    if (!is_valid)
        ctl_fail(reply, "Error: expected --topic FILTER, --client CLIENTID, or both.");
    else if (ctl_rest(r, reply, &answer, "DELETE", NULL, "/subscriptions/suspended?%s%s%s%s%s", topic ? "topic=" : "",
                      topic ? topic : "", topic && id ? "&" : "", id ? "clientid=" : "", id ? id : "") &&
             r->json)
        ctl_print_json(reply, json_incref(answer));
    else if (answer)
        buffer_printf(&reply->text, "Suspended subscriptions ended: %lld\n",
                      json_integer_value(json_object_get(answer, "ended")));
    json_decref(answer);
    free(topic);
    free(id);
}

/* ---- topics ---- */

/* A shared group counts as the filter that it shares. */
static json_t *topic_row(const json_t *topic)
{
    struct view         name = json_view_at(topic, "topic");
    struct topic_filter f;

    if (topic_filter_parse(name, &f) && topic_filter_is_shared(&f))
        name = f.filter;
    return json_pack("{s:s%, s:O}", "topic", name.p, name.len, "node", json_object_get(topic, "node"));
}

static void topic_line(struct buffer *out, json_t *row)
{
    ctl_print_value(out, json_object_get(row, "topic"));
    buffer_printf(out, " -> ");
    ctl_print_value(out, json_object_get(row, "node"));
    buffer_printf(out, "\n");
}

void ctl_topics_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    ctl_print_rows(r, reply, list_once(r, reply, "/topics?", topic_row), "No topics.", topic_line);
}

void ctl_topics_show(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *topic = ctl_escaped(r->args[0]);
    json_t *rows = NULL;

    if (ctl_rest(r, reply, &rows, "GET", NULL, "/topics/%s", topic))
        ctl_print_rows(r, reply, json_pack("{s:o}", "data", rows), "No topics.", topic_line);
    free(topic);
}

/* ---- exclusive topics ---- */

static void exclusive_line(struct buffer *out, json_t *row)
{
    buffer_printf(out, "topic:");
    ctl_print_value(out, json_object_get(row, "topic"));
    buffer_printf(out, " -> ClientId:");
    ctl_print_value(out, json_object_get(row, "clientid"));
    ctl_print_node(out, row);
    buffer_printf(out, "\n");
}

void ctl_exclusive_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    ctl_print_rows(r, reply, ctl_list_by_node(r, reply, "/ctl/exclusive_topics"), "No topics.", exclusive_line);
}

void ctl_exclusive_delete(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *answer;
    int     status = ctl_rest_nodes(r, &reply->text, &answer, "DELETE", json_pack("{s:s}", "topic", r->args[0]),
                                    "/ctl/exclusive_topics");

    if (status == 200)
        buffer_printf(&reply->text, "ok\n");
    else
        ctl_rest_fail(reply, status, answer);
    json_decref(answer);
}
