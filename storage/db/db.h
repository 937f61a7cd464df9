#pragma once
/*
 * db.h - the narrow door to RocksDB: open and close in the right order,
 * errors as one log line and an enum status, copies by hard links.
 *
 * Log and state are two of these. Those who write many rows build a
 * rocksdb_writebatch_t themselves (rocksdb/c.h, inside storage/ only) and hand
 * it to db_write().
 *
 * Debian's RocksDB has its assertions on: an iterator, a snapshot or a column
 * family handle that is open at rocksdb_close() ends the process. Handles are
 * closed here; iterators and snapshots are their maker's.
 *
 * There is always a write-ahead log. Without one, several families would have
 * to be flushed as one, and RocksDB's C interface flushes them one by one even
 * under atomic_flush: a crash in between leaves half an image.
 *
 * Ownership  db_open() returns it, db_close() frees it.
 * Threads    any, after db_open() returned and before db_close() is called.
 * Errors     logged here with database, operation and RocksDB's words, once;
 *            the caller gets ST_CORRUPT (damaged bytes), ST_BUSY (held by
 *            another process), ST_UNSUPPORTED (written by a newer version),
 *            or ST_IO.
 */
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"
#include "storage/db/db_format.h"

struct buffer;
struct db;
/* As rocksdb/c.h declares them. */
struct rocksdb_t;
struct rocksdb_column_family_handle_t;
struct rocksdb_iterator_t;
struct rocksdb_writebatch_t;
struct rocksdb_options_t;

enum { DB_FAMILIES_MAX = 16 };

enum db_profile {
    DB_CLOUD,    /* memory for speed */
    DB_EDGE,     /* a few MB in all */
};

/* What is not said (0) is the profile's. */
struct db_family {
    const char *name;
    uint64_t    write_buffer_bytes;
    unsigned    level0_files;          /* as many are merged; 0: RocksDB's 4 */
    bool        bloom;                 /* point reads of keys that often do not exist */
    bool        lz4;                   /* compress what is not sealed */
    bool        holds_messages;        /* its readers can do without a damaged block: damage.h */
    uint64_t    spared_bytes;          /* its files have spare copies while they have no more in all: spares.h */
};

struct db_options {
    const char             *name;      /* in log lines: "log", "state" */
    const char             *path;      /* its own folder; made, with those above it, when missing */
    enum db_profile         profile;
    const struct db_family *families;
    unsigned                family_count;
    const struct db_format *format;
    bool                    always_synced;    /* every write is: wal_check.h can tell damage from a torn tail */
    bool                    pads_wal;         /* for faster syncs: wal_padding.h. Needs always_synced and one family */
    bool                    spreads_stalls; /* its writer uses compaction_lag.h */
    uint64_t                wal_ahead_bytes;  /* most that a write-ahead log takes of the disk in advance; 0: as a write buffer */
    uint64_t                cache_bytes;
    unsigned                jobs;
    int                     max_open_files;
    bool                    keeps_spares;     /* of the families that ask for them, */
    bool                    spares_logs;      /*   and of the write-ahead log and the manifest */
    bool                    is_salvaged;      /* by db_salvage.h, which deals with the damage that remains */
    bool                    skips_format;     /* it is only read, and the row with its format may be lost */
};

/* Also checks the format, and migrates an older one: db_format.h. */
MUST_USE enum status db_open(const struct db_options *o, struct db **out);
/* All iterators and snapshots are closed by now. NULL does nothing. */
void db_close(struct db *db);

/* Borrowed until db_close(). `family` is a position in db_options.families. */
const char                            *db_name(const struct db *db);
const char                            *db_path(const struct db *db);
struct rocksdb_t                      *db_rocks(struct db *db);
struct rocksdb_column_family_handle_t *db_family(struct db *db, unsigned family);
/* The options this family was opened with: for SST files that will be ingested. */
const struct rocksdb_options_t        *db_family_options(const struct db *db, unsigned family);

/* All rows of the batch or none, whatever their families. synced: on disk on return, and so is all before it. */
MUST_USE enum status db_write(struct db *db, struct rocksdb_writebatch_t *batch, bool synced);
/* Where the table file for db_write_staged() is to be written. Writes FILE_PATH_MAX bytes at most. */
void db_staged_path(const struct db *db, char *out);
/* The batch, and then the rows of that file, which is synced and belongs to `family`: all or none, on disk on return. Readers
 * may see the batch a moment before the file. Nobody else writes meanwhile. After a failure the database must be closed. */
MUST_USE enum status db_write_staged(struct db *db, struct rocksdb_writebatch_t *batch, unsigned family);
/* One row, as a write of its own. */
MUST_USE enum status db_put(struct db *db, unsigned family, struct view key, struct view value, bool synced);
/* The value replaces what is in *out. ST_NOT_FOUND is not logged. */
MUST_USE enum status db_get(struct db *db, unsigned family, struct view key, struct buffer *out);

/* No row in any family. */
MUST_USE enum status db_is_empty(struct db *db, bool *out);

/* Over the keys from `lower` up to, not including, `upper`; an empty view is no bound. Free with db_iterator_free(). */
struct db_iterator {
    struct rocksdb_iterator_t *rocks;
    struct db                 *_db;
    void                      *_read_options;
    char                      *_bounds;    /* RocksDB does not copy them */
};
struct db_iterator db_iterator_open(struct db *db, unsigned family, struct view lower, struct view upper);
bool               db_iterator_valid(const struct db_iterator *it);
void               db_iterator_next(struct db_iterator *it);
void               db_iterator_seek(struct db_iterator *it, struct view key); /* to the first row at or above it */
void               db_iterator_last(struct db_iterator *it);           /* to the last row there is */
struct view        db_iterator_key(const struct db_iterator *it);      /* until the next move */
struct view        db_iterator_value(const struct db_iterator *it);
/* To be asked when it is no longer valid: was that the end, or damage? */
MUST_USE enum status db_iterator_status(const struct db_iterator *it);
void                 db_iterator_free(struct db_iterator *it);

/* What is in memory goes to files, family by family. Without `wait` it only starts. */
MUST_USE enum status db_flush(struct db *db, bool wait);
/* Reads every row, and repairs what damage.h can. ST_CORRUPT: other damage remains. */
MUST_USE enum status db_read_all(struct db *db);
/* Opens the copy that db_checkpoint() has made, and reads every row. ST_CORRUPT: it was damaged, even if that has been repaired. */
MUST_USE enum status db_verify_copy(struct db *db, const char *path);
/* With keeps_spares: copies the table files that are new. By the thread that writes. */
void db_keep_spares(struct db *db);

struct db_table {
    unsigned level;
    uint32_t family_id; /* RocksDB's */
    bool     holds_messages;
};
/* Looks a table file up in a closed database, also if the file cannot be opened. */
MUST_USE bool db_find_table(const struct db_options *o, const char *name, struct db_table *out);
/* RocksDB's text of the last damage that this thread has met; empty: none. */
const char *db_last_damage(void);
/* What was read lately is read anew when it is wanted again. */
void db_forget_blocks(struct db *db);
/* A copy of now in the folder `path`, which must not exist; hard links where the file system can. */
MUST_USE enum status db_checkpoint(struct db *db, const char *path);

/* Compactions of all databases of the process have the lowest priority from now on. */
void db_compactions_yield(void);

/* The space that flushes and compactions hold for now: table files that are not live yet, and files that are being deleted. It visits each file. */
uint64_t db_scratch_bytes(struct db *db);
/* "rocksdb.total-sst-files-size" and its like; 0 when RocksDB does not know it. */
uint64_t db_property(struct db *db, unsigned family, const char *name);

/* For callers of rocksdb/c.h: logs and frees `err`. ST_OK when it is NULL. Damage takes the path of damage.h. */
MUST_USE enum status db_check(const struct db *db, const char *operation, char *err);
