/* compaction_lag.c - see compaction_lag.h. */
#include "storage/db/compaction_lag.h"

#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/os/container.h"
#include "storage/db/db_handle.h"
#include "storage/db/disk_reserve.h"

enum { WAIT_AT_LIMIT_MS = 3000, POLL_MS = 20 };

/* RocksDB has this property only as text. */
static unsigned level0_files(struct db *db, unsigned family)
{
    char    *text = rocksdb_property_value_cf(db->rocks, db_family(db, family), "rocksdb.num-files-at-level0");
    unsigned files = text ? (unsigned)strtoul(text, NULL, 10) : 0;

    rocksdb_free(text);
    return files;
}

/* Of the family that has the most. */
static unsigned most_level0_files(struct db *db)
{
    unsigned files = 0;

    for (unsigned i = 0; i < db->family_count; i++)
        files = max_u32(files, level0_files(db, i));
    return files;
}

static uint64_t level0_bytes(struct db *db)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db->rocks);
    uint64_t                   bytes = 0;

    for (int i = 0; i < rocksdb_livefiles_count(files); i++)
        bytes += rocksdb_livefiles_level(files, i) == 0 ? rocksdb_livefiles_size(files, i) : 0;
    rocksdb_livefiles_destroy(files);
    return bytes;
}

/* After a failure, no compaction will end the wait. The next write reports it. */
static bool has_background_error(struct db *db)
{
    uint64_t count = 0;

    return rocksdb_property_int(db->rocks, "rocksdb.background-errors", &count) != 0 || count > 0;
}

unsigned compaction_lag_ms(struct db *db)
{
    unsigned files, limit = db->level0_limit_files;

    if (limit == 0)
        return 0;
    assert(limit > LEVEL0_LAGS_FILES);
    files = min_u32(max_u32(most_level0_files(db), LEVEL0_LAGS_FILES), limit);
    return WAIT_AT_LIMIT_MS * (files - LEVEL0_LAGS_FILES) / (limit - LEVEL0_LAGS_FILES);
}

bool compaction_lag_lacks_room(struct db *db, const struct disk_reserve *reserve)
{
    bool lags = db->level0_limit_files != 0 && most_level0_files(db) >= LEVEL0_LAGS_FILES;

    return lags && reserve && level0_bytes(db) > disk_reserve_account(reserve).room_bytes && !has_background_error(db);
}

/* A compaction or a scan has all files of level 0 open at once, whatever max_open_files says. */
static bool lacks_descriptors(struct db *db)
{
    unsigned files = 0;

    for (unsigned i = 0; i < db->family_count; i++)
        files += level0_files(db, i);
    return files >= container_reserved_descriptors() / 4 && most_level0_files(db) >= LEVEL0_LAGS_FILES &&
           !has_background_error(db);
}

void compaction_lag_wait(struct db *db, const struct disk_reserve *reserve)
{
    for (unsigned waited_ms = 0;
         waited_ms < compaction_lag_ms(db) || compaction_lag_lacks_room(db, reserve) || lacks_descriptors(db);
         waited_ms += POLL_MS)
        (void)usleep(POLL_MS * 1000);
}
