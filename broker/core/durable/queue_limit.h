#pragma once
/*
 * queue_limit.h - how many messages may wait for a durable session. 0 is no limit.
 *
 * Raising mqtt.max_mqueue_len from its default gives durable sessions a limit where they had none. On a running node, that side effect
 * is postponed for durable.deletion_grace_period, with the alarm queue_limit_pending. <data>/queue_limits.json has the zones for which
 * it is postponed, and since when.
 *
 * Threads    start, change: main. The rest: any.
 */
#include <stdint.h>

struct broker;
struct conf;
struct conf_zone;

/* By this node's settings alone. durable_max_queue_len() also considers the other nodes. */
uint32_t queue_limit_own(const struct conf_zone *zone);
/* durable_max_queue_len(), or 0 while the limits of the other nodes are unknown. Cached for a second, for the path of a message. */
uint32_t queue_limit_enforced(const struct conf_zone *zone);

/* Before the workers start. */
void queue_limit_start(const struct broker *b);
/* Before any thread gets `after`. */
void queue_limit_change(const struct broker *b, const struct conf *before, const struct conf *after);
