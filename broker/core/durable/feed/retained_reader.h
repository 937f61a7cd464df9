#pragma once
/*
 * retained_reader.h - retained messages that the disk has and memory has not, for those who may not wait for it.
 *
 *      worker ──► state thread: what is newer than the disk ──► a thread of its own: the disk ──► worker
 *                 (retained_reading.h)                               └─ state thread: payloads in parts ─┘
 *
 * Where only other nodes have the shard, one of them does that, and answers a question (shard_far.h).
 *
 * They come in portions, of one shard after the other, and in each by topic.
 *
 * Ownership  the asker's. One that is freed while it is on its way goes when it is back.
 * Threads    one at a time, the asker's.
 */
#include "broker/lib/base/view.h"

struct durable;
struct far_asked;
struct message;
struct retained_read;
struct worker;

/* Those whose topics the filter (no prefix; empty: any topic) matches, about `rows` looked at in a portion. */
struct retained_read *retained_read_new(struct durable *d, struct view filter, unsigned rows);
void                  retained_read_free(struct retained_read *r);    /* NULL does nothing */
/* Only topics whose durable_retained_order() lies between the two: from the beginning again. */
void retained_read_between(struct retained_read *r, uint64_t above, uint64_t below);
/* Lowers that upper bound, between two portions. */
void retained_read_below(struct retained_read *r, uint64_t below);
/* For maintenance: shards that only other nodes have count as empty, and messages are not shared (message_intern.h). */
void retained_read_skip_remote(struct retained_read *r);

/* Asks for the next portion, when the last one was taken and was not the end; done(arg) follows on the worker. */
void retained_read_ask(struct retained_read *r, struct worker *w, void (*done)(struct worker *w, void *arg), void *arg);
/* The same for a thread that may wait; not the state thread. False: there was no answer in time, or the node stops; all that may follow is
 * retained_read_free(). */
MUST_USE bool retained_read_wait(struct retained_read *r);
bool retained_read_is_away(const struct retained_read *r);
/* Of the last portion, a reference; its life may be over. NULL: it was taken. */
struct message *retained_read_take(struct retained_read *r);
bool            retained_read_has_ended(const struct retained_read *r);    /* and no portion follows */
bool            retained_read_has_failed(const struct retained_read *r);   /* it has ended without some messages */
bool            retained_read_was_cut(const struct retained_read *r);      /* the node stops: there may be more */

/* That of one topic at once, a reference, or NULL; this node has its shard. Thread: the state thread. */
struct message *retained_read_now(struct durable *d, struct view topic);

/* Serves FAR_RETAINED (shard_far.h). */
void retained_read_serve(struct far_asked *a);

/* In its place, one that asks once more for what it had found and was not taken, or is on its way. `from`: the first topic
 * that is wanted again although it was taken; empty: none. */
struct retained_read *retained_read_again(struct retained_read *r, struct view from);
