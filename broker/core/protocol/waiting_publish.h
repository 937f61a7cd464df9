#pragma once
/*
 * waiting_publish.h - PUBLISH packets that wait, unacknowledged, for a rate or quota, or for room on the disk or in a queue.
 *
 * MQTT 3 cannot refuse a message at QoS 1 or 2, and with compat = "5.8" a listener's rates refuse nothing. The packet is copied
 * and tried again, and its acknowledgement keeps its place in the ack queue [MQTT-4.6.0-2]. The connection is still read, so
 * PINGREQ, acknowledgements and DISCONNECT are handled, and a resend is recognized. At a rate or quota all later messages wait
 * too; otherwise only those of QoS 0 pass. Only a client that ignores the missing acknowledgements is no longer read, until the
 * copies have been published. The waiting connections of a worker take turns, one message each. A packet is authorized again at its
 * turn if its client's access may have changed since.
 *
 * Ownership  the connection's (disk_waits.publishes). What still waits at its end is counted as dropped.
 * Threads    the connection's worker.
 */
#include "broker/core/routing/drop.h"
#include "broker/lib/mqtt/packet.h"

struct connection;
struct pending_ack;
struct screening;
struct waiting_publishes;

struct waiting_publish {
    struct waiting_publish *_next;
    struct pending_ack     *_ack;       /* NULL at QoS 0 */
    struct screening       *screening;  /* owned; or NULL */
    uint64_t                access_version; /* auth_changes_latest() before it was last authorized */
    enum drop_reason        cause;      /* DROPPED_QUOTA_EXCEEDED: a rate or quota */
    bool                    has_paid;   /* the rates of its listener and zone have been charged */
    bool                    is_logged;
    bool                    is_denied;  /* by the server that was asked again */
    bool                    must_wait;  /* the outcome of handle_waiting_publish() */
    uint16_t                packet_id;
    uint8_t                 flags;      /* of the fixed header */
    struct view             topic, body;
};

/* Copies `w`, with its topic and body. */
void waiting_publish_add(struct connection *c, const struct waiting_publish *w, uint8_t qos);
/* The packet that is being tried again has to be screened first. Takes over `s`. */
void waiting_publish_await(struct connection *c, struct screening *s);
/* A server has answered about the first packet, which is tried again. */
void waiting_publish_resume(struct connection *c, bool is_allowed, uint64_t access_version);

/* The next two only while some wait. Whether the packet resends one that is not acknowledged yet. */
MUST_USE bool waiting_publishes_include(const struct connection *c, const struct publish *p);
/* Why a new packet must not pass the others, whatever room there is for it. DROPPED_UNSPECIFIED: it may. */
enum drop_reason waiting_publishes_block(const struct connection *c, const struct publish *p);

/* The client has ended the connection. True: it is not read until its QoS 0 messages are published, since it cannot know that they
 * wait. */
MUST_USE bool waiting_publishes_delay_end(struct connection *c);
size_t        waiting_publishes_bytes(const struct connection *c);
void          waiting_publishes_free(struct waiting_publishes *all); /* NULL does nothing */
/* Once a second. */
void waiting_publishes_retry(struct worker *w);
