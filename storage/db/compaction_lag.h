#pragma once
/*
 * compaction_lag.h - spreads the wait for a long compaction over many writes.
 *
 * By default, RocksDB blocks a flush from 20 files in level 0 until the compaction ends, which takes longer the larger the store is.
 * With db_options.spreads_stalls it blocks only at a higher limit. In between, the writer waits here before it adds a file.
 * A small volume keeps the default, because a compaction needs free space for all files of level 0.
 *
 * Threads    any.
 */
#include "broker/lib/base/base.h"

struct db;

enum { LEVEL0_LAGS_FILES = 20 };

/* The wait that is due now. It grows with the files, to three seconds. */
unsigned compaction_lag_ms(struct db *db);
/* Returns early when the compaction ends. */
void compaction_lag_wait(struct db *db);
