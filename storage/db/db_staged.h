#pragma once
/*
 * db_staged.h - a write batch and a table file as one atomic write. Part of db.c, which has the public side.
 *
 * Many sorted rows cost under half the CPU as a table file, because they pass neither the write-ahead log nor a memtable.
 * RocksDB cannot commit such a file together with a batch, so the batch carries a redo record:
 *
 *   1  the caller writes and syncs the staged file
 *   2  the batch, synced, with the format row saying "unfinished"      <- the commit point
 *   3  RocksDB ingests a copy of the file
 *   4  the format row is restored, synced, and the file is removed
 *
 * After a crash before step 2, the next open removes the file. After a later one, it repeats steps 3 and 4. Ingesting twice
 * is harmless, because nothing else is written in between. The file is copied because RocksDB modifies a file that it moves,
 * and refuses to ingest that again.
 *
 * The redo record is the format row (db_format.h) so that a release without this module refuses the database, instead of
 * opening it without the rows of the file.
 *
 * Threads    one at a time, and no other thread writes to the family meanwhile.
 */
#include "storage/db/db.h"

/* Steps 2 to 4. After a failure the database must be closed; the next open finishes the write if it was committed. */
MUST_USE enum status db_staged_commit(struct db *db, const struct db_format *format, struct rocksdb_writebatch_t *batch,
                                      unsigned family);
/* Called by db_open() before it checks the format. */
MUST_USE enum status db_staged_recover(struct db *db, const struct db_format *format, unsigned family_count);
