#pragma once
/*
 * health.h - whether this node is starting, alive and ready, for probes and `ctl`.
 *
 * Where an answer is "not yet" or "no", the reason is appended to `why` as a sentence without a full stop.
 *
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"

struct broker;

/* What the start waits for at the moment. The text is copied. */
void health_set_waiting(const char *text);
/* The store, the workers and the REST API may be used from now on. */
void health_set_started(void);
void health_set_stopping(void);
/* Once a second, by each worker. */
void health_note_tick(unsigned worker);

/* `why` may be NULL. */
bool health_is_starting(struct buffer *why);
/* Every worker's event loop has run within the last minute. It never depends on other nodes. */
bool health_is_alive(const struct broker *b, struct buffer *why);
/* Started, not stopping, and in a cluster a member that has taken up its votes. */
bool health_is_ready(const struct broker *b, struct buffer *why);
