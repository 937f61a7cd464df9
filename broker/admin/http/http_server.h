#pragma once
/*
 * http_server.h - one thread for the sockets, a few that answer.
 *
 *   client ──► admin thread: head, body, limits, deadlines ──► handler threads: may wait for workers, disk, main
 *          ◄── written whole, slow readers closed ◄── letter ─────┘
 *
 * What strangers may ask for and takes long has a lane: handlers of its own, so that the others stay free for the rest.
 * Changes have one too, because they wait for the disk and for a quorum. A change that has waited 10 s for a handler is
 * refused with 503 and not carried out.
 *
 * libevent's sockets and a parser of our own, not libwebsockets: that one decodes a path and merges its slashes before
 * anybody sees it, and then the retained message of "/plant//oven" cannot be named (http.h).
 *
 * Ownership  http_server_new() returns it, http_server_stop() frees it and closes the sockets.
 * Threads    new, listen, start, stop: main.
 */
#include "broker/admin/http/http.h"

struct job;
struct thread_pool;
struct http_server;
struct tls_context;

/* On a handler thread. Fills the response; the request is freed afterwards. */
typedef void http_handle_fn(void *arg, struct http_request *q, struct http_response *r);

/* The answer of a port with probes_only to every other request. It needs no escapes in JSON. */
#define HTTP_PROBES_ONLY_TEXT \
    "This port serves only /livez, /readyz and /status. For the dashboard and the API, use the HTTPS port " \
    "(dashboard.listeners.https), or bind dashboard.listeners.http to 127.0.0.1. Behind a proxy that terminates TLS, " \
    "set dashboard.listeners.http.behind_tls = true."

struct http_listen {
    const char         *name;               /* for log lines; static */
    int                 fd;                 /* listening; closed by the server from now on, also after a failure */
    bool                local;              /* the Unix socket */
    bool                probes_only;        /* http_request.probes_only */
    bool                behind_proxy;       /* which says in X-Forwarded-For who asks; nobody else can come */
    struct tls_context *tls;                /* NULL: none; the server takes a reference */
    unsigned            max_connections;    /* more wait in the kernel's queue */
    size_t              max_body;           /* bytes; more is refused with 413 before it is read */
    /* In its place, by the request; NULL: none. `arg` is that of the handler. Called on the server's thread. */
    size_t (*max_body_of)(void *arg, const struct http_head *h);
    size_t (*max_bodies)(void);    /* bytes of all requests that are being read; NULL: 128 MiB, which is the most */
};

MUST_USE struct http_server *http_server_new(http_handle_fn *handle, void *arg);
MUST_USE bool http_server_listen(struct http_server *s, const struct http_listen *l);
enum http_lane { LANE_ORDINARY, LANE_CHANGES, LANE_LOGIN, LANE_PROVIDER, LANE_FIGURES, LANE_PROBES, LANES };
/* Before the start: asked for each request that does not come over the Unix socket, on the server's thread. */
void http_server_lanes(struct http_server *s, enum http_lane (*lane_of)(const struct http_head *h));
/* Before the start: asked once a second, on the server's thread; what it gives is done by a handler. */
void http_server_every_second(struct http_server *s, struct job *(*due)(void *arg));
MUST_USE bool http_server_start(struct http_server *s);
/* Answers what is being handled, as far as clients take it at once. NULL does nothing. */
void http_server_stop(struct http_server *s);

/* New connections of the listener with TLS use this context. Takes the reference over. Thread: any. */
void http_server_replace_tls(struct http_server *s, struct tls_context *tls);

/* Threads for handlers. They are started when first needed, and yield to the workers when cores are short. */
struct thread_pool *http_handler_pool_new(const char *name, unsigned threads);
