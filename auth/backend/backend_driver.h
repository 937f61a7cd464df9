#pragma once
/*
 * backend_driver.h - what a kind of database has to do for backend.c. Private to auth/.
 *
 * connect, ask and disconnect run on a thread of the back end and may wait, within the
 * time they are given.
 */
#include "auth/backend/backend.h"
#include "auth/server_health.h"
#include "broker/lib/base/thread_pool.h"
#include "broker/lib/client/server.h"

struct backend {
    struct backend_options        o;
    const struct backend_driver  *driver;
    char                         *host;             /* from `server` */
    uint16_t                      port;
    char                         *name;
    struct tls_files              tls;
    struct text_template         *question;
    void                         *prepared;         /* the driver's form of the question */
    struct thread_pool           *threads;
    struct backend_connection    *idle;             /* under lock */
    pthread_mutex_t               lock;
    struct server_health          health;
    struct job                    probe;
    atomic_ullong                 try_again_ms;     /* monotonic; while it cannot be reached */
    atomic_ullong                 replace_ms;       /* monotonic: from then on, a refused statement may cost a reconnect */
};

struct backend_driver {
    uint16_t port;
    /* Reads the question; *count is how many placeholders it has, in the order of its template. */
    enum status (*prepare)(struct backend *b, char *error, size_t error_size);
    void (*unprepare)(struct backend *b);
    /* NULL: `error` says why. */
    void *(*connect)(struct backend *b, char *error, size_t error_size);
    /* ST_OK: *rows is written. ST_INVALID: the server does not take the statement, the connection is good. Anything
     * else, and the connection is given up: ST_CLOSED when it had ended before, so that the question may be asked again. */
    enum status (*ask)(struct backend *b, void *connection, const struct backend_request *r, uint64_t deadline_ms,
                       json_t **rows, char *error, size_t error_size);
    void (*disconnect)(void *connection);
};

extern const struct backend_driver backend_postgresql, backend_mysql, backend_redis, backend_mongodb, backend_ldap;

/* A value of a row; not NUL-terminated, any bytes. p NULL: null. */
void backend_set(json_t *row, const char *column, struct view value);
/* For drivers that render the question themselves: the values of its placeholders, one after the other. */
struct backend_values {
    const struct backend_request *request;
    size_t                        next;
};
bool backend_next_value(void *values, struct view name, struct buffer *out);
/* How to reach it; points into b. */
struct server backend_server(const struct backend *b);
