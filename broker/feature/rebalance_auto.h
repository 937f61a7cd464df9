#pragma once
/*
 * rebalance_auto.h - cluster.auto_rebalance: when a node invites clients, and how many the other nodes disconnect for it.
 *
 *   the newcomer:   ready, and the nodes have settled ──► writes the invitation row
 *   other nodes:    invitation ──► automatic order ──► a few clients each second, until its excess has gone
 *
 * An automatic order is not stored and refuses no client. The load balancer chooses where a client lands. It may choose the
 * node that the client left, so an order disconnects only connections that are older than itself, and ends after its duration.
 * A round-robin balancer gives the newcomer one client in N, so nearly all clients would have to go before the nodes are even.
 * A node therefore disconnects only its initial excess over the average, unless it is short of memory or CPU.
 * The balancer may also choose an unhealthy node, so an order pauses while there is one.
 *
 * Threads    the owner of a struct auto_order serialises the calls on it.
 */
#include <jansson.h>

#include "broker/lib/base/view.h"

struct broker;

/* The key of the invitation in the table FEATURES. */
#define AUTO_INVITATION_KEY "rebalance_invitation\0"

/* All zero: there is no order. */
struct auto_order {
    char    *newcomer;           /* the node that invited */
    uint64_t since_unix_ms;
    uint64_t initial_clients;
    uint64_t rate;               /* clients per second */
    uint64_t turns_offered;      /* the rate, summed over the seconds in which the order was not paused */
    uint64_t goal;               /* clients that may stay */
    uint64_t excess;             /* of initial_clients over the first goal */
    uint64_t disconnected;       /* the sum of the results of auto_order_step() */
    bool     has_excess;         /* false until the first step that is not paused */
    bool     is_paused;
};

/* Replaces the order, if the invitation is a recent one from another node and the setting is on. The clients that the former
 * order has disconnected count towards the new excess. */
void auto_order_accept(struct auto_order *order, struct broker *b, struct view invitation);
/* Once a second, with the result of inspect_nodes(). Returns how many of this node's clients go now. May end the order. */
uint64_t auto_order_step(struct auto_order *order, const json_t *cluster, uint64_t clients, bool is_overloaded);
/* Whether this node's memory is tight, or the alarm high_cpu_usage is active. */
bool auto_order_is_node_overloaded(void);
/* False: there was no order. */
bool auto_order_end(struct auto_order *order);

/* Once a second, on node_tick. Invites once each time that this node becomes ready, and again after a failed write. */
void auto_invitation_tick(struct broker *b, bool is_evacuating);
/* How many invitations could not be stored since the start. Thread: any. */
uint64_t auto_invitation_failures(void);
