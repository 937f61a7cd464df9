#pragma once
/*
 * feed_served.h - the feeds of this node's shards, for nodes that have no replica of them: the other end of feed_far.h.
 *
 * What is appended to a filter that another node watches goes there once, however many of its clients want it, and a message
 * that several filters have goes there once as well. When too much waits for a node, pushes to it are dropped: a second later it
 * is told how far its filters are, and reads.
 *
 * Ownership  the node's feed (log_feed.h), where there are other nodes.
 * Threads    the state thread, but for what says otherwise.
 */
#include "broker/core/durable/feed/log_feed.h"

struct far_asked;
struct feed_served;

/*
 * LINK_FAR_WATCH:  what1 shard2 fid8 ...                 enum watch_word
 * LINK_FAR_PUSHES: what1 shard2 fid8 n8 [message] ...    enum push_word; message as in stored.h
 */
enum watch_word {
    WATCH_ON = 1,      /* again: the newest ordinal is told again */
    WATCH_OFF = 2,
    WATCH_NONE = 3,    /* of this shard; fid 0 */
};
enum push_word {
    PUSH_NEWEST = 1,     /* n is the newest so far */
    PUSH_MESSAGE = 2,
    PUSH_SAME = 3,       /* the last message before it, which this filter has as n */
    PUSH_NAMED = 4,      /* it is too large to be pushed: who wants it reads it */
};

struct feed_served *feed_served_new(struct durable *d);
void                feed_served_free(struct feed_served *f);    /* NULL does nothing */

void feed_served_appended(struct feed_served *f, struct shard *s, uint64_t fid, uint64_t n, struct message *m);
/* Another replica's rows took the place of ours: the shard hears again who watches, and they how far the filter is. */
void feed_served_added(struct feed_served *f, struct shard *s, uint64_t fid);
/* What a node says it watches. */
void feed_served_watch(struct feed_served *f, uint64_t site, struct view words);
/* The link to another node came, or went: connection 0. It watches nothing yet. */
void feed_served_peer(struct feed_served *f, uint64_t site, uint64_t connection);
void feed_served_turn_end(struct feed_served *f);
/* Once a second. */
void feed_served_tick(struct feed_served *f);

/* Serve FAR_FEED_READ and FAR_BIG_PART (shard_far.h). */
void feed_served_read(struct far_asked *a);
void feed_served_part(struct far_asked *a);
