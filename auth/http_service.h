#pragma once
/*
 * http_service.h - an HTTP server that is asked about clients, as EMQX asks: method, url, headers and body with placeholders.
 * What authentication and authorization share. Private to auth/.
 *
 * Ownership  a question is the caller's; once it is sent it stays where it is until its letter is opened.
 * Threads    http_service_open: main; http_service_close: one that may wait. The rest: any.
 */
#include <jansson.h>

#include "broker/lib/client/fields.h"
#include "broker/lib/client/tls_files.h"

/* The rows of conf/schema/backend.def that are about HTTP. */
struct http_service_options {
    enum conf_by_status by_status;
    const char                   *name;         /* of the client's thread */
    const char                   *url;
    const struct conf_value      *method, *headers, *body;
    uint64_t                      request_timeout_ms, connect_timeout_ms;
    unsigned                      pool_size;
    const struct conf_tls_client *ssl;
};
/* From a section that includes it. */
#define HTTP_SERVICE_OPTIONS(s, name_)                                                                               \
    {                                                                                                        \
        .name = (name_), .url = (s)->url, .method = (s)->method, .headers = (s)->headers, .body = (s)->body, \
        .request_timeout_ms = (s)->request_timeout, .connect_timeout_ms = (s)->connect_timeout,              \
        .pool_size = (s)->pool_size, .ssl = &(s)->ssl, .by_status = (s)->by_status                             \
    }

struct http_service;

/* ST_INVALID: `error` says what is wrong. */
MUST_USE enum status http_service_open(const struct http_service_options *o, struct conf *conf,
                                       struct http_service **out, char *error, size_t error_size);
void        http_service_close(struct http_service *s);
const char *http_service_origin(const struct http_service *s);    /* "https://host:port", for the log */

enum { HTTP_HEADERS_MAX = 64 };

struct http_question {
    struct http_request request;    /* letter.open is the caller's */
    struct http_service
                 *_service; /* a reference, once it is sent: its letter may be opened after the service is closed */
    struct buffer       url, body;
    char               *headers[HTTP_HEADERS_MAX];
};

/* Fills placeholders in; one without a value is empty. ST_INVALID: a value would change the path. ST_UNSUPPORTED: a
 * value cannot stand in a header. Both are logged, and the question must not be sent. http_question_fini() follows. */
MUST_USE enum status http_question_init(struct http_question *q, const struct http_service *s, placeholder_fn *lookup,
                                        void *arg, struct mailbox *home);
void http_question_fini(struct http_question *q);    /* wipes what may have been a password */
/* False: too many wait; the letter will not be opened. */
MUST_USE bool http_question_send(struct http_service *s, struct http_question *q);

/* For each request that has ended other than with ST_CLOSED; see server_health.h. */
void http_service_note_result(struct http_service *s, const struct http_request *r);
bool http_service_is_healthy(const struct http_service *s);
/* Once a second: connects to a server to which nothing was sent lately. Does not wait. */
void http_service_tick(struct http_service *s);

/* The answer's body as an object, from JSON or a form; NULL: it is neither. */
json_t *http_answer_read(struct view content_type, struct view body);
/* Whether, and how, the status alone decides: by_status in backend.def. */
enum conf_by_status http_service_by_status(const struct http_service *s);

/* The status is no verdict: the server has failed, has timed out (408), or wants to be asked later (429). */
static inline bool http_status_is_failure(unsigned status)
{
    return status >= 500 || status == 408 || status == 429;
}
