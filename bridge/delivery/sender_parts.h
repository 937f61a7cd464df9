#pragma once
/*
 * sender_parts.h - what sender.c (a batch to the server) and sender_window.c (from the queue, and back to it) are to one another.
 * Nobody else includes it.
 */
#include "bridge/delivery/conduit.h"
#include "bridge/queue/sink.h"
#include "cluster/raft/proposal.h"

enum { FALLBACKS_MAX = 8 };

struct pending {
    uint64_t              n;
    uint64_t              time_ms;     /* when it was queued, UTC */
    struct view           record;      /* in the window's runs */
    uint64_t              first_ms;    /* of its attempts, UTC */
    uint32_t              attempts;
    uint32_t              breaks;      /* connections that ended when it went alone */
    enum delivery_outcome outcome;     /* DONE and REFUSED are for good */
    char                 *why;         /* REFUSED */
};

/* On the state thread: what is too much, or too old. */
struct look {
    struct letter letter;
    bool          under_way;
    uint64_t      next_ms;             /* monotonic */
    uint64_t      since_ms;            /* UTC; 0: no limit */
    uint64_t      records, bytes;
    uint64_t      head;                /* the answer: records below are done with */
    uint64_t      expired, excess;     /* ... and those below these are to go */
};

struct sender {
    struct conduit     *link;
    struct sink        *sink;
    struct queue       *fallbacks[FALLBACKS_MAX];
    size_t              fallback_count;
    struct fallback    *fallback;      /* what publishes instead; may be NULL */
    /* the window: what was read last */
    struct queue_read   read;
    bool                reading;       /* the state thread has it */
    bool                has_read;      /* ... and has answered */
    bool                lingered;
    uint64_t            next;          /* to read from */
    struct pending     *items;
    size_t              count, room;
    size_t              at;            /* those before are known to the disk, or on their way there */
    /* to the disk */
    struct proposal     proposal;
    struct buffer       commands;
    bool                committing;
    bool                refused;       /* ... but found no leader */
    uint64_t            done;          /* records below are done with */
    struct look         look;
    struct letter       wake;
    /* records that were given up because the server doubts them */
    bool                gave_one_up;
    uint64_t            successes;     /* when the last of them was */
    /* one batch */
    struct eval         eval;
    char                eval_error[200];
    struct batch        delivery;
    struct pending    **sent;          /* of the delivery's items */
    size_t              most;          /* records in the next; fewer after the connection was lost with some on their way */
    bool                broke;         /* it was, with the last delivery */
};

static inline bool is_settled(const struct pending *p)
{
    return p->outcome == DELIVERY_DONE || p->outcome == DELIVERY_REFUSED;
}

static inline bool is_stopping(const struct sender *s)
{
    return atomic_load(&s->link->stopping);
}

/* ---- sender_window.c ---- */

/* False: nothing came within a second. */
MUST_USE bool sender_fill(struct sender *s);
/* What is settled at the window's front leaves the queue. */
void sender_commit(struct sender *s);
void sender_commit_again(struct sender *s);    /* if it found no leader */
void sender_await_commit(struct sender *s);
/* Of items [from, to). */
void sender_forget_reasons(struct sender *s, size_t from, size_t to);
/* Once a second drops what is too old, or too much. */
void sender_obey_limits(struct sender *s);
