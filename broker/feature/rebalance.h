#pragma once
/*
 * rebalance.h - clients are moved to other nodes: all of them before a node is stopped, or some where it has too many.
 *
 * Options are EMQX's: conn_evict_rate (500 in a second), wait_health_check (60 s), wait_takeover (60 s), redirect_to,
 * abs_conn_threshold (1000), rel_conn_threshold (1.1), nodes. Those about sessions are accepted and have no effect: a
 * durable session is on every node anyway.
 *
 * Threads    any that may wait.
 */
#include <jansson.h>

#include "broker/lib/base/status.h"

struct broker;
struct buffer;

/* `node` does so until rebalance_stop(), also after a restart. evacuation: it is to be empty; else it and the others of
 * options.nodes are balanced. options: borrowed, or NULL. ST_NOT_FOUND: no such node; ST_EXISTS: it is at it already;
 * ST_UNSUPPORTED: there is nowhere to go (no other node, and no redirect_to); else as tables_put_wait(). */
MUST_USE enum status rebalance_start(struct broker *b, const char *node, bool evacuation, const json_t *options);
/* The refusals of rebalance_start(), without a change. */
MUST_USE enum status rebalance_check(struct broker *b, const char *node, const json_t *options);
/* An evacuation of this node that is not stored: it ends with the process, or with rebalance_stop(). The node also hands over its
 * votes. Returns when it has no clients, leadership, needed votes or queued records left. False: not within options.timeout
 * seconds (600); what is left is appended to `why`, and the drain goes on. */
MUST_USE bool rebalance_drain(struct broker *b, const json_t *options, struct buffer *why);
/* ST_NOT_FOUND: it was at nothing. */
MUST_USE enum status rebalance_stop(struct broker *b, const char *node);
/* { node, status, process, state, connection_eviction_rate, ..., stats } of a node; { status: disabled }: it does nothing. */
json_t *rebalance_status(struct broker *b, const char *node);
/* { evacuations: [...], purges: [], rebalances: [...] } */
json_t *rebalance_global_status(struct broker *b);
/* This node is about to send its clients away: load balancers should not send it any. */
bool rebalance_is_evacuating(void);
