#pragma once
/*
 * ws_loop.h - libwebsockets' event loop inside a worker's.
 *
 *   libevent loop of the worker
 *      └─ one event on libuv's epoll descriptor, one timer
 *           └─ uv loop ── one lws context per ws/wss listener ── connections
 *
 * libwebsockets runs on libuv, libuv inside the worker's loop: whoever called
 * into it outside ws_loop_turn() sets worker.ws_dirty, and the worker calls
 * ws_loop_turn() before it sleeps, or what was asked for waits for ever.
 *
 * Threads    the worker.
 */
#include "broker/core/worker.h"

/* Lets libwebsockets do what is due. Cheap when there is nothing; does nothing while worker.ws is NULL.
 * Call it when worker.ws_dirty is set, before the loop may sleep. */
void ws_loop_turn(struct worker *w);
/* At the end of the worker's thread, when its connections are gone; sets worker.ws to NULL. */
void ws_loop_free(struct worker *w);
