#pragma once
/*
 * lookup_store.h - lookup tables in the replicated table LOOKUPS, from which every node fills bridge/sql/lookup.h.
 *
 *   name NUL 'f' node              the hash of the file that this node has read last
 *   name NUL 'h'                   layout1 generation8 key column
 *   name NUL 'r' generation8 key   the row, as a record
 *   name NUL 't' generation8       the types of its columns (lookup_types.h); not for a file, a stream or a table of 0.8.0
 *
 * A table is replaced by writing the rows of a new generation and then its head, so all nodes change from one whole table to the next.
 *
 * Threads    any that may wait, unless a function says otherwise.
 */
#include "bridge/rules/lookup/lookup_types.h"
#include "bridge/sql/lookup.h"
#include "broker/lib/base/text_file.h"

struct broker;
struct conf;
struct conf_strings;

enum { LOOKUP_ERROR_MAX = 400, LOOKUP_KEY_MAX = 1024, LOOKUP_ROW_MAX = 256 * 1024 };

#define LOOKUP_FULL_ERROR "the table is larger than %d MB, which counts the keys, and the values and column names of each row"

/* Thread: main, when the store is ready. */
void lookup_store_attach(struct broker *b);
bool lookup_store_has(const struct broker *b, struct view name);
/* Appends the stored types. False: there are none. */
bool lookup_store_types(const struct broker *b, struct view name, struct buffer *out);
/* Equal generations must have equal rows. Empty `types` are not stored. */
MUST_USE enum status lookup_store_replace(const struct broker *b, struct view name, struct view key_column,
                                          const struct lookup_table *rows, struct view types, uint64_t generation);
/* ST_NOT_FOUND: there is no such table. An empty record deletes the row. Empty `types` leave the stored ones. */
MUST_USE enum status lookup_store_put(const struct broker *b, struct view name, struct view key, struct view record,
                                      struct view types);
MUST_USE enum status lookup_store_delete(const struct broker *b, struct view name);

/* ---- lookup_csv.c ---- */

/* Adds a row, which is a map. False: `error` says why it cannot be one. Thread: any. */
MUST_USE bool lookup_add_row(struct eval *e, struct lookup_table *t, struct view key_column, const struct value *row);
/* NULL: `error` names the line. A file with one bad row is refused whole. `warn` hears of all else. It and `types` may be NULL.
 * Thread: any. */
MUST_USE struct lookup_table *lookup_read_csv(struct view name, struct view key_column,
                                              const struct conf_strings *numbers, struct lookup_types *types,
                                              struct view bytes, text_problem_fn *warn, void *warn_arg,
                                              char error[LOOKUP_ERROR_MAX]);

/* ---- lookup_files.c ---- */

struct conf_lookup_table;
/* The same for the file of a table; *hash is that of its content and settings. Thread: any that may read files. */
MUST_USE struct lookup_table *lookup_read_file(const struct conf_lookup_table *c, uint64_t *hash, text_problem_fn *warn,
                                               void *warn_arg, char error[LOOKUP_ERROR_MAX]);
/* A text_problem_fn that logs. `table` is its name. */
void lookup_log_warning(void *table, unsigned line, bool left_out, const char *reason);
/* Gives this node the tables that it lacks, before rules use them. Thread: main. */
void lookup_files_load(const struct conf *conf);
/* Replicates files that have changed. For node_tick. */
void lookup_files_tick(struct broker *b);
void lookup_files_end(void);
/* `error` NULL: the table's source is good, or no longer wanted. Thread: any. */
void lookup_set_alarm(const char *table, const char *error);

/* ---- lookup_streams.c; thread: the first worker ---- */

struct worker;
/* Makes the listeners wait for these tables. Thread: main, before the workers run. */
void lookup_streams_start(struct broker *b);
/* Opens and closes the readers of the tables that a stream fills. At the worker's start, and once a second. */
void lookup_streams_follow(struct worker *w);
void lookup_streams_stop(void);
