#pragma once
/*
 * db_format.h - which version of its layout a database has.
 *
 * A row of its own says it: key 00, value `01 version2` (little endian), in the
 * family the format names. db_open() asks first: a newer version is refused
 * with ST_UNSUPPORTED and left untouched, an older one goes up step by step,
 * a database without rows gets the current one, and one that has rows but no
 * version is not ours: ST_CORRUPT.
 *
 * A step may write as often as it needs to, but must bear being run again from
 * its start: the version is recorded, synced, when the step has returned.
 *
 * During a staged write (db_staged.h) the value is `01 FFFF version2 family1`.
 */
#include "broker/lib/base/status.h"

struct db;
struct rocksdb_writebatch_t;

struct db_format_step {
    uint16_t from;                         /* the version it finds; it leaves from + 1 */
    enum status (*run)(struct db *db);
};

struct db_format {
    uint16_t                     version;
    unsigned                     family;   /* position of the family that holds the row */
    const struct db_format_step *steps;
    unsigned                     step_count;
};

/* Called by db_open(). The reason of a refusal is logged with path, found and known version. */
MUST_USE enum status db_format_check(struct db *db, const struct db_format *format);
/* Writes the row, synced. */
MUST_USE enum status db_format_record(struct db *db, const struct db_format *format, uint16_t version);

/* A staged write that is committed, and whose file may not have been ingested. */
struct db_unfinished {
    uint16_t version;    /* of the database */
    uint8_t  family;     /* of the file */
};
void db_format_put_unfinished(struct db *db, const struct db_format *format, struct db_unfinished write,
                              struct rocksdb_writebatch_t *batch);
/* ST_NOT_FOUND: the row names no such write. */
MUST_USE enum status db_format_get_unfinished(struct db *db, const struct db_format *format, struct db_unfinished *out);
