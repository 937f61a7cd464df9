/* probes.c - see probes.h. */
#include "broker/admin/probes.h"

#include <stdlib.h>

#include "broker/admin/api/api.h"
#include "broker/admin/http/http_server.h"
#include "broker/core/broker.h"
#include "broker/core/node/health.h"
#include "broker/feature/rebalance.h"

static bool asks_for(const struct http_head *h, const char *path)
{
    return (h->method == HTTP_GET || h->method == HTTP_HEAD) && view_eq_str(h->path, path);
}

static bool asks_for_status(const struct http_head *h)
{
    return asks_for(h, "/status") || asks_for(h, "/api/v5/status");
}

enum http_lane probes_lane(const struct http_head *h)
{
    return asks_for(h, "/livez") || asks_for(h, "/readyz") || asks_for_status(h) ? LANE_PROBES : route_lane(h);
}

bool probes_is_ready(const struct broker *b, struct buffer *why)
{
    if (health_is_starting(why))
        return false;
    if (!rebalance_is_evacuating())
        return health_is_ready(b, why);
    buffer_printf(why, "this node is draining");
    return false;
}

static void answer_verdict(struct http_response *r, bool is_good, const char *bad, struct view why)
{
    r->status = is_good ? 200 : 503;
    r->content_type = "text/plain";
    if (is_good)
        buffer_printf(&r->body, "ok\n");
    else
        buffer_printf(&r->body, "%s: %.*s\n", bad, VIEW_ARG(why));
}

/* Takes over the document. */
static void answer_json(struct http_response *r, int status, json_t *document)
{
    char *text = json_dumps(document, JSON_COMPACT);

    r->status = status;
    buffer_printf(&r->body, "%s", text ? text : "{}");
    free(text);
    json_decref(document);
}

/* As EMQX answers while its application does not run, with the reason added. */
static void answer_status_of_start(const struct broker *b, const struct http_head *h, struct http_response *r,
                                   struct view why)
{
    http_response_header(r, "Retry-After", "15");
    if (view_eq_str(h->query, "format=json")) {
        answer_json(r, 503,
                    json_pack("{s:s, s:s, s:s, s:s%}", "node_name", b->node_name, "broker_status", "starting",
                              "app_status", "not_running", "reason", why.p, why.len));
        return;
    }
    r->status = 503;
    r->content_type = "text/plain";
    buffer_printf(&r->body, "Node %s is starting\nemqx is not_running\n%.*s", b->node_name, VIEW_ARG(why));
}

/* The body is ["status", ...], as for api_ctl(). */
static void answer_command_of_start(struct admin *a, const struct http_request *q, struct http_response *r)
{
    json_t *words = json_loadb(q->body.p, q->body.len, 0, NULL);

    admin_command(a, words, r);
    json_decref(words);
}

static void answer_during_start(struct admin *a, const struct http_request *q, struct http_response *r, struct view why)
{
    if (asks_for_status(&q->head))
        answer_status_of_start(admin_broker(a), &q->head, r, why);
    else if (q->local && q->head.method == HTTP_POST && view_eq_str(q->head.path, "/api/v5/ctl"))
        answer_command_of_start(a, q, r);
    else
        answer_json(r, 503,
                    json_pack("{s:s, s:o}", "code", "SERVICE_UNAVAILABLE", "message",
                              json_sprintf("The node is starting: %.*s", VIEW_ARG(why))));
}

void probes_answer(void *admin, struct http_request *q, struct http_response *r)
{
    const struct broker *b = admin_broker(admin);
    struct buffer        why;

    buffer_init(&why);
    if (asks_for(&q->head, "/livez")) {
        bool is_alive = health_is_alive(b, &why);

        answer_verdict(r, is_alive, "not alive", buffer_view(&why));
    } else if (asks_for(&q->head, "/readyz")) {
        bool is_ready = probes_is_ready(b, &why);

        answer_verdict(r, is_ready, "not ready", buffer_view(&why));
    } else if (q->probes_only && !asks_for_status(&q->head)) {
        answer_json(r, 404, json_pack("{s:s, s:s}", "code", "NOT_FOUND", "message", HTTP_PROBES_ONLY_TEXT));
    } else if (health_is_starting(&why)) {
        answer_during_start(admin, q, r, buffer_view(&why));
    } else {
        route_answer(admin, q, r);
    }
    buffer_fini(&why);
}
