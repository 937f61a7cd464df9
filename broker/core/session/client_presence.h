#pragma once
/*
 * client_presence.h - whether a client of this node would get a QoS 0 message now, and its last sign of life.
 *
 * Threads    client_presence_worker(): any. client_presence(): that worker.
 */
#include "broker/core/worker.h"

enum client_presence { CLIENT_ABSENT, CLIENT_READY, CLIENT_SLOW /* QoS 0 messages wait in its queue */ };

struct client_sighting {
    enum client_presence presence;
    uint32_t             connected_s, silent_s; /* since its CONNECT, and since its last packet; 0 if it is absent */
};

/* The worker of the client's session, or any worker if it has none. */
struct worker       *client_presence_worker(const struct broker *b, struct view client_id);
struct client_sighting client_presence(const struct worker *w, struct view client_id);
