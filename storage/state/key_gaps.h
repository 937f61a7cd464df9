#pragma once
/*
 * key_gaps.h - a cache of key ranges of FAMILY_RETAINED that have no row on disk.
 *
 * RocksDB reads the value of every key that an iterator passes. A scan records the gap after each large row, so that later scans
 * find the next key without reading. Only a put can make a gap wrong, so each write with a put empties the cache.
 *
 * Threads    any. The process has one cache, which serves the database that reset it last.
 */
#include "broker/lib/base/buffer.h"

struct state_db;

/* The database calls it when it opens, and before a write with a put returns. NULL: the database closes. */
void key_gaps_reset(const struct state_db *db);
/* Call it before opening the iterator. The next two functions do nothing with an outdated version. */
uint64_t key_gaps_version(const struct state_db *db);
/* Records that no row lies strictly between the two keys. Does nothing if the cache is full. */
void key_gaps_add(uint64_t version, struct view key, struct view next);
/* Replaces `key` with the end of the gap after it. False: no gap is known. */
bool key_gaps_advance(uint64_t version, struct buffer *key);
