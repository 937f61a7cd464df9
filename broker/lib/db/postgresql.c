/* postgresql.c - see postgresql.h. */
#include "broker/lib/db/postgresql.h"

#include <netdb.h>
#include <poll.h>
#include <stdio.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/client/tls_as_pem.h"
#include "broker/lib/client/tls_name.h"

/* libpq ends its messages, which may have several lines, with a line break. */
void pg_take_error(const char *message, char *error, size_t error_size)
{
    (void)snprintf(error, error_size, "%.*s", (int)strcspn(message, "\n"), message);
}

/* Until it is connected. */
static bool go_on_connecting(PGconn *pg, uint64_t deadline_ms)
{
    short events = POLLOUT;

    if (PQstatus(pg) == CONNECTION_BAD)
        return false;
    while (server_wait(PQsocket(pg), events, deadline_ms)) {
        PostgresPollingStatusType next = PQconnectPoll(pg);

        if (next == PGRES_POLLING_OK)
            return true;
        if (next == PGRES_POLLING_FAILED)
            return false;
        events = next == PGRES_POLLING_READING ? POLLIN : POLLOUT;
    }
    return false;
}

/* libpq would print it. */
static void on_notice(void *arg, const char *text)
{
    (void)arg;
    log_limited(LOG_DEBUG, NULL, "postgresql_notice text=\"%.*s\"", (int)strcspn(text, "\n"), text);
}

/* libpq dials `hostaddr` and expects `host` in the certificate, but `hostaddr` must be numeric. */
static bool resolve_host(const char *host, char address[static NI_MAXHOST], char *error, size_t error_size)
{
    struct addrinfo *found = NULL;
    int              problem = getaddrinfo(host, NULL, &(struct addrinfo){ .ai_socktype = SOCK_STREAM }, &found);

    if (problem == 0) {
        problem = getnameinfo(found->ai_addr, found->ai_addrlen, address, NI_MAXHOST, NULL, 0, NI_NUMERICHOST);
        freeaddrinfo(found);
    }
    if (problem != 0)
        (void)snprintf(error, error_size, "%s: %s", host, gai_strerror(problem));
    return problem == 0;
}

PGconn *pg_connect(const struct server *s, char *error, size_t error_size)
{
    static const char system_authorities[] = "/etc/ssl/certs/ca-certificates.crt";
    const struct http_tls *tls = s->tls;
    struct http_tls pem = tls ? tls_as_pem(tls) : (struct http_tls){ 0 };
    bool        secure = tls != NULL;
    uint64_t    deadline_ms = clock_monotonic_ms() + s->connect_timeout_ms;
    bool        is_nameless = secure && tls_name_is_disabled(tls);
    bool        is_renamed = secure && tls_name_is_set(tls) && !is_nameless;
    char        port[8], address[NI_MAXHOST] = "";
    const char *keys[24], *values[24];
    size_t      n = 0;
    PGconn     *pg;

    (void)snprintf(port, sizeof(port), "%u", s->port);
    if (is_renamed && !resolve_host(s->host, address, error, error_size))
        return NULL;
#define PUT(key, value) (keys[n] = (key), values[n++] = (value))
    PUT("host", is_renamed ? tls->server_name : s->host);
    PUT("hostaddr", address);
    PUT("sslsni", is_nameless ? "0" : "1");
    PUT("port", port);
    PUT("dbname", s->database);
    PUT("user", s->username);
    PUT("password", s->password);
    PUT("application_name", s->application_name);
    PUT("client_encoding", "UTF8");    /* the default is the database's, which would misread our text */
    PUT("gssencmode", "disable");
    PUT("sslmode", !secure ? "prefer" : !tls->verify ? "require" : is_nameless ? "verify-ca" : "verify-full");
    PUT("sslrootcert", !secure || !tls->verify ? "" : pem.ca_file[0] ? pem.ca_file : system_authorities);
    PUT("ssl_min_protocol_version", secure && tls->limits.forbids_1_2 ? "TLSv1.3" : "TLSv1.2");
    PUT("ssl_max_protocol_version", secure && tls->limits.forbids_1_3 ? "TLSv1.2" : "");
    PUT("sslcert", secure ? pem.cert_file : "");
    PUT("sslkey", secure ? pem.key_file : "");
    PUT("sslpassword", secure && tls->key_password[0] ? tls->key_password : "-");    /* without one, OpenSSL prompts */
    PUT(NULL, NULL);
#undef PUT
    pg = PQconnectStartParams(keys, values, 0);
    if (pg)
        (void)PQsetNoticeProcessor(pg, on_notice, NULL);
    if (pg && go_on_connecting(pg, deadline_ms) && PQsetnonblocking(pg, 1) == 0)
        return pg;
    pg_take_error(pg ? PQerrorMessage(pg) : "no memory", error, error_size);
    if (!error[0])
        (void)snprintf(error, error_size, "no connection in time");
    PQfinish(pg);
    return NULL;
}

bool pg_wait(PGconn *pg, uint64_t deadline_ms)
{
    while (PQflush(pg) == 1) {
        if (!server_wait(PQsocket(pg), POLLIN | POLLOUT, deadline_ms) || PQconsumeInput(pg) != 1)
            return false;
    }
    while (PQisBusy(pg)) {
        if (!server_wait(PQsocket(pg), POLLIN, deadline_ms) || PQconsumeInput(pg) != 1)
            return false;
    }
    return true;
}

/* The result of what was sent, or NULL: not in time, or the connection has ended. */
static PGresult *await(PGconn *pg, uint64_t deadline_ms)
{
    PGresult *first = NULL, *next;

    for (;;) {
        if (!pg_wait(pg, deadline_ms)) {
            PQclear(first);
            return NULL;
        }
        next = PQgetResult(pg);
        if (!next)
            return first;
        PQclear(first);
        first = next;
    }
}

/* What the server said; the connection is good for more when it spoke at all. */
static enum status judge(PGconn *pg, const PGresult *result, uint64_t deadline_ms, char *error, size_t error_size)
{
    ExecStatusType st = PQresultStatus(result);

    if (result && (st == PGRES_TUPLES_OK || st == PGRES_COMMAND_OK))
        return ST_OK;
    pg_take_error(result ? PQresultErrorMessage(result) : PQerrorMessage(pg), error, error_size);
    if (PQstatus(pg) == CONNECTION_BAD)
        return ST_CLOSED;
    if (result)
        return ST_INVALID;
    if (!error[0])
        (void)snprintf(error, error_size, "no answer in time");
    return clock_monotonic_ms() >= deadline_ms ? ST_AGAIN : ST_CLOSED;
}

enum status pg_exchange(PGconn *pg, int sent, uint64_t deadline_ms, PGresult **out, char *error, size_t error_size)
{
    PGresult   *result = sent == 1 ? await(pg, deadline_ms) : NULL;
    enum status st = judge(pg, result, deadline_ms, error, error_size);

    if (st == ST_OK)
        *out = result;
    else
        PQclear(result);
    return st;
}
