#pragma once
/*
 * retained_search.h - the retained messages a filter matches, wherever they are.
 *
 *      memory: all of them; or, where the disk has them, only $SYS and what is on its way to the log
 *      then the disk, in portions that are asked for: SEARCH_DISK
 *
 * What is on its way is looked at first: what arrives in the log meanwhile is found on disk, so none is missed, and
 * what was found before is not given twice.
 *
 * Ownership  the searcher's; messages come with a reference.
 * Threads    one at a time.
 */
#include "broker/feature/retainer/retained_store.h"

struct retained_search;
struct worker;

enum search_step {
    SEARCH_ON,      /* there may be more */
    SEARCH_DISK,    /* the next ones are on disk: retained_search_ask() or _wait() */
    SEARCH_END,
};

/* `memory` is the retainer's store. filter: without prefix; empty: every topic, those of $SYS included. */
struct retained_search *retained_search_new(struct retained_store *memory, struct view filter);
void                    retained_search_free(struct retained_search *s);    /* NULL does nothing; also while it asks */
/* From disk only topics whose durable_retained_order() is above this. Before the first call of next. */
void retained_search_above(struct retained_search *s, uint64_t order);
/* After that, at any time: topics from this order on are no longer needed. */
void retained_search_below(struct retained_search *s, uint64_t order);
/* Only the shards of this node. Before the first call of next. */
void retained_search_skip_remote(struct retained_search *s);

/* Up to `room` messages into out[], *count of them. Looks at *nodes at most, which it counts down. */
enum search_step retained_search_next(struct retained_search *s, unsigned *nodes, struct message **out, size_t room,
                                      size_t *count);
/* Another portion from disk; done(arg) follows on the worker. Does nothing while one is under way. */
void retained_search_ask(struct retained_search *s, struct worker *w, void (*done)(struct worker *w, void *arg),
                         void *arg);
/* The same for a thread that may wait; not a worker, nor the state thread. False: there was no answer in time, or the node stops; the search
 * is over, and has not found all. */
MUST_USE bool retained_search_wait(struct retained_search *s);
/* Whoever searches was away, or is about to live on another worker: what the disk had for him is asked for again, as it is by
 * now, from `next` on; NULL: he has had all that was found. True: what was found last came from there, and is found again. */
bool retained_search_again(struct retained_search *s, const struct message *next);
/* After SEARCH_END: a read has failed, so there may be more. */
bool retained_search_is_incomplete(const struct retained_search *s);
bool retained_search_began_in_cache(const struct retained_search *s);
/* From the beginning. False: not while it asks. */
MUST_USE bool retained_search_restart(struct retained_search *s);

/* A reference to what the topic of `found`, which was found a while ago, has now. NULL if that has been deleted or has expired,
 * or if only the disk has it and it has changed since the search began. An expired message leaves the store. */
struct message *retained_search_current(const struct retained_search *s, struct message *found, uint64_t now_ms);
