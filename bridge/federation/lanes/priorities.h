#pragma once
/*
 * priorities.h - keeps the order of a topic whose priority changes while it has a backlog.
 *
 * The peer's shard has the layout that is in force, and puts each record into the lane that this layout gives its topic
 * (storage/shard/lane/lanes.h). A node offers the shard the layout of its own settings, and remembers the answer so that it applies the
 * limits of the right lane. The order does not depend on what a node remembers.
 *
 * Threads    as the functions say.
 */
#include "bridge/federation/lanes/store.h"

/* Brings p->priorities up to date with the peer's contract. The caller holds fed.lock. */
void fed_priorities_update(struct fed_peer *p);
/* After a change of the contract, offers its layout once, ahead of the records that this worker appends next. Thread: w. */
void fed_priorities_offer_change(struct worker *w, struct fed_peer *p);
/* Offers the layout if lanes in this state would switch to it, or have one that this node does not know. False: they need no offer, and
 * `done` is not called. Thread: w. */
MUST_USE bool fed_priorities_offer_if_needed(struct worker *w, struct fed_peer *p, const struct lanes_state *state,
                                             fed_state_fn *done, void *arg);
