#pragma once
/*
 * lookup_admin.h - lookup tables for the REST API and `check`.
 *
 * Changes answer ST_INVALID or ST_EXISTS with the cause in `error`, ST_NOT_FOUND, or as cluster/tables/tables.h does.
 *
 * Threads    any that may wait.
 */
#include <jansson.h>

#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

struct broker;
struct conf;
struct conf_report;
struct conf_strings;

struct lookup_request {
    const struct broker *broker;
    const struct conf   *conf;
    struct view          name;
    json_t              *columns;    /* { name: type } that a new table declares; may be NULL */
    bool                 is_dry_run; /* a table's replacement or deletion is only checked */
    char                 error[400];
    /* Hears what a CSV file has that is not taken as it stands, and with line 0 of a row's new columns; may be NULL. */
    void (*warn)(void *arg, unsigned line, const char *reason);
    void *warn_arg;
};

/* [{ name, key, source, rows, bytes, columns }]; a stream's table has no types */
MUST_USE json_t *lookup_admin_list(const struct lookup_request *r);
/* The IDs of the rules that join the table. */
MUST_USE json_t *lookup_admin_rules(const struct lookup_request *r);

struct lookup_range {
    uint64_t skip, limit;
    size_t   max_bytes; /* of the stored rows */
};
/* Hands a page of the rows over to add(), in the order of their keys; *count is that of all. ST_NOT_FOUND: there is no such table.
 * ST_LIMIT: the page exceeds max_bytes, or add() returned false. */
MUST_USE enum status lookup_admin_rows(const struct lookup_request *r, struct lookup_range range,
                                       bool (*add)(void *arg, json_t *row), void *arg, size_t *count);
/* A list with the row of this key, if there is one. NULL: there is no such table. */
MUST_USE json_t *lookup_admin_row(const struct lookup_request *r, struct view key);

/* `rows` is a JSON list of objects; with `numbers`, it is CSV. An empty `key_column` keeps that of the table. */
MUST_USE enum status lookup_admin_replace(struct lookup_request *r, struct view key_column, struct view rows,
                                          const struct conf_strings *numbers);
/* `row` is a JSON object; empty, it deletes the row. */
MUST_USE enum status lookup_admin_put(struct lookup_request *r, struct view key, struct view row);
MUST_USE enum status lookup_admin_delete(struct lookup_request *r);

void lookup_admin_check(const struct conf *conf, struct conf_report *report);
