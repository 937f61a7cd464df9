#pragma once
/*
 * federation_status.h - the state of federation, for the REST API, ctl and Prometheus.
 *
 * A "site" is a broker that connects to this cluster (federation.accept). A "link" is a connection that this broker opens
 * (federation.links). Both are described by the same object. "up" is always towards the accepting side, "down" towards the site.
 *
 *   {
 *     "name": "basel",
 *     "via": "dmz",                only for a site behind a relay (relay.h); the rest then describes its link to the relay
 *     "state": "connected",        or "disconnected"; "unknown": connected, but silent for three heartbeats
 *     "reason": "",                why the last connection ended or was refused
 *     "node": "emqx@10.0.0.1",     the node that has, or last had, the connection
 *     "address": "10.1.2.3:49152", of the other side; a link shows its `server`
 *     "since_ms": 0,               when `state` began, UTC
 *     "last_seen_ms": 0,           when the other side was last heard, UTC; 0: never
 *     "connects": 3,
 *     "rtt_ms": 12,
 *     "incarnation": "9f...",      of the site's queue
 *     "incarnation_changes": 0,    how often the other side came back with another disk
 *     "duplicates_refused": 0,     connections refused because the site name was in use
 *     "version": "0.9.0",          of the other side
 *     "disk_free_bytes": 0,        of the site's data volume
 *     "disk_total_bytes": 0,
 *     "cert_expires_ms": 0,        of the site's certificate, UTC; 0: unknown
 *     "up":   DIRECTION,
 *     "down": DIRECTION
 *   }
 *
 *   DIRECTION = {
 *     "backlog_messages": 0, "backlog_bytes": 0,
 *     "oldest_ms": 0,              when the oldest waiting message was first received, UTC; 0: none waits
 *     "rate": 0,                   messages committed by the receiver per second, over the last heartbeat interval
 *     "messages": 0,               delivered by the receiver, in total
 *     "gaps": 0,                   gap records that the receiver has seen, in total
 *     "dropped": { "queue_full": 0, "max_age": 0, "superseded": 0, "expired": 0, "not_authorized": 0, "refused": 0,
 *                  "too_large": 0, "lost": 0 },      the messages of those gap records, by reason
 *     "rejected": 0,               publishes that the sender refused because the queue was full, since its start
 *     "raw_bytes": 0, "wire_bytes": 0,               batches before and after compression, on this connection
 *     "priorities": { "high": { "backlog_messages", "backlog_bytes", "oldest_ms", "max_bytes" }, "normal": ..., "low": ... }
 *                                  max_bytes 0: no limit
 *   }
 *
 * A site also has the keys of fleet/cloud/site_view.h. Every other key is always present. What only the other side knows is as old as its last heartbeat.
 *
 * Ownership  the caller owns the result.
 * Threads    any. Both functions read memory only, and answer for the whole cluster on every node.
 */
#include <jansson.h>

#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

/* An array of the sites that have a record or have ever connected, ordered by name. Empty without federation. */
MUST_USE json_t *federation_sites(void);
/* An array of the configured links, ordered by name. */
MUST_USE json_t *federation_links(void);
/* One element of those arrays, or NULL. */
MUST_USE json_t *federation_peer(bool is_link, const char *name);
/* The link to a primary's standby, described as a site: "up" is what it sends. NULL: there is none, or it has never connected. */
MUST_USE json_t *federation_standby(void);
/* As known_gaps_json(); empty for an unknown site. This and the next also take the name that federation_standby() gives. */
MUST_USE json_t *federation_site_gaps(const char *name);

/* Times are ms since 1970 by this broker's clock, and 0 is unknown. */
struct site_times {
    uint64_t id;    /* the publisher of its messages, and their source in the queues of actions */
    uint64_t first_connected_ms;
    uint64_t listed_from_ms;    /* its earlier messages have counted as those of its relay */
    uint64_t last_arrival_ms, complete_until_ms;    /* these and the next: of the link that brings its messages here */
    bool     is_connected;
};
/* All zero for an unknown site. */
struct site_times federation_site_times(const char *name);

/* The messages in the peer's backlog that wait for a grant become a gap. ST_NOT_FOUND: there is no such peer.
 * Else as tables_put_wait(). Thread: one that may wait. */
MUST_USE enum status federation_discard_ungranted(bool is_link, struct view name);

/* Whether this `publisher` of a message is a site or a link. */
bool federation_is_peer(uint64_t publisher);
