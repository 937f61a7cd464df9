#pragma once
/*
 * sql_calls.h - which functions a statement calls, for the reports of `check` and `migrate`, and for feature levels.
 *
 * Threads    any.
 */
#include "bridge/sql/sql.h"

/* Whether any part of the statement calls the scalar function or the aggregate of this name. */
bool sql_calls(const struct sql *s, const char *function);
/* Whether any part of it names this column, or a field of it. */
bool sql_names_column(const struct sql *s, const char *column);
/* What in the statement gives other results in the standard dialect than in EMQX's, and may be meant; NULL: nothing. */
const char *sql_emqx_dependency(const struct sql *s);
/* Appends what may give other results in the standard dialect than it did in release 0.8.0; nothing if there is none. */
void sql_describe_upgrade(const struct sql *s, struct buffer *out);
