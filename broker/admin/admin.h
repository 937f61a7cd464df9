#pragma once
/*
 * admin.h - the control surface: REST API, metrics, and the socket of `mainspring ctl`.
 *
 * Ownership  main's. Threads: main.
 */
#include <jansson.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"

struct admin;
struct broker;

/* The answer to one command of `mainspring ctl`. It begins zeroed; whoever made it finishes the buffers. */
struct ctl_reply {
    struct buffer text;
    struct buffer consequences;    /* of a destructive command that was carried out: a sentence on each line */
    int           exit_code;
};

struct admin_config {
    struct broker *broker;
    /* Listens on <data>/ctl.sock; -1: it cannot. `mainspring ping` succeeds from then on, so only admin_listen() calls it. */
    int (*open_local_socket)(const char *data_dir);
    /* Reads the files of the configuration again; on main's thread. With `checks`, a change that adds an error is refused. */
    enum status (*reload)(struct broker *b, bool checks);
    /* One command of `mainspring ctl`: words, each ended by a NUL. On a handler thread. */
    void (*command)(struct admin *a, struct view words, struct ctl_reply *reply);
};

/* `config` is copied. Nothing listens yet. */
struct admin *admin_new(const struct admin_config *config);
/* Optional, before the broker has started: probes and `ctl status` are answered from now on (probes.h). Sockets that cannot be
 * opened are logged and left out: a node without them serves its clients all the same. */
void admin_listen(struct admin *a);
/* After the broker has started: everything is served. SIGUSR1 must be blocked, and main waits for it. */
void admin_start(struct admin *a);
/* SIGUSR1 came: runs what waits for main. NULL does nothing. */
void admin_on_signal(struct admin *a);
/* While the workers still answer. NULL does nothing. */
void admin_stop(struct admin *a);

struct broker *admin_broker(struct admin *a);

/* What `ctl` knows of its node without a request. The texts live as long as the node. */
struct admin_node {
    const char *name, *data_dir;
    uint64_t    started_ms; /* monotonic */
};
struct admin_node admin_node(struct admin *a);
/* The most rows that `ctl` shows of a list. Only after the start. */
size_t admin_list_rows_max(struct admin *a);

/* A request to the REST API from within, as the owner of the node: "GET", "/users", a body or NULL. Returns the status;
 * `answer` gets the body. Thread: a handler. */
int admin_request(struct admin *a, const char *method, const char *path, const json_t *body, struct buffer *answer);

struct command_request {
    const json_t *words; /* of the command */
    const char   *method, *path;
    const json_t *body;   /* may be NULL */
    bool          here;   /* no other node is asked */
    json_t       *silent; /* an array that gets the names of the nodes that do not answer; may be NULL */
};
/* As admin_request(), for a command of `mainspring ctl`. */
int admin_command_request(struct admin *a, const struct command_request *q, struct buffer *answer);
/* Runs fn(arg) on main's thread, which owns listeners and configuration, and waits for it. False: the node stops, and
 * it was not run. Thread: a handler. */
MUST_USE bool admin_on_main(struct admin *a, void (*fn)(void *arg), void *arg);

/* Once a second: loads the HTTPS listener's certificate again if it has changed (tls_watch.h), and calls identity_poll().
 * Thread: main. */
void admin_poll(struct admin *a);

struct conf;
struct conf_addr;
/* Whether a dashboard listener with these settings is opened. */
bool admin_listener_is_on(bool enable, const struct conf_addr *bind_to);
/* Whether the secure profile limits the HTTP listener to the probes. */
bool admin_http_needs_tls(const struct conf *conf);
