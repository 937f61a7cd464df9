#pragma once
/*
 * reporter.h - the part of the edge node that runs on every node: it puts the readings of the node's devices into the queue.
 *
 * For its first births, a session draws a random generation, and asks all nodes for their current values. Their later reports
 * carry that generation, so any other report is older than the births, and is history. No clocks are compared. The generation is
 * also in a table, for a node that has missed the question.
 *
 * Threads    the devices' worker, unless a function says otherwise.
 */
#include "bridge/devices/service/service.h"
#include "broker/core/session/client_presence.h"

/* As in struct device_observer. */
void reporter_add_reading(const struct model *m, uint32_t tag, const struct scaled *s, bool is_repeat);
void reporter_end_pass(const struct model *m);
/* Once a second, on each worker. */
void reporter_tick(struct worker *w);

/* Appends { len4 report } for all devices. A later report of a device overrules an earlier one. Thread: any that may wait. */
MUST_USE enum status reporter_begin_generation(uint64_t generation, struct buffer *reports);
/* Tells all nodes that a host wants births. Thread: any. */
void reporter_request_rebirth(void);
/* Whether that has happened since the last call. Thread: any. */
bool reporter_take_rebirth_request(void);

/* Asks the node *site, or all if that is 0, and sets *site for the next call. Thread: the sender's. */
struct client_sighting reporter_find_client(struct view client_id, uint64_t *site);
/* The node_serve_fn for these questions. */
void reporter_serve(void *broker, uint64_t from, uint64_t number, struct view question);

/* Returns when fn has run on the devices' worker. Thread: the sender's, which ends before the workers do. */
void reporter_call_and_wait(void (*fn)(struct worker *w, void *arg), void *arg);
