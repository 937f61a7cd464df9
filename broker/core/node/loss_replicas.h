#pragma once
/*
 * loss_replicas.h - lets the alarms of message_loss.h outlast a node of a cluster, and its volume. It needs feature level 16.
 *
 * Each node copies its alarms to rows of TABLES_FEATURES. It takes them back from there if it has lost its volume. While it is down,
 * the leader of the tables takes them over, and the node ends its own when it returns. So one node shows each loss.
 *
 * Threads    the hook node_tick.
 */
struct broker;

void loss_replicas_tick(struct broker *b);
