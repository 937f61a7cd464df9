#pragma once
/*
 * feed_far.h - the feed (log_feed.h) of shards that this node has no replica of.
 *
 *   log_feed_watch ──► state thread ── LINK_FAR_WATCH ──► who leads the shard (feed_served.h)
 *   workers ◄── log_feed_pushed ◄── LINK_FAR_PUSHES ◄──────────────┘
 *   log_feed_read ──── FAR_FEED_READ (shard_far.h) ──────► whoever has the shard: the same answer as of one here
 *
 * Clients that stand at the same place when they come back ask once, and share what is read.
 *
 * When another node begins to lead, or a link was lost, all that is watched is said again. The newest ordinals come first then:
 * what was appended meanwhile is read.
 *
 * Ownership  the node's feed, where there are other nodes.
 * Threads    the state thread, but for what says otherwise.
 */
#include "broker/core/durable/feed/log_feed.h"

struct feed_far;

struct feed_far *feed_far_new(struct durable *d);
void             feed_far_free(struct feed_far *f);    /* NULL does nothing */

/* Somebody here watches a filter that nobody did, or had not been told of its newest; or the last one ceased to. */
void feed_far_watch(struct feed_far *f, uint16_t shard, uint64_t fid, bool on);
/* The shard comes here: nobody else is to push, and what is on its way is dropped. */
void feed_far_leave(struct feed_far *f, uint16_t shard);
/* It has been given up: all that is watched is said to its leader. */
void feed_far_resume(struct feed_far *f, uint16_t shard);
/* The link to another node came, or went: connection 0. */
void feed_far_peer(struct feed_far *f, uint64_t site, uint64_t connection);
/* What `site` says of the filters it was told of: feed_served.h. */
void feed_far_pushes(struct feed_far *f, uint64_t site, struct view pushes);
/* Sends what was said. */
void feed_far_turn_end(struct feed_far *f);
/* Once a second. */
void feed_far_tick(struct feed_far *f);

/* log_feed_read() for them. Thread: any. */
void feed_far_read(struct feed_far *f, struct feed_read *r);
