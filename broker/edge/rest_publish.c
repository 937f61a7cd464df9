/* rest_publish.c - REST v4: publishing. The answer comes when sessions and bridge queues have the messages on disk. */
#include <semaphore.h>
#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/edge/rest.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/property_text.h"
#include "broker/lib/mqtt/topic.h"

struct publication {
    struct view          topics;       /* one, or with is_list several with commas between them */
    bool                 is_list;
    struct view          client_id;
    struct buffer        payload, props;
    struct message_parts parts;
    enum rest_code       code;
    struct buffer        topic_codes;  /* one enum rest_code per byte, for each topic that was published */
};

struct publish_job {
    struct publication *items;
    size_t              count;
    bool                stored;
    sem_t               done;
};

static struct view next_topic(const struct publication *p, struct view *left)
{
    struct view topic = { left->p, p->is_list ? view_find(*left, ',') : left->len };

    *left = view_skip(*left, min_size(topic.len + 1, left->len));
    return topic;
}

/* ---- reading ---- */

static bool read_property(struct publication *p, const char *name, const json_t *value)
{
    enum property_id id = property_by_name(view_of(name));
    char             number[32];

    (void)snprintf(number, sizeof(number), "%lld", json_integer_value(value));
    if (id == PROP_MESSAGE_EXPIRY) {
        p->parts.flags |= MESSAGE_EXPIRES;
        p->parts.expiry_s = (uint32_t)json_integer_value(value);
        return json_is_integer(value) && json_integer_value(value) == p->parts.expiry_s;
    }
    if (id == PROP_RESPONSE_TOPIC && !topic_name_valid(view_of(json_string_value(value))))
        return false;
    if (id != PROP_PAYLOAD_FORMAT && id != PROP_CONTENT_TYPE && id != PROP_RESPONSE_TOPIC &&
        id != PROP_CORRELATION_DATA)
        return true;
    return props_put_text(&p->props, id, json_is_string(value) ? json_string_value(value) : number);
}

static bool read_properties(struct publication *p, json_t *properties)
{
    const char *name;
    json_t     *value;
    bool        ok = true;

    json_object_foreach(properties, name, value) {
        ok = ok && read_property(p, name, value);
    }
    json_object_foreach(json_object_get(properties, "user_properties"), name, value) {
        ok = ok && json_is_string(value) && strlen(name) <= UINT16_MAX && json_string_length(value) <= UINT16_MAX;
        if (ok)
            props_put_pair(&p->props, view_of(name), view_of(json_string_value(value)));
    }
    return ok;
}

/* As in NanoMQ, `encoding` encodes the payload and `decoding` decodes it. */
static bool read_payload(struct publication *p, const json_t *body)
{
    if (view_eq(json_view_at(body, "decoding"), VIEW("base64")))
        return base64_read_wrapped(json_view_at(body, "payload"), &p->payload);
    if (view_eq(json_view_at(body, "encoding"), VIEW("base64")))
        base64_write(json_view_at(body, "payload"), &p->payload);
    else
        buffer_append_view(&p->payload, json_view_at(body, "payload"));
    return true;
}

static enum rest_code read_publication(struct publication *p, json_t *body)
{
    const json_t *qos = json_object_get(body, "qos");
    bool          ok = !qos || (json_is_integer(qos) && json_integer_value(qos) >= 0 && json_integer_value(qos) <= 2);

    p->is_list = !json_object_get(body, "topic");
    p->topics = json_view_at(body, p->is_list ? "topics" : "topic");
    p->client_id = json_view_at(body, "clientid").len ? json_view_at(body, "clientid") : VIEW("NanoMQ-HTTP-Client");
    p->parts.qos = (uint8_t)json_integer_value(qos);
    p->parts.flags = json_is_true(json_object_get(body, "retain")) ? MESSAGE_RETAIN : 0;
    ok = ok && p->topics.len > 0 && p->client_id.len <= UINT16_MAX &&
         json_is_string(json_object_get(body, "payload")) && read_payload(p, body) &&
         read_properties(p, json_object_get(body, "properties"));
    for (struct view left = p->topics; ok && left.len > 0;)
        ok = topic_name_valid(next_topic(p, &left));
    return ok ? REST_OK : REST_BAD_PARAMETER;
}

/* ---- on the worker ---- */

static void on_held(void *arg, bool stored)
{
    struct publish_job *job = arg;

    job->stored = stored;
    (void)sem_post(&job->done);
}

static void publish_one(struct worker *w, struct publication *p)
{
    struct client_info *client = client_info_new(p->client_id, VIEW(""), &(struct client_tls){ .san = NULL });

    client->listener = "";
    client->zone = "default";
    for (struct view left = p->topics; left.len > 0;) {
        struct publish_request r = { .client = client, .parts = p->parts, .origin = ORIGIN_REST };
        uint8_t                code = REST_OK;

        r.parts.topic = next_topic(p, &left);
        r.parts.payload = buffer_view(&p->payload);
        r.parts.props = buffer_view(&p->props);
        r.parts.now_ms = w->now_ms;
        if (publish_request(w, &r).reason >= RC_UNSPECIFIED_ERROR)
            code = r.cause == DROPPED_TOO_LARGE || r.cause == DROPPED_MALFORMED ? REST_BAD_PARAMETER : REST_UNKNOWN;
        buffer_append(&p->topic_codes, &code, 1);
    }
    client_info_free(client);
}

static void publish_on_worker(struct worker *w, void *arg)
{
    struct publish_job *job = arg;
    struct hold        *h;

    hold_open(w);
    for (size_t i = 0; i < job->count; i++) {
        if (job->items[i].code == REST_OK)
            publish_one(w, &job->items[i]);
    }
    h = hold_close(w);
    if (h)
        hold_then(h, on_held, job);
    else
        on_held(job, true);
}

/* ---- handlers ---- */

/* [{ topic, code }], one for each topic. */
static json_t *publish(struct rest_call *c, json_t *bodies)
{
    struct publish_job job = { .items = mem_zalloc(max_size(json_array_size(bodies), 1) * sizeof(*job.items)), .count = json_array_size(bodies) };
    json_t            *results = json_array();

    for (size_t i = 0; i < job.count; i++)
        job.items[i].code = read_publication(&job.items[i], json_array_get(bodies, i));
    (void)sem_init(&job.done, 0, 0);
    worker_call(c->broker->workers[0], publish_on_worker, &job);
    while (sem_wait(&job.done) != 0) {}
    (void)sem_destroy(&job.done);
    for (struct publication *p = job.items; p < job.items + job.count; p++) {
        struct view left = p->topics, codes = buffer_view(&p->topic_codes);
        size_t      at = 0;

        do {
            struct view topic = next_topic(p, &left);
            int         code = at < codes.len ? (uint8_t)codes.p[at++] : (int)p->code;

            (void)json_array_append_new(results, json_pack("{s:s%, s:i}", "topic", topic.p, topic.len, "code",
                                                           job.stored ? code : REST_RPC_ERROR));
        } while (left.len > 0);
        buffer_fini(&p->payload);
        buffer_fini(&p->props);
        buffer_fini(&p->topic_codes);
    }
    free(job.items);
    return results;
}

/* As in NanoMQ, the status is 200 whatever the code. */
void rest_publish(struct rest_call *c)
{
    json_t *bodies = json_pack("[O]", c->body), *results = publish(c, bodies);

    rest_reply_document(c, 200, json_pack("{s:O}", "code", json_object_get(json_array_get(results, 0), "code")));
    json_decref(results);
    json_decref(bodies);
}

void rest_publish_batch(struct rest_call *c)
{
    if (json_is_array(c->body))
        rest_reply(c, publish(c, c->body));
    else
        rest_refuse(c, 400, REST_BAD_JSON, "the body must be an array");
}
