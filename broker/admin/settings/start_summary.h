#pragma once
/*
 * start_summary.h - what a node tells its operator on standard error when it has started, or has failed to.
 *
 * Threads    main.
 */
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

struct broker;

/* The open listeners, the dashboard's address and what keeps clients from working. `dashboards` has a line "NAME ADDRESS"
 * for each listener of the dashboard. */
void start_summary_print(struct broker *b, struct view dashboards);
void start_summary_print_failure(enum status st);
