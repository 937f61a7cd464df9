#pragma once
/*
 * mqtt_server.h - the edge node's connection to its MQTT server, which is this broker or the one of a connector.
 *
 * Ownership  edge_server_open() returns it, and edge_server_close() frees it. The place outlives it.
 * Threads    the sender's. All functions may wait.
 * Failure    NULL or false, with the cause in `error`; the connection can then only be closed.
 */
#include "bridge/delivery/connector.h"

enum { EDGE_ERROR_SIZE = 200 };

struct edge_server;

/* What the primary host's STATE says. */
struct host_state {
    bool    is_online;
    int64_t timestamp;
    bool    is_unready; /* it is online, but would miss messages: on this broker, its connection is congested or gone */
    uint64_t served_ms; /* monotonic: what was sent before counts as received. 0: this poll has learnt nothing */
};

/* `death` is the payload of the will. `attempt` chooses the first of a connector's servers to try. */
struct edge_server *edge_server_open(const struct connector_place *p, struct view death, unsigned attempt, char *error);
/* Publishes the death first. NULL does nothing. */
void edge_server_close(struct edge_server *s);
/* Handles what has arrived. *is_subscribed: the server has confirmed the subscriptions. */
MUST_USE bool edge_server_poll(struct edge_server *s, bool *is_subscribed, struct host_state *host, char *error);
/* `messages` is { topic2 payload4 }. True: the server has read them. */
MUST_USE bool edge_server_publish(struct edge_server *s, struct view messages, char *error);
/* Whether a connector's server accepts connections. */
MUST_USE bool edge_server_listens(const struct connector_place *p, char *error);
/* Takes the place of a will on this broker, for a session whose process has ended. */
void edge_server_publish_local_death(const struct connector_place *p, struct view death);
