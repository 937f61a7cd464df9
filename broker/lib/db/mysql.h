#pragma once
/*
 * mysql.h - libmariadb: connecting, and statements with parameters.
 *
 * Threads    a connection belongs to one.
 */
#include <mysql.h>

#include "broker/lib/client/server.h"

/* NULL: `error` says why. */
MYSQL *mysql_connect_to(const struct server *s, char *error, size_t error_size);

enum { MYSQL_PARAMETERS_MAX = 256 };
/* Parameters as text; p NULL is null. */
MUST_USE bool mysql_execute(MYSQL_STMT *s, const struct view *parameters, size_t count);

/* MariaDB takes many rows at once: a question and an answer for all of them. How many bytes of them; 0: it is MySQL. */
size_t mysql_rows_max(MYSQL *m);
/* At most: a server ends the connection at a question that is too large. */
size_t mysql_rows_size(const struct view *parameters, size_t count, size_t rows);
/* `parameters` of one row stand behind those of the row before; `count`, at least one, belong to each. */
MUST_USE bool mysql_execute_rows(MYSQL_STMT *s, const struct view *parameters, size_t count, size_t rows);
