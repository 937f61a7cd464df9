/*
 * acl_http.c - the source http: a server is asked about each access, in EMQX's words.
 *
 * 204 allows; 200 says allow, deny or ignore in its body; everything else, and a
 * server that does not answer, leaves it to the next source (but see ignore_backend_failures). Clients remember the
 * answers (authorization.cache).
 */
#include <stdlib.h>

#include "auth/authz/acl_source.h"
#include "auth/client_info.h"
#include "auth/http_service.h"
#include "auth/services.h"
#include "broker/lib/base/log.h"
#include "broker/lib/expr/json_text.h"

struct asked {
    struct http_question  http;
    struct http_service  *service;
    struct auth_question *inquiry;
};

static enum status open_source(struct conf *conf, const struct conf_authz_source *settings, void **state, char *error,
                               size_t error_size)
{
    const struct http_service_options o = HTTP_SERVICE_OPTIONS(settings, "acl-http");
    struct http_service              *service;
    enum status                       st;

    services_start(conf);
    st = http_service_open(&o, conf, &service, error, error_size);
    if (st == ST_OK)
        *state = service;
    return st;
}

static void close_source(void *state)
{
    http_service_close(state);
}

static enum acl_answer judge(const struct http_request *r, struct auth_question *inquiry)
{
    enum acl_answer answer = ACL_IGNORE;
    json_t         *body;
    struct view     result;

    if (r->code == 204)
        return ACL_ALLOW;
    if (r->code != 200)
        return ACL_IGNORE;
    body = http_answer_read(view_of(r->content_type), buffer_view(&r->answer));
    result = json_string_view(json_object_get(body, "result"));
    if (view_eq_str(result, "allow"))
        answer = ACL_ALLOW;
    else if (view_eq_str(result, "deny"))
        answer = ACL_DENY;
    else if (!body)
        answer = acl_source_failed(inquiry);
    json_decref(body);
    return answer;
}

static enum acl_answer judge_by_status(const struct http_service *service, bool allowed)
{
    enum conf_by_status how = http_service_by_status(service);

    if (how == CONF_BY_STATUS_SKIP_NEXT)
        return allowed ? ACL_SKIP_NEXT : ACL_IGNORE;
    if (how == CONF_BY_STATUS_OFF || how == (allowed ? CONF_BY_STATUS_DENY_ONLY : CONF_BY_STATUS_ALLOW_ONLY))
        return ACL_IGNORE;
    return allowed ? ACL_ALLOW : ACL_DENY;
}

static void answered(struct letter *letter, void *worker)
{
    struct asked              *a = CONTAINER_OF(letter, struct asked, http.request.letter);
    const struct http_request *r = &a->http.request;
    struct auth_question      *inquiry = a->inquiry;
    enum acl_answer            answer = ACL_IGNORE;

    (void)worker;
    if (r->st != ST_CLOSED)
        http_service_note_result(a->service, r);
    if (r->st != ST_OK || http_status_is_failure(r->code))
        answer = acl_source_failed(inquiry);
    if (r->st != ST_CLOSED && http_service_by_status(a->service) != CONF_BY_STATUS_OFF)
        answer = judge_by_status(a->service, r->st == ST_OK && r->code == 200);
    else if (r->st == ST_OK && !http_status_is_failure(r->code))
        answer = judge(r, inquiry);
    if (r->st != ST_CLOSED &&
        (r->st != ST_OK || http_status_is_failure(r->code))) /* closed: the service has gone, too */
        log_limited(LOG_WARN, NULL, "authorization_http_failed server=%s reason=\"%s\" status=%u",
                    http_service_origin(a->service), r->st == ST_OK ? "its answer" : r->error, r->code);
    http_question_fini(&a->http);
    free(a);
    acl_source_answer(inquiry, answer);
}

static enum acl_answer ask(void *state, struct acl_question *q, struct auth_question *inquiry, struct buffer *why)
{
    struct asked   *a;
    enum acl_answer answer;

    if (why) {
        buffer_printf(why, "http: %s would be asked; what follows holds only if it answers and has no rule for this\n",
                      http_service_origin(state));
        return ACL_IGNORE;
    }
    a = mem_alloc(sizeof(*a));
    a->service = state;
    a->inquiry = inquiry;
    if (http_question_init(&a->http, a->service, acl_question_placeholder, q, q->access->home) != ST_OK) {
        http_question_fini(&a->http);
        free(a);
        return ACL_DENY; /* a client must not get past the server by its choice of name or topic */
    }
    a->http.request.letter.open = answered;
    if (http_question_send(a->service, &a->http))
        return ACL_LATER;
    log_limited(LOG_WARN, NULL, "authorization_http_failed server=%s reason=\"too many wait\"",
                http_service_origin(a->service));
    http_question_fini(&a->http);
    free(a);
    answer = acl_source_failed(inquiry);
    return http_service_by_status(state) == CONF_BY_STATUS_OFF ? answer : judge_by_status(state, false);
}

static bool watch_server(void *state)
{
    http_service_tick(state);
    return http_service_is_healthy(state);
}

const struct acl_source_ops acl_http_source = { "http", true, open_source, close_source, ask, watch_server };
