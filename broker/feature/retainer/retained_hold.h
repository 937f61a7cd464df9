#pragma once
/*
 * retained_hold.h - live messages that wait for the retained messages of a new subscription.
 *
 * A message waits if the filter of a holder matches it, or if an earlier one waits. Nothing is dropped: after about five
 * seconds, or when the messages would fill a quarter of the session's queue, the holders give up and all are delivered.
 * Time in which the client acknowledges nothing of a full window does not count. Nor do up to 25 seconds in which it gets
 * nothing because its search waits for the disk of this node.
 *
 * Ownership  a holder is embedded in its job, and all zero at first. Waiting messages belong to the session.
 * Threads    the session's worker.
 */
#include "broker/lib/base/list.h"
#include "broker/lib/base/view.h"

struct message;
struct session;

struct retained_holder {
    struct node       _link;
    struct live_hold *_hold; /* NULL: it holds nothing back */
    struct view       _filter;
    bool              has_given_up;
    bool              awaits_disk; /* set by its job */
};

/* Adds its hooks. Thread: main, at start. */
void retained_hold_start(void);

/* The session must be connected. Borrows the filter. Does nothing if the holder is active or has given up. */
void retained_hold_begin(struct retained_holder *holder, struct session *s, struct view filter);
/* Delivers the messages that need not wait any longer. The holder need not be active. */
void retained_hold_end(struct retained_holder *holder);
/* Delivers the waiting messages of the topic of `retained` if one of them has RETAIN, because `retained` may be newer. */
void retained_hold_release_topic(const struct session *s, const struct message *retained);
/* The client has left: the messages go into the session's queue, and its holders are no longer active. */
void retained_hold_detach(const struct session *s);
