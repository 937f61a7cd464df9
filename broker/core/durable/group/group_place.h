#pragma once
/*
 * group_place.h - how far a shared group is in a shard, for nodes that lack the shard (shard_far.h).
 *
 *   question: fid8 [after8]    answer: token8 is_empty1 base8 bits straggler8 ...; nothing: there is no such group
 *
 * An answer has one page of the stragglers above `after`. Only a node of level 15 has any.
 *
 * Threads    the state thread answers; an answer is read on any.
 */
#include "storage/shard/shard.h"

struct cursor;
struct far_asked;

/* How far a group was when it was asked. One allocation. */
struct group_snapshot {
    struct group_state state;
    size_t             straggler_count;
    uint64_t           stragglers[]; /* ascending, up to the base */
};

void group_place_serve(struct far_asked *a);
/* What an answer begins with. False: there is no such group. */
MUST_USE bool group_place_read_head(struct cursor *answer, uint64_t *token, bool *is_empty);
/* Replaces `question` with the one for the next page. `so_far` is NULL at first. */
void group_snapshot_ask(struct buffer *question, uint64_t fid, const struct group_snapshot *so_far);
/* Adds an answer to *so_far, which the caller frees. True: ask again. Otherwise *so_far is complete, or NULL if there is no such group. */
MUST_USE bool group_snapshot_add(struct group_snapshot **so_far, struct view answer);
/* The first ordinal from `n` on that is a straggler or above the base. */
uint64_t group_snapshot_skip_done(const struct group_snapshot *g, uint64_t n);
bool     group_snapshot_is_straggler(const struct group_snapshot *g, uint64_t n);
