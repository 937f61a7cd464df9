#pragma once
/*
 * groups.h - table G: how far a shared group has come in its index (sessions.md §7.8).
 *
 *        base    bits
 *   ───────┤ 1 1 0 1 0 0 1     done: everything up to base, and base + 1 + i for each set bit i
 *
 * A straggler is a message that a member leaves open while the group goes on. It is marked like one that is done, so that
 * the base can pass it, and has a row of its own until it is done or a limit drops it.
 *
 * The filter's floor follows what is done without a gap, through the group's own
 * N row (c = FFFF). Members of a client shard have N rows, too, so that the
 * filter stays while there are any; their floors mean nothing.
 *
 * Threads  the state thread.
 */
#include "storage/shard/command.h"
#include "storage/state/state_machine.h"

struct filter;
struct shard;

void groups_gdone(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);

/* The group's own N row is new: it begins with what comes next. */
void group_begin(struct shard *s, struct filter *f);
bool group_is_done(struct shard *s, const struct filter *f, uint64_t n);
void group_mark_done(struct shard *s, struct filter *f, uint64_t n);
/* Forgets the stragglers up to the floor, which has risen. */
void group_floor_rose(struct shard *s, const struct filter *f);
/* How many ordinals above the floor are done. */
uint64_t group_done_above_floor(struct shard *s, const struct filter *f);
/* The highest ordinal that is done or a straggler. */
uint64_t group_newest_passed(struct shard *s, const struct filter *f);
/* Writes the first `most` ordinals from `first` to `last` that are not done, and returns their number. */
size_t group_list_open(struct shard *s, const struct filter *f, uint64_t first, uint64_t last, uint64_t *out,
                       size_t most);
