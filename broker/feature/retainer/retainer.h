#pragma once
/*
 * retainer.h - the retained messages of this node, for the control surface and
 * for retained_delivery.c. The data path reaches them through hooks only.
 *
 * Threads    any, unless said otherwise.
 */
#include "broker/feature/retainer/retained_store.h"
#include "broker/lib/base/status.h"

struct publish_request;
struct retained_read;
struct retained_topics;
struct worker;

/* What memory has: every message, or, with retainer_topics(), $SYS and what is on its way to the log. Lives from
 * retainer_start() to retainer_stop(). */
struct retained_store *retainer_store(void);
/* The topics whose messages the disk has, those on their way included; NULL: memory has all of them. That can change
 * at any time, in both directions. */
struct retained_topics *retainer_topics(void);
struct retained_topics *retainer_logged_topics(void); /* the same whatever memory has; NULL: the log keeps none */
size_t                  retainer_count(void);    /* a node that lacks shards: as it heard last */
bool                    retainer_is_empty(void);
size_t                  retainer_bytes(void);    /* of memory */

/* The filter can match in a shard that has not caught up since the node started. An empty filter matches everywhere. */
bool retainer_may_be_stale(struct view filter);
/* A reference. ST_NOT_FOUND; ST_AGAIN: another node has the topic, and did not answer in time. Thread: any that may wait. */
MUST_USE enum status retainer_find(struct view topic, struct message **out);
/* For every message, '$' topics included, until fn returns false; it is borrowed for the call. False: another node did not answer in time,
 * or this one stops: there may be more. Thread: any that may wait. */
MUST_USE bool retainer_each(bool (*fn)(struct message *m, void *arg), void *arg);

/* For one that will be published later: what refuses it says so now. Thread: w. */
MUST_USE bool retainer_would_take(struct worker *w, struct publish_request *r, struct message *m);

/* ---- for retained_search.c and retained_delivery.c ---- */

/* False: the filter certainly matches no message. It reads no disk, and takes little time. */
bool retainer_may_match(struct view filter);
/* True: its time is over, and it leaves the store. */
bool retainer_drop_expired(struct message *m, uint64_t now_ms);
/* retained_eviction_drop_some() for this node. */
void retainer_evict(unsigned steps);
/* A message from disk has expired. */
void retainer_forget(const struct message *m);
/* For what only the disk has: retained_reader.h. */
struct retained_read *retainer_read(struct view filter);
/* Out of the log, with the life that the configuration gives it: takes over the reference, and returns one. NULL: it is not to
 * be kept. */
struct message *retainer_with_life(struct message *m);
/* Takes one message of the node's delivery_rate; false: not now. Thread: w. */
bool retainer_may_deliver(struct worker *w);

/* retained_copy.c: a node that keeps them in memory begins with those of the others. What is deleted here meanwhile is not
 * taken from them: said before it is. start: main. deleted: any. */
void retained_copy_start(void);
void retained_copy_deleted(struct view topic);
void retained_copy_stop(void);

/* Adds the hooks of retained_delivery.c. Thread: main, at start. */
void retained_delivery_start(void);
/* For the test barrier: a subscription of this worker waits for other nodes before its second lookup. Thread: w. */
bool retained_delivery_awaits_nodes(const struct worker *w);
