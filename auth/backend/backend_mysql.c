/* backend_mysql.c - by libmariadb: one prepared statement per connection, everything as text. */
#include <errmsg.h>
#include <stdio.h>
#include <stdlib.h>

#include "auth/backend/backend_driver.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/sql_statement.h"
#include "broker/lib/db/mysql.h"

struct connection {
    MYSQL      *mysql;
    MYSQL_STMT *statement;    /* NULL: not prepared yet */
};

static enum status prepare(struct backend *b, char *error, size_t error_size)
{
    struct buffer sql;

    (void)error;
    (void)error_size;
    buffer_init(&sql);
    sql_statement_render(b->question, false, &sql);
    b->prepared = mem_strndup(buffer_view(&sql));
    buffer_fini(&sql);
    return ST_OK;
}

static void unprepare(struct backend *b)
{
    free(b->prepared);
}

static void *connect_mysql(struct backend *b, char *error, size_t error_size)
{
    struct server      server = backend_server(b);
    MYSQL             *m = mysql_connect_to(&server, error, error_size);
    struct connection *c;

    if (!m)
        return NULL;
    c = mem_zalloc(sizeof(*c));
    c->mysql = m;
    return c;
}

static void disconnect(void *connection)
{
    struct connection *c = connection;

    if (c->statement)
        (void)mysql_stmt_close(c->statement);
    mysql_close(c->mysql);
    free(c);
}

/* What went wrong: numbers from CR_MIN_ERROR on are the client's, and its connection is no good any more. */
static enum status failed(MYSQL_STMT *s, uint64_t deadline_ms, char *error, size_t error_size)
{
    unsigned number = mysql_stmt_errno(s);

    (void)snprintf(error, error_size, "%s", mysql_stmt_error(s));
    if (number < CR_MIN_ERROR || number > CR_MAX_ERROR)
        return ST_INVALID;
    return clock_monotonic_ms() >= deadline_ms ? ST_AGAIN : ST_CLOSED;
}

static enum status prepare_on(struct backend *b, struct connection *c, uint64_t deadline_ms, char *error,
                              size_t error_size)
{
    const char *sql = b->prepared;
    my_bool     yes = 1;

    if (c->statement)
        return ST_OK;
    c->statement = mysql_stmt_init(c->mysql);
    if (!c->statement)
        return ST_CLOSED;
    (void)mysql_stmt_attr_set(c->statement, STMT_ATTR_UPDATE_MAX_LENGTH, &yes);
    if (mysql_stmt_prepare(c->statement, sql, strlen(sql)) != 0) {
        enum status st = failed(c->statement, deadline_ms, error, error_size);

        (void)mysql_stmt_close(c->statement);
        c->statement = NULL;
        return st;
    }
    if (mysql_stmt_param_count(c->statement) == template_name_count(b->question))
        return ST_OK;
    (void)snprintf(error, error_size, "the query has a ? that is no placeholder");
    return ST_INVALID;
}

struct cell {
    char         *bytes;
    unsigned long length;
    my_bool       null;
};

static json_t *read_row(const struct cell *cells, const MYSQL_FIELD *fields, unsigned count)
{
    json_t *row = json_object();

    for (unsigned i = 0; i < count; i++)
        backend_set(row, fields[i].name, cells[i].null ? VIEW_NONE : (struct view){ cells[i].bytes, cells[i].length });
    return row;
}

static json_t *read_rows(MYSQL_STMT *s, MYSQL_RES *meta)
{
    unsigned           count = mysql_num_fields(meta);
    const MYSQL_FIELD *fields = mysql_fetch_fields(meta);
    MYSQL_BIND        *out = mem_zalloc(count * sizeof(*out));
    struct cell       *cells = mem_zalloc(count * sizeof(*cells));
    json_t            *rows = json_array();

    for (unsigned i = 0; i < count; i++) {
        size_t room = fields[i].max_length + 1;

        cells[i].bytes = mem_alloc(room);
        out[i] = (MYSQL_BIND){ .buffer_type = MYSQL_TYPE_STRING, .buffer = cells[i].bytes, .buffer_length = room };
        out[i].length = &cells[i].length;
        out[i].is_null = &cells[i].null;
    }
    if (mysql_stmt_bind_result(s, out) == 0) {
        while (mysql_stmt_fetch(s) == 0)
            (void)json_array_append_new(rows, read_row(cells, fields, count));
    }
    for (unsigned i = 0; i < count; i++)
        free(cells[i].bytes);
    free(cells);
    free(out);
    return rows;
}

static enum status ask(struct backend *b, void *connection, const struct backend_request *r, uint64_t deadline_ms,
                       json_t **rows, char *error, size_t error_size)
{
    struct connection *c = connection;
    enum status        st = prepare_on(b, c, deadline_ms, error, error_size);
    MYSQL_RES         *meta;

    if (st != ST_OK)
        return st;
    if (!mysql_execute(c->statement, r->_params, r->_count) || mysql_stmt_store_result(c->statement) != 0)
        return failed(c->statement, deadline_ms, error, error_size);
    meta = mysql_stmt_result_metadata(c->statement);
    *rows = meta ? read_rows(c->statement, meta) : json_array();
    if (meta)
        mysql_free_result(meta);
    (void)mysql_stmt_free_result(c->statement);
    return ST_OK;
}

const struct backend_driver backend_mysql = { 3306, prepare, unprepare, connect_mysql, ask, disconnect };
