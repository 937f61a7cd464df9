#pragma once
/*
 * route_barrier.h - a cluster answers a site's HELLO only when all reachable nodes queue messages for the site's `down` filters.
 *
 * Each node confirms the filters that it routes in a replicated row. A site that returns with the same filters does not wait.
 *
 * Threads    a worker, unless a function says otherwise.
 */
#include "bridge/federation/connection/session.h"

/* To be polled once the session has claimed its peer. True also after a timeout, which is logged. */
MUST_USE bool fed_route_barrier_has_passed(struct fed_session *s);
/* Writes this node's confirmations. On worker 0, at the start and once a second. */
void fed_route_barrier_tick(struct worker *w);
/* The peer's contract has come from another node. Thread: any. */
void fed_route_barrier_contract_read(struct fed_peer *p);
/* Worker 0 ends. */
void fed_route_barrier_stop(void);
