#pragma once
/*
 * backend.h - a database that is asked about clients: PostgreSQL, MySQL, Redis, MongoDB, LDAP.
 *
 *      struct backend_request  r = { .home = mailbox, .letter.open = answered };
 *      backend_ask(b, &r, placeholder, login)       renders the placeholders, returns at once
 *      answered():  r.st, r.rows                    [{"password_hash": "5f...", "salt": null}, ...]
 *
 * The question is a template of the configuration. Values of placeholders go to the
 * server as parameters, never as part of the statement.
 *
 * Each back end has `pool_size` threads with a connection each. A connection that broke is made
 * again; while the server cannot be reached, questions fail at once and it is tried once a second.
 *
 * Ownership  a request is the caller's; from backend_ask() to the opening of its letter it stays where it is.
 *            backend_request_fini() frees the answer.
 * Threads    backend_open: main. backend_close: one that may wait. backend_ask: any.
 */
#include <jansson.h>

#include "auth/reply_cache.h"
#include "broker/lib/base/thread_pool.h"
#include "broker/lib/client/tls_files.h"
#include "broker/lib/expr/template.h"
#include "conf/settings/conf.h"

/* What a section that includes conf/schema/backend.def says. Strings live as long as the back end. */
struct backend_options {
    enum conf_authn_backend kind;
    const char             *server;            /* HOST[:PORT] */
    struct conf_strings     servers;
    const char             *database, *username, *password;
    const char             *question;          /* query, cmd, or the filter of ldap */
    const char             *base_dn;           /* ldap */
    const char             *bind_password;     /* ldap: a template; "": entries are read, not bound as */
    bool                    wants_groups;      /* ldap: memberOf of a single entry includes nested groups */
    const char             *application_name;
    const char             *sentinel, *sentinel_username, *sentinel_password;
    enum conf_redis_type    redis_type;
    unsigned                pool_size;
    uint64_t                query_timeout_ms, connect_timeout_ms;
    bool                    unprepared;
    const struct conf_tls_client *ssl;
    /* mongodb */
    const char              *mongo_type, *replica_set_name, *auth_source, *r_mode, *collection;
    const struct conf_value *filter, *topology;    /* may be NULL */
    bool                     srv_record;
    uint32_t                 skip, limit;
};
/* From a typed section, such as an authenticator. */
#define BACKEND_OPTIONS(s, kind_)                                                                                      \
    {                                                                                                                  \
        .kind = (kind_), .server = (s)->server, .servers = (s)->servers, .database = (s)->database,                    \
        .username = (s)->username, .password = (s)->password,                                                          \
        .question = (kind_) == CONF_BACKEND_REDIS  ? (s)->cmd                                                          \
                    : (kind_) == CONF_BACKEND_LDAP ? (conf_value_is_scalar((s)->filter) ? (s)->filter->text : "")      \
                                                   : (s)->query,                                                       \
        .base_dn = (s)->base_dn, .bind_password = "", .application_name = (s)->application_name,                       \
        .sentinel = (s)->sentinel, .redis_type = (s)->redis_type, .pool_size = (s)->pool_size,                         \
        .sentinel_username = (s)->sentinel_username, .sentinel_password = (s)->sentinel_password,                      \
        .query_timeout_ms = (s)->query_timeout, .connect_timeout_ms = (s)->connect_timeout,                            \
        .unprepared = (s)->disable_prepared_statements, .ssl = &(s)->ssl, .mongo_type = (s)->mongo_type,               \
        .replica_set_name = (s)->replica_set_name, .auth_source = (s)->auth_source, .r_mode = (s)->r_mode,             \
        .collection = (s)->collection, .filter = (s)->filter, .topology = (s)->topology,                               \
        .srv_record = (s)->srv_record, .limit = 1                                                                      \
    }

enum { BACKEND_PARAMS_MAX = 32 };

struct backend;

struct backend_request {
    struct letter   letter;     /* open() is the caller's */
    struct mailbox *home;
    bool            remember;   /* an answer of the last while will do (authentication_settings.node_cache) */
    /* the answer */
    enum status     st;         /* ST_OK; ST_AGAIN: not in time; ST_INVALID: the statement; ST_IO: no server */
    char            error[200];
    json_t         *rows;       /* an array of objects; values are texts, lists of texts, or null */
    /* the back end's */
    struct job      _job;
    struct backend *_backend;
    struct buffer   _text;
    struct reply_key _key;
    size_t          _count;
    struct view     _params[BACKEND_PARAMS_MAX];
};

/* ST_INVALID: `error` says what is wrong with the settings; ST_UNSUPPORTED: no such back end. A server that cannot be
 * reached is no error: it may come. */
MUST_USE enum status backend_open(const struct backend_options *o, struct conf *conf, struct backend **out, char *error,
                                  size_t error_size);
void backend_close(struct backend *b);    /* NULL does nothing */

enum backend_step {
    BACKEND_ASKED,       /* the letter will be opened */
    BACKEND_ANSWERED,    /* from memory: r->rows is there, and the letter stays closed */
    BACKEND_BUSY,        /* too many wait; there is nothing to free */
};
/* A placeholder without a value is null. */
MUST_USE enum backend_step backend_ask(struct backend *b, struct backend_request *r, placeholder_fn *lookup, void *arg);
void backend_request_fini(struct backend_request *r);

/* The value of an attribute in a row from LDAP, whose names ignore case (RFC 4512 2.5). Borrowed; NULL: none. */
json_t *backend_attribute(const json_t *row, const char *name);

/* Whether the last attempt to reach the server succeeded. */
bool backend_is_healthy(const struct backend *b);
/* Once a second: checks a server to which nothing was sent lately. Does not wait. */
void backend_tick(struct backend *b);
const char *backend_name(const struct backend *b);    /* "postgresql 10.0.0.7:5432", for the log */
