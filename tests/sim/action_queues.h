#pragma once
/*
 * action_queues.h - a replicated action queue in group 1, with its producers, its senders and its target.
 *
 *   producers ── numbered appends, repeated at will ──► queue ──► the sender on whichever node believes that it leads ──► target
 *
 * The queue is the broker's own, in a real shard. Producers and senders follow the rules of bridge/queue/shipment.c and
 * bridge/delivery/sender_queue.c. The target checks what arrives.
 *
 * Ownership  action_queues_new() makes it, action_queues_free() frees it when the timeline has ended.
 */
#include "tests/sim/site.h"

struct action_queues;

struct action_queues *action_queues_new(struct cluster *cluster, struct site *const *nodes, unsigned node_count,
                                        struct dice dice);
void                  action_queues_free(struct action_queues *a);    /* NULL does nothing */
/* Nothing new is produced. */
void action_queues_end(struct action_queues *a);
/* True once the queue is empty and nothing is under way; then nothing is proposed any more. */
bool action_queues_done(struct action_queues *a);
