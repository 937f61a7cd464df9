#pragma once
/*
 * db_handle.h - struct db, for the files that implement db.h:
 *
 *   db_open.c     options, open and close
 *   db.c          reads and writes
 *   db_errors.c   RocksDB's errors, and the repair of damage while the database is open
 *   db_files.c    table files, spare copies and checkpoints
 */
#include <pthread.h>
#include <rocksdb/c.h>

#include "storage/db/db.h"

struct damaged_block;

enum { DB_DAMAGE_TEXT_MAX = 512 };

struct family {
    char                           *name;
    rocksdb_options_t              *options;
    rocksdb_column_family_handle_t *handle;    /* NULL: not there yet */
    bool                            holds_messages;
    uint64_t                        spared_bytes;
};

struct db {
    char                    *name;
    char                    *path;
    rocksdb_t               *rocks;
    struct db_format         format;
    bool                     is_open;             /* db_open() has succeeded */
    bool                     keeps_spares, spares_logs, is_salvaged;
    pthread_mutex_t          staging;             /* a copy is not made in the middle of a staged write */
    struct slow_delete      *deletes;             /* NULL: files go as the file system does it */
    struct wal_padding      *padding;             /* NULL: the write-ahead log is not padded */
    rocksdb_options_t       *options;
    rocksdb_cache_t         *cache;
    size_t                   cache_bytes;
    unsigned                level0_limit_files; /* 0: RocksDB's own limits apply */
    rocksdb_writeoptions_t  *write_options;
    rocksdb_writeoptions_t  *synced_options;
    rocksdb_readoptions_t   *read_options;
    rocksdb_flushoptions_t  *flush_options[2];    /* [wait] */
    unsigned                 family_count;        /* those of db_options; behind them what else was found */
    unsigned                 family_total;
    struct family            families[2 * DB_FAMILIES_MAX];
};

enum open_mode { OPEN_TO_WRITE, OPEN_TO_READ };

/* A handle whose files are not open yet. db_close() frees it. */
struct db *db_new(const struct db_options *o);
MUST_USE enum status db_open_files(struct db *db, enum open_mode mode);
/* False: no family of db_options has that table file. */
MUST_USE bool db_find_live_table(const struct db *db, const char *name, struct db_table *out);
/* Takes the path of damage.h; `block` may be NULL. ST_IO: it is repaired, and the operation may be tried again. Otherwise ST_CORRUPT. */
enum status db_handle_damage(const struct db *db, const char *operation, const char *err,
                             const struct damaged_block *block);
/* Empties db_last_damage(). */
void db_forget_damage(void);
