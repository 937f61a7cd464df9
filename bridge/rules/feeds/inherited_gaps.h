#pragma once
/*
 * inherited_gaps.h - the periods in which a rule was disabled under release 0.4.0, which stored them in the rule's metadata:
 *
 *   disabling         { from_ms, behind: [{ site, from_ms }] }, if that release did not enable the rule again
 *   disabled_periods  a list of those, each with to_ms
 *
 * They are read where they are, so they count at every feature level and survive a rollback.
 *
 * Threads    any that holds the rule set.
 */
#include "bridge/queue/site_progress.h"
#include "bridge/rules/feeds/feeds.h"
#include "storage/queue/source_progress.h"

/* Adds the periods of the feed's rules to the gaps of `progress`, a copy of what the action's queue has recorded of the site. */
void inherited_gaps_add(struct source_progress *progress, const struct feed *f, const struct site_progress *site);
