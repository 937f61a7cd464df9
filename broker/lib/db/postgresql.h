#pragma once
/*
 * postgresql.h - libpq, with a deadline for each exchange.
 *
 * Threads    a connection belongs to one.
 */
#include <libpq-fe.h>

#include "broker/lib/client/server.h"

/* In non-blocking mode. NULL: `error` says why. */
PGconn *pg_connect(const struct server *s, char *error, size_t error_size);

/* The last result of what was sent (`sent` is what PQsend... said). ST_OK: *out is to be cleared. ST_INVALID: the server does
 * not take it, the connection is good. ST_AGAIN: not in time; ST_CLOSED. */
MUST_USE enum status pg_exchange(PGconn *pg, int sent, uint64_t deadline_ms, PGresult **out, char *error,
                                 size_t error_size);

/* Writes what waits to be written and reads until a result can be taken without waiting. False: not in time, or ended. */
MUST_USE bool pg_wait(PGconn *pg, uint64_t deadline_ms);
/* The first line of what libpq says. */
void pg_take_error(const char *message, char *error, size_t error_size);
