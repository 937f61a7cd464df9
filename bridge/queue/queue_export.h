#pragma once
/*
 * queue_export.h - reads the action queues of the whole cluster, and leaves them as they are.
 *
 * A replicated queue is read from this node's replica if the node has all shards, and otherwise from the shard's leader. Local
 * queues are read from each node that runs. Senders go on meanwhile, so a record that is delivered during the export may be in it.
 *
 * Threads    any that may wait, unless a function says otherwise.
 */
#include "broker/lib/base/status.h"
#include "storage/queue/queues.h"

struct broker;

/* A waiting record or a dead letter. The views are borrowed. */
struct queue_item {
    struct view          action;     /* "http:plant" */
    bool                 is_dead_letter;
    struct queue_failure failure;    /* of a waiting record, only `record` is set */
};

/* Returns false to end the export. */
typedef bool queue_export_fn(void *arg, const struct queue_item *item);

/*
 * Calls fn for the records of each queue in order, and then for its dead letters. *missed_nodes counts the nodes that may have
 * local queues and could not be asked. False: a queue could not be read to its end, or fn ended the export.
 */
MUST_USE bool queue_export(struct broker *b, queue_export_fn *fn, void *arg, unsigned long *missed_nodes);

/* Answers another node's INTAKE_READ; `request` follows that byte. Does not wait. Thread: links. */
void queue_export_serve(struct broker *b, uint64_t from, uint64_t number, struct view request);
