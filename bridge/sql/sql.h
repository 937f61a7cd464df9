#pragma once
/*
 * sql.h - the SQL of rules: one message or event in, a map out.
 *
 *   SELECT payload.temp AS t, clientid FROM "plant/+/state" WHERE t > 30
 *   FOREACH payload.sensors AS s DO s.name, s.value INCASE s.value > 0 FROM "plant/#"
 *
 * Parsed once, run often: a statement is a tree that reads columns from an
 * sql_input and writes a map. Where EMQX raises an exception for what a user
 * plainly meant (NOT (a AND b), a NOT IN list, a bare boolean as a condition),
 * it works here. Integers have 64 bits; what does not fit becomes a float.
 *
 * Ownership  sql_parse() copies the text and returns the statement, sql_free() ends it.
 * Threads    a statement is immutable: any number of threads may run it at once,
 *            each with a struct eval of its own.
 */
#include "broker/lib/expr/expression.h"

#define SQL_DEPTH 64      /* expressions within each other */
#define SQL_NODES 4000    /* parts of one statement */
#define SQL_CPU_MS 200    /* one evaluation; then it fails */
#define SQL_VALUE_DEPTH 500    /* lists and maps within each other in a value that a statement builds; steps of a path */

struct sql;

/* What a statement reads. `column` answers VALUE_UNDEFINED for a name it does not know; `all` gives the map that "*"
 * stands for. Both false when memory ran out. */
struct sql_input {
    bool (*column)(struct eval *e, void *source, struct view name, struct value *out);
    bool (*all)(struct eval *e, void *source, struct value *out);
    void *source;
};

/* rule_engine.sql_dialect, for all statements and templates of the process; EMQX's until it is set. Thread: any. */
void sql_set_standard(bool is_standard);
bool sql_is_standard(void);
/* Makes the evaluation write values as that dialect does. Running a statement includes this. */
void sql_apply_dialect(struct eval *e);

/* ST_INVALID: `error` says what is wrong and where. */
MUST_USE enum status sql_parse(struct view text, char *error, size_t error_size, struct sql **out);
/* The same where FROM may be left out: for who knows which messages are meant, and has them wait. It may not be slow. */
MUST_USE enum status sql_parse_check(struct view text, char *error, size_t error_size, struct sql **out);
void sql_free(struct sql *s);
/* Another reference; sql_free() gives one up. */
struct sql *sql_ref(struct sql *s);

/* Learns of each text or boolean that a run of the statement compares with a number, and that is none. Thread: any. */
struct sql_observer {
    void (*on_mismatch)(void *arg, struct view value);
    void (*release)(void *arg);    /* when the statement is freed */
    void *arg;
};
/* At most once, before the statement is shared or run. */
void sql_observe(struct sql *s, struct sql_observer observer);

/* It calls a function that waits for others: jq(), a schema registry. Not for workers; the thread is known to qsbr.h. */
bool sql_is_slow(const struct sql *s);
/* It reads or changes values that outlive an evaluation: kv_store_put() and the like. */
bool sql_keeps_state(const struct sql *s);

/* The topic filters and event names behind FROM. */
size_t      sql_from_count(const struct sql *s);
struct view sql_from(const struct sql *s, size_t i);

enum sql_outcome { SQL_PASSED, SQL_NO_RESULT, SQL_FAILED };

/* Called for each map selected; it lies in the evaluation's arena. */
typedef void sql_result_fn(void *arg, struct eval *e, const struct value *selected);

/* SQL_FAILED: the evaluation's error says why. Results may have been given before that only by FOREACH. */
enum sql_outcome sql_run(const struct sql *s, struct eval *e, struct sql_input *in, sql_result_fn *result, void *arg);
/* As sql_run(), but a FOREACH whose WHERE holds has passed even if no item gave a result, and the observer learns nothing. */
enum sql_outcome sql_try(const struct sql *s, struct eval *e, struct sql_input *in, sql_result_fn *result, void *arg);
bool             sql_is_foreach(const struct sql *s);
/* Whether the results of a FOREACH may each have a copy of a large part of the message. */
bool sql_may_repeat_message(const struct sql *s);

/* ---- statements with a window, a join or history: stateful/engine.h. sql_run() gives them only its one message. ---- */

bool sql_is_stateful(const struct sql *s);
bool sql_has_window(const struct sql *s);
/* The rest is only for such statements. */
bool sql_has_event_time(const struct sql *s);
/* Equal for statements that can share their rows and their state. */
uint32_t sql_shape(const struct sql *s);
int64_t  sql_late_ms(const struct sql *s);
/* -1: the statement does not say. */
int64_t sql_site_wait_ms(const struct sql *s);

/* What becomes of a rule's state when its statement is replaced. Either statement may be one without state. */
enum sql_edit {
    SQL_EDIT_KEEPS_ALL,
    SQL_EDIT_KEEPS_SOME,       /* the results that span the edit are marked */
    SQL_EDIT_KEEPS_NOTHING,    /* the open windows are given out first */
};
enum sql_edit sql_compare(const struct sql *before, const struct sql *after);

struct sql_gathered {
    int64_t        arrived_ms;           /* the time of a row without TIMESTAMP BY */
    struct buffer *rows;                 /* gets them, as stateful/input.h has them */
    int64_t        first_ms, last_ms;    /* of the rows */
    bool           keeps_failed_rows;    /* a reading that fails gives a row with a flag, which marks its results */
    bool           has_bad_value;        /* an argument or an item was left out; the evaluation's error says why */
};
/* What the statement has to keep of a message. Only SQL_PASSED leaves usable rows. */
enum sql_outcome sql_gather(const struct sql *s, struct eval *e, struct sql_input *in, struct sql_gathered *out);

/* The name of lookup table i that the statement joins; p NULL: there are no more. */
struct view sql_lookup_table(const struct sql *s, size_t i);

/* False: it reads a name that is no column, as a typing error does. Such a rule would run, with nothing there. */
MUST_USE bool sql_check_names(const struct sql *s, bool (*is_column)(struct view), char *error, size_t size);
/* False: no result of the statement has a value under this dotted path. */
MUST_USE bool sql_may_select(const struct sql *s, struct view path, bool (*is_column)(struct view));
/* In that dialect it has three-valued logic, and it writes `x = NULL` or the like, which is never true. */
bool sql_compares_with_null(const struct sql *s, bool is_standard);
/* Its result's `timestamp` or `publish_received_at` is something other than one of these two columns. */
bool sql_has_own_time(const struct sql *s);
/* It has a LEFT JOIN, and a condition on that table which null would pass under EMQX's two-valued logic. */
bool sql_drops_unmatched_rows(const struct sql *s);
/* What the statement names outside itself; a name may come several times. `column`: of the table `name`. */
enum sql_need { SQL_NEEDS_TABLE, SQL_NEEDS_COLUMN, SQL_NEEDS_SCHEMA };
typedef void sql_need_fn(void *arg, enum sql_need need, struct view name, struct view column);
void         sql_each_need(const struct sql *s, sql_need_fn *fn, void *arg);

/* ---- paths into values: a.b[1] in templates and functions ---- */

/* The value under a dotted path; text on the way is read as JSON. UNDEFINED when it is not there. */
bool value_find_path(struct eval *e, const struct value *root, struct view path, struct value *out);
/* A payload that is text, as values. False: it is no JSON, or a bound was reached. */
bool value_open_payload(struct eval *e, const struct value *payload, struct value *out);
