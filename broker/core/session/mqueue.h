#pragma once
/*
 * mqueue.h - messages waiting for a slow or absent client.
 *
 * One ring per priority (one in all unless mqtt.mqueue_priorities is set). When
 * the ring of a priority is full, its oldest QoS 0 message goes, else its
 * oldest. Higher priorities are served first, each for at most its number of
 * credits in a row, so that low ones are not starved.
 *
 * With mqtt.max_mqueue_len = auto, only QoS 0 has a count limit. QoS 1 and 2 have a bound in bytes, which the owner enforces.
 *
 * Ownership  the messages (and groups) of what is in it.
 * Threads    the session's worker.
 */
#include "broker/lib/base/base.h"

struct message;
struct shared_group;

struct queued {
    struct message      *message;    /* NULL: a hole that a dropped message left */
    struct shared_group *group;      /* one reference, or NULL */
    uint32_t             subscription_id;
    uint8_t              qos;
    bool                 retain;
    bool                 from_store; /* as in struct delivery */
};

struct mqueue_ring {
    struct queued *slots;
    uint32_t       capacity;      /* a power of two */
    uint32_t       head;
    uint32_t       span;          /* with holes */
    uint32_t       count;         /* without */
    uint32_t       qos0_hint;     /* no QoS 0 message lies before head + hint */
    uint32_t       qos0_count;
    uint32_t       from_store_count;
    uint32_t       credits;
    uint8_t        priority;
};

struct mqueue {
    uint32_t           count;
    uint32_t           limit;     /* per priority; UINT32_MAX: none */
    uint32_t           rings;
    bool               is_auto;   /* `limit` counts only QoS 0 */
    bool               is_watched; /* the session's timer is about to check the bound */
    uint64_t           bytes;     /* the sum of message_size() */
    uint64_t           qos12_bytes;
    uint64_t           watched_bytes; /* qos12_bytes at the last such check */
    struct mqueue_ring ring[];    /* by falling priority; grows */
};

/* `setting` is mqtt.max_mqueue_len. Returns the count limit that it stands for; UINT32_MAX: none. */
uint32_t       mqueue_count_limit(uint32_t setting);
struct mqueue *mqueue_new(uint32_t setting);
void           mqueue_free(struct mqueue *q);
/* Whether its QoS 1 and 2 messages exceed their bound. A single message never does. NULL: no. */
bool mqueue_exceeds_bound(const struct mqueue *q);

/* Adds at the end of its priority. Returns true when another message had to go:
 * *dropped is then the caller's. The queue may move: *q is updated. */
MUST_USE bool mqueue_push(struct mqueue **q, uint8_t priority, struct queued item, struct queued *dropped);
/* The next to be sent; the caller's. False when empty. */
MUST_USE bool mqueue_pop(struct mqueue *q, struct queued *out);
/* What mqueue_pop would return, or NULL. */
const struct queued *mqueue_peek(struct mqueue *q);
/* Takes out the message that a full queue would drop, from the lowest priority; the caller's. False when empty. */
MUST_USE bool mqueue_pop_least_valued(struct mqueue *q, struct queued *out);
/* The size of its messages. NULL: 0. */
size_t mqueue_bytes(struct mqueue *q);
/* Calls fn for at most `count` evenly spaced messages of each priority. */
void mqueue_sample(const struct mqueue *q, uint32_t count, void (*fn)(const struct queued *item, void *arg), void *arg);
/* Does a message of this kind (QoS 0, or QoS 1 and 2) wait? NULL: no. */
bool mqueue_holds(const struct mqueue *q, uint8_t qos);
/* The oldest QoS 0 message, whatever lies before it. */
const struct queued *mqueue_peek_qos0(struct mqueue *q);
MUST_USE bool mqueue_pop_qos0(struct mqueue *q, struct queued *out);
/* Takes out a message from the retained store that has the topic of `newer`, if `newer` could overtake it at this QoS. */
MUST_USE bool mqueue_pop_superseded(struct mqueue *q, const struct message *newer, uint8_t qos, struct queued *out);
/* Offers each message to take(), oldest first. If that returns true, the message leaves the queue, and is the caller's to
 * release after this call. take() must leave the queue alone. */
void mqueue_take_each(struct mqueue *q, bool (*take)(const struct queued *item, void *arg), void *arg);
/* Calls fn for each, oldest first of the highest priority first. */
void mqueue_each(const struct mqueue *q, void (*fn)(const struct queued *item, void *arg), void *arg);
