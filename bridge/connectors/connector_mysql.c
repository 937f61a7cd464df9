/* connector_mysql.c - a prepared statement, a batch in one transaction; should a record be refused, each by itself. MariaDB gets the
 * records of a batch together, MySQL one after the other. */
#include <errmsg.h>
#include <mysqld_error.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/delivery/connector.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/db/mysql.h"
#include "broker/lib/client/sql_statement.h"
#include "broker/lib/client/tls_files.h"

#define SERVER(F)                                                                              \
    F(STRING,   server, "127.0.0.1:3306", NULL, "Server address, as HOST[:PORT].")             \
    F(STRING,   database, "",             NULL, "Name of the database.")                       \
    F(STRING,   username, "root",         NULL, "User name.")                                  \
    F(SECRET,   password, "",             NULL, "Password; file://PATH reads it from a file.") \
    F(DURATION, connect_timeout, "10s",   NULL, "Connection timeout.")                         \
    F(UINT,     pool_size, "8",           NULL, "No effect: each action has a connection and sends in batches.") \
    F(TLS,      ssl, NULL,                NULL, "TLS settings.")
CONF_SECTION(mysql_server, SERVER)

#define ACTION(F)                                                                                        \
    F(STRING, sql,                                                                                                \
      "INSERT INTO t_mqtt_msg(msgid, topic, qos, payload, arrived) VALUES (${id}, ${topic}, ${qos}, ${payload}, " \
      "FROM_UNIXTIME(${timestamp}/1000))",                                                                        \
      NULL, "The statement; placeholders become parameters.")
CONF_SECTION(mysql_action, ACTION)

struct link_mysql {
    MYSQL                *mysql;
    MYSQL_STMT           *statement;
    struct tls_files      tls;
    char                 *host;
    struct text_template *sql;
    size_t                rows_max;    /* bytes of records that go together; 0: the server or the statement is not of that kind */
};

static void close_link(void *link)
{
    struct link_mysql *l = link;

    if (l->statement)
        (void)mysql_stmt_close(l->statement);
    if (l->mysql)
        mysql_close(l->mysql);
    tls_files_fini(&l->tls);
    template_free(l->sql);
    free(l->host);
    free(l);
}

/* ---- sending ---- */

enum taken { TAKEN, NOT_TAKEN, LOST };

static bool is_lost(unsigned number)
{
    return number >= CR_MIN_ERROR && number <= CR_MAX_ERROR;
}

/* Class 22, data, and 23, constraints, will not be taken later either. */
static enum delivery_outcome outcome_of(const char *state)
{
    return strncmp(state, "22", 2) == 0 || strncmp(state, "23", 2) == 0 ? DELIVERY_REFUSED : DELIVERY_AGAIN;
}

static enum taken say_why(struct link_mysql *l, struct batch *d, enum delivery_outcome *why)
{
    (void)snprintf(d->error, sizeof(d->error), "%s", mysql_stmt_error(l->statement));
    *why = outcome_of(mysql_stmt_sqlstate(l->statement));
    return is_lost(mysql_stmt_errno(l->statement)) ? LOST : NOT_TAKEN;
}

static enum taken execute(struct link_mysql *l, struct batch *d, struct delivery_item *item, enum delivery_outcome *why)
{
    struct view values[MYSQL_PARAMETERS_MAX];

    if (!delivery_parameters(d, item, l->sql, values) ||
        mysql_execute(l->statement, values, template_name_count(l->sql)))
        return TAKEN;
    return say_why(l, d, why);
}

static enum taken execute_each(struct link_mysql *l, struct batch *d, size_t from, size_t to,
                               enum delivery_outcome *why)
{
    enum taken taken = TAKEN;

    for (size_t i = from; taken == TAKEN && i < to; i++)
        if (d->items[i].outcome == DELIVERY_AGAIN)
            taken = execute(l, d, &d->items[i], why);
    return taken;
}

static enum taken execute_together(struct link_mysql *l, struct batch *d, size_t from, size_t to,
                                   enum delivery_outcome *why)
{
    size_t       count = template_name_count(l->sql), rows = 0;
    struct view *values = mem_alloc((to - from) * count * sizeof(*values));
    bool         fit, ok;

    for (size_t i = from; i < to; i++)
        if (d->items[i].outcome == DELIVERY_AGAIN &&
            delivery_parameters(d, &d->items[i], l->sql, &values[rows * count]))
            rows++;
    fit = mysql_rows_size(values, count, rows) <= l->rows_max;
    ok = rows == 0 || (fit && mysql_execute_rows(l->statement, values, count, rows));
    free(values);
    if (ok)
        return TAKEN;
    if (fit && mysql_stmt_errno(l->statement) != ER_UNSUPPORTED_PS)
        return say_why(l, d, why);
    if (fit)
        l->rows_max = 0;
    return execute_each(l, d, from, to, why);
}

/* [from, to) in one transaction. */
static enum taken send_together(struct link_mysql *l, struct batch *d, size_t from, size_t to)
{
    enum delivery_outcome why = DELIVERY_AGAIN;
    enum taken            taken = mysql_query(l->mysql, "START TRANSACTION") == 0 ? TAKEN : LOST;

    if (taken == TAKEN)
        taken = l->rows_max > 0 && to - from > 1 ? execute_together(l, d, from, to, &why)
                                                 : execute_each(l, d, from, to, &why);
    if (taken != LOST && mysql_query(l->mysql, taken == TAKEN ? "COMMIT" : "ROLLBACK") != 0)
        taken = LOST;
    if (taken == LOST && !d->error[0])
        (void)snprintf(d->error, sizeof(d->error), "%s", mysql_error(l->mysql));
    for (size_t i = from; taken != LOST && i < to; i++) {
        if (d->items[i].outcome != DELIVERY_AGAIN)
            continue;
        if (taken == TAKEN)
            d->items[i].outcome = DELIVERY_DONE;
        else if (to - from == 1)
            delivery_judge(d, &d->items[i], why, "%s", d->error);
    }
    return taken;
}

static bool send_batch(void *link, struct batch *d)
{
    struct link_mysql *l = link;
    enum taken         taken = send_together(l, d, 0, d->count);

    for (size_t i = 0; taken == NOT_TAKEN && d->count > 1 && i < d->count; i++) {
        if (d->items[i].outcome != DELIVERY_AGAIN)
            continue;
        if (send_together(l, d, i, i + 1) == LOST)
            return false;
        if (d->items[i].outcome == DELIVERY_AGAIN)    /* those behind it wait: they are in order */
            break;
    }
    return taken != LOST;
}

/* ---- life ---- */

static bool prepare(struct link_mysql *l, char *error, size_t error_size)
{
    struct buffer sql;
    bool          ok;

    buffer_init(&sql);
    sql_statement_render(l->sql, false, &sql);
    l->statement = mysql_stmt_init(l->mysql);
    ok = l->statement && mysql_stmt_prepare(l->statement, buffer_view(&sql).p, buffer_len(&sql)) == 0;
    if (!ok)
        (void)snprintf(error, error_size, "%s", l->statement ? mysql_stmt_error(l->statement) : "no memory");
    buffer_fini(&sql);
    return ok;
}

static enum status open_link(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    const struct mysql_server *s = p->server;
    struct link_mysql         *l = mem_zalloc(sizeof(*l));
    struct server              server = { .database = s->database,
                                          .username = s->username,
                                          .password = s->password,
                                          .connect_timeout_ms = s->connect_timeout,
                                          .query_timeout_ms = p->timeout_ms };
    enum status                st = ST_INVALID;

    tls_files_init(&l->tls, &s->ssl, (struct conf *)(uintptr_t)p->conf);
    server.tls = s->ssl.enable ? &l->tls.tls : NULL;
    if (p->parameters)
        l->sql = template_new(view_of(((const struct mysql_action *)p->parameters)->sql));
    if (!server_split_address(s->server, 3306, &l->host, &server.port)) {
        (void)snprintf(error, error_size, "server should be HOST[:PORT]");
    } else if (l->sql && template_name_count(l->sql) > MYSQL_PARAMETERS_MAX) {
        (void)snprintf(error, error_size, "the statement has more than %d placeholders", MYSQL_PARAMETERS_MAX);
    } else {
        server.host = l->host;
        l->mysql = mysql_connect_to(&server, error, error_size);
        st = l->mysql && (!l->sql || prepare(l, error, error_size)) ? ST_OK : ST_IO;
        if (st == ST_OK && l->sql && template_name_count(l->sql) > 0)
            l->rows_max = mysql_rows_max(l->mysql);
    }
    if (st == ST_OK)
        *out = l;
    else
        close_link(l);
    return st;
}

static bool check(void *link, char *error, size_t error_size)
{
    struct link_mysql *l = link;

    if (mysql_ping(l->mysql) == 0)
        return true;
    (void)snprintf(error, error_size, "%s", mysql_error(l->mysql));
    return false;
}

const struct connector_type connector_mysql = {
    .name = "mysql",
    .title = "MySQL, MariaDB",
    .server = mysql_server_schema,
    .action = mysql_action_schema,
    .inflight = 1000,
    .open = open_link,
    .close = close_link,
    .check = check,
    .send = send_batch,
};
