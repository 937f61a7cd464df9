#pragma once
/*
 * tables.h - small replicated tables: who is banned, users, rules, keys, changed settings.
 *
 * A row is (table, key) → value, both any bytes. It changes only through the log of the metadata group, so it is on disk
 * when the change is answered, the same on every node, and back after a restart. Every node has all rows in memory.
 *
 *   any thread                     metadata group                    state thread
 *   tables_put, tables_commit ───► on disk on a majority ──────────► memory ──► changed(), for each watcher
 *   done(), on a thread of one's choice ◄────────────────────────────┘
 *   tables_get, tables_each: any thread, from memory
 *
 *      tables_watch(b->tables, TABLES_BANNED, on_banned, feature);              at start: what there is, then each change
 *      st = tables_put_wait(b->tables, TABLES_BANNED, key, value);              on a thread that may wait
 *      tables_put(b->tables, TABLES_BANNED, key, value, &w->mailbox, done, arg);    on a worker
 *
 * They are for what operators make. What peers can cause without end (bans by flapping detection) is bounded by whoever
 * writes it. The data path asks what its feature built from changed(), not the tables: reading takes a lock.
 *
 * Errors     ST_OK          on disk, applied, watchers have been called
 *            ST_EXISTS, ST_NOT_FOUND   a condition did not hold; nothing of the request was done
 *            ST_LIMIT       a key, a value or the request is too large; logged with sizes and limits
 *            ST_AGAIN       no leader was found in time; nothing was done
 *            ST_IN_DOUBT    may yet be done: put it again, or look
 *            ST_CLOSED      the node stops; nothing was done
 * Ownership  keys and values given are copied; those handed to call-backs are borrowed.
 * Threads    see each function.
 */
#include "broker/lib/base/mailbox.h"
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

struct buffer;
struct tables;
struct tables_request;

enum tables_id {
#define TABLE(name, number, key, value) TABLES_##name = number,
#include "cluster/tables/tables.def"
#undef TABLE
};

enum {
    TABLES_KEY_MAX = 8 * 1024,
    TABLES_VALUE_MAX = 512 * 1024,
    TABLES_REQUEST_MAX = 1000 * 1000,    /* keys and values, and 8 bytes for each row */
};

/* ---- reading; thread: any ------------------------------------------------------------------------------------------- */

/* Replaces what is in `value`. */
MUST_USE bool tables_get(struct tables *t, enum tables_id table, struct view key, struct buffer *value);
size_t        tables_count(struct tables *t, enum tables_id table);
/* The log index up to which this node has applied the changes and called their watchers. It is comparable between nodes. */
uint64_t      tables_index(const struct tables *t);
/* This node leads their group: what one node is to do for all is its to do. */
bool          tables_are_led_here(const struct tables *t);

/*
 * Calls fn in order of keys for the rows that start with `prefix` and lie behind `after` (NULL: from the first), until it
 * answers false. The cursor of a list in pages is the last key seen. A lock is held meanwhile: fn copies what it wants,
 * waits for nothing and calls nothing here.
 */
typedef bool tables_row_fn(void *arg, struct view key, struct view value);
void         tables_each(struct tables *t, enum tables_id table, struct view prefix, const struct view *after,
                         tables_row_fn *fn, void *arg);

/*
 * Calls changed() for each row there is and then for each that changes, in the order of changes; `value` NULL: the row
 * went. All of it on the state thread, which must not wait and holds no lock: reading here is allowed. Returns after the
 * rows there are. For good: `arg` outlives the tables. Thread: any but workers and the state thread, main at start.
 */
typedef void tables_changed_fn(void *arg, struct view key, const struct view *value);
void tables_watch(struct tables *t, enum tables_id table, tables_changed_fn *changed, void *arg);

/* ---- changing one row ----------------------------------------------------------------------------------------------- */

/* Runs where reply_to is drained, with that mailbox's owner (a worker's: its struct worker). */
typedef void tables_done_fn(void *arg, enum status st, void *owner);

/* Thread: any. To delete what is not there is ST_OK. */
void tables_put(struct tables *t, enum tables_id table, struct view key, struct view value, struct mailbox *reply_to,
                tables_done_fn *done, void *arg);
void tables_delete(struct tables *t, enum tables_id table, struct view key, struct mailbox *reply_to,
                   tables_done_fn *done, void *arg);

/* The same, and waits for it, some seconds where there is no leader. Thread: any that may wait: no worker, not the
 * state or consensus thread. */
MUST_USE enum status tables_put_wait(struct tables *t, enum tables_id table, struct view key, struct view value);
MUST_USE enum status tables_delete_wait(struct tables *t, enum tables_id table, struct view key);
/* Deletes the rows whose keys start with `prefix`, in as few commits as possible. After an error some may be left. */
MUST_USE enum status tables_delete_all_wait(struct tables *t, enum tables_id table, struct view prefix);
/* ST_OK: this node has applied every change that was committed before the call. It survives a change of leader. Thread: as above. */
MUST_USE enum status tables_barrier_wait(struct tables *t);

/* ---- several rows, or conditions: all of it or nothing --------------------------------------------------------------- */

enum tables_if { TABLES_ALWAYS, TABLES_IF_ABSENT, TABLES_IF_PRESENT };

/* Rows are looked at as they were before the request. One that is too large makes the whole request ST_LIMIT. */
struct tables_request *tables_request_new(void);
void tables_request_put(struct tables_request *r, enum tables_id table, enum tables_if condition, struct view key,
                        struct view value);
void tables_request_delete(struct tables_request *r, enum tables_id table, enum tables_if condition, struct view key);
/* In a cluster, it is offered to each new leader until it is applied or this node stops. It may then be applied twice, or long
 * after it was made. Only for tables_commit(). */
void tables_request_persist(struct tables_request *r);
/* For one that is not committed. */
void tables_request_free(struct tables_request *r);
/* There is room for another row of this size. */
MUST_USE bool tables_request_has_room(const struct tables_request *r, size_t key_len, size_t value_len);

/* Both take over r. Threads as above. */
void tables_commit(struct tables *t, struct tables_request *r, struct mailbox *reply_to, tables_done_fn *done,
                   void *arg);
MUST_USE enum status tables_commit_wait(struct tables *t, struct tables_request *r);

/* ---- life; thread: main ---------------------------------------------------------------------------------------------- */

struct cluster;
struct state_machine;
struct state_store;

/* The rows of the image in the store. NULL: it is damaged; logged. `group` is the metadata group's number. */
MUST_USE struct tables *tables_open(struct state_store *store, uint16_t group, struct cluster *c);
/* For cluster_config.machines[group]. */
struct state_machine *tables_machine(struct tables *t);
/* After cluster_stop(). NULL does nothing. */
void tables_close(struct tables *t);
