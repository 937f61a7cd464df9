/* api_messages.c - publishing, and the retained messages. */
#include <stdlib.h>
#include <time.h>

#include "broker/admin/access/token.h"
#include "broker/admin/api/api.h"
#include "broker/admin/queries/ask.h"
#include "broker/admin/queries/gather.h"
#include "broker/admin/queries/notices.h"
#include "broker/admin/routing/base64_json.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/peers/nodes.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/routing/admission.h"
#include "broker/core/routing/publish.h"
#include "broker/core/routing/screening.h"
#include "broker/core/worker.h"
#include "broker/feature/retainer/retained_search.h"
#include "broker/feature/retainer/retained_topics.h"
#include "broker/feature/retainer/retainer.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/message_stamp.h"
#include "broker/lib/mqtt/property.h"
#include "broker/lib/mqtt/topic.h"

enum { STORED_MS = 5000 };    /* for the log to take a message */

/* ---- publishing ---- */

struct publication {
    struct buffer        topic;
    struct buffer        routed_topic; /* after rewriting and without $delayed/: it decides the shard of the log */
    struct buffer        payload;
    struct buffer        props;
    struct buffer        sender;
    struct message_stamp stamp;
    uint8_t              qos;
    bool                 retain;
    bool                 is_kept;     /* retained or delayed, so later requests can read it */
    bool                 expires;
    uint32_t             expiry_s;
    const char          *wrong;       /* why it is not published; static */
    enum mqtt_reason     reason;
    enum drop_reason     cause;       /* of `wrong` or of a refusal */
    struct publish_outcome screened; /* if it waited for an ExHook server; valid when the holds have ended */
    uint64_t             batch;       /* of the log; 0: it need not wait for one */
};

struct publish_question {
    struct question    question;    /* first */
    atomic_bool        stored;
    atomic_uint        holds;       /* messages whose rule results are not on disk yet */
    atomic_bool        lost;        /* a rule result could not be stored */
    bool               is_deletion; /* of retained messages, which no policy, rewrite rule or hook may prevent */
    size_t             count;
    struct publication items[];
};

static void free_publish_question(struct question *question)
{
    struct publish_question *q = (struct publish_question *)question;

    for (size_t i = 0; i < q->count; i++) {
        buffer_fini(&q->items[i].topic);
        buffer_fini(&q->items[i].routed_topic);
        buffer_fini(&q->items[i].payload);
        buffer_fini(&q->items[i].props);
        buffer_fini(&q->items[i].sender);
    }
    free(q);
}

static struct log_channel *channel_of(struct worker *w, const struct publication *p)
{
    return durable_channel(w, buffer_view(&p->routed_topic));
}

static void on_held(void *arg, bool stored)
{
    struct publish_question *q = arg;

    if (!stored)
        atomic_store(&q->lost, true);
    (void)atomic_fetch_sub(&q->holds, 1);
    question_unref(&q->question);
}

/* At QoS 1 and 2 the answer also waits for what rules make of the message, as a client's acknowledgement does.
 * At any QoS it waits for a screening. */
static enum mqtt_reason publish_held(struct worker *w, struct publish_question *q, struct publish_request *r,
                                     struct publish_outcome *screened)
{
    enum mqtt_reason reason;
    struct hold     *h;

    if (r->parts.qos == 0 && !screening_is_watched())
        return publish_request(w, r).reason;
    hold_open(w);
    reason = (q->is_deletion ? publish_imported(w, r) : publish_request(w, r)).reason;
    if (r->screening)
        r->screening->outcome = screened;
    h = hold_close(w);
    if (h) {
        question_ref(&q->question);
        (void)atomic_fetch_add(&q->holds, 1);
        hold_then(h, on_held, q);
    }
    return reason;
}

static struct publish_request request_of(const struct worker *w, const struct publication *p)
{
    return (struct publish_request){
        .origin = ORIGIN_REST,
        .parts = { .topic = buffer_view(&p->topic),
                   .payload = buffer_view(&p->payload),
                   .props = buffer_view(&p->props),
                   .sender = buffer_view(&p->sender),
                   .qos = p->qos,
                   .flags = (uint8_t)((p->retain ? MESSAGE_RETAIN : 0) | (p->expires ? MESSAGE_EXPIRES : 0)),
                   .expiry_s = p->expiry_s,
                   .now_ms = w->now_ms },
    };
}

/* A request with a message that is too large is refused as a whole. */
static void report_too_large(struct worker *w, struct question *question)
{
    struct publish_question *q = (struct publish_question *)question;

    for (size_t i = 0; i < q->count; i++) {
        struct publish_request r = request_of(w, &q->items[i]);

        if (q->items[i].cause != DROPPED_TOO_LARGE)
            continue;
        publish_count_received(r.parts.qos);
        drop_request(w, &r, DROPPED_TOO_LARGE);
    }
}

static void publish_here(struct worker *w, struct question *question)
{
    struct publish_question *q = (struct publish_question *)question;

    for (size_t i = 0; i < q->count; i++) {
        struct publication    *p = &q->items[i];
        struct publish_request r = request_of(w, p);

        r.parts.stamp = p->stamp = message_stamp_new(clock_unix_ms());
        p->reason = publish_held(w, q, &r, &p->screened);
        p->cause = r.cause;
        buffer_append_view(&p->routed_topic, r.parts.topic);
        if (r.handled && p->reason == RC_NO_MATCHING_SUBSCRIBERS)    /* delayed: it is too early to say */
            p->reason = RC_SUCCESS;
        p->is_kept = p->retain || r.handled;
        if ((p->qos > 0 || p->is_kept) && w->broker->durable)
            p->batch = log_channel_newest(channel_of(w, p));
    }
    worker_post_batches(w);    /* the answer means that every worker has them: the next request may go to another */
    nodes_turn_end(w);         /* and they reach the other nodes before a notice does */
}

static void look_at_log(struct worker *w, struct question *question)
{
    struct publish_question *q = (struct publish_question *)question;
    bool                     stored = atomic_load(&q->holds) == 0;

    for (size_t i = 0; i < q->count && stored; i++)
        stored = !q->items[i].batch || log_channel_is_stored(channel_of(w, &q->items[i]), q->items[i].batch);
    atomic_store(&q->stored, stored);
}

/* What QoS 1 promises holds here, too: an answer comes after the disk, for whoever is owed the message from there. */
static bool wait_until_stored(struct publish_question *q, struct broker *b, int worker)
{
    uint64_t until_ms = clock_monotonic_ms() + STORED_MS;

    q->question.look = look_at_log;
    while (question_ask(&q->question, b, worker)) {
        if (atomic_load(&q->stored))
            return !atomic_load(&q->lost);
        if (clock_monotonic_ms() > until_ms)
            break;
        (void)nanosleep(&(struct timespec){ 0, 300000 }, NULL);
    }
    return false;
}

static bool must_wait(const struct publish_question *q)
{
    for (size_t i = 0; i < q->count; i++) {
        if (q->items[i].batch)
            return true;
    }
    return atomic_load(&q->holds) > 0 || atomic_load(&q->lost);
}

static bool fits_property(struct publication *p, struct view text)
{
    if (text.len > UINT16_MAX)
        p->wrong = "properties: a name or value is longer than the 65535 bytes that MQTT allows";
    return text.len <= UINT16_MAX;
}

static void put_string(struct publication *p, enum property_id id, const json_t *properties, const char *field)
{
    const json_t *v = json_object_get(properties, field);

    if (v && fits_property(p, json_string_view(v)))
        props_put_view(&p->props, id, json_string_view(v));
}

/* A number or a boolean is sent as its text. */
static void put_user_property(struct publication *p, struct view name, const json_t *value)
{
    char       *written = json_is_number(value) || json_is_boolean(value)
                              ? json_text_write(value, JSON_ENCODE_ANY | JSON_REAL_PRECISION(15))
                              : NULL;
    struct view text = written ? view_of(written) : json_string_view(value);

    if (!text.p)
        p->wrong = "user_properties: expected a string, a number or a boolean as each value";
    else if (fits_property(p, name) && fits_property(p, text))
        props_put_pair(&p->props, name, text);
    free(written);
}

static void read_properties(struct publication *p, json_t *properties)
{
    const json_t *format = json_object_get(properties, "payload_format_indicator");
    const json_t *expiry = json_object_get(properties, "message_expiry_interval");
    const char   *name;
    json_t       *value;

    if (format)
        props_put_u8(&p->props, PROP_PAYLOAD_FORMAT, json_integer_value(format) != 0);
    if (expiry) {
        p->expires = true;
        p->expiry_s = (uint32_t)json_integer_value(expiry);
    }
    put_string(p, PROP_RESPONSE_TOPIC, properties, "response_topic");
    put_string(p, PROP_CORRELATION_DATA, properties, "correlation_data");
    put_string(p, PROP_CONTENT_TYPE, properties, "content_type");
    json_object_foreach(json_object_get(properties, "user_properties"), name, value) {
        put_user_property(p, view_of(name), value);
    }
}

static bool is_base64(const json_t *body)
{
    const char *encoding = json_string_value(json_object_get(body, "payload_encoding"));

    if (!encoding)
        encoding = json_string_value(json_object_get(body, "encoding"));
    return encoding && strcmp(encoding, "base64") == 0;
}

/* As in EMQX, the deprecated field clientid replaces the name http_api. */
static void read_sender(struct publication *p, const json_t *body)
{
    struct view name = json_string_view(json_object_get(body, "clientid"));

    buffer_append_view(&p->sender, name.len > 0 && name.len <= UINT16_MAX ? name : VIEW("http_api"));
}

/* A retained message can be deleted whatever its topic has. */
static void check_form(struct publication *p, const struct conf *conf, bool is_deletion)
{
    const char *wrong =
        is_deletion ? NULL : admit_find_malformation(conf, buffer_view(&p->topic), buffer_view(&p->props));

    if (!wrong)
        return;
    p->wrong = wrong;
    p->reason = strcmp(wrong, "topic_name_invalid") == 0 ? RC_TOPIC_NAME_INVALID : RC_MALFORMED_PACKET;
    p->cause = DROPPED_MALFORMED;
}

static void read_publication(struct publication *p, json_t *body, uint64_t max_bytes)
{
    const json_t *payload = json_object_get(body, "payload");
    const json_t *topic = json_object_get(body, "topic");
    struct view   text = { json_string_value(payload), json_string_length(payload) };
    json_int_t    qos = json_integer_value(json_object_get(body, "qos"));

    read_sender(p, body);
    buffer_init(&p->topic);
    buffer_init(&p->payload);
    buffer_init(&p->props);
    buffer_append(&p->topic, json_string_value(topic), json_string_length(topic));
    p->qos = (uint8_t)qos;
    p->retain = json_is_true(json_object_get(body, "retain"));
    p->reason = RC_UNSPECIFIED_ERROR;
    read_properties(p, json_object_get(body, "properties"));
    if (!is_base64(body))
        buffer_append_view(&p->payload, text);
    else if (!base64_read_wrapped(text, &p->payload))
        p->wrong = "payload: not base64";
    if (buffer_len(&p->payload) + buffer_len(&p->topic) + buffer_len(&p->props) > max_bytes) {
        p->wrong = "packet_too_large";
        p->reason = RC_QUOTA_EXCEEDED;
        p->cause = DROPPED_TOO_LARGE;
    }
}

/* The name of the reason code, unless that would hide the cause. */
static const char *refusal_text(const struct publication *p)
{
    switch (p->cause) {
    case DROPPED_TOO_MANY_LEVELS:
    case DROPPED_RESERVED_TOPIC:
    case DROPPED_TOPIC_POLICY:
    case DROPPED_RETAIN_POLICY:
    case DROPPED_QOS_POLICY: return drop_reason_name(p->cause);
    default: return p->wrong ? p->wrong : reason_name((uint8_t)p->reason);
    }
}

/* A message within max_packet_size can still be too large for an action's queue, which has another limit. */
static json_t *refusal(const struct publication *p, const struct conf *conf)
{
    struct admit_limit limit = admit_limit_of(conf, p->cause);
    json_t            *answer = json_pack("{s:i, s:s}", "reason_code", (int)p->reason, "message", refusal_text(p));

    if (limit.setting && p->reason != RC_IMPLEMENTATION_SPECIFIC_ERROR) {
        (void)json_object_set_new(answer, "setting", json_string(limit.setting));
        (void)json_object_set_new(answer, "limit", json_integer((json_int_t)limit.value));
    }
    return answer;
}

/* The answer for one message, and its status. */
static json_t *outcome(const struct publication *p, const struct conf *conf, int *status)
{
    if (p->wrong || p->reason >= RC_UNSPECIFIED_ERROR) {
        *status = 400;
        return refusal(p, conf);
    }
    if (p->reason == RC_NO_MATCHING_SUBSCRIBERS) {
        *status = 202;
        return json_pack("{s:i, s:s}", "reason_code", (int)p->reason, "message", "no_matching_subscribers");
    }
    *status = 200;
    return json_pack("{s:s}", "id", message_stamp_text(p->stamp).text);
}

static void take_refusal_after_screening(struct publication *p)
{
    if (p->screened.reason < RC_UNSPECIFIED_ERROR)
        return;
    p->reason = p->screened.reason;
    p->cause = p->screened.cause;
}

/* Takes the list over; a list of outcomes, or NULL after an answer. */
static json_t *publish(struct call *c, json_t *bodies, bool is_deletion, int *worst)
{
    size_t                   count = json_array_size(bodies);
    struct publish_question *q = mem_zalloc(sizeof(*q) + count * sizeof(q->items[0]));
    int                      worker = 0;
    json_t                  *all = json_array();

    question_init(&q->question, publish_here, free_publish_question);
    q->is_deletion = is_deletion;
    q->count = count;
    for (size_t i = 0; i < count; i++) {
        read_publication(&q->items[i], json_array_get(bodies, i), admit_max_bytes(c->conf));
        check_form(&q->items[i], c->conf, is_deletion);
    }
    json_decref(bodies);
    for (size_t i = 0; i < count; i++) {
        if (!q->items[i].wrong)
            continue;
        q->question.look = report_too_large;
        (void)!question_ask(&q->question, c->broker, 0);
        reply_json(c, 400, outcome(&q->items[i], c->conf, worst));    /* none of them is published */
        json_decref(all);
        question_unref(&q->question);
        return NULL;
    }
    if (count > 0)    /* messages of a topic keep their order */
        worker = (int)(hash_view(buffer_view(&q->items[0].topic)) % c->broker->worker_count);
    *worst = 200;
    if (!question_ask(&q->question, c->broker, worker) || (must_wait(q) && !wait_until_stored(q, c->broker, worker))) {
        json_decref(all);
        question_unref(&q->question);
        reply_json(c, 503, json_pack("{s:i, s:s}", "reason_code", (int)RC_IMPLEMENTATION_SPECIFIC_ERROR, "message",
                                     "failed_to_dispatch"));
        return NULL;
    }
    for (size_t i = 0; i < count; i++) {
        int status;

        if (q->items[i].is_kept)
            notices_note_kept_message();
        take_refusal_after_screening(&q->items[i]);
        (void)json_array_append_new(all, outcome(&q->items[i], c->conf, &status));
        *worst = status > *worst ? status : *worst;
    }
    question_unref(&q->question);
    return all;
}

void api_publish(struct call *c)
{
    int     status;
    json_t *all = publish(c, json_pack("[O]", c->body), false, &status);

    if (!all)
        return;
    reply_json(c, status, json_incref(json_array_get(all, 0)));
    json_decref(all);
}

void api_publish_bulk(struct call *c)
{
    int     status;
    json_t *all = publish(c, json_incref(c->body), false, &status);

    if (all)
        reply_json(c, status, all);
}

void api_set_sender(json_t *row, const struct message *m)
{
    struct view username, client_id = message_sender(m, &username);

    (void)json_object_set_new(row, "from_clientid", json_text(client_id));
    (void)json_object_set_new(row, "from_username", json_text(client_id.len && username.len ? username : VIEW("")));
}

/* ---- retained messages ---- */

static json_t *retained_row(const struct message *m, bool with_payload)
{
    json_t  *o = json_pack("{s:o, s:o, s:i, s:o}", "msgid", json_string(message_id_of(m).text),
                          "topic", json_text(message_topic(m)), "qos", (int)m->qos, "publish_at",
                          json_time(message_published_unix_ms(m)));

    api_set_sender(o, m);
    if (with_payload)
        (void)json_object_set_new(o, "payload", base64_json(message_payload(m)));
    return o;
}

enum { LOOK_MAX = 512, ROWS_MAX = 256 };    /* with a shard of the store locked */

struct retained_gather {
    struct gather           gather;  /* first */
    struct retained_search *search;  /* of a filter, or on disk; NULL: all there are, in memory */
};

/* Those are found one after the other: there is no way back to a place among them. False: another node did not answer. */
static bool take_found(struct retained_search *s, struct portion *p, struct message **out, size_t room, size_t *count,
                       bool *ended)
{
    unsigned         nodes = LOOK_MAX;
    size_t           n;
    enum search_step step = retained_search_next(s, &nodes, out, room, &n);
    size_t           passed = (size_t)min_u64(n, p->skip);

    *ended = step == SEARCH_END;
    for (size_t i = 0; i < passed; i++)
        message_unref(out[i]);
    p->skip -= passed;
    memmove(out, out + passed, (n - passed) * sizeof(out[0]));
    *count = n - passed;
    return step != SEARCH_DISK || retained_search_wait(s);
}

static bool look_at_retained(struct gather *gather, struct standing *at, struct portion *p, bool *ended)
{
    const struct retained_gather *g = (const struct retained_gather *)gather;
    struct message               *found[ROWS_MAX];
    size_t                        room = (size_t)min_u64(p->want, ROWS_MAX);
    struct view                   before = buffer_view(&at->place);
    uint64_t                      place = 0;
    size_t                        n;
    bool                          answered = true;

    if (before.len == sizeof(place))
        memcpy(&place, before.p, sizeof(place));
    if (g->search)
        answered = take_found(g->search, p, found, p->skip > 0 ? (size_t)min_u64(p->skip, ROWS_MAX) : room, &n, ended);
    else
        n = retained_some(retainer_store(), &place, LOOK_MAX, &p->skip, found, room, ended);
    for (size_t i = 0; i < n; i++) {
        (void)json_array_append_new(p->rows, retained_row(found[i], false));
        message_unref(found[i]);
    }
    p->want -= n;
    buffer_clear(&at->place);
    if (!g->search)
        buffer_append(&at->place, &place, sizeof(place));
    return answered;
}

void api_retained(struct call *c)
{
    struct view            filter = call_query(c, "topic");
    bool                   searches = filter.len > 0 || retainer_topics();
    bool                   counts = filter.len > 0 || retained_topics_are_elsewhere(retainer_topics());
    struct retained_gather g = { .gather = { .sources = 1, .look = look_at_retained, .no_marks = searches || filter.p } };

    if (retainer_may_be_stale(filter)) {
        reply_error(c, 503, "SERVICE_UNAVAILABLE",
                    "This node started while a shard had no leader, and its retained messages may be outdated");
        return;
    }
    if (searches)
        g.search = retained_search_new(retainer_store(), filter);
    gather_reply_page(c, &g.gather, counts ? GATHER_COUNT : retainer_count());
    retained_search_free(g.search);
}

/* A reference, or NULL after an answer. */
static struct message *find_retained(struct call *c)
{
    struct message *m = NULL;
    enum status     st = retainer_find(c->path[0], &m);

    if (st == ST_NOT_FOUND)
        reply_error(c, 404, "NOT_FOUND", "Viewed message doesn't exist");
    else if (st != ST_OK)
        api_no_answer(c);
    return m;
}

void api_retained_one(struct call *c)
{
    struct message *m = find_retained(c);

    if (m)
        reply_json(c, 200, retained_row(m, true));
    message_unref(m);
}

/* As a client does it, by an empty retained message: so the log forgets it, too [MQTT-3.3.1-6]. */
static bool forget_retained(struct call *c, json_t *topics)
{
    json_t *bodies = json_array();
    json_t *done;
    size_t  i;
    json_t *topic;
    int     status;

    json_array_foreach(topics, i, topic)
        (void)json_array_append_new(
            bodies, json_pack("{s:O, s:s, s:b, s:i}", "topic", topic, "payload", "", "retain", 1, "qos", 1));
    json_decref(topics);
    done = publish(c, bodies, true, &status);
    if (!done)
        return false;
    json_decref(done);
    if (status >= 400)
        reply_error(c, 503, "SERVICE_UNAVAILABLE", "The deletion cannot be stored: the disk or a queue is full");
    return status < 400;
}

void api_retained_delete(struct call *c)
{
    struct message *m = find_retained(c);

    message_unref(m);
    if (m && forget_retained(c, json_pack("[o]", json_text(c->path[0]))))
        reply_nothing(c);
}

struct clearing {
    struct call *call;
    json_t      *topics;
    size_t       bytes;
    bool         has_failed; /* and the call is answered */
};

static void delete_collected(struct clearing *x)
{
    x->has_failed = !forget_retained(x->call, x->topics);
    x->topics = json_array();
    x->bytes = 0;
}

static bool collect_for_deletion(struct message *m, void *clearing)
{
    enum { BATCH_TOPICS = 1000, BATCH_BYTES = MIB };
    struct clearing *x = clearing;

    (void)json_array_append_new(x->topics, json_text(message_topic(m)));
    x->bytes += m->topic_len;
    if (json_array_size(x->topics) == BATCH_TOPICS || x->bytes >= BATCH_BYTES)
        delete_collected(x);
    return !x->has_failed;
}

void api_retained_clear(struct call *c)
{
    struct clearing x = { .call = c, .topics = json_array() };
    bool            answered = retainer_each(collect_for_deletion, &x);

    if (json_array_size(x.topics) > 0)
        delete_collected(&x);
    json_decref(x.topics);
    if (x.has_failed)
        return;
    if (answered)
        reply_nothing(c);
    else
        api_no_answer(c);
}
