#pragma once
/*
 * client_presence.h - whether a client of this node would get a QoS 0 message now.
 *
 * Threads    client_presence_worker(): any. client_presence(): that worker.
 */
#include "broker/core/worker.h"

enum client_presence { CLIENT_ABSENT, CLIENT_READY, CLIENT_SLOW /* QoS 0 messages wait in its queue */ };

/* The worker of the client's session, or any worker if it has none. */
struct worker       *client_presence_worker(const struct broker *b, struct view client_id);
enum client_presence client_presence(const struct worker *w, struct view client_id);
