/* http_login.c - password_based:http: a server is asked, in EMQX's words, and answers allow, deny or ignore. */
#include <stdlib.h>

#include "auth/authn/grants.h"
#include "auth/http_service.h"
#include "auth/services.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/expr/json_text.h"

/* One login on its way to the server. */
struct question {
    struct http_question http;
    struct auth_login   *login;
    struct http_service  *server;
    struct reply_key     key;
    bool                 remember;
};

/* An unknown placeholder stays as text, as in EMQX. In the URL it has closed the authenticator. */
static bool request_placeholder(void *login, struct view name, struct buffer *out)
{
    if (template_has_name(CONF_LOGIN_PLACEHOLDERS, name))
        return login_placeholder(login, name, out);
    buffer_printf(out, "${%.*s}", VIEW_ARG(name));
    return true;
}

static enum status http_open(const struct authn_place *place, void **state, char *error, size_t error_size)
{
    const struct http_service_options o = HTTP_SERVICE_OPTIONS(place->self, "auth-http");
    struct http_service              *server;
    enum status                      st = http_service_open(&o, place->conf, &server, error, error_size);

    if (st == ST_OK)
        *state = server;
    return st;
}

static void http_close(void *state)
{
    http_service_close(state);
}

static void question_free(struct question *q)
{
    http_question_fini(&q->http);
    free(q);
}

/* ---- the answer ---- */

static struct view text_of(const json_t *answer, const char *key)
{
    return json_string_view(json_object_get(answer, key));
}

static enum verdict judge_body(struct auth_login *l, const json_t *answer)
{
    struct view   result = text_of(answer, "result");
    const json_t *expire_at = json_object_get(answer, "expire_at");
    uint64_t      expires_unix_ms = 0;

    if (view_eq_str(result, "deny"))
        return login_refuse(l, REFUSED_SERVER_DENIED);
    if (!view_eq_str(result, "allow"))
        return login_ignore(l, REFUSED_UNKNOWN_USER);
    if (expire_at && !json_is_null(expire_at) && !grants_time(expire_at, &expires_unix_ms))
        return login_ignore(l, REFUSED_BACKEND_FAILED);
    if (expires_unix_ms && expires_unix_ms <= clock_unix_ms())
        return login_refuse(l, REFUSED_SERVER_DENIED);
    grants_take_override(l->client, text_of(answer, "clientid_override"), text_of(answer, "zone_override"));
    return grants_take(l, answer, json_object_get(answer, "acl"), expires_unix_ms);
}

/* 204 lets in, 200 says more in its body; EMQX passes over everything else. */
static enum verdict judge(const struct question *q, unsigned status, struct view type, struct view body)
{
    struct auth_login *l = q->login;
    json_t            *answer;
    enum verdict       v;

    if (http_service_by_status(q->server) != CONF_BY_STATUS_OFF)
        return status == 200 ? VERDICT_ACCEPT : login_refuse(l, REFUSED_SERVER_DENIED);
    if (status == 204)
        return VERDICT_ACCEPT;
    if (http_status_is_failure(status))
        return login_backend_failed(l, REFUSED_BACKEND_FAILED);
    if (status != 200)
        return login_ignore(l, REFUSED_UNKNOWN_USER);
    answer = http_answer_read(type, body);
    if (!answer)
        log_limited(LOG_WARN, NULL, "auth_http_answer_unreadable content_type=\"%.*s\" bytes=%zu", VIEW_ARG(type),
                    body.len);
    v = answer ? judge_body(l, answer) : login_backend_failed(l, REFUSED_BACKEND_FAILED);
    json_decref(answer);
    return v;
}

/* ---- remembered answers: status, type, NUL, body ---- */

static void remember(const struct question *q)
{
    const struct http_request *r = &q->http.request;
    struct reply_cache        *cache = services_cache();
    struct buffer              all;

    if (!cache || !q->remember || (r->code != 200 && r->code != 204))
        return;
    buffer_init(&all);
    buffer_append(&all, &r->code, sizeof(r->code));
    buffer_append(&all, r->content_type, strlen(r->content_type) + 1);
    buffer_append_view(&all, buffer_view(&r->answer));
    reply_cache_put(cache, &q->key, clock_monotonic_ms(), buffer_view(&all));
    buffer_fini(&all);
}

/* False: there is none. */
static bool recall(struct question *q, enum verdict *v)
{
    struct reply_cache *cache = services_cache();
    struct buffer       all, headers;
    bool                found;

    if (!cache)
        return false;
    buffer_init(&all);
    buffer_init(&headers);
    for (size_t i = 0; i < q->http.request.header_count; i++)
        buffer_append(&headers, q->http.headers[i], strlen(q->http.headers[i]) + 1);
    q->remember = true;
    q->key = reply_key_of(cache,
                          (struct view[]){ VIEW("http"), view_of(q->http.request.method), buffer_view(&q->http.url),
                                           buffer_view(&headers), q->http.request.body },
                          5);
    found = reply_cache_get(cache, &q->key, clock_monotonic_ms(), &all);
    if (found) {
        struct view rest = buffer_view(&all);
        unsigned    status;
        size_t      type_len;

        memcpy(&status, rest.p, sizeof(status));
        rest = view_skip(rest, sizeof(status));
        type_len = view_find(rest, '\0');
        *v = judge(q, status, (struct view){ rest.p, type_len }, view_skip(rest, type_len + 1));
    }
    buffer_fini(&headers);
    buffer_fini(&all);
    return found;
}

/* ---- one login ---- */

static void answered(struct letter *letter, void *worker)
{
    struct question           *q = CONTAINER_OF(letter, struct question, http.request.letter);
    const struct http_request *r = &q->http.request;
    struct auth_login         *l = q->login;
    enum verdict               v = VERDICT_IGNORE;

    (void)worker;
    if (r->st != ST_CLOSED)
        http_service_note_result(q->server, r);
    if (login_is_cancelled(l)) {
        /* nobody wants to know */
    } else if (r->st != ST_OK) {
        log_limited(LOG_WARN, NULL, "auth_http_failed server=%s reason=\"%s\"", http_service_origin(q->server),
                    r->error);
        v = login_backend_failed(l, r->st == ST_AGAIN ? REFUSED_BACKEND_TIMEOUT : REFUSED_BACKEND_FAILED);
    } else {
        remember(q);
        v = judge(q, r->code, view_of(r->content_type), buffer_view(&r->answer));
    }
    question_free(q);
    login_resume(l, v);
}

static enum verdict http_check(void *state, struct auth_login *l)
{
    struct question *q = mem_zalloc(sizeof(*q));
    enum verdict     v;
    enum status      st;

    q->server = state;
    q->login = l;
    st = http_question_init(&q->http, q->server, request_placeholder, l, l->home);
    if (st != ST_OK) {
        question_free(q);
        return login_refuse(l, st == ST_INVALID ? REFUSED_CHECK_DENIED : REFUSED_BACKEND_FAILED);
    }
    q->http.request.letter.open = answered;
    if (recall(q, &v)) {
        question_free(q);
        return v;
    }
    if (http_question_send(q->server, &q->http))
        return VERDICT_WAIT;
    question_free(q);
    return login_refuse(l, REFUSED_TOO_MANY_WAITING);
}

static bool http_is_healthy(void *state)
{
    return http_service_is_healthy(state);
}

static void http_tick(void *state)
{
    http_service_tick(state);
}

const struct authn_ops authn_http = {
    .open = http_open, .check = http_check, .close = http_close, .is_healthy = http_is_healthy, .tick = http_tick
};
