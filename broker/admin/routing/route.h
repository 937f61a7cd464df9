#pragma once
/*
 * route.h - one row per endpoint, and what its function is given.
 *
 *   request ──► row by method and path ──► who asks, may he? ──► query and body against the row ──► function
 *               (404, 405)                 (401, 403)            (400, 415)
 *
 * A row without a function answers 501 with its text: never a false success.
 *
 * Threads    a handler thread of http_server.h: a function may wait for workers, disk and main.
 */
#include <jansson.h>

#include "broker/admin/access/identity.h"
#include "broker/admin/http/http_server.h"
#include "broker/lib/expr/json_text.h"

struct admin;
struct broker;
struct conf;

enum access {
    ANYONE,      /* without a login */
    ROLE,        /* GET: every role but publisher; else administrators */
    OWNER,       /* administrators, also to read: it has passwords and hashes */
    PUBLISH,     /* publishers, too */
    PERSON,      /* as ROLE, and not with an API key */
    LOCAL,       /* over <data>/ctl.sock */
    SCRAPE,      /* as prometheus.enable_basic_auth says */
};

enum { PATH_PARAMS_MAX = 3, QUERY_MAX = 64 };

struct call {
    struct admin              *admin;
    struct broker             *broker;
    struct conf               *conf;                     /* the snapshot in force; a reference of the call's */
    const struct route        *route;
    const struct http_request *request;
    struct http_response      *response;
    struct identity            who;
    struct view                path[PATH_PARAMS_MAX];    /* {clientid} and the like, decoded; each ends with a NUL */
    struct {
        struct view name;
        struct view value;                               /* as path */
    } query[QUERY_MAX];
    unsigned                   query_count;
    json_t                    *body;                     /* NULL where the row has none */
    json_t                    *missing_nodes;            /* names of those that did not answer; NULL: none (elsewhere.h) */
    struct buffer              _text;
    uint64_t                   _reserved_bytes;          /* request_memory.h */
};

typedef void route_fn(struct call *c);

struct route {
    enum http_method method;
    const char      *path;        /* below /api/v5: "/clients/{clientid}" */
    enum access      access;
    const char
        *query; /* names of params.def, by spaces; "name*" may come more than once, "name:type" has another type */
    const char      *body;        /* schema.h; "": none, "text": not JSON */
    const char      *result;      /* of the ordinary answer; "": none, "text" */
    int              status;      /* of the ordinary answer */
    route_fn        *answer;      /* NULL: not built */
    const char      *tag;
    const char      *text;
};

extern const struct route routes[];
extern const size_t       route_count;

/* Where a request is answered: by its row, whoever sent it. Thread: any. */
enum http_lane route_lane(const struct http_head *h);
/* Answers any request. `arg` is the admin. */
void route_answer(void *admin, struct http_request *q, struct http_response *r);

/* ---- reading the request ---- */

/* The first of that name; p NULL: not given. */
struct view call_query(const struct call *c, const char *name);
/* Whether one of the parameters with this name has this value. */
bool call_query_has(const struct call *c, const char *name, struct view value);
/* Numbers were checked already; `otherwise` where it is not given. */
uint64_t call_query_number(const struct call *c, const char *name, uint64_t otherwise);
const char *call_string(const struct call *c, const char *field, const char *otherwise);    /* of the body */

/* ---- answering ---- */

/* Takes the document over. */
void reply_json(struct call *c, int status, json_t *document);
void reply_text(struct call *c, int status, const char *fmt, ...) PRINTF_LIKE(3, 4);
void reply_nothing(struct call *c);    /* 204 */
void reply_error(struct call *c, int status, const char *code, const char *fmt, ...) PRINTF_LIKE(4, 5);
/* What a call of ours answered: its HTTP status and text. */
void reply_status(struct call *c, enum status st, const char *what);
/* The HTTP status and code of `st`, with a message of any length. */
void reply_cause(struct call *c, enum status st, struct view message);

/* ---- lists in pages ---- */

/* The most bytes that the body of this request may have. An upload has room for the largest lookup table in UTF-16. */
enum { ROUTE_BODY_MAX = 8 * MIB, ROUTE_UPLOAD_MAX = 64 * MIB };
size_t route_max_body(void *admin, const struct http_head *h);

struct page {
    uint64_t number;    /* from 1 */
    uint64_t limit;
    uint64_t skip;
};
struct page call_page(const struct call *c);
/* { data, meta { page, limit, count, hasnext } }; takes over the rows, which are those of the page. */
void reply_page(struct call *c, const struct page *p, json_t *rows, uint64_t count);
/* The same of all rows there are. */
void reply_page_of(struct call *c, json_t *all);

/* RFC 3339 with milliseconds. */
json_t *json_time(uint64_t unix_ms);
