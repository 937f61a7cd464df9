/* elsewhere.c - see elsewhere.h. */
#include "broker/admin/queries/elsewhere.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/admin/api/api.h"
#include "broker/admin/http/http_server.h"
#include "broker/admin/queries/notices.h"
#include "broker/admin/settings/partial_change.h"
#include "broker/core/broker.h"
#include "broker/core/node/health.h"
#include "broker/core/peers/node_ask.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/thread_pool.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"
#include "cluster/membership/membership.h"

enum { NODES_MAX = 64, ANSWERERS = 4 };

#define NOTICE_MARK "\xff\xff"

/*
 * question: who2 name of who asks, then an HTTP request
 * answer:   status2 type2 content type, headers4, body4
 *
 * notice:   ff ff, then the notice; no name is so long
 * answer:   one byte, 1 if it was carried out; or a JSON object
 */

/* ---- who there is ---- */

struct other {
    uint64_t site;
    bool     up;
    bool     is_core;
    char     name[256];
};

struct others {
    struct other of[NODES_MAX];
    size_t       count;
};

static void add_other(void *context, const struct member_node *node)
{
    struct others *o = context;
    struct other  *new = &o->of[o->count];

    if (node->is_self || (node->leaves && !node->up) || o->count == NODES_MAX)
        return;
    o->count++;
    new->site = node->site;
    new->up = node->up;
    new->is_core = !node->replicant;
    (void)snprintf(new->name, sizeof(new->name), "%s", node->name);
}

static int by_site(const void *a, const void *b)
{
    const struct other *l = a;
    const struct other *r = b;

    return (l->site > r->site) - (l->site < r->site);
}

bool elsewhere_is_some(const struct call *c)
{
    return c->broker->asks && !c->request->relayed;
}

/* To be freed. */
static struct others *list_others(const struct call *c)
{
    struct others *o = mem_zalloc(sizeof(*o));

    if (elsewhere_is_some(c))
        membership_each(c->broker->state->membership, add_other, o);
    qsort(o->of, o->count, sizeof(o->of[0]), by_site);
    return o;
}

static bool is_noted(const struct call *c, const char *name)
{
    size_t  i;
    json_t *known;

    json_array_foreach(c->missing_nodes, i, known) {
        if (strcmp(json_string_value(known), name) == 0)
            return true;
    }
    return false;
}

static void note_missing(struct call *c, const char *name)
{
    if (is_noted(c, name))
        return;
    if (!c->missing_nodes)
        c->missing_nodes = json_array();
    (void)json_array_append_new(c->missing_nodes, json_string(name));
}

static bool is_missing(const struct call *c, const struct other *o)
{
    return !o->up || is_noted(c, o->name);
}

/* ---- asking ---- */

static void put_header(struct buffer *b, const struct http_head *h, const char *name)
{
    struct view value = http_header_get(h, name);

    if (value.p)
        buffer_printf(b, "%s: %.*s\r\n", name, VIEW_ARG(value));
}

/* The request as it came, with `more` behind its query; or a GET of `target`. */
static void write_question(const struct call *c, const char *target, const char *more, struct buffer *out)
{
    const struct http_head *h = &c->request->head;

    buffer_init(out);
    put_le_view(out, view_of(c->who.name), 2);
    if (target) {
        buffer_printf(out, "GET %s HTTP/1.1\r\n\r\n", target);
        return;
    }
    buffer_printf(out, "%s ", http_method_name(h->method));
    buffer_append_view(out, h->path);
    buffer_printf(out, "?");
    buffer_append_view(out, h->query);
    buffer_printf(out, "%s HTTP/1.1\r\n", more ? more : "");
    put_header(out, h, "accept");
    put_header(out, h, "content-type");
    buffer_printf(out, "content-length: %zu\r\n\r\n", c->request->body.len);
    buffer_append_view(out, c->request->body);
}

struct reply {
    int         status;    /* 0: none came, or none that can be read */
    struct view type;
    struct view headers;
    struct view body;
};

static struct reply read_reply(const struct node_question *q)
{
    struct cursor c = cursor_of(buffer_view(&q->answer));
    struct reply  r = { .status = (int)read_le(&c, 2) };

    r.type = read_le_view(&c, 2);
    r.headers = read_le_view(&c, 4);
    r.body = read_le_view(&c, 4);
    if (!q->answered || cursor_failed(&c))
        r.status = 0;
    return r;
}

static void write_reply(const struct http_response *r, struct buffer *out)
{
    buffer_init(out);
    put_le(out, (uint64_t)r->status, 2);
    put_le_view(out, view_of(r->content_type ? r->content_type : ""), 2);
    put_le_view(out, buffer_view(&r->headers), 4);
    put_le_view(out, buffer_view(&r->body), 4);
}

/* One question for each of the others, in their order; those that cannot be asked, or do not answer, are noted. */
struct round {
    struct others        *others;
    struct node_question *questions;
    struct buffer         bytes;
};

static struct round ask_within(struct call *c, struct others *others, const char *target, const char *more,
                               unsigned wait_ms)
{
    struct round r = { .others = others, .questions = mem_zalloc((others->count + 1) * sizeof(struct node_question)) };
    size_t       n = 0;

    write_question(c, target, more, &r.bytes);
    for (size_t i = 0; i < others->count; i++) {
        if (is_missing(c, &others->of[i])) {
            note_missing(c, others->of[i].name);
            continue;
        }
        others->of[n] = others->of[i];
        r.questions[n++] = (struct node_question){ .site = others->of[i].site, .bytes = buffer_view(&r.bytes) };
    }
    others->count = n;
    if (n > 0)
        node_ask(c->broker->asks, r.questions, n, wait_ms);
    for (size_t i = 0; i < n; i++) {
        if (read_reply(&r.questions[i]).status != 0)
            continue;
        log_limited(LOG_WARN, NULL, "cluster_node_silent node=%s path=%.*s", others->of[i].name,
                    VIEW_ARG(c->request->head.path));
        note_missing(c, others->of[i].name);
    }
    return r;
}

static struct round ask(struct call *c, struct others *others, const char *target, const char *more)
{
    return ask_within(c, others, target, more, ELSEWHERE_WAIT_MS);
}

static void round_fini(struct round *r)
{
    for (size_t i = 0; i < r->others->count; i++)
        buffer_fini(&r->questions[i].answer);
    buffer_fini(&r->bytes);
    free(r->questions);
    free(r->others);
}

/* Only that one is left. */
static void keep_one(struct others *o, uint64_t site)
{
    size_t n = 0;

    for (size_t i = 0; i < o->count; i++) {
        if (o->of[i].site == site)
            o->of[n++] = o->of[i];
    }
    o->count = n;
}

/* ---- answering with what another node said ---- */

/* Types are static in a response. */
static const char *static_type(struct view type)
{
    static const char *const types[] = { "text/plain", "application/octet-stream", "application/zip",
                                         "text/plain; version=0.0.4; charset=utf-8" };

    for (size_t i = 0; i < ARRAY_LEN(types); i++) {
        if (view_eq_str(type, types[i]))
            return types[i];
    }
    return NULL;
}

static void reply_as(struct call *c, const struct reply *r)
{
    buffer_clear(&c->response->headers);
    buffer_clear(&c->response->body);
    c->response->status = r->status;
    c->response->content_type = static_type(r->type);
    buffer_append_view(&c->response->headers, r->headers);
    buffer_append_view(&c->response->body, r->body);
}

static void reply_silent(struct call *c, const char *node)
{
    reply_error(c, 503, "SERVICE_UNAVAILABLE", "Node does not answer: %s", node);
}

/* The request is about that node alone. True: it is another one's, and was answered, by it or because it is silent. */
static bool answers(struct call *c, struct view node, unsigned wait_ms)
{
    struct others *o = list_others(c);
    struct round   round;
    struct reply   reply;
    size_t         i = 0;

    while (i < o->count && !view_eq_str(node, o->of[i].name))
        i++;
    if (i == o->count) {
        free(o);
        return false;
    }
    keep_one(o, o->of[i].site);
    round = ask_within(c, o, NULL, NULL, wait_ms);
    reply = o->count ? read_reply(&round.questions[0]) : (struct reply){ 0 };
    if (reply.status)
        reply_as(c, &reply);
    else
        reply_silent(c, node.p);
    round_fini(&round);
    return true;
}

bool elsewhere_by_query(struct call *c)
{
    struct view node = call_query(c, "node");

    if (!node.p || view_eq_str(node, c->broker->node_name))
        return false;
    if (!answers(c, node, ELSEWHERE_WAIT_MS))
        reply_error(c, 500, "NODE_DOWN", "Node is not running: %s", node.p);
    return true;
}

bool elsewhere_by_path(struct call *c)
{
    if (!c->path[0].p || view_eq_str(c->path[0], c->broker->node_name))
        return false;
    if (!answers(c, c->path[0], ELSEWHERE_WAIT_MS))
        reply_error(c, 404, "NOT_FOUND", "Node not found: %s", c->path[0].p);
    return true;
}

bool elsewhere_is_member(struct call *c, struct view node)
{
    struct others *o = list_others(c);
    bool           found = view_eq_str(node, c->broker->node_name);

    for (size_t i = 0; i < o->count; i++)
        found |= view_eq_str(node, o->of[i].name);
    free(o);
    return found;
}

bool elsewhere_by_name(struct call *c, const char *node, unsigned wait_ms)
{
    return answers(c, view_of(node), wait_ms);
}

bool elsewhere_by_core(struct call *c, unsigned wait_ms)
{
    struct others *o;
    size_t         i = 0;

    if (!c->broker->state || !c->broker->state->replicant || !elsewhere_is_some(c))
        return false;
    o = list_others(c);
    while (i < o->count && !(o->of[i].up && o->of[i].is_core))
        i++;
    if (i == o->count || !answers(c, view_of(o->of[i].name), wait_ms))
        reply_error(c, 503, "SERVICE_UNAVAILABLE", "No core node is there");
    free(o);
    return true;
}

/* It did not say whether it has what is asked for. One that is gone has not; nor has one that starts or stops, which an empty
 * answer says (node_asks_serve()). */
static bool is_silent(const struct node_question *q)
{
    return q->answered ? buffer_len(&q->answer) > 0 : !q->gone;
}

/* One that did it, before one that could not; before one of which nobody knows. */
bool elsewhere_has(struct call *c)
{
    struct round round = ask(c, list_others(c), NULL, NULL);
    struct reply best = { 0 };
    const char  *silent = NULL;
    bool         has;

    for (size_t i = 0; i < round.others->count; i++) {
        struct reply r = read_reply(&round.questions[i]);

        if (r.status == 0)
            silent = is_silent(&round.questions[i]) ? round.others->of[i].name : silent;
        else if (r.status != 404 && (best.status == 0 || r.status < best.status))
            best = r;
    }
    has = best.status || silent;
    if (best.status)
        reply_as(c, &best);
    else if (silent)
        reply_silent(c, silent);
    round_fini(&round);
    return has;
}

void elsewhere_too(struct call *c)
{
    struct round round = ask(c, list_others(c), NULL, NULL);

    round_fini(&round);
}

static void add_refusal(const char *node, const struct reply *r, json_t *refusals, struct buffer *message)
{
    json_t     *error = json_text_read(r->body, 0, NULL);
    const char *cause = json_text_at(error, json_object_get(error, "text") ? "text" : "message");

    buffer_printf(message, " On node %s: %s (HTTP status %d).", node, *cause ? cause : "refused", r->status);
    (void)json_array_append_new(refusals, json_pack("{s:s, s:o?}", "node", node, "error", error));
}

static void name_change(const struct http_request *q, struct buffer *message)
{
    if (!q->command) {
        buffer_printf(message, "not every node has made the change of %.*s.", VIEW_ARG(q->head.path));
        return;
    }
    buffer_printf(message, "not every node has run `ctl");
    for (size_t i = 0; i < json_array_size(q->command); i++)
        buffer_printf(message, " %s", json_string_value(json_array_get(q->command, i)));
    buffer_printf(message, "`.");
}

bool elsewhere_change(struct call *c, const char *kind, const char *subject)
{
    struct round  round = ask(c, list_others(c), NULL, NULL);
    struct buffer message = { 0 };
    json_t       *refusals = json_array();
    bool          is_refused;

    name_change(c->request, &message);
    for (size_t i = 0; i < round.others->count; i++) {
        struct reply reply = read_reply(&round.questions[i]);

        if (reply.status >= 400 && reply.status != 404)
            add_refusal(round.others->of[i].name, &reply, refusals, &message);
    }
    is_refused = json_array_size(refusals) > 0;
    for (size_t i = 0; i < json_array_size(c->missing_nodes); i++)
        buffer_printf(&message, " Not on node %s: it does not answer.",
                      json_string_value(json_array_get(c->missing_nodes, i)));
    buffer_append(&message, "", 1);
    if (kind && (is_refused || c->missing_nodes))
        partial_change_raise(kind, subject, buffer_view(&message).p);
    if (is_refused) {
        buffer_clear(&c->response->body); /* this node's own answer */
        reply_json(c, 500, json_pack("{s:s, s:o, s:O}", "code", "INTERNAL_ERROR", "message",
                                     json_text(view_of(buffer_view(&message).p)), "refusals", refusals));
    }
    json_decref(refusals);
    buffer_fini(&message);
    round_fini(&round);
    return !is_refused;
}

static struct round send_notice(struct broker *b, struct view notice, unsigned wait_ms)
{
    struct round r;

    r.others = mem_zalloc(sizeof(*r.others));
    r.questions = mem_zalloc(NODES_MAX * sizeof(*r.questions));
    membership_each(b->state->membership, add_other, r.others);
    buffer_init(&r.bytes);
    buffer_append_view(&r.bytes, VIEW(NOTICE_MARK));
    buffer_append_view(&r.bytes, notice);
    for (size_t i = 0; i < r.others->count; i++)
        r.questions[i] = (struct node_question){ .site = r.others->of[i].site, .bytes = buffer_view(&r.bytes) };
    node_ask(b->asks, r.questions, r.others->count, wait_ms);
    return r;
}

json_t *elsewhere_ask_all(struct broker *b, struct view notice)
{
    json_t      *answers = json_object();
    struct round r;

    if (!b->asks)
        return answers;
    r = send_notice(b, notice, FAILURE_TIMEOUT_MS(ELSEWHERE_WAIT_MS));
    for (size_t i = 0; i < r.others->count; i++) {
        struct view answer = buffer_view(&r.questions[i].answer);

        if (view_starts_with(answer, VIEW("{")))
            (void)json_object_set_new(answers, r.others->of[i].name, json_text_read(answer, 0, NULL));
    }
    round_fini(&r);
    return answers;
}

void elsewhere_notify(struct call *c, struct view notice, unsigned wait_ms, struct buffer *pending)
{
    struct round r;

    if (!c->broker->asks)
        return;
    r = send_notice(c->broker, notice, wait_ms);
    for (size_t i = 0; pending && i < r.others->count; i++) {
        if (is_silent(&r.questions[i]) && !view_eq(buffer_view(&r.questions[i].answer), VIEW("\1")))
            buffer_printf(pending, "%s%s", buffer_len(pending) ? ", " : "", r.others->of[i].name);
    }
    round_fini(&r);
}

/* ---- documents ---- */

/* JSON, or text as a string. */
static json_t *document_of(const struct node_question *q)
{
    struct reply r = read_reply(q);

    if (r.status == 0 || r.status >= 400)
        return NULL;
    return r.type.len ? json_text(r.body) : json_text_read(r.body, JSON_DECODE_ANY | JSON_TEXT_KEEP_NUMBERS, NULL);
}

json_t *elsewhere_documents(struct call *c, const char *target, const char *more)
{
    return elsewhere_documents_within(c, target, more, ELSEWHERE_WAIT_MS);
}

json_t *elsewhere_documents_within(struct call *c, const char *target, const char *more, unsigned wait_ms)
{
    struct round round = ask_within(c, list_others(c), target, more, wait_ms);
    json_t      *list = json_array();

    for (size_t i = 0; i < round.others->count; i++) {
        json_t *document = document_of(&round.questions[i]);

        if (document)
            (void)json_array_append_new(list, json_pack("{s:s, s:o}", "node", round.others->of[i].name, "document", document));
    }
    round_fini(&round);
    return list;
}

uint64_t elsewhere_next(struct call *c, uint64_t site)
{
    struct others *o = list_others(c);
    uint64_t       next = 0;

    for (size_t i = 0; i < o->count && next == 0; i++) {
        if (o->of[i].site <= site)
            continue;
        if (is_missing(c, &o->of[i]))
            note_missing(c, o->of[i].name);
        else
            next = o->of[i].site;
    }
    free(o);
    return next;
}

json_t *elsewhere_document(struct call *c, uint64_t site, const char *more)
{
    struct others *o = list_others(c);
    struct round   round;
    json_t        *document;

    keep_one(o, site);
    round = ask(c, o, NULL, more);
    document = o->count ? document_of(&round.questions[0]) : NULL;
    round_fini(&round);
    return document;
}

void elsewhere_get_body(struct broker *b, const char *node, const char *user, const char *target, unsigned wait_ms,
                        struct buffer *out)
{
    struct http_request request = { .head.path = view_of(target) };
    struct call         c = { .broker = b, .request = &request };
    struct others      *o = list_others(&c);
    uint64_t            site = 0;
    struct round        round;

    (void)snprintf(c.who.name, sizeof(c.who.name), "%s", user);
    for (size_t i = 0; i < o->count; i++) {
        if (strcmp(o->of[i].name, node) == 0)
            site = o->of[i].site;
    }
    keep_one(o, site);
    round = ask_within(&c, o, target, NULL, wait_ms);
    if (o->count > 0 && read_reply(&round.questions[0]).status == 200)
        buffer_append_view(out, read_reply(&round.questions[0]).body);
    round_fini(&round);
    json_decref(c.missing_nodes);
}

/* ---- for the others ---- */

static struct {
    struct admin     *admin;
    struct node_asks *asks;
    struct thread_pool *pool;    /* not the handlers: those may wait for one another's nodes */
    struct thread_pool *notice_pool;    /* likewise: a relayed change waits for its notices */
} serving;

struct errand {
    struct job job;
    uint64_t        from;
    uint64_t        number;
    size_t          len;
    char            bytes[];
};

/* False: another version's, which is left without an answer. */
static bool read_question(const struct errand *e, struct http_request *q)
{
    struct cursor c = cursor_of((struct view){ e->bytes, e->len });
    struct view   who = read_le_view(&c, 2);
    struct view   rest = { (const char *)c.p, cursor_left(&c) };
    size_t        head_len = http_head_end(rest);

    if (cursor_failed(&c) || head_len == 0 || http_head_parse((struct view){ rest.p, head_len }, &q->head) != 0)
        return false;
    q->relayed = true;
    q->body = view_skip(rest, head_len);
    (void)snprintf(q->relayed_for, sizeof(q->relayed_for), "%.*s", VIEW_ARG(who));
    return true;
}

static void run_errand(struct job *job)
{
    struct errand       *e = CONTAINER_OF(job, struct errand, job);
    struct view          bytes = { e->bytes, e->len };
    struct http_request  q = { 0 };
    struct http_response r = { .status = 200 };
    struct buffer        answer;

    buffer_init(&r.headers);
    buffer_init(&r.body);
    if (health_is_starting(NULL)) {
        node_answer(serving.asks, e->from, e->number, VIEW(""));    /* the asking node names this one as missing */
    } else if (view_starts_with(bytes, VIEW(NOTICE_MARK))) {
        buffer_init(&answer);
        notices_answer(admin_broker(serving.admin), view_skip(bytes, sizeof(NOTICE_MARK) - 1), &answer);
        node_answer(serving.asks, e->from, e->number, buffer_view(&answer));
        buffer_fini(&answer);
    } else if (read_question(e, &q)) {
        route_answer(serving.admin, &q, &r);
        write_reply(&r, &answer);
        node_answer(serving.asks, e->from, e->number, buffer_view(&answer));
        buffer_fini(&answer);
    }
    buffer_fini(&r.headers);
    buffer_fini(&r.body);
    free(e);
}

static void on_question(void *context, uint64_t from, uint64_t number, struct view bytes)
{
    struct errand *e = mem_alloc(sizeof(*e) + bytes.len);

    (void)context;
    *e = (struct errand){ .job.run = run_errand, .from = from, .number = number, .len = bytes.len };
    memcpy(e->bytes, bytes.p, bytes.len);
    thread_pool_add(view_starts_with(bytes, VIEW(NOTICE_MARK)) ? serving.notice_pool : serving.pool, &e->job);
}

void elsewhere_start(struct admin *a)
{
    serving.asks = admin_broker(a)->asks;
    if (!serving.asks)
        return;
    serving.admin = a;
    serving.pool = http_handler_pool_new("admin-nodes", ANSWERERS);
    serving.notice_pool = http_handler_pool_new("admin-notices", ANSWERERS);
    node_asks_serve(serving.asks, on_question, NULL);
}

void elsewhere_stop(void)
{
    if (!serving.asks)
        return;
    node_asks_serve(serving.asks, NULL, NULL);
    thread_pool_free(serving.pool);
    thread_pool_free(serving.notice_pool);
}
