#pragma once
/*
 * eval_http.h - servers that evaluations ask, and wait for: of functions in sql_fn_slow.c, which run on threads of their own.
 *
 * Threads    eval_servers_load, eval_servers_end, eval_servers_close: main. The rest: any that may wait, and is known to qsbr.h.
 */
#include <jansson.h>
#include <pthread.h>

#include "bridge/sql/sql.h"
#include "broker/lib/client/http_client.h"

struct conf;

/* All servers of a kind: what the configuration says of them, and the connections to them. */
struct eval_servers {
    const char         *name;    /* of their thread */
    unsigned            connections, waiting;
    pthread_mutex_t     lock;
    struct conf        *conf;    /* GUARDED_BY(lock), and the client; one reference */
    struct http_client *client;
};

/* These settings hold from now on. `any`: there are such servers in them. */
void eval_servers_load(struct eval_servers *s, const struct conf *conf, bool any);
/* Who asks from now on, or waits, gets no answer. */
void eval_servers_end(struct eval_servers *s);
/* When nobody asks any more. */
void eval_servers_close(struct eval_servers *s);

/* The settings, one reference; NULL: there are none. */
struct conf *eval_servers_conf(struct eval_servers *s);
/* The answer as JSON, the caller's; NULL: the evaluation says why, and that it was `who`. */
MUST_USE json_t *eval_http(struct eval *e, struct eval_servers *s, const char *who,
                           const struct http_request *question);
