#pragma once
/*
 * lookahead.h - lets an action's sender take new records from the end of its queue, while it still works through a backlog.
 *
 *      sender ──►                  lookahead ──►
 *      [ backlog ................ | taken ...... | not yet seen ]
 *
 * The records stay in the queue. The sender gets to each later, and lookahead_take() then tells it which it has had already.
 *
 * Ownership  it owns nothing.
 * Threads    the sender's. lookahead_begin() and lookahead_read() wait for the state thread.
 */
#include "bridge/queue/sink.h"

struct lookahead {
    struct sink *_sink;
    bool         _is_replicated; /* which of the sink's queues it follows */
    uint64_t     _from;          /* as queue_read.from */
    uint64_t     _taken_below;
};

/* It begins at the end of the queue that takes new records. */
void lookahead_begin(struct lookahead *l, struct sink *s);
/* Whether it follows the queue of this delivery_item.node. */
bool lookahead_follows(const struct lookahead *l, const char *node);
/* For record `n` of that queue, which is newer than lookahead_begin(). False: it has been taken before. */
MUST_USE bool lookahead_take(struct lookahead *l, uint64_t n);
/* Takes the next records, up to about a megabyte. A record lasts only as long as the call of fn. */
void lookahead_read(struct lookahead *l, void (*fn)(void *arg, struct view record), void *arg);
