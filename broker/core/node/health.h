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
struct conf;

/* What the start waits for at the moment. The text is copied. */
void health_set_waiting(const char *text);
/* While this is true, the start waits a bounded time before it opens the listeners. */
void health_set_loading_lookups(bool is_loading);
bool health_is_loading_lookups(void);
/* The node lacks a revision of the settings that guards access. Meanwhile it is not ready, and admits no client. */
void health_set_access_outdated(bool is_outdated);
bool health_access_is_outdated(void);
/* A cluster of gateways has committed or rolled back a bundle, and this node has yet to follow. Meanwhile it starts no device. */
void health_set_bundle_due(bool is_due);
bool health_bundle_is_due(void);
/* It cannot follow. It gives its devices up, and its access counts as outdated. */
void health_set_bundle_unusable(bool is_unusable);
bool health_bundle_is_unusable(void);
/* The store, the workers and the REST API may be used from now on. */
void health_set_started(void);
void health_set_stopping(void);
/* An enabled listener that could not be opened, as "ssl:default"; NULL: there is none. The text is copied. */
void health_set_closed_listener(const struct broker *b, const char *id);
/* Once a second, by each worker. */
void health_note_tick(unsigned worker);
/* Once a second, by one thread. Returns for how long a write to the store has been under way. */
unsigned health_count_disk_wait_s(const struct broker *b);
/* Whether its last result was above a second. Thread: any. */
bool health_disk_hangs(void);

/* `why` may be NULL. */
bool health_is_starting(struct buffer *why);
/* Every worker's event loop has run within the last minute, and the disk has not stalled for a minute while another
 * node is healthy. The loss of other nodes never makes it false. */
bool health_is_alive(const struct broker *b, struct buffer *why);
/* Started with all its listeners, and not stopping. In a cluster also a member that has taken up its votes, whose tables are
 * recent, and that has no fault (cluster/link/node_health.h) or no healthy peer. */
bool health_is_ready(const struct broker *b, struct buffer *why);
/* The other nodes treat this one as dead, at its own request. */
bool health_is_withdrawn(const struct broker *b);
/* It is so because its disk stalls or has just stalled, and its links work. */
bool health_is_withdrawn_for_disk(const struct broker *b);
/* This node has left its cluster, or is leaving it. */
bool health_is_removed(const struct broker *b);
/* No majority has confirmed this node's tables for cluster.max_tables_age: they may allow what has been revoked. */
bool health_tables_are_stale(const struct broker *b, const struct conf *conf);
