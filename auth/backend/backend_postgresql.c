/* backend_postgresql.c - by libpq: one prepared statement per connection, parameters as text. */
#include <stdlib.h>

#include "auth/backend/backend_driver.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/sql_statement.h"
#include "broker/lib/db/postgresql.h"

#define STATEMENT "mainspring"

struct connection {
    PGconn *pg;
    bool    prepared;    /* the statement is known to the server */
};

static enum status prepare(struct backend *b, char *error, size_t error_size)
{
    struct buffer sql;

    (void)error;
    (void)error_size;
    buffer_init(&sql);
    sql_statement_render(b->question, true, &sql);
    b->prepared = mem_strndup(buffer_view(&sql));
    buffer_fini(&sql);
    return ST_OK;
}

static void unprepare(struct backend *b)
{
    free(b->prepared);
}

static void *connect_pg(struct backend *b, char *error, size_t error_size)
{
    struct server      server = backend_server(b);
    PGconn            *pg = pg_connect(&server, error, error_size);
    struct connection *c;

    if (!pg)
        return NULL;
    c = mem_zalloc(sizeof(*c));
    c->pg = pg;
    return c;
}

static json_t *read_rows(const PGresult *result)
{
    json_t *rows = json_array();

    for (int i = 0; i < PQntuples(result); i++) {
        json_t *row = json_object();

        for (int k = 0; k < PQnfields(result); k++) {
            struct view v = { PQgetvalue(result, i, k), (size_t)PQgetlength(result, i, k) };

            backend_set(row, PQfname(result, k), PQgetisnull(result, i, k) ? VIEW_NONE : v);
        }
        (void)json_array_append_new(rows, row);
    }
    return rows;
}

static enum status prepare_on(struct backend *b, struct connection *c, uint64_t deadline_ms, char *error,
                              size_t error_size)
{
    PGresult   *result = NULL;
    enum status st = ST_OK;

    if (c->prepared || b->o.unprepared)
        return ST_OK;
    st = pg_exchange(c->pg, PQsendPrepare(c->pg, STATEMENT, b->prepared, 0, NULL), deadline_ms, &result, error,
                     error_size);
    PQclear(result);
    c->prepared = st == ST_OK;
    return st;
}

static enum status ask(struct backend *b, void *connection, const struct backend_request *r, uint64_t deadline_ms,
                       json_t **rows, char *error, size_t error_size)
{
    struct connection *c = connection;
    const char        *values[BACKEND_PARAMS_MAX];
    PGresult          *result = NULL;
    enum status        st = prepare_on(b, c, deadline_ms, error, error_size);
    int                n = (int)r->_count, sent;

    if (st != ST_OK)
        return st;
    for (int i = 0; i < n; i++) {
        values[i] = r->_params[i].p;
        if (values[i] && strlen(values[i]) != r->_params[i].len) { /* libpq would cut it, and no text has a NUL */
            *rows = json_array();
            return ST_OK;
        }
    }
    if (b->o.unprepared)
        sent = PQsendQueryParams(c->pg, b->prepared, n, NULL, values, NULL, NULL, 0);
    else
        sent = PQsendQueryPrepared(c->pg, STATEMENT, n, values, NULL, NULL, 0);
    st = pg_exchange(c->pg, sent, deadline_ms, &result, error, error_size);
    if (st == ST_OK)
        *rows = read_rows(result);
    PQclear(result);
    return st;
}

static void disconnect(void *connection)
{
    struct connection *c = connection;

    PQfinish(c->pg);
    free(c);
}

const struct backend_driver backend_postgresql = { 5432, prepare, unprepare, connect_pg, ask, disconnect };
