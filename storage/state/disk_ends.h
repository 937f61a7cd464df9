#pragma once
/*
 * disk_ends.h - where each table of a group ends in the database.
 *
 * Sessions, filters and much else have ascending numbers in their keys, and
 * what is asked of a new one is mostly whether there is something. Behind the
 * table's last key there is nothing, and no need to ask the database.
 *
 * Threads    the state thread.
 */
#include "broker/lib/base/buffer.h"
#include "storage/state/state_keys.h"

struct state_db;

struct disk_end {
    bool          known;
    struct buffer last;    /* the last key, without table and shard, or one above it; empty: there is none */
};

struct disk_ends {
    struct disk_end tables[TABLES_END];
};

/* Is there nothing at or above `key` in its table? */
MUST_USE bool disk_ends_before(struct disk_ends *e, struct state_db *db, struct view key);
/* The table's last key among those just written; without table and shard. */
void disk_ends_wrote(struct disk_ends *e, enum state_table table, struct view last);
void disk_ends_fini(struct disk_ends *e);
