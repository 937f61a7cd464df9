#pragma once
/*
 * retained_tombstones.h - when the retained messages of two-way topics, or of a cloud with a standby, were deleted. After a restore, a tombstone tells a deleted
 * message from one that has never arrived (retained_compare.h).
 *
 * A tombstone is a replicated row, shared by all peers. It stays when its topic gets a new message. The oldest ones are evicted.
 * The deletion's acknowledgement does not wait for the row.
 *
 * Units      Unix milliseconds, by the clock of the broker where the deletion was published.
 * Threads    a worker; fed_tombstones_stop(): main.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/cursor.h"

struct message;
struct fed_peer;
struct worker;

enum { FED_SAME_DELETION_MS = 5 }; /* the conversions between clocks round the time of a tombstone */

struct fed_tombstone {
    struct view topic;
    uint64_t    deleted_ms;
    uint64_t    publisher; /* as in struct message; a listing does not have it */
};

struct fed_change {
    uint64_t at_ms, publisher;
};

/* Replaces the topic's tombstone. Does nothing for a topic above 512 bytes. */
void fed_tombstones_add(struct worker *w, struct fed_tombstone t);
/* When the topic was deleted; 0: it has no tombstone. */
uint64_t fed_tombstones_find(struct view topic);
/* The publication of `current`. If that is NULL: the topic's deletion, even if it is not stored yet; or all zero. */
struct fed_change fed_retained_last_change(struct view topic, const struct message *current);
/* The message that deletes the topic at that time; a reference. */
struct message *fed_retained_deletion(const struct worker *w, struct view topic, uint64_t deleted_ms);
/* When this broker stored the topic's tombstone, by its own clock, if the deletion came from this peer; else 0. */
uint64_t fed_tombstones_received_ms(struct view topic, const struct fed_peer *p);
/* Appends up to `count` tombstones to `out`, and advances `position`, which is empty at first. False: no more follow. */
MUST_USE bool fed_tombstones_read(struct buffer *position, unsigned count, struct buffer *out);
/* Decodes the next of those. False at the end. */
MUST_USE bool fed_tombstone_next(struct cursor *c, struct fed_tombstone *out);

/* Once a second on worker 0: repeats a failed write, and evicts. */
void fed_tombstones_tick(struct worker *w);
void fed_tombstones_stop(void);
