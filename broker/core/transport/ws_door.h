#pragma once
/*
 * ws_door.h - the way into a ws or wss listener on one worker: a libwebsockets
 * context with one vhost, made from the listener's settings.
 *
 * Threads    the worker.
 */
#include "broker/core/transport/listener.h"
#include "broker/core/worker.h"
#include "broker/lib/base/status.h"

/* Makes it, or makes it anew after a reload: clients that are in stay with the old one.
 * ST_INVALID: the listener's certificate cannot be used; an older door stays in force. */
MUST_USE enum status ws_door_open(struct worker *w, struct listener *l);
/* No new connections; it goes with its last one. */
void ws_door_close(struct worker *w, struct listener *l);
