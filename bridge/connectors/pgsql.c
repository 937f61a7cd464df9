/*
 * pgsql.c - a batch in one transaction.
 *
 * A simple INSERT becomes one statement for all rows (insert_rows.h); any other statement is executed once for each record.
 * The server is asked for the types of the parameters before each batch: a prepared statement keeps its types through
 * ALTER TABLE, and would round or refuse values that the new column takes.
 */
#include "bridge/connectors/pgsql.h"

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/insert_rows.h"
#include "bridge/connectors/pgsql_values.h"
#include "bridge/connectors/sql_action.h"
#include "bridge/delivery/bisect.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/server_watch.h"
#include "broker/lib/client/sql_statement.h"
#include "broker/lib/client/tcp.h"
#include "broker/lib/client/tls_files.h"
#include "broker/lib/db/postgresql.h"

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
    F(STRING, application_name, "mainspring", NULL, "Name of the client in pg_stat_activity.") \
    F(BOOL, auto_reconnect, "true", NULL, "No effect: a lost connection is always made again.") \
    F(RAW, prepare_statement, NULL, NULL, "No effect: the statement is the sql of each action.") \
    F(TLS, ssl, NULL, NULL,                                                                         \
      "TLS settings. Unless it is enabled, TLS is used if the server offers it, without verification.")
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
    size_t                        count;        /* of its parameters */
    struct buffer                 oids;         /* their types as an array; empty: not known yet */
    struct pgsql_type             types[PARAMS_MAX];
    bool                          has_rows;     /* ROWS_STATEMENT is prepared */
    struct buffer                 arrays[PARAMS_MAX];    /* its parameters */
    bool                          limits_lock_wait;      /* each transaction begins with send_lock_timeout() */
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
    for (size_t i = 0; i < l->count; i++)
        buffer_fini(&l->arrays[i]);
    buffer_fini(&l->oids);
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
    return server_answer_deadline(l->place->timeout_ms);
}

/* ---- errors ---- */

static bool field_starts_with(const PGresult *r, int field, const char *prefix)
{
    return view_starts_with(view_of(PQresultErrorField(r, field)), view_of(prefix));
}

/* By SQLSTATE: the manual's appendix "PostgreSQL Error Codes". The first row that fits counts. */
static enum request_result classify(const PGresult *r)
{
    static const struct {
        const char         *state, *function;    /* prefixes; the function is the server's that reports the error */
        enum request_result result;
    } known[] = {
        { "23514", "ExecFindPartition", REQUEST_DOUBTED },    /* a partition is missing, or the record's key is absurd */
        { "54000", "GetNew", REQUEST_UNAVAILABLE },           /* transaction ID wraparound */
        { "22", "", REQUEST_REFUSED },                        /* data exception */
        { "23", "", REQUEST_REFUSED },                        /* constraint */
        { "44", "", REQUEST_REFUSED },                        /* WITH CHECK OPTION */
        { "54", "", REQUEST_REFUSED },                        /* a value above a limit */
        { "P0001", "", REQUEST_REFUSED },                     /* RAISE in a trigger or function */
        { "25006", "", REQUEST_RECONNECT },                   /* read-only: no longer the primary */
        { "08", "", REQUEST_RECONNECT },
        { "26000", "", REQUEST_RECONNECT },                   /* a pooler has lost the prepared statement */
        { "57P", "", REQUEST_RECONNECT },                     /* shutdown */
        { "42501", "ExecWithCheckOptions", REQUEST_DOUBTED }, /* row-level security */
        { "28", "", REQUEST_UNAVAILABLE },
        { "3D", "", REQUEST_UNAVAILABLE },
        { "3F", "", REQUEST_UNAVAILABLE },
        { "40", "", REQUEST_UNAVAILABLE },                    /* deadlock, serialization */
        { "42501", "", REQUEST_UNAVAILABLE },                 /* privileges */
        { "53", "", REQUEST_UNAVAILABLE },                    /* disk full, out of memory */
        { "55P03", "", REQUEST_POSTPONED },                   /* lock not available */
        { "57014", "", REQUEST_SUSPECTED },                   /* statement_timeout, or cancelled by an operator */
        { "58", "", REQUEST_UNAVAILABLE },                    /* I/O */
    };

    for (size_t i = 0; i < ARRAY_LEN(known); i++)
        if (field_starts_with(r, PG_DIAG_SQLSTATE, known[i].state) &&
            field_starts_with(r, PG_DIAG_SOURCE_FUNCTION, known[i].function))
            return known[i].result;
    return REQUEST_DOUBTED;
}

/* ---- a transaction ---- */

struct answer_pg {
    enum request_result result;
    PGresult           *last;    /* of the statements that succeeded; the caller clears it */
    char                error[200];
};

static void note_lost(struct link_pg *l, struct answer_pg *a)
{
    if (a->result == REQUEST_ACCEPTED)
        pg_take_error(PQerrorMessage(l->pg), a->error, sizeof(a->error));
    if (!a->error[0])
        (void)snprintf(a->error, sizeof(a->error), "no answer in time");
    if (a->result != REQUEST_RECONNECT)
        a->result = REQUEST_LOST;
}

static bool read_results(struct link_pg *l, struct answer_pg *a)
{
    uint64_t until_ms = deadline(l);

    while (pg_wait(l->pg, until_ms) && PQstatus(l->pg) == CONNECTION_OK) {
        PGresult      *r = PQgetResult(l->pg);
        ExecStatusType st = PQresultStatus(r);

        if (!r)
            continue;    /* the end of one statement */
        if (st == PGRES_COMMAND_OK || st == PGRES_TUPLES_OK) {
            PQclear(a->last);
            a->last = r;
            continue;
        }
        if (st == PGRES_FATAL_ERROR && a->result == REQUEST_ACCEPTED) {
            a->result = classify(r);
            if (field_starts_with(r, PG_DIAG_SQLSTATE, "2D000"))    /* a procedure with COMMIT may have to come first */
                l->limits_lock_wait = false;
            pg_take_error(PQresultErrorMessage(r), a->error, sizeof(a->error));
        }
        PQclear(r);
        if (st == PGRES_PIPELINE_SYNC)
            return true;
    }
    return false;
}

/* Ends the transaction that PQenterPipelineMode() began. `sent`: libpq took all statements. */
static struct answer_pg end_pipeline(struct link_pg *l, bool sent)
{
    struct answer_pg a = { .result = REQUEST_ACCEPTED };

    if (!sent || PQpipelineSync(l->pg) != 1 || !read_results(l, &a) || PQexitPipelineMode(l->pg) != 1)
        note_lost(l, &a);
    return a;
}

/* All keys wait while a statement waits for a row. The limit ends with the transaction, because a pooler shares the session.
 * The query returns no row if the operator has set a limit. */
static bool send_lock_timeout(struct link_pg *l)
{
    static const char query[] =
        "SELECT set_config('lock_timeout', '200ms', true) WHERE current_setting('lock_timeout') = '0'";

    return PQsendQueryParams(l->pg, query, 0, NULL, NULL, NULL, NULL, 0) == 1;
}

/* ---- preparing ---- */

static bool needs_lock_timeout(struct link_pg *l)
{
    struct answer_pg a = end_pipeline(l, PQenterPipelineMode(l->pg) == 1 && send_lock_timeout(l));
    bool             is_needed = a.result == REQUEST_ACCEPTED && PQntuples(a.last) == 1;

    PQclear(a.last);
    return is_needed;
}

static struct answer_pg prepare_as(struct link_pg *l, const char *name, const char *sql)
{
    return end_pipeline(l, PQenterPipelineMode(l->pg) == 1 && PQsendPrepare(l->pg, name, sql, 0, NULL) == 1 &&
                               PQsendDescribePrepared(l->pg, name) == 1);
}

/* A row for each parameter: its type as SQL writes it, whether it is an array, the output function of the type or of its
 * elements (a domain has that of its base type), and whether an array of it can be written with commas.
 * The modifier -1 gives bpchar and "bit"; `character` and `bit` would mean a length of 1. */
static struct answer_pg read_types(struct link_pg *l, const char *oids)
{
    static const char query[] = "SELECT format_type(t.oid, -1), t.typcategory = 'A', coalesce(e.typoutput, "
                                "t.typoutput)::text, t.typdelim = ',' "
                                "FROM unnest($1::oid[]) WITH ORDINALITY AS p(type, n) JOIN pg_type t ON t.oid = p.type "
                                "LEFT JOIN pg_type e ON t.typcategory = 'A' AND e.oid = t.typelem ORDER BY p.n";

    return end_pipeline(l, PQenterPipelineMode(l->pg) == 1 &&
                               PQsendQueryParams(l->pg, query, 1, NULL, &oids, NULL, NULL, 0) == 1);
}

/* Where there is no statement for many rows, records go one by one. */
static void prepare_rows(struct link_pg *l, const PGresult *types)
{
    const char   *names[PARAMS_MAX];
    struct buffer sql;

    for (size_t i = 0; i < l->count; i++) {
        if (l->types[i].is_array || *PQgetvalue(types, (int)i, 3) != 't')
            return;
        names[i] = PQgetvalue(types, (int)i, 0);
    }
    buffer_init(&sql);
    if (insert_rows_statement(view_of(l->statement), names, l->count, &sql)) {
        struct answer_pg a;

        buffer_append(&sql, "", 1);
        a = prepare_as(l, ROWS_STATEMENT, buffer_view(&sql).p);
        l->has_rows = a.result == REQUEST_ACCEPTED;
        PQclear(a.last);
    }
    buffer_fini(&sql);
}

static struct answer_pg adopt_types(struct link_pg *l, const char *oids)
{
    struct answer_pg a = read_types(l, oids);
    PGresult        *types = a.last;
    bool             complete = a.result == REQUEST_ACCEPTED && (size_t)PQntuples(types) == l->count;

    a.last = NULL;
    for (size_t i = 0; complete && i < l->count; i++) {
        const char *output = PQgetvalue(types, (int)i, 2);

        l->types[i] =
            (struct pgsql_type){ .is_array = *PQgetvalue(types, (int)i, 1) == 't',
                                 .is_bytea = strcmp(output, "byteaout") == 0,
                                 .is_json = strcmp(output, "json_out") == 0 || strcmp(output, "jsonb_out") == 0 };
    }
    l->limits_lock_wait = complete && needs_lock_timeout(l);
    if (a.result != REQUEST_LOST)    /* a server that only speaks PostgreSQL's protocol may lack the catalog */
        a.result = REQUEST_ACCEPTED;
    if (a.result == REQUEST_ACCEPTED && !server_of(l)->disable_prepared_statements) {
        a = prepare_as(l, STATEMENT, l->statement);
        if (complete && a.result == REQUEST_ACCEPTED)
            prepare_rows(l, types);
    }
    PQclear(types);
    return a;
}

/* Learns the types on a new connection; asks for another connection if they have changed since. */
static enum request_result follow_types(struct link_pg *l, char *error, size_t error_size)
{
    struct answer_pg a = prepare_as(l, "", l->statement);
    struct buffer    oids;

    buffer_init(&oids);
    insert_rows_begin(&oids);
    for (int i = 0; i < PQnparams(a.last); i++)
        buffer_printf(&oids, "%s%u", i ? "," : "", PQparamtype(a.last, i));
    insert_rows_end(&oids);
    if (a.result == REQUEST_ACCEPTED && (size_t)PQnparams(a.last) != l->count) {
        a.result = REQUEST_UNAVAILABLE;
        (void)snprintf(a.error, sizeof(a.error), "sql has %zu placeholders, but the server finds %d parameters",
                       l->count, PQnparams(a.last));
    } else if (a.result == REQUEST_ACCEPTED && buffer_len(&l->oids) == 0) {
        PQclear(a.last);
        buffer_append_view(&l->oids, buffer_view(&oids));
        a = adopt_types(l, buffer_view(&oids).p);
    } else if (a.result == REQUEST_ACCEPTED && !view_eq(buffer_view(&oids), buffer_view(&l->oids))) {
        a.result = REQUEST_RECONNECT;
        (void)snprintf(a.error, sizeof(a.error), "the types of the statement's parameters have changed");
    }
    PQclear(a.last);
    buffer_fini(&oids);
    if (a.result != REQUEST_ACCEPTED)
        (void)snprintf(error, error_size, "%s", a.error);
    return a.result;
}

/* ---- sending ---- */

static bool fill(struct link_pg *l, struct batch *d, struct delivery_item *item, const char **values)
{
    for (size_t i = 0; i < l->count; i++) {
        struct value v;

        if (!delivery_value(d, item, l->sql, i, &v))
            v = (struct value){ .type = VALUE_NULL };
        if (!pgsql_encode(d, item, l->types[i], &v, &values[i]))
            return false;
    }
    return delivery_is_rendered(d, item);
}

static bool execute_each(struct link_pg *l, struct batch *d, struct delivery_item *const *items, size_t count)
{
    const char *values[PARAMS_MAX];
    int         sent = 1;

    for (size_t i = 0; sent == 1 && i < count; i++) {
        if (!fill(l, d, items[i], values))
            continue;
        sent = server_of(l)->disable_prepared_statements
                   ? PQsendQueryParams(l->pg, l->statement, (int)l->count, NULL, values, NULL, NULL, 0)
                   : PQsendQueryPrepared(l->pg, STATEMENT, (int)l->count, values, NULL, NULL, 0);
    }
    return sent == 1;
}

static bool execute_rows(struct link_pg *l, struct batch *d, struct delivery_item *const *items, size_t count)
{
    const char *values[PARAMS_MAX];

    for (size_t k = 0; k < l->count; k++)
        insert_rows_begin(&l->arrays[k]);
    for (size_t i = 0; i < count; i++)
        if (fill(l, d, items[i], values))
            for (size_t k = 0; k < l->count; k++)
                insert_rows_add(&l->arrays[k], view_of(values[k]));
    for (size_t k = 0; k < l->count; k++) {
        insert_rows_end(&l->arrays[k]);
        values[k] = buffer_view(&l->arrays[k]).p;
    }
    return PQsendQueryPrepared(l->pg, ROWS_STATEMENT, (int)l->count, values, NULL, NULL, 0) == 1;
}

static enum request_result send_transaction(void *link, struct batch *d, struct delivery_item *const *items,
                                            size_t count)
{
    struct link_pg     *l = link;
    enum request_result described = follow_types(l, d->error, sizeof(d->error));
    struct answer_pg    a;

    if (described == REQUEST_LOST || described == REQUEST_RECONNECT)
        return REQUEST_RECONNECT;
    if (described != REQUEST_ACCEPTED)
        return REQUEST_UNAVAILABLE;
    a = end_pipeline(l, PQenterPipelineMode(l->pg) == 1 && (!l->limits_lock_wait || send_lock_timeout(l)) &&
                            (l->has_rows && count > 1 ? execute_rows : execute_each)(l, d, items, count));
    PQclear(a.last);
    (void)snprintf(d->error, sizeof(d->error), "%s", a.error);
    return a.result;
}

bool pgsql_send(void *link, struct batch *d)
{
    return bisect_send(link, d, send_transaction);
}

/* ---- life ---- */

bool pgsql_validate(const struct connector_place *p, struct buffer *why)
{
    const struct pgsql_action *a = p->parameters;

    return !a || sql_action_validate(a->sql, DIALECT_POSTGRESQL, PARAMS_MAX, why);
}

static void read_statement(struct link_pg *l)
{
    const struct pgsql_action *a = l->place->parameters;
    struct buffer              sql;

    buffer_init(&sql);
    l->sql = template_new(view_of(a->sql));
    l->count = template_name_count(l->sql);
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
                                          .application_name = s->application_name,
                                          .connect_timeout_ms = s->connect_timeout };
    enum status                st = ST_INVALID;

    l->place = p;
    tls_files_init(&l->tls, &s->ssl, (struct conf *)(uintptr_t)p->conf);
    server.tls = s->ssl.enable ? &l->tls.tls : NULL;
    if (p->parameters)
        read_statement(l);
    if (!server_split_address(s->server, 5432, &l->host, &server.port)) {
        (void)snprintf(error, error_size, "server should be HOST[:PORT]");
    } else {
        server.host = l->host;
        l->pg = pg_connect(&server, error, error_size);
        if (l->pg)
            tcp_keep_alive(PQsocket(l->pg));
        st = l->pg && (!l->sql || follow_types(l, error, error_size) == REQUEST_ACCEPTED) ? ST_OK : ST_IO;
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
