/* api_client_details.c - the TLS session of a connected client, and the messages that a durable session has on disk. */
#include "broker/admin/api/api.h"
#include "broker/admin/api/api_client.h"
#include "broker/admin/base64_json.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/session/session_copy.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/session/session.h"
#include "broker/lib/base/mem.h"

enum {
    QUEUE_ROWS = 100,
    QUEUE_PAYLOAD_BYTES = 1024,
    QUEUE_COUNT_MAX = 10000, /* counting reads the messages, so it stops at either limit */
    QUEUE_BYTES_MAX = 16 << 20,
};

/* ---- TLS ---- */

struct tls_question {
    struct client_question client; /* first */
    json_t                *details;
};

static void set_if_present(json_t *object, const char *key, struct view text)
{
    if (text.len > 0)
        (void)json_object_set_new(object, key, json_text(text));
}

static void describe_tls(struct session *s, struct client_question *question)
{
    json_t                  *details = ((struct tls_question *)question)->details;
    struct connection       *connection = s->connection;
    const struct client_tls *certificate = connection ? connection->client->tls : NULL;
    struct transport_peer    peer = { 0 };

    if (!connection)
        return;
    connection->transport.ops->describe(&connection->transport, &peer);
    set_if_present(details, "version", peer.tls_version);
    set_if_present(details, "cipher", peer.tls_cipher);
    if (peer.cert_end_unix_ms > 0)
        (void)json_object_set_new(details, "expires_at", json_time(peer.cert_end_unix_ms));
    if (!certificate)
        return;
    set_if_present(details, "sni", certificate->sni);
    set_if_present(details, "common_name", certificate->common_name);
    set_if_present(details, "subject", certificate->subject);
    set_if_present(details, "issuer", certificate->issuer);
    set_if_present(details, "serial", certificate->serial);
    set_if_present(details, "fingerprint", certificate->fingerprint);
}

static void free_tls_details(struct client_question *question)
{
    json_decref(((struct tls_question *)question)->details);
}

void api_client_tls(struct call *c)
{
    struct tls_question *q = mem_zalloc(sizeof(*q));

    q->client.act = describe_tls;
    q->client.fini = free_tls_details;
    q->details = json_object();
    if (!client_ask(c, &q->client, c->path[0]))
        return;
    reply_json(c, 200, json_deep_copy(q->details));
    client_question_done(&q->client);
}

/* ---- the queue on disk ---- */

/* ST_NOT_FOUND: the client has no durable session. */
static enum status find_stored_session(struct durable *d, struct view client_id, struct session_copy **out)
{
    struct session_copy *found = NULL;
    struct buffer        place;
    enum status          st = ST_OK;

    buffer_init(&place);
    while (st == ST_OK && !found) {
        struct session_copy *copy = NULL, *next;

        st = session_copies_stored(d, placement_client(&d->placement, client_id), &place, &copy);
        for (; copy; copy = next) {
            next = copy->next;
            if (!found && view_eq(copy->client_id, client_id))
                found = copy;
            else
                session_copy_free(copy);
        }
    }
    buffer_fini(&place);
    *out = found;
    return found ? ST_OK : st;
}

static json_t *queued_row(const struct copied_message *queued)
{
    struct view payload = message_payload(queued->message);
    size_t      payload_bytes = payload.len;

    payload.len = min_size(payload.len, QUEUE_PAYLOAD_BYTES);
    return json_pack("{s:o, s:i, s:o, s:I}", "topic", json_text(message_topic(queued->message)), "qos",
                     (int)queued->qos, "payload", base64_json(payload), "payload_bytes", (json_int_t)payload_bytes);
}

static void reply_queue(struct call *c, struct session_copy *copy)
{
    enum status st = session_copy_open(copy, c->broker->durable) ? ST_OK : ST_AGAIN;
    json_t     *rows = json_array();
    size_t      count = 0, bytes = 0;

    while (st == ST_OK && count < QUEUE_COUNT_MAX && bytes < QUEUE_BYTES_MAX) {
        st = session_copy_read(copy, c->broker->durable);
        for (size_t i = 0; i < copy->message_count; i++, count++) {
            bytes += copy->messages[i].message->payload_len;
            if (count < QUEUE_ROWS)
                (void)json_array_append_new(rows, queued_row(&copy->messages[i]));
        }
        session_copy_free_messages(copy);
    }
    if (st == ST_OK || st == ST_NOT_FOUND)
        reply_json(c, 200,
                   json_pack("{s:O, s:I, s:b}", "data", rows, "count", (json_int_t)count, "partial", st == ST_OK));
    else
        api_no_answer(c);
    json_decref(rows);
}

static void only_find(struct session *s, struct client_question *question)
{
    (void)s, (void)question;
}

/* A session that is not durable has nothing on disk. An unknown client gets 404. */
static void reply_empty_queue(struct call *c)
{
    struct client_question *q = mem_zalloc(sizeof(*q));

    q->act = only_find;
    if (!client_ask(c, q, c->path[0]))
        return;
    client_question_done(q);
    reply_json(c, 200, json_pack("{s:[], s:i, s:b}", "data", "count", 0, "partial", 0));
}

void api_client_durable_queue(struct call *c)
{
    struct session_copy *copy = NULL;
    enum status st = c->broker->durable ? find_stored_session(c->broker->durable, c->path[0], &copy) : ST_NOT_FOUND;

    if (st == ST_NOT_FOUND) {
        reply_empty_queue(c);
    } else if (st != ST_OK) {
        api_no_answer(c);
    } else {
        reply_queue(c, copy);
        session_copy_free(copy);
    }
}
