#pragma once
/*
 * wal_padding.h - zeros ahead of RocksDB's position in its write-ahead log.
 *
 * The sync of a write that lengthens a file must also store the file's size and block map. The sync of a write over existing
 * blocks stores only the data, and takes about half the time and a third of the CPU. So while writes are small, zeros are
 * appended to the current write-ahead log in advance:
 *
 *   records ... records | 0 0 0 0 0 0 0 0 |
 *                       ^ RocksDB writes  ^ the file ends
 *
 * RocksDB skips zeros when it reads the log, and wal_check.h takes them for its end. Padded bytes are written twice, so large
 * writes get no padding.
 *
 * Zeros are only ever appended, and only while nothing else writes or copies the database. They can therefore not replace a
 * record. A copy must flush the database first: that starts a new file, and a padded file must not be copied while it is written.
 *
 * Ownership  wal_padding_new() borrows the folder's path until wal_padding_free(). With NULL, every function does nothing.
 * Threads    any.
 */
#include "broker/lib/base/status.h"

enum {
    WAL_PADDING_BYTES = 256 * KIB,        /* appended at a time */
    WAL_PADDING_WRITE_MAX = 32 * KIB,     /* the largest write that counts as small */
    WAL_PADDING_AFTER_WRITES = 16,        /* small ones in a row */
};

struct wal_padding;

struct wal_padding *wal_padding_new(const char *folder);
void                wal_padding_free(struct wal_padding *p);

/* Before a batch of this size is written. ST_IO, logged: the disk refused the zeros, and wal_padding_end() must not follow. */
MUST_USE enum status wal_padding_begin_write(struct wal_padding *p, size_t bytes);
void wal_padding_begin_copy(struct wal_padding *p);
/* After the write or the copy. */
void wal_padding_end(struct wal_padding *p);
