#pragma once
/*
 * held_packet.h - a PUBLISH that waits until somebody has said whether the client may do it.
 *
 *      handler ── AUTH_ASKING ──► the packet is copied, nothing more is read
 *                                     │ the answer, on the same worker
 *      goes on with the copy ◄────────┘ then reading goes on
 *
 * Only sources that ask others (HTTP, databases) lead here, a screening (screening.h), and a QoS 2 PUBLISH that may be a
 * repetition (durable_receipts.h, first_copy.h): a packet that can be answered at once is not copied.
 *
 * Ownership  the connection's (connection_extra.held); goes with it, and then the question is cancelled.
 * Threads    the connection's worker.
 */
#include "auth/auth.h"
#include "broker/core/routing/drop.h"

struct connection;
struct event;
struct screening;

enum refusal_cause {
    REFUSED_RATE,
    REFUSED_SLOWED,        /* by its own rate, or by its earlier messages: it waits in every protocol version */
    REFUSED_UNAUTHORIZED,
    REFUSED_NO_ROOM,
    REFUSED_TOO_MANY,      /* QoS 2 messages wait for PUBREL */
    REFUSED_LIMIT,         /* message_limits.h */
    REFUSED_REPORTED,      /* by a policy or a hook, which has logged it */
};

/* Why a PUBLISH is not taken. */
struct refusal {
    enum refusal_cause cause;
    enum mqtt_reason   reason;
    const char        *disconnect;    /* as in publish_request */
    enum drop_reason   drop;          /* REFUSED_LIMIT, REFUSED_REPORTED: how it is counted */
    const struct drop_note *note;     /* ... and logged; NULL once the packet is held */
    bool                    has_paid; /* as in struct waiting_publish */
};

struct held_packet {
    struct refusal        refusal;   /* without a question: what follows unless the packet has a QoS 2 receipt */
    struct auth_question *question;
    struct screening     *screening; /* owned; or NULL */
    struct event         *poll;      /* while it waits for the outcome of its first copy; or NULL */
    uint64_t              since_ms;  /* of that wait */
    uint64_t              access_version; /* as in struct waiting_publish */
    uint8_t               flags;     /* of the fixed header */
    struct view           topic;     /* what its alias stands for */
    struct view           body;
};

/* Copies body and topic. */
void packet_hold(struct connection *c, struct auth_question *question, uint8_t flags, struct view body,
                 struct view topic);
/* The answer is there: it no longer belongs to the connection, which is read again. NULL: the connection is closing.
 * Frees with held_packet_free(). */
struct held_packet *packet_release(struct connection *c);
void                held_packet_free(struct held_packet *h);    /* NULL does nothing */
