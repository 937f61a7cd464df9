#pragma once
/*
 * interest_teller.h - tells nodes without a shard which filters are in it.
 *
 *   interest_mirror.h                                  this node, which has the shard
 *        ── FROM_START, a name for the stream ───────►
 *        ◄── some of the filters there are ───────────   at the end of the turn
 *        ── NEXT ────────────────────────────────────►
 *        ◄── changes since ───────────────────────────   at the end of each turn that has some
 *        ◄── ... the last of them ────────────────────
 *        ── WHERE ───────────────────────────────────►   a few times a second
 *        ◄── an index, and what has changed ──────────
 *
 * Each part has the index of the last entry that was applied when it was told: filters, and changes up to there, are in it or
 * in a part before it. What was there at the start is taken out as numbers and looked up when its turn comes, so that nothing is
 * passed over however the tables move meanwhile: what went since has been told as gone, what came since as added.
 *
 * Who does not take what is sent is forgotten, and so are all of a shard whose rows are replaced by another replica's: they
 * learn it when they ask next, and begin anew (interest_mirror.h has the reasons why that loses nothing).
 *
 * Ownership  the node's durable side (durable.h).
 * Threads    the state thread. No clock, no link of its own: tests drive it.
 */
#include "broker/core/durable/interest/interest_word.h"

struct interest_teller;

/* All are called with the context of interest_teller_new(). */
struct interest_teller_ops {
    /* The fids of all filters of the shard, in any order; to be freed. NULL: it is not here. */
    uint64_t *(*all)(void *context, uint16_t shard, size_t *count);
    /* False: there is no such filter any more. */
    bool (*look)(void *context, uint16_t shard, uint64_t fid, struct told_filter *out);
    /* Index of the last entry that was applied. */
    uint64_t (*applied)(void *context, uint16_t shard);
    /* False: the site is not there, or has too much to read already. */
    bool (*send)(void *context, uint64_t site, struct view message);
};

struct interest_teller *interest_teller_new(uint16_t shards, const struct interest_teller_ops *ops, void *context);
void interest_teller_free(struct interest_teller *t);    /* NULL does nothing */

void interest_teller_hear(struct interest_teller *t, uint64_t from, struct view message);
/* Something changed; f has what interest_word.h draws for the item. */
void interest_teller_tell(struct interest_teller *t, uint16_t shard, enum interest_item item,
                          const struct told_filter *f);
/* Its rows are another replica's now: before the end of the turn in which that happened. */
void interest_teller_replaced(struct interest_teller *t, uint16_t shard);
/* All that was at hand has been applied: sends. */
void interest_teller_turn_end(struct interest_teller *t);
