#pragma once
/*
 * state_db.h - what the applied state needs of a database.
 *
 * An interface with two makers: RocksDB (state_db_rocks.c), and memory for the
 * simulator and tests (state_db_memory.c).
 *
 * Files of sorted bodies are *ingested*, a batch of rows is *written*; both are
 * all or nothing over all families, and durable on return. So after a crash
 * the database is exactly as of the last batch, plus perhaps files whose batch
 * was not written: body_store.h finds those.
 *
 * The batch (sessions.md §6.1) is made durable by a synced write-ahead log, not
 * by a flush: RocksDB's C interface flushes families one by one (db.h), and a
 * flush for each checkpoint of each group would fill level 0 with small files
 * of rows that the next checkpoint overwrites. Bodies, which are nearly all the
 * bytes, go past the log as files. So do retained messages when a checkpoint has
 * many, as a part of its batch (db_staged.h).
 *
 * A failure to write ends the process with its reason, since the consensus log
 * holds everything again; a failure to read is a status, and may pass.
 *
 * Ownership  what *_new and iter_open return is given back before close().
 * Threads    reading: any. Writing: one at a time, the checkpoint thread once
 *            it runs. The memory maker: one thread for all.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"
#include "storage/state/state_keys.h"

enum state_family { FAMILY_SMALL, FAMILY_BODY, FAMILY_RETAINED, FAMILY_DELAYED, FAMILY_META, STATE_FAMILIES };

/* Encryption of values at rest. Both append to `out`; the key is bound to the result. Threads: any. open() says
 * ST_CORRUPT, or ST_DENIED when it has no such key. */
struct value_cipher {
    void (*seal)(void *arg, struct view key, struct view plain, struct buffer *out);
    enum status (*open)(void *arg, struct view key, struct view sealed, struct buffer *out);
    void *arg;
};

struct db;
struct disk_reserve;
struct state_db;
struct state_iter;
struct state_batch;
struct state_file;

struct state_db_ops {
    void (*close)(struct state_db *db);

    /* The value replaces what is in `room`. ST_NOT_FOUND, ST_CORRUPT, ST_IO. */
    enum status (*get)(struct state_db *db, enum state_family family, struct view key, struct buffer *room);
    /* Over the keys from `from` below `end`, which are copied; as of now, whatever is written later. */
    struct state_iter *(*iter_open)(struct state_db *db, enum state_family family, struct view from, struct view end);
    /* Views are good until the next call. ST_NOT_FOUND: no more. */
    enum status (*iter_next)(struct state_iter *it, struct view *key, struct view *value);
    /* The next row is the first at or above `key`, which lies above the last row given. */
    void (*iter_seek)(struct state_iter *it, struct view key);
    void (*iter_close)(struct state_iter *it);

    /* The last key from `from` below `end`, in place of what is in `key`; or one above it, and none there may be one.
     * ST_NOT_FOUND. */
    enum status (*last_key)(struct state_db *db, enum state_family family, struct view from, struct view end,
                            struct buffer *key);

    struct state_batch *(*batch_new)(struct state_db *db);
    void (*batch_put)(struct state_batch *b, enum state_family family, struct view key, struct view value);
    void (*batch_delete)(struct state_batch *b, enum state_family family, struct view key);
    /* All keys from `from` below `end`, puts of the same batch that came before included. */
    void (*batch_delete_range)(struct state_batch *b, enum state_family family, struct view from, struct view end);
    /* Announces that the batch's remaining puts and deletes in this family are many, at least one, and in ascending order, and
     * that no range follows. Once per batch. NULL: the database has no use for that. */
    void (*batch_expect_sorted)(struct state_batch *b, enum state_family family);
    /* And frees it. */
    void (*write)(struct state_db *db, struct state_batch *b);
    /* Nothing has been written for a while, by the thread that asks: what was may leave memory. NULL: a stepwise store has no such thread. */
    void (*rest)(struct state_db *db);
    /* Gives back the space of deleted messages that lie in rows, as far as that needs no rewriting. By the thread that writes. NULL: as
     * for rest(). */
    void (*reclaim)(struct state_db *db);

    /* A file of ascending keys for the family `body`. */
    struct state_file *(*file_new)(struct state_db *db);
    void (*file_put)(struct state_file *f, struct view key, struct view value);
    /* Takes all of them in at once and frees them. */
    void (*ingest)(struct state_db *db, struct state_file **files, size_t count);
    /* Calls fn for the files of the family `body`, in no order, with their first and last key: what was dropped by range
     * may still be there. */
    void (*each_body_file)(struct state_db *db, void (*fn)(void *arg, struct view first, struct view last), void *arg);
    /* Gives the room of all `body` keys from `from` below `end` back. */
    void (*drop_bodies)(struct state_db *db, struct view from, struct view end);
};

struct state_db {
    const struct state_db_ops *ops;
    struct value_cipher        cipher;    /* seal NULL: values lie there as they are */
    struct disk_reserve       *reserve;   /* of its volume; NULL: there is no limit */
};

struct state_db_options {
    const char         *path;      /* a folder; made if it is not there */
    bool                edge;      /* a few MB of memory instead of speed */
    struct value_cipher cipher;
    struct disk_reserve *reserve;
    bool                is_only_copy; /* no other node has the data: spares.h */
};

/* As db_open(): ST_CORRUPT, ST_UNSUPPORTED, ST_BUSY, ST_IO; the reason is logged. */
MUST_USE enum status state_db_open(const struct state_db_options *o, struct state_db **out);
/* As db_salvage(), before state_db_open(). */
MUST_USE enum status state_db_salvage(const struct state_db_options *o);
/* What it lies in, for backup.h; NULL: in memory. Borrowed. */
struct db *state_db_rocks(struct state_db *db);
/* Cannot fail. */
struct state_db *state_db_open_memory(struct value_cipher cipher);

/* The state cannot be written, or not be read where nobody can do without: logs and aborts. */
_Noreturn void state_db_fatal(const char *doing, enum status st);

/* For a read that somebody cannot do without and that said `st`: true after a pause, to be tried again, since a disk that
 * is away for seconds may come back and waiting loses nothing. False: there is no hope, or it took too long. `tries`
 * begins at 0. Threads: any that may wait. */
MUST_USE bool state_db_wait(enum status st, unsigned *tries);

/* Where a table lies. */
enum state_family state_family_of(enum state_table table);

/* The first key behind all that start with `prefix`, in place of what is in `out`. The prefix is not all FF. */
struct view state_prefix_end(struct view prefix, struct buffer *out);

/* What lies in the database for `plain`: itself, or sealed in `room`, which is overwritten. */
struct view state_db_seal(const struct state_db *db, struct view key, struct view plain, struct buffer *room);
/* The reverse, in place of what is in `plain`; ST_CORRUPT, ST_DENIED. */
MUST_USE enum status state_db_unseal(const struct state_db *db, struct view key, struct view sealed,
                                     struct buffer *plain);
