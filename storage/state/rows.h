#pragma once
/*
 * rows.h - the rows of one group, read through three layers (sessions.md §6.1).
 *
 *      rows_put, rows_delete            rows_freeze          rows_drop_frozen
 *   ──────────────► dirty ──────────────────► frozen ──────────────► gone
 *                     │                          │  rows_write_frozen
 *   rows_get ◄────────┴──────────────────────────┴───────────► database, exactly the state of the frozen index
 *
 * Keys are those of state_keys.h; their table byte names the column family.
 * All keys of one struct rows carry its shard number. Nothing reaches the
 * database before a checkpoint writes the frozen layer; a crash before leaves
 * the older image.
 *
 * A row that cannot be read (damaged, wrong key of encryption, I/O error)
 * ends the process with its reason: an apply rule must not guess.
 *
 * Ownership  keys and values given are copied. A value got points into a
 *            layer or into the caller's `room`.
 * Threads    the state thread, but rows_write_frozen: the checkpoint thread,
 *            between rows_freeze and rows_drop_frozen. The frozen layer does
 *            not change in between; both threads read it.
 */
#include "broker/lib/base/buffer.h"
#include "storage/state/state_keys.h"

struct rows;
struct state_db;
struct state_batch;

/* One group's rows over a database that outlives them. */
struct rows *rows_new(struct state_db *db, uint16_t shard);
uint16_t rows_shard(const struct rows *r);
/* What was not written is forgotten. */
void rows_free(struct rows *r);
/* The same, and `r` is as after rows_new(). No iterator is open, and no layer is frozen. */
void rows_reset(struct rows *r);

void rows_put(struct rows *r, struct view key, struct view value);
/* The same for a key that has no row. If the row is deleted before the next checkpoint, the database gets no tombstone, which
 * every iterator would have to pass until a compaction. */
void rows_insert(struct rows *r, struct view key, struct view value);
void rows_delete(struct rows *r, struct view key);    /* of no row: no effect */
/* All rows whose keys start with `prefix`, which names at least the table. One step whatever the number in the
 * database; rows in memory are walked. */
void rows_delete_prefix(struct rows *r, struct view prefix);

/* False: no such row. *value is good until the next change of these rows (put, delete, freeze, drop) or of `room`,
 * which is overwritten: two values at once need two rooms. */
MUST_USE bool rows_get(struct rows *r, struct view key, struct buffer *room, struct view *value);

/* ---- iteration ---------------------------------------------------------------------------------------------------- */

/*
 * In key order over all rows that start with a prefix. Rows may be changed
 * between two calls, also the one just seen: a row that is there all the time
 * comes exactly once, one put or deleted meanwhile if it lies ahead.
 *
 *      struct rows_iter *it = rows_iter_open(r, state_key_view(&prefix));
 *
 *      while (rows_iter_next(it, &key, &value))
 *          ...
 *      rows_iter_close(it);
 *
 * Key and value are good until the next call on the iterator or change of the rows.
 */
struct rows_iter;

struct rows_iter *rows_iter_open(struct rows *r, struct view prefix);
/* The same over what a checkpoint has not written yet: also rows that were deleted, whose value has no p. */
struct rows_iter *rows_iter_open_unwritten(struct rows *r, struct view prefix);
/* The next row is the first one at or above `key`, which starts with the prefix. */
void rows_iter_seek(struct rows_iter *it, struct view key);
MUST_USE bool rows_iter_next(struct rows_iter *it, struct view *key, struct view *value);
/* Before rows_free. */
void rows_iter_close(struct rows_iter *it);

/* Was a prefix of this one deleted, so that none of its rows in the database is there any more? */
bool rows_hide_written(const struct rows *r, struct view prefix);

/* ---- checkpoint --------------------------------------------------------------------------------------------------- */

/* Memory of a layer, in bytes, all overhead counted. */
size_t rows_dirty_bytes(const struct rows *r);
size_t rows_frozen_bytes(const struct rows *r);
size_t rows_dirty_count(const struct rows *r);    /* deletions count, too */

/* Dirty becomes frozen, in constant time. There is no frozen layer before. */
void rows_freeze(struct rows *r);
MUST_USE bool rows_is_frozen(const struct rows *r);
/* Adds all frozen rows to `batch`, which state_store.h makes one image of. Thread: checkpoint. */
void rows_write_frozen(const struct rows *r, struct state_batch *batch);
/* The frozen rows are in the database: forget them. */
void rows_drop_frozen(struct rows *r);
/* The next checkpoint deletes rows that hold messages. */
bool rows_delete_messages(const struct rows *r);
