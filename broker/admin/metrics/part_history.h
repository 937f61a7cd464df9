#pragma once
/*
 * part_history.h - the rate and the backlog of each rule, action, device and link during the last 15 minutes, for the dashboard's data path.
 *
 * The samples are in memory, under 1 KB for each configured part. A node that has none of these parts takes none.
 * All nodes sample at the same multiples of ten seconds, so that each sample is added to exactly one of every other node.
 *
 * Threads    part_history_due: the API's thread. part_history_stop: main, after the handlers have ended. part_history_samples: any.
 */
#include <jansson.h>

#include "broker/lib/base/view.h"

struct admin;
struct job;

/* Call each second. The job that takes a sample; NULL if none is due. */
struct job *part_history_due(struct admin *a);
void        part_history_stop(void);
/* [{ time_stamp, per_minute, backlog }], oldest first. `kind` is rules, actions, devices, links or packets (received, sent). */
json_t *part_history_samples(struct view kind, struct view name);
