#pragma once
/*
 * retained_order.h - the retained messages a filter matches, one after another
 * by ascending durable_retained_order() of their topics.
 *
 * The store has no order that outlives the process, and the disk has another
 * one. So all is walked several times, and each time the next few thousand in
 * order are picked: two bytes and some microseconds for each message there is.
 * Very many topics on disk are sorted through a temporary file.
 *
 * Ownership  holds a reference to each message it has picked.
 * Threads    one at a time.
 */
#include "broker/feature/retainer/retained_store.h"

struct retained_order;
struct retained_search;
struct worker;

/* Those above `after`. */
struct retained_order *retained_order_new(struct retained_store *memory, struct view filter, uint64_t after);
void                   retained_order_free(struct retained_order *o);

/* DISK: retained_order_ask(), then look again. */
enum order_step { ORDER_FOUND, ORDER_LATER, ORDER_DISK, ORDER_END };
/* FOUND: *next is the next one, borrowed, until retained_order_take(). LATER: *nodes of the store were looked at, and it
 * is not known yet. */
enum order_step retained_order_look(struct retained_order *o, unsigned *nodes, struct message **next);
void            retained_order_take(struct retained_order *o);
/* As retained_search_ask(). */
void retained_order_ask(struct retained_order *o, struct worker *w, void (*done)(struct worker *w, void *arg),
                        void *arg);
/* The cache has been dropped since the next one was found. The next look finds it again. */
bool retained_order_is_outdated(const struct retained_order *o);
/* After ORDER_END: a read has failed, so a topic that was not found may still have a message. */
bool retained_order_is_incomplete(const struct retained_order *o);
/* The search that found the next one. */
const struct retained_search *retained_order_search(const struct retained_order *o);
