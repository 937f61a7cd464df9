/* mysql.c - see mysql.h. */
#include "broker/lib/db/mysql.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/client/tls_as_pem.h"

static void init_library(void)
{
    (void)mysql_server_init(0, NULL, NULL);
}

static void set_tls(MYSQL *m, const struct http_tls *tls)
{
    struct http_tls pem = tls_as_pem(tls);
    my_bool yes = 1, verify = tls->verify;

    (void)mysql_options(m, MYSQL_OPT_SSL_ENFORCE, &yes);
    (void)mysql_options(m, MYSQL_OPT_SSL_VERIFY_SERVER_CERT, &verify);
    if (tls->limits.forbids_1_2 || tls->limits.forbids_1_3)
        (void)mysql_options(m, MARIADB_OPT_TLS_VERSION, tls->limits.forbids_1_2 ? "TLSv1.3" : "TLSv1.2");
    if (pem.ca_file[0])
        (void)mysql_options(m, MYSQL_OPT_SSL_CA, pem.ca_file);
    if (pem.cert_file[0])
        (void)mysql_options(m, MYSQL_OPT_SSL_CERT, pem.cert_file);
    if (pem.key_file[0])
        (void)mysql_options(m, MYSQL_OPT_SSL_KEY, pem.key_file);
    /* Also an empty one: without it, OpenSSL prompts on the terminal. */
    (void)mysql_options(m, MARIADB_OPT_TLS_PASSPHRASE, tls->key_password ? tls->key_password : "");
}

static unsigned seconds(uint64_t ms)
{
    return (unsigned)((ms + 999) / 1000);
}

MYSQL *mysql_connect_to(const struct server *s, char *error, size_t error_size)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    unsigned connect_s = seconds(s->connect_timeout_ms), query_s = seconds(s->query_timeout_ms);
    unsigned tcp = MYSQL_PROTOCOL_TCP;    /* "localhost" would mean a local socket */
    MYSQL   *m;

    (void)pthread_once(&once, init_library);
    m = mysql_init(NULL);
    if (!m) {
        (void)snprintf(error, error_size, "no memory");
        return NULL;
    }
    (void)mysql_options(m, MYSQL_OPT_CONNECT_TIMEOUT, &connect_s);
    (void)mysql_options(m, MYSQL_OPT_READ_TIMEOUT, &query_s);
    (void)mysql_options(m, MYSQL_OPT_WRITE_TIMEOUT, &query_s);
    (void)mysql_options(m, MYSQL_OPT_PROTOCOL, &tcp);
    (void)mysql_options(m, MYSQL_SET_CHARSET_NAME, "utf8mb4");
    if (s->tls)
        set_tls(m, s->tls);
    if (!mysql_real_connect(m, s->host, s->username, s->password, s->database, s->port, NULL, 0)) {
        (void)snprintf(error, error_size, "%s", mysql_error(m));
        mysql_close(m);
        return NULL;
    }
    return m;
}

bool mysql_execute(MYSQL_STMT *s, const struct view *parameters, size_t count)
{
    MYSQL_BIND    in[MYSQL_PARAMETERS_MAX];
    unsigned long lengths[MYSQL_PARAMETERS_MAX];
    my_bool       nulls[MYSQL_PARAMETERS_MAX];

    assert(count <= MYSQL_PARAMETERS_MAX);
    memset(in, 0, count * sizeof(*in));
    for (size_t i = 0; i < count; i++) {
        lengths[i] = parameters[i].len;
        nulls[i] = parameters[i].p == NULL;
        in[i].buffer_type = MYSQL_TYPE_STRING;
        in[i].buffer = (void *)(uintptr_t)parameters[i].p;
        in[i].buffer_length = lengths[i];
        in[i].length = &lengths[i];
        in[i].is_null = &nulls[i];
    }
    return (count == 0 || mysql_stmt_bind_param(s, in) == 0) && mysql_stmt_execute(s) == 0;
}

/* ---- many rows ---- */

static size_t largest_packet(MYSQL *m)
{
    MYSQL_RES *found = mysql_query(m, "SELECT @@max_allowed_packet") == 0 ? mysql_store_result(m) : NULL;
    MYSQL_ROW  row = found ? mysql_fetch_row(found) : NULL;
    size_t     bytes = row && row[0] ? strtoull(row[0], NULL, 10) : 0;

    mysql_free_result(found);
    return bytes;
}

size_t mysql_rows_max(MYSQL *m)
{
    unsigned long more = 0;    /* capabilities that MySQL does not have */

    if (mariadb_get_infov(m, MARIADB_CONNECTION_EXTENDED_SERVER_CAPABILITIES, &more) != 0 ||
        !(more & (unsigned long)(MARIADB_CLIENT_STMT_BULK_OPERATIONS >> 32)))
        return 0;
    return largest_packet(m);
}

size_t mysql_rows_size(const struct view *parameters, size_t count, size_t rows)
{
    size_t bytes = 64 + 2 * count;    /* what stands before them, and their types */

    for (size_t i = 0; i < count * rows; i++)
        bytes += 10 + parameters[i].len;    /* whether it is null, and its length */
    return bytes;
}

/* A parameter of all rows, as libmariadb wants it. */
struct column {
    const char   **texts;
    unsigned long *lengths;
    char          *indicators;    /* is it null? */
};

static void column_fill(struct column *c, const struct view *first, size_t step, size_t rows)
{
    c->texts = mem_alloc(rows * sizeof(*c->texts));
    c->lengths = mem_alloc(rows * sizeof(*c->lengths));
    c->indicators = mem_alloc(rows);
    for (size_t i = 0; i < rows; i++) {
        const struct view *v = &first[i * step];

        c->texts[i] = v->p ? v->p : "";
        c->lengths[i] = v->len;
        c->indicators[i] = v->p ? STMT_INDICATOR_NONE : STMT_INDICATOR_NULL;
    }
}

static void column_free(struct column *c)
{
    free(c->texts);
    free(c->lengths);
    free(c->indicators);
}

static bool set_rows(MYSQL_STMT *s, size_t rows)
{
    unsigned n = (unsigned)rows;

    return mysql_stmt_attr_set(s, STMT_ATTR_ARRAY_SIZE, &n) == 0;
}

bool mysql_execute_rows(MYSQL_STMT *s, const struct view *parameters, size_t count, size_t rows)
{
    MYSQL_BIND    in[MYSQL_PARAMETERS_MAX];
    struct column columns[MYSQL_PARAMETERS_MAX];
    bool          ok;

    assert(count > 0 && count <= MYSQL_PARAMETERS_MAX);
    memset(in, 0, count * sizeof(*in));
    for (size_t i = 0; i < count; i++) {
        column_fill(&columns[i], &parameters[i], count, rows);
        in[i].buffer_type = MYSQL_TYPE_STRING;
        in[i].buffer = columns[i].texts;
        in[i].length = columns[i].lengths;
        in[i].u.indicator = columns[i].indicators;
    }
    ok = set_rows(s, rows) && mysql_stmt_bind_param(s, in) == 0 && mysql_stmt_execute(s) == 0;
    for (size_t i = 0; i < count; i++)
        column_free(&columns[i]);
    return set_rows(s, 0) && ok;    /* mysql_execute() is for one */
}
