/*
 * pgsql.c - a whole batch in one transaction and one round trip.
 *
 *   INSERT of n rows              all arrived; or the server refuses one: nothing did,
 *   n / 2 rows | n / 2 rows ...   and each half goes by itself, until the bad one is alone
 *
 * Where the statement is no simple INSERT (insert_rows.h), it is executed n times between BEGIN and COMMIT.
 */
#include "bridge/connectors/pgsql.h"

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/insert_rows.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/db/postgresql.h"
#include "broker/lib/client/sql_statement.h"
#include "broker/lib/client/tls_files.h"

#define STATEMENT      "mainspring"
#define ROWS_STATEMENT "mainspring_rows"
enum { PARAMS_MAX = 256 };

#define SERVER(F)                                                                                         \
    F(STRING,   server, "127.0.0.1:5432", NULL, "Server address, as HOST[:PORT].")                        \
    F(STRING,   database, "",             NULL, "Name of the database.")                                  \
    F(STRING,   username, "",             NULL, "User name.")                                             \
    F(SECRET,   password, "",             NULL, "Password; file://PATH reads it from a file.")            \
    F(DURATION, connect_timeout, "10s",   NULL, "Connection timeout.")                                    \
    F(BOOL,     disable_prepared_statements, "false", NULL, "For poolers without prepared statements.")   \
    F(UINT,     pool_size, "8",           NULL, "No effect: each action has a connection and sends in batches.") \
    F(TLS,      ssl, NULL,                NULL, "TLS settings.")
CONF_SECTION(pgsql_server, SERVER)

#define ACTION(F)                                                                                         \
    F(STRING, sql,                                                                                                \
      "INSERT INTO t_mqtt_msg(msgid, topic, qos, payload, arrived) VALUES (${id}, ${topic}, ${qos}, ${payload}, " \
      "TO_TIMESTAMP((${timestamp} :: bigint) / 1000))",                                                           \
      NULL, "The statement; placeholders become parameters.")
CONF_SECTION(pgsql_action, ACTION)

struct link_pg {
    const struct connector_place *place;
    PGconn                       *pg;
    struct tls_files              tls;
    char                         *host;
    struct text_template         *sql;
    char                         *statement;    /* with $1, $2 ... */
    bool                          has_rows;     /* ROWS_STATEMENT is prepared */
    struct buffer                *arrays;       /* its parameters */
};

const struct conf_schema *pgsql_server_settings(void)
{
    return pgsql_server_schema();
}

const struct conf_schema *pgsql_action_settings(void)
{
    return pgsql_action_schema();
}

void pgsql_close(void *link)
{
    struct link_pg *l = link;

    PQfinish(l->pg);
    for (size_t i = 0; l->arrays && i < template_name_count(l->sql); i++)
        buffer_fini(&l->arrays[i]);
    free(l->arrays);
    tls_files_fini(&l->tls);
    template_free(l->sql);
    free(l->statement);
    free(l->host);
    free(l);
}

static const struct pgsql_server *server_of(const struct link_pg *l)
{
    return l->place->server;
}

static uint64_t deadline(const struct link_pg *l)
{
    return clock_monotonic_ms() + l->place->timeout_ms;
}

/* ---- one record ---- */

struct parameters {
    const char *values[PARAMS_MAX];
};

static bool fill(struct link_pg *l, struct batch *d, struct delivery_item *item, struct parameters *p)
{
    struct view texts[PARAMS_MAX];

    if (!delivery_parameters(d, item, l->sql, texts))
        return false;
    for (size_t i = 0; i < template_name_count(l->sql); i++) {
        p->values[i] = texts[i].p;
        if (!texts[i].p || !memchr(texts[i].p, '\0', texts[i].len))
            continue;
        delivery_judge(d, item, DELIVERY_REFUSED, "a value has a NUL in it, which PostgreSQL does not take as text");
        return false;
    }
    return true;
}

static bool execute(struct link_pg *l, const struct parameters *p)
{
    int n = (int)template_name_count(l->sql);

    if (server_of(l)->disable_prepared_statements)
        return PQsendQueryParams(l->pg, l->statement, n, NULL, p->values, NULL, NULL, 0) == 1;
    return PQsendQueryPrepared(l->pg, STATEMENT, n, p->values, NULL, NULL, 0) == 1;
}

/* Data that no table of that shape will ever take: class 22, and constraints, class 23. The rest may be mended there. */
static enum delivery_outcome outcome_of(const char *state)
{
    return state && (strncmp(state, "22", 2) == 0 || strncmp(state, "23", 2) == 0) ? DELIVERY_REFUSED : DELIVERY_AGAIN;
}

/* ---- a batch ---- */

/* How the transaction went; false: the link is lost. */
struct answer_pg {
    bool                  taken;
    enum delivery_outcome why;
    char                  error[200];
};

static bool read_results(struct link_pg *l, struct answer_pg *a)
{
    uint64_t until_ms = deadline(l);

    for (;;) {
        PGresult      *r;
        ExecStatusType st;

        if (!pg_wait(l->pg, until_ms)) {
            pg_take_error(PQerrorMessage(l->pg), a->error, sizeof(a->error));
            if (!a->error[0])
                (void)snprintf(a->error, sizeof(a->error), "no answer in time");
            return false;
        }
        r = PQgetResult(l->pg);
        if (!r && PQstatus(l->pg) == CONNECTION_OK)
            continue;    /* the end of one statement */
        st = PQresultStatus(r);
        if (st == PGRES_FATAL_ERROR && a->taken) {
            a->taken = false;
            a->why = outcome_of(PQresultErrorField(r, PG_DIAG_SQLSTATE));
            pg_take_error(r ? PQresultErrorMessage(r) : PQerrorMessage(l->pg), a->error, sizeof(a->error));
        }
        PQclear(r);
        if (st == PGRES_PIPELINE_SYNC || PQstatus(l->pg) != CONNECTION_OK)
            return PQstatus(l->pg) == CONNECTION_OK;
    }
}

static bool execute_each(struct link_pg *l, struct batch *d, size_t from, size_t to)
{
    struct parameters p;
    bool              alive = true;

    for (size_t i = from; alive && i < to; i++)
        if (d->items[i].outcome == DELIVERY_AGAIN && fill(l, d, &d->items[i], &p))
            alive = execute(l, &p);
    return alive;
}

static bool execute_rows(struct link_pg *l, struct batch *d, size_t from, size_t to)
{
    size_t            n = template_name_count(l->sql);
    struct parameters p;

    for (size_t k = 0; k < n; k++)
        insert_rows_begin(&l->arrays[k]);
    for (size_t i = from; i < to; i++)
        if (d->items[i].outcome == DELIVERY_AGAIN && fill(l, d, &d->items[i], &p))
            for (size_t k = 0; k < n; k++)
                insert_rows_add(&l->arrays[k], view_of(p.values[k]));
    for (size_t k = 0; k < n; k++) {
        insert_rows_end(&l->arrays[k]);
        p.values[k] = buffer_view(&l->arrays[k]).p;
    }
    return PQsendQueryPrepared(l->pg, ROWS_STATEMENT, (int)n, p.values, NULL, NULL, 0) == 1;
}

/* [from, to) in one transaction: that is what lies between two syncs. */
static bool send_together(struct link_pg *l, struct batch *d, size_t from, size_t to, bool *taken)
{
    struct answer_pg a = { .taken = true };
    bool             alive = PQenterPipelineMode(l->pg) == 1 &&
                 (l->has_rows && to - from > 1 ? execute_rows(l, d, from, to) : execute_each(l, d, from, to));

    alive = alive && PQpipelineSync(l->pg) == 1 && read_results(l, &a) && PQexitPipelineMode(l->pg) == 1;
    (void)snprintf(d->error, sizeof(d->error), "%s", a.error[0] || alive ? a.error : PQerrorMessage(l->pg));
    for (size_t i = from; alive && i < to; i++) {
        if (d->items[i].outcome != DELIVERY_AGAIN)
            continue;
        if (a.taken)
            d->items[i].outcome = DELIVERY_DONE;
        else if (to - from == 1)
            delivery_judge(d, &d->items[i], a.why, "%s", a.error);
    }
    *taken = a.taken;
    return alive;
}

/* Those before and behind a bad one arrive; *waits: one is to come again, and holds back the rest, since they are in order. */
static bool send_range(struct link_pg *l, struct batch *d, size_t from, size_t to, bool *waits)
{
    size_t middle = from + (to - from) / 2;
    bool   taken;

    if (!send_together(l, d, from, to, &taken))
        return false;
    if (taken)
        return true;
    if (to - from == 1) {
        *waits = d->items[from].outcome == DELIVERY_AGAIN;
        return true;
    }
    return send_range(l, d, from, middle, waits) && (*waits || send_range(l, d, middle, to, waits));
}

bool pgsql_send(void *link, struct batch *d)
{
    bool waits = false;

    return send_range(link, d, 0, d->count, &waits);
}

/* ---- life ---- */

/* As SQL writes the types that the server found for the parameters. False: there are arrays among them, or it does not say. */
static bool read_types(struct link_pg *l, PGresult **out)
{
    static const char question[] = "SELECT format_type(t.oid, NULL) FROM unnest($1::oid[]) WITH ORDINALITY AS p(type, "
                                   "n) JOIN pg_type t ON t.oid = p.type "
                                   "WHERE t.typcategory <> 'A' AND t.typdelim = ',' ORDER BY p.n";
    char          error[200];
    int           n = (int)template_name_count(l->sql);
    PGresult     *described = NULL;
    struct buffer types;
    const char   *text;
    enum status   st;

    if (pg_exchange(l->pg, PQsendDescribePrepared(l->pg, STATEMENT), deadline(l), &described, error, sizeof(error)) !=
        ST_OK)
        return false;
    buffer_init(&types);
    insert_rows_begin(&types);
    for (int i = 0; i < PQnparams(described); i++) {
        char oid[16];

        (void)snprintf(oid, sizeof(oid), "%u", PQparamtype(described, i));
        insert_rows_add(&types, view_of(oid));
    }
    insert_rows_end(&types);
    text = buffer_view(&types).p;
    st = pg_exchange(l->pg, PQsendQueryParams(l->pg, question, 1, NULL, &text, NULL, NULL, 0), deadline(l), out, error,
                     sizeof(error));
    PQclear(described);
    buffer_fini(&types);
    return st == ST_OK && PQntuples(*out) == n;
}

/* Where that cannot be, records go one by one; whether the connection has ended shows soon enough. */
static void prepare_rows(struct link_pg *l)
{
    size_t        n = template_name_count(l->sql);
    const char   *types[PARAMS_MAX];
    PGresult     *found = NULL, *r = NULL;
    struct buffer sql;
    char          error[200];

    buffer_init(&sql);
    if (n > 0 && read_types(l, &found)) {
        for (size_t i = 0; i < n; i++)
            types[i] = PQgetvalue(found, (int)i, 0);
        if (insert_rows_statement(view_of(l->statement), types, n, &sql)) {
            buffer_append(&sql, "", 1);
            l->has_rows = pg_exchange(l->pg, PQsendPrepare(l->pg, ROWS_STATEMENT, buffer_view(&sql).p, 0, NULL),
                                      deadline(l), &r, error, sizeof(error)) == ST_OK;
        }
    }
    if (l->has_rows)
        l->arrays = mem_zalloc(n * sizeof(*l->arrays));
    PQclear(r);
    PQclear(found);
    buffer_fini(&sql);
}

static bool prepare(struct link_pg *l, char *error, size_t error_size)
{
    PGresult   *r = NULL;
    enum status st;

    if (server_of(l)->disable_prepared_statements || !l->statement)
        return true;
    st = pg_exchange(l->pg, PQsendPrepare(l->pg, STATEMENT, l->statement, 0, NULL), deadline(l), &r, error, error_size);
    PQclear(r);
    if (st == ST_OK)
        prepare_rows(l);
    return st == ST_OK;
}

static void read_statement(struct link_pg *l)
{
    const struct pgsql_action *a = l->place->parameters;
    struct buffer              sql;

    buffer_init(&sql);
    l->sql = template_new(view_of(a->sql));
    sql_statement_render(l->sql, true, &sql);
    l->statement = mem_strndup(buffer_view(&sql));
    buffer_fini(&sql);
}

enum status pgsql_open(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    const struct pgsql_server *s = p->server;
    struct link_pg            *l = mem_zalloc(sizeof(*l));
    struct server              server = { .database = s->database,
                                          .username = s->username,
                                          .password = s->password,
                                          .application_name = "mainspring",
                                          .connect_timeout_ms = s->connect_timeout };
    enum status                st = ST_INVALID;

    l->place = p;
    tls_files_init(&l->tls, &s->ssl, (struct conf *)(uintptr_t)p->conf);
    server.tls = s->ssl.enable ? &l->tls.tls : NULL;
    if (p->parameters)
        read_statement(l);
    if (!server_split_address(s->server, 5432, &l->host, &server.port)) {
        (void)snprintf(error, error_size, "server should be HOST[:PORT]");
    } else if (l->sql && template_name_count(l->sql) > PARAMS_MAX) {
        (void)snprintf(error, error_size, "the statement has more than %d placeholders", PARAMS_MAX);
    } else {
        server.host = l->host;
        l->pg = pg_connect(&server, error, error_size);
        st = l->pg && prepare(l, error, error_size) ? ST_OK : ST_IO;
    }
    if (st == ST_OK)
        *out = l;
    else
        pgsql_close(l);
    return st;
}

bool pgsql_check(void *link, char *error, size_t error_size)
{
    struct link_pg *l = link;
    PGresult       *r = NULL;
    enum status     st = pg_exchange(l->pg, PQsendQuery(l->pg, "SELECT 1"), deadline(l), &r, error, error_size);

    PQclear(r);
    return st == ST_OK;
}
