#pragma once
/*
 * failed_inputs.h - stores the inputs for which a rule has failed, as the dead letters of the local queue "rule:ID".
 *
 * They are discardable (storage/db/disk_reserve.h), so they refuse nobody. Near their limit, the rule with the most bytes loses its
 * oldest ones. A burst that outruns this loses its newest. Both count as drops of the queue's sink.
 *
 * Threads    as the functions say.
 */
#include "bridge/queue/sink.h"

/* NULL: this node has had none of that rule. Thread: any. */
struct sink *failed_inputs_of(const char *rule_id);
/* Whoever waits for the current message also waits for this. A letter that `replaces` another needs no room. Thread: a worker. */
void failed_inputs_put(struct worker *w, const char *rule_id, const struct queue_failure *letter, bool replaces);
/* Reports their size, and drops what exceeds the limit. Once a second. Thread: worker 0. */
void failed_inputs_tick(struct worker *w);
