#pragma once
/*
 * insert_rows.h - many rows in one statement of PostgreSQL, made from the statement for one.
 *
 *      INSERT INTO t (a, b) VALUES ($1, upper($2)) ON CONFLICT DO NOTHING
 *      INSERT INTO t (a, b) SELECT r.p1, upper(r.p2) FROM unnest($1::integer[], $2::text[]) AS r(p1, p2) ON CONFLICT DO NOTHING
 *
 * Each parameter is then an array with a value for each row.
 *
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"

/* `types` are those of the count parameters, as SQL writes them. False: the statement is none of these, and `out` is as before. */
MUST_USE bool insert_rows_statement(struct view statement, const char *const *types, size_t count, struct buffer *out);

/* An array as text: begin, a value for each row, end. p NULL is NULL. */
void insert_rows_begin(struct buffer *array);
void insert_rows_add(struct buffer *array, struct view value);
void insert_rows_end(struct buffer *array);    /* with a NUL behind it */
