#pragma once
/*
 * edge_node.h - the devices as a Sparkplug B edge node. It is a built-in action, so it has an action's queue, limits and
 * alarms, and in a cluster it runs on the one node that sends that queue.
 *
 *   each device's owner                            the sender of the queue
 *   reporter.h ── report.h ──► the action's queue ──► session.c ──► publisher.h ──► mqtt_server.h: this broker or another
 *        ▲───────── current values, for the births ──────┘ ▲── STATE, NCMD ──────────────┤
 *   the device's commands ◄── commands.h ◄────────────────────── DCMD ───────────────────┘
 *
 * Comments cite the normative statements of Sparkplug 3.0.0 by their tck-id.
 *
 * Threads    main.
 */
#include "bridge/delivery/conduit.h"

#define EDGE_NODE_TYPE "sparkplug"
#define EDGE_NODE_NAME "edge_node"
#define EDGE_ACTION EDGE_NODE_TYPE ":" EDGE_NODE_NAME

/* Before the workers run. */
void edge_node_start(void);
/* As conduit_new(), for sparkplug.edge_node. */
struct conduit *edge_node_new_conduit(struct conf *conf, const char *node, struct buffer *why);
/* Adds what is wrong with that setting. Thread: any. */
void edge_node_find_invalid(struct conf *conf, struct conf_report *report);
/* Applies the edge node's defaults over those of an action. */
void edge_node_limit_queue(const struct conf *conf, struct conduit_options *o);
