/* command_clients.c - the commands about clients, and what they subscribe to: of all nodes, or with --here of this one. */
#include <stdlib.h>
#include <time.h>

#include "broker/ctl/command.h"
#include "broker/lib/base/log.h"

enum {
    KICK_WAIT_MS = 8000,    /* where the disk is slow */
    KICK_STEP_MS = 250,     /* between two looks, at most */
    SILENCE_MS = 5000,      /* that a look without an answer has taken at least */
};

/* All rows, or those of the client that is named: without one it is not there. */
static void print_clients_rows(const struct ctl_request *r, struct ctl_reply *reply,
                               json_t *(*ask)(struct broker *b, struct view client_id), const char *none,
                               void (*line)(struct buffer *out, json_t *row))
{
    bool    one = r->arg_count > 0;
    json_t *document = ctl_gather(r, ask(r->node->broker, one ? view_of(r->args[0]) : VIEW_NONE));

    if (one && document && json_array_size(json_object_get(document, "data")) == 0) {
        json_decref(document);
        ctl_fail(reply, "Not Found.");
        reply->exit_code = r->json;    /* EMQX, which has no --json, exits with 0 */
        return;
    }
    ctl_print_rows(r, reply, document, none, line);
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

void ctl_clients(const struct ctl_request *r, struct ctl_reply *reply)
{
    print_clients_rows(r, reply, r->node->clients, "No clients.", client_line);
}

/* When its session was made, in ms since 1970; 0: there is none, -1: no answer. */
static json_int_t session_made_at(const struct ctl_node *node, struct view client_id)
{
    json_t    *document = node->clients(node->broker, client_id);
    json_t    *row = json_array_get(json_object_get(document, "data"), 0);
    json_int_t at = json_integer_value(json_object_get(row, "created_at"));

    if (!document)
        return -1;
    json_decref(document);
    return at;
}

/* The same, once the session made then has ended; or what is known after KICK_WAIT_MS. No clock is read: a machine that stood
 * still had no time for the kick, either. */
static json_int_t await_end(const struct ctl_node *node, struct view client_id, json_int_t made_at)
{
    json_int_t at = session_made_at(node, client_id);
    unsigned   waited_ms = 0;
    unsigned   step_ms = 1;

    while ((at == made_at || at < 0) && waited_ms < KICK_WAIT_MS) {
        (void)nanosleep(&(struct timespec){ 0, step_ms * 1000000l }, NULL);
        waited_ms += step_ms + (at < 0 ? SILENCE_MS : 0);
        step_ms = min_u32(2 * step_ms, KICK_STEP_MS);
        at = session_made_at(node, client_id);
    }
    return at;
}

static void kick_elsewhere(const struct ctl_request *r, struct ctl_reply *reply)
{
    char *id = ctl_escaped(r->args[0]);

    if (!r->node->rest || r->here)
        ctl_fail(reply, "Not Found.");
    else if (ctl_rest(r, reply, NULL, "DELETE", NULL, "/clients/%s", id))
        buffer_printf(&reply->text, "ok\n");
    free(id);
}

/* The kick goes its way through the registry; `ok` is said when the session is gone, or is another one. */
void ctl_clients_kick(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct view id = view_of(r->args[0]);
    json_int_t  made_at = session_made_at(r->node, id);
    json_int_t  now;

    if (made_at < 0) {
        ctl_fail(reply, "Error: the node did not answer in time.");
        return;
    }
    if (made_at == 0) {
        kick_elsewhere(r, reply);
        return;
    }
    log_warn(NULL, "client_kicked clientid=%.*s by=ctl", VIEW_ARG(id));
    r->node->kick(r->node->broker, id);
    now = await_end(r->node, id, made_at);
    if (now == made_at)
        ctl_fail(reply, "Error: the client was kicked, but its session is still there.");
    else if (now < 0)
        ctl_fail(reply, "Error: the client was kicked, but the node does not say whether its session has ended.");
    else
        buffer_printf(&reply->text, "ok\n");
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

void ctl_subscriptions(const struct ctl_request *r, struct ctl_reply *reply)
{
    print_clients_rows(r, reply, r->node->subscriptions, "No subscriptions.", subscription_line);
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

    if (ctl_rest(r, reply, NULL, "POST", json_pack("{s:s}", "topic", r->args[1]), "/clients/%s/unsubscribe", id))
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

static void topic_line(struct buffer *out, json_t *row)
{
    ctl_print_value(out, json_object_get(row, "topic"));
    buffer_printf(out, " -> ");
    ctl_print_value(out, json_object_get(row, "node"));
    buffer_printf(out, "\n");
}

void ctl_topics_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    ctl_print_rows(r, reply, ctl_gather(r, r->node->topics(r->node->broker)), "No topics.", topic_line);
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
    ctl_print_rows(r, reply, ctl_gather_own(r, r->node->exclusive()), "No topics.", exclusive_line);
}

static bool forgotten_elsewhere(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *answers = ctl_ask_others(r, reply);
    bool    forgotten = false;
    size_t  i;
    json_t *one;

    json_array_foreach(answers, i, one)
        forgotten |= json_is_true(json_object_get(one, "ok"));
    json_decref(answers);
    return forgotten;
}

/* Each node knows the holders that are its own. */
void ctl_exclusive_delete(const struct ctl_request *r, struct ctl_reply *reply)
{
    bool here = r->node->exclusive_forget(view_of(r->args[0]));

    if (forgotten_elsewhere(r, reply) || here)
        buffer_printf(&reply->text, "ok\n");
    else
        ctl_fail(reply, "Not Found.");
}
