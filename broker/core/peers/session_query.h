#pragma once
/*
 * session_query.h - asks the other nodes about a client ID, where a zone has no durable sessions.
 *
 * Such sessions have no row in the log. Before CONNACK, the node asks every connected node for the owner and the age of
 * its session with that ID. It refuses the client if a session has another owner. It discards its own session if the
 * client has connected elsewhere since, which this node has missed if it was cut off then.
 *
 *      LINK_SESSION_QUERY    worker1 number8 len2 client_id
 *      LINK_SESSION_ANSWER   worker1 number8 owner8 age4 [mountpoint]
 *
 * The age is the seconds since the latest CONNECT; FFFFFFFF: no session. If the session has an owner, its worker answers, because
 * that knows whether the user has been deleted. It adds the session's mountpoint.
 *
 * Otherwise the links thread answers, and neither message is dropped under load. So a query waits for a node until it answers or its
 * link goes down.
 *
 * Threads    session_queries_init(): main, before the links start. The rest: the claim's worker.
 */
#include "broker/lib/base/base.h"

struct claim;
struct nodes;
struct worker;

void session_queries_init(struct nodes *n);
/* For a granted claim with a connection. True: done() follows in a later iteration; by then the claim may have lost its
 * connection or its session. False: there is nothing to ask. */
MUST_USE bool session_query_start(struct claim *claim, void (*done)(struct claim *claim));
/* Stops waiting for nodes whose link went down, and ends the queries of clients that have left. */
void session_queries_tick(struct worker *w);
