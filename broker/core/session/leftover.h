#pragma once
/*
 * leftover.h - reports the wills and delayed messages that are dropped because their client has lost its access.
 *
 * will_review.c and delayed_review.h decide that when they are due.
 *
 * Threads    a worker, unless a function says otherwise.
 */
#include "broker/lib/base/view.h"

struct client_info;
struct connection;

/* Counts and logs a will that is not allowed. */
void leftover_report_will(const struct client_info *ci, struct view topic, uint8_t qos);

/* For a connected client that has lost its access and is about to be disconnected: its will is dropped and reported. */
void leftover_drop_will(struct connection *c);

/* Counts and logs a delayed message whose sender has no access. Thread: any. */
void leftover_report_delayed(struct view sender, struct view topic);
