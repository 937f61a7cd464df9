#pragma once
/*
 * http.h - HTTP/1.1 as the control surface needs it: requests read whole, answers written whole or streamed.
 *
 * Paths stay as they were sent: a topic "/a//b" is "%2Fa%2F%2Fb" in a path, and whoever decodes before splitting has
 * lost it. A body has a Content-Length, or is chunked (chunked.h).
 *
 * Ownership  http_head_parse() borrows its bytes. A request and its response belong to whoever answers it.
 * Threads    none of its own.
 */
#include "broker/lib/base/buffer.h"

enum http_method { HTTP_GET, HTTP_HEAD, HTTP_POST, HTTP_PUT, HTTP_DELETE, HTTP_PATCH, HTTP_OPTIONS, HTTP_METHODS };
const char *http_method_name(enum http_method m);

enum { HTTP_HEADERS_MAX = 100, HTTP_HEAD_MAX = 16 * 1024 };

struct http_header {
    struct view name;
    struct view value;
};

struct http_head {
    enum http_method   method;
    struct view        path;              /* "/api/v5/clients", still percent-encoded */
    struct view        query;             /* behind the '?', or empty */
    struct http_header headers[HTTP_HEADERS_MAX];
    unsigned           header_count;
    uint64_t           content_length;
    bool               is_chunked;
    bool               keep_alive;
    bool               expects_continue;
};

/* The head's length, its empty line included; 0: it has not ended yet. */
size_t http_head_end(struct view bytes);
/* `bytes` is a whole head. Returns 0, or the status to refuse it with. */
MUST_USE int http_head_parse(struct view bytes, struct http_head *out);
/* The value of a header, whatever its case; p NULL: none. Of those that come more than once the first, or the last. */
struct view http_header_get(const struct http_head *h, const char *name);
struct view http_header_last(const struct http_head *h, const char *name);

/* Content-Type begins with this type, in any letter case. */
bool http_has_media_type(const struct http_head *h, const char *type);

/* Appends `v` with %xx resolved (and '+' as a space, in a query); false: not well-formed, or a NUL. */
MUST_USE bool http_decode(struct view v, bool plus_is_space, struct buffer *out);

struct http_request {
    struct http_head head;
    struct view      body;
    bool             local;         /* came over <data>/ctl.sock: its owner, who may do everything */
    bool             probes_only;   /* came over a listener that serves nothing else */
    char             peer[64];      /* "10.0.0.7", "" when local; behind a proxy whom that one saw */
    bool             inner;         /* a command's own, which was noted with the command */
    const struct json_t *command;   /* the words of the `ctl` command that makes this inner request; else NULL */
    bool             relayed;       /* came from another node, which has looked whether he may (elsewhere.h) */
    char             relayed_for[128];    /* who he is */
    struct buffer    _bytes;        /* what the views point into */
};

/* A body that is too large to hold in memory. */
struct http_stream {
    uint64_t length;
    /* Appends the next bytes, on a handler thread. False: the connection is closed, so the client sees a short body. */
    bool (*read)(struct http_stream *s, struct buffer *out);
    /* Frees it. Must not wait. */
    void (*close)(struct http_stream *s);
};

struct http_response {
    int           status;           /* 200 if nobody says otherwise */
    const char   *content_type;     /* static; NULL: application/json where there is a body */
    struct buffer headers;          /* further lines, each ended by CR LF */
    struct buffer body;
    struct http_stream *stream;     /* in place of `body`; never for an inner or relayed request */
};

const char *http_status_text(int status);
/* One line of its own; neither may hold a line break. */
void http_response_header(struct http_response *r, const char *name, const char *value);
