#pragma once
/*
 * own_records.h - a node's own alarms and log lines, as records of an action.
 *
 * They must leave the node when it has no majority or no free space. So they always go to the action's local queue, and may use
 * a few megabytes of the disk's reserve. Log lines get only half of that, so that they cannot crowd out an alarm.
 *
 * Threads    own_records_put: worker 0. The rest: any.
 */
#include "bridge/queue/sink.h"

enum own_record_kind { OWN_LOG_LINE, OWN_ALARM };

/* The action's settings give it such records, so its local queue may hold some from before a restart. */
void own_records_expect(struct sink *s);
/* The local queue is within its limits, and has room on the disk. */
MUST_USE bool own_records_fit(struct sink *s, enum own_record_kind kind);
/* Queues the record, or counts it as dropped. Whoever holds the worker's open hold waits until it is on disk. */
MUST_USE bool own_records_put(struct worker *w, struct sink *s, enum own_record_kind kind, struct view key,
                              const struct value *record);
