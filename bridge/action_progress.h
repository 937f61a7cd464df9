#pragma once
/*
 * action_progress.h - what the queues of actions have recorded of each site's progress, and what a repair has to replay.
 *
 * Ownership  the caller owns each JSON value that is returned.
 * Units      ms since 1970, by this broker's clock.
 */
#include <jansson.h>

#include "broker/lib/base/base.h"

struct marker;
struct worker;

/*
 * { ACTION: { rules: [ID], recorded, sites?: { SITE: { from_ms, until_ms, recorded_from_ms, gaps, reason? } } } } for each action that a rule names. `sites` is
 * missing if this node has no replica of the queue. With `reason`, the times are not valid.
 * Thread: any that may wait, and is not known to qsbr.h.
 */
MUST_USE json_t *bridge_action_progress(void);

/*
 * How to repair an action from a stream with this filter: { feed, rules: [ID], warning? }. With a warning, the repair closes no gap.
 * `site_filters` is the site's `up`. NULL: *refusal says why the action cannot be repaired. Thread: as above.
 */
MUST_USE json_t *bridge_repair_plan(const char *action, const char *stream_filter, const json_t *site_filters,
                                    const char **refusal);
/* Whether the action's rules are still those of a plan. Thread: a worker. */
bool bridge_repair_is_current(const char *action, uint64_t feed);
/* As markers_send(). Thread: w. */
void bridge_repair_mark(struct worker *w, const char *action, const struct marker *m);
