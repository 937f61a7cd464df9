/* api_decisions.c - what authorization says of one client: as far as it is remembered, and why. */
#include "auth/auth.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/api_client.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/core/broker.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/inspect/explain.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"

struct decisions_question {
    struct client_question client;    /* first */
    uint64_t               ttl_ms;    /* authorization.cache.ttl */
    json_t                *rows;
};

static void free_rows(struct client_question *question)
{
    json_decref(((struct decisions_question *)question)->rows);
}

static void add_row(void *arg, const struct auth_decision *d)
{
    struct decisions_question *q = arg;
    uint64_t                   made_ms = clock_unix_ms() - (q->ttl_ms - min_u64(d->left_ms, q->ttl_ms));

    (void)json_array_append_new(q->rows, json_pack("{s:s, s:o, s:s, s:I}", "access",
                                                   d->action == AUTH_PUBLISH ? "publish" : "subscribe", "topic",
                                                   json_text(d->topic), "result", d->allowed ? "allow" : "deny",
                                                   "updated_time", (json_int_t)made_ms));
}

static void act_list(struct session *s, struct client_question *question)
{
    struct decisions_question *q = (struct decisions_question *)question;

    q->rows = json_array();
    if (s->connection)
        auth_decisions_each(s->connection->client, s->worker->now_ms, add_row, q);
}

static void act_forget(struct session *s, struct client_question *question)
{
    (void)question;
    if (s->connection)
        auth_decisions_forget(s->connection->client);
}

/* NULL after an answer. */
static struct decisions_question *ask(struct call *c, void (*act)(struct session *s, struct client_question *q))
{
    struct decisions_question *q = mem_zalloc(sizeof(*q));

    q->client.act = act;
    q->client.fini = free_rows;
    q->ttl_ms = c->conf->authorization.cache.ttl;
    return client_ask(c, &q->client, c->path[0]) ? q : NULL;
}

void api_client_decisions(struct call *c)
{
    struct decisions_question *q = ask(c, act_list);

    if (!q)
        return;
    reply_json(c, 200, json_incref(q->rows));
    client_question_done(&q->client);
}

void api_client_decisions_forget(struct call *c)
{
    struct decisions_question *q = ask(c, act_forget);

    if (!q)
        return;
    reply_nothing(c);
    client_question_done(&q->client);
}

/* ---- why it may ---- */

struct explanation {
    struct broker *broker;
    const char    *words[32];
    size_t         count;
    struct buffer  text;
    enum status    st;
};

static void say(struct explanation *e, const char *word, const char *value)
{
    if (!value || !*value)
        return;
    e->words[e->count++] = word;
    e->words[e->count++] = value;
}

static void explain(void *arg)
{
    struct explanation *e = arg;

    e->st = explain_access(e->broker, e->words, e->count, &e->text);
}

/* The last line is the verdict, the others lead to it. */
static void reply_explanation(struct call *c, const struct explanation *e)
{
    struct view text = buffer_view(&e->text);
    bool        allowed;

    while (text.len > 0 && text.p[text.len - 1] == '\n')
        text.len--;
    if (e->st != ST_OK) {
        reply_error(c, 400, "BAD_REQUEST", "%.*s", VIEW_ARG(text));
        return;
    }
    allowed = text.len >= 5 && memcmp(text.p + text.len - 5, "allow", 5) == 0;
    while (text.len > 0 && text.p[text.len - 1] != '\n')
        text.len--;
    reply_json(c, 200, json_pack("{s:s, s:o}", "result", allowed ? "allow" : "deny", "reason", json_text(text)));
}

/* A client that is connected is asked about where it is. */
void api_authorization_explain(struct call *c)
{
    char               qos[2] = { (char)('0' + json_integer_value(json_object_get(c->body, "qos")) % 10), '\0' };
    const char        *client = call_string(c, "clientid", "");
    const char        *certificate = call_string(c, "certificate", "");
    struct explanation e = { .broker = c->broker };

    if (*certificate && !strstr(certificate, "-----BEGIN ")) {    /* --cert would take it for a path on this node */
        reply_error(c, 400, "BAD_REQUEST", "certificate must be PEM text");
        return;
    }
    if (*client && !registry_knows(c->broker->registry, view_of(client))) {
        if (elsewhere_has(c))
            return;
        if (c->request->relayed) {
            reply_error(c, 404, "CLIENTID_NOT_FOUND", "Client ID not found");
            return;
        }
    }
    buffer_init(&e.text);
    say(&e, "--client", client);
    say(&e, "--username", call_string(c, "username", ""));
    say(&e, "--ip", call_string(c, "ip_address", ""));
    say(&e, "--listener", call_string(c, "listener", ""));
    say(&e, "--cert", certificate);
    say(&e, "--qos", qos);
    if (json_is_true(json_object_get(c->body, "retain")))
        e.words[e.count++] = "--retain";
    say(&e, call_string(c, "action", "publish"), call_string(c, "topic", ""));
    if (admin_on_main(c->admin, explain, &e))
        reply_explanation(c, &e);
    else
        api_no_answer(c);
    buffer_fini(&e.text);
}

/* Whether an explanation begins by saying that the client of --client is not connected to the node. */
static bool lacks_client(const struct explanation *e, struct view text)
{
    for (size_t i = 1; i < e->count; i++) {
        struct view client = view_of(e->words[i]);

        if (strcmp(e->words[i - 1], "--client") == 0 && view_starts_with(text, client))
            return view_starts_with(view_skip(text, client.len), VIEW(" is not connected: "));
    }
    return false;
}

/* Replaces the text by that of the node to which the client is connected, if there is one. */
static void explain_elsewhere(struct call *c, struct explanation *e)
{
    json_t *others = elsewhere_documents(c, NULL, NULL), *one;
    size_t  i;

    json_array_foreach(others, i, one) {
        struct view text = json_view_at(json_object_get(one, "document"), "text");

        if (!lacks_client(e, text)) {
            buffer_clear(&e->text);
            buffer_append_view(&e->text, text);
            json_decref(c->missing_nodes);    /* they do not have the client */
            c->missing_nodes = NULL;
            break;
        }
    }
    json_decref(others);
}

void api_explain_options(struct call *c)
{
    struct explanation e = { .broker = c->broker, .count = min_size(json_array_size(c->body), ARRAY_LEN(e.words)) };

    for (size_t i = 0; i < e.count; i++)
        e.words[i] = json_string_value(json_array_get(c->body, i));
    if (!admin_on_main(c->admin, explain, &e)) {
        api_no_answer(c);
        return;
    }
    if (e.st == ST_OK && lacks_client(&e, buffer_view(&e.text)))
        explain_elsewhere(c, &e);
    reply_json(c, e.st == ST_OK ? 200 : 400, json_pack("{s:o}", "text", json_text(buffer_view(&e.text))));
    buffer_fini(&e.text);
}
