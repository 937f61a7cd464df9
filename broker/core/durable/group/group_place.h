#pragma once
/*
 * group_place.h - how far a shared group is in a shard, for nodes that lack the shard (shard_far.h).
 *
 *   question: fid8        answer: token8 is_empty1 base8 bits straggler8 ... (struct group_state); nothing: there is no such group
 *
 * Threads    the state thread answers; an answer is read on any.
 */
#include "broker/lib/base/view.h"

struct cursor;
struct far_asked;
struct group_state;

void group_place_serve(struct far_asked *a);
/* What an answer begins with. False: there is no such group. */
MUST_USE bool group_place_read_head(struct cursor *answer, uint64_t *token, bool *is_empty);
/* The whole answer. */
MUST_USE bool group_place_read_state(struct view answer, struct group_state *out);
