#pragma once
/*
 * retained_store.h - the retained messages of this node, found by topic name or by filter.
 *
 * An index in memory and nothing else: what may be stored, for how long and
 * how much of it is decided by the caller, who also skips what has expired.
 *
 * Ownership  the store holds one reference to each message; what it gives out
 *            carries a reference of its own.
 * Threads    any; an iterator belongs to one thread at a time. No callback runs
 *            with a lock held.
 */
#include "broker/lib/base/view.h"

struct message;
struct retained_store;
struct retained_iter;

struct retained_store *retained_store_new(void);
void retained_store_free(struct retained_store *rs);    /* no iterators left */

/* Keeps m under its topic, in place of what was there; takes a reference.
 * True when there was nothing. */
bool retained_put(struct retained_store *rs, struct message *m);
/* Only where there is nothing. */
bool retained_add(struct retained_store *rs, struct message *m);
/* True when something was there. */
bool retained_remove(struct retained_store *rs, struct view topic);
/* Removes this very message: not one that has replaced it meanwhile. */
bool retained_remove_message(struct retained_store *rs, const struct message *m);
/* Puts m in the place of this very message of its topic, if that is still there; takes a reference then. */
void retained_replace_message(struct retained_store *rs, struct message *old, struct message *m);
/* A reference, or NULL. */
struct message *retained_get(struct retained_store *rs, struct view topic);

size_t retained_count(const struct retained_store *rs);
size_t retained_bytes(const struct retained_store *rs);    /* sum of message_size() */

/* ---- by filter ---- */

/* All messages whose topic the filter (no prefix) matches, in no order; '$' topics only if its first level is
 * not a wildcard [MQTT-4.7.2-1], or it is empty: then all there are. A message put or removed while the iterator lives may or may not be found;
 * any other is found once. */
struct retained_iter *retained_iter_new(struct retained_store *rs, struct view filter);
/* Looks at `nodes` at most (a lock is held for so long), and stores up to `room` references in out[]. Returns
 * their number, which may be 0 before the end; *done when there are no more. */
size_t retained_iter_next(struct retained_iter *it, unsigned nodes, struct message **out, size_t room, bool *done);
void retained_iter_free(struct retained_iter *it);

/* All messages in portions, in no order: passes over *skip of them, which it counts down, then stores up to `room`
 * references. Looks at `nodes` at most. *at begins as 0. One that moves because a neighbour came may be missed or
 * seen twice. Returns how many; *done when there are no more. */
size_t retained_some(struct retained_store *rs, uint64_t *at, unsigned nodes, uint64_t *skip, struct message **out,
                     size_t room, bool *done);
