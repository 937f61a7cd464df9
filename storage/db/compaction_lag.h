#pragma once
/*
 * compaction_lag.h - spreads the wait for a long compaction over many writes.
 *
 * By default, RocksDB blocks a flush from 20 files in level 0 until the compaction ends, which takes longer the larger the store is.
 * With db_options.spreads_stalls it blocks only at a higher limit. In between, the writer waits here before it adds a file.
 *
 * A compaction needs free space for all files of level 0. So a small volume keeps the default, and the writer waits for the whole
 * compaction when a copy of those files would not fit above the disk reserve, or when they would need more than their share of the
 * reserved file descriptors.
 *
 * Threads    any.
 */
#include "broker/lib/base/base.h"

struct db;
struct disk_reserve;

enum { LEVEL0_LAGS_FILES = 20 };

/* The wait that is due now. It grows with the files, to three seconds. */
unsigned compaction_lag_ms(struct db *db);
/* Whether level 0 may not grow any further. `reserve` is NULL for a volume without limits. */
bool compaction_lag_lacks_room(struct db *db, const struct disk_reserve *reserve);
/* Returns early when the compaction ends. */
void compaction_lag_wait(struct db *db, const struct disk_reserve *reserve);
