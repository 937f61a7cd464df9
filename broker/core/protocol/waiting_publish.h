#pragma once
/*
 * waiting_publish.h - MQTT 3 PUBLISH packets that wait, unacknowledged, for room on the disk, in a queue or in a shared rate.
 *
 * MQTT 3 cannot refuse a message. The packet is copied and tried again once a second, and its acknowledgement keeps its place
 * in the ack queue [MQTT-4.6.0-2]. The connection is still read, so PINGREQ, acknowledgements and messages for other topics
 * pass. Only a client that ignores the missing acknowledgements is no longer read, until the copies have been published.
 *
 * Ownership  the connection's (disk_waits.publishes). What still waits at its end is counted as dropped.
 * Threads    the connection's worker.
 */
#include "broker/core/routing/drop.h"
#include "broker/lib/mqtt/packet.h"

struct connection;
struct screening;
struct waiting_publishes;

/* Copies the packet, of which `p` is the decoded form. */
void waiting_publish_add(struct connection *c, const struct publish *p, uint8_t flags, struct view body,
                         enum drop_reason cause);
/* The packet that is being tried again has to be screened first. Takes over `s`. */
void waiting_publish_await(struct connection *c, struct screening *s);
/* Whether a new packet has to wait behind the others, whatever room there is for it. Only while some wait. */
MUST_USE bool waiting_publishes_block(const struct connection *c, const struct publish *p);
/* Why the first of them waits. Only while some wait. */
enum drop_reason waiting_publishes_cause(const struct connection *c);
void          waiting_publishes_free(struct waiting_publishes *all); /* NULL does nothing */
/* Once a second. */
void waiting_publishes_retry(struct worker *w);
