/* compaction_lag.c - see compaction_lag.h. */
#include "storage/db/compaction_lag.h"

#include <stdlib.h>
#include <unistd.h>

#include "storage/db/db_handle.h"

enum { WAIT_AT_LIMIT_MS = 3000, POLL_MS = 20 };

/* RocksDB has this property only as text. */
static unsigned level0_files(struct db *db, unsigned family)
{
    char    *text = rocksdb_property_value_cf(db->rocks, db_family(db, family), "rocksdb.num-files-at-level0");
    unsigned files = text ? (unsigned)strtoul(text, NULL, 10) : 0;

    rocksdb_free(text);
    return files;
}

unsigned compaction_lag_ms(struct db *db)
{
    unsigned files = LEVEL0_LAGS_FILES, limit = db->level0_limit_files;

    if (limit == 0)
        return 0;
    assert(limit > LEVEL0_LAGS_FILES);
    for (unsigned i = 0; i < db->family_count; i++)
        files = max_u32(files, level0_files(db, i));
    return WAIT_AT_LIMIT_MS * (min_u32(files, limit) - LEVEL0_LAGS_FILES) / (limit - LEVEL0_LAGS_FILES);
}

void compaction_lag_wait(struct db *db)
{
    for (unsigned waited_ms = 0; waited_ms < compaction_lag_ms(db); waited_ms += POLL_MS)
        (void)usleep(POLL_MS * 1000);
}
