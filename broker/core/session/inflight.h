#pragma once
/*
 * inflight.h - QoS 1 and 2 messages sent to a client and not yet completed,
 * in the order they were sent.
 *
 * Packet identifiers are given out in sequence, so the ring is addressed by
 * identifier: slot = identifier - first. Acknowledged slots in the middle stay
 * empty until the ones before them complete.
 *
 *      first          (holes: acknowledged early)        next identifier
 *       |                                                     |
 *      [7: sent][8: -][9: sent][10: released][11: sent]      12
 *
 * When most slots are holes, the open ones are packed together at the front, where they are
 * searched one by one; the largest ring has an index of them. New identifiers skip theirs.
 * So a message that stays open costs one slot.
 *
 * Ownership  one reference of each message. Threads: the session's worker.
 */
#include "broker/lib/base/base.h"

struct message;
struct shared_group;

enum inflight_state {
    INFLIGHT_FREE,
    INFLIGHT_QOS1_SENT,        /* waits for PUBACK */
    INFLIGHT_QOS2_SENT,        /* waits for PUBREC */
    INFLIGHT_QOS2_PREPARED,    /* from the log: not sent before the disk has its identifier */
    INFLIGHT_QOS2_RELEASING,   /* PUBREC came; PUBREL waits for the disk */
    INFLIGHT_QOS2_RELEASED,    /* PUBREL sent, waits for PUBCOMP; the message is given up */
};

struct inflight_slot {
    struct message      *message;    /* NULL when FREE or RELEASED */
    struct shared_group *group;      /* one reference: came through a shared group; or NULL */
    uint32_t             subscription_id;
    uint32_t             sent_s;     /* monotonic seconds, for retry */
    uint8_t              state;
    bool                 retain;
    bool                 resend;     /* the connection is another: to be sent again (session_delivery.c) */
    bool                 queued : 1; /* SENT, but not written yet: an earlier message is still PREPARED */
    bool                 dup : 1;    /* ... and is written with DUP */
    bool                 withheld : 1; /* not sent on this connection: its subscription is suspended */
    uint16_t             sent_ms;    /* when it was first sent: the low bits of the monotonic clock */
    uint16_t             packet_id;
};
_Static_assert(sizeof(struct inflight_slot) <= 32, "two to a cache line");

/* Monotonic. Exact for 65 s, then in whole seconds. */
static inline uint64_t inflight_sent_ms(const struct inflight_slot *slot, uint64_t now_ms)
{
    uint64_t ms = now_ms - (uint16_t)((uint16_t)now_ms - slot->sent_ms);

    return ms / 1000 == slot->sent_s || slot->sent_s * 1000ull > ms ? ms : slot->sent_s * 1000ull;
}

struct inflight {
    struct inflight_slot *ring;        /* NULL until first use */
    uint32_t              capacity;    /* a power of two */
    uint16_t              head;        /* ring position of the oldest */
    uint16_t              span;        /* slots from the oldest to the newest */
    uint16_t              count;       /* not free */
    uint16_t              packed;      /* slots at the front whose identifiers are not in sequence */
    uint16_t              next;        /* identifier to be given next; 1..65535 */
    bool                  has_unsent;  /* false: no slot is PREPARED or queued */
};

void inflight_init(struct inflight *f);
/* Releases what it holds: messages and groups. */
void inflight_fini(struct inflight *f);

enum { INFLIGHT_PACKED_MAX = 63 * 1024 }; /* with more, packing would free too few identifiers for its cost */

/* All 65,535 identifiers may be spanned, and too many messages are open to be packed. */
static inline bool inflight_full(const struct inflight *f)
{
    return f->count > INFLIGHT_PACKED_MAX && f->span + f->packed >= UINT16_MAX;
}
/* The window must not be empty. */
static inline uint16_t inflight_oldest_id(const struct inflight *f) { return f->ring[f->head].packet_id; }
/* A slot for the next identifier (never 0, never one in use [MQTT-2.2.1-4]); the
 * caller fills message, state ... NULL when it is full. Other slots may move. */
struct inflight_slot *inflight_push(struct inflight *f, uint16_t *packet_id);
/* The slot for this identifier, which must not be in use: how a session was before a restart. */
struct inflight_slot *inflight_push_at(struct inflight *f, uint16_t packet_id);
/* The slot of this identifier, or NULL. */
struct inflight_slot *inflight_find(struct inflight *f, uint16_t packet_id);
/* Frees the slot (the caller has taken message and group out). */
void inflight_remove(struct inflight *f, uint16_t packet_id);
/* i-th of span, oldest first; with its identifier. May be FREE. */
struct inflight_slot *inflight_at(struct inflight *f, uint32_t i, uint16_t *packet_id);
/* The `i` of this identifier; span: it is not in use. */
uint32_t inflight_position(const struct inflight *f, uint16_t packet_id);
/* The identifiers in use, oldest first and ended by 0, for a loop that changes the window. The caller frees them. */
uint16_t *inflight_copy_ids(const struct inflight *f);
/* Gives the ring back when nothing is in it. */
void inflight_trim(struct inflight *f);
