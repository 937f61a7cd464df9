#pragma once
/*
 * invariants.h - what must hold of a topic shard after every command (sessions.md §9), looked at in one walk.
 *
 * For tests and the simulator: it costs a read of all I rows.
 *
 *   I2  floor <= head, and no floor of a client shard above head
 *   I3  each ordinal above the floor lies in exactly one of runs, frozen tail, tail
 *       a generation counts the I rows that name it
 *
 * Threads: the state thread.
 */
#include "broker/lib/base/base.h"

struct shard;

/* NULL: all holds; else which one does not, and *fid whose. */
const char *shard_broken(struct shard *s, uint64_t *fid);
/* Is there an N row: does that client shard want the filter? (I4: wherever it has an X.) */
bool shard_is_wanted(const struct shard *s, uint64_t fid, uint16_t client_shard);
