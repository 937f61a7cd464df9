#pragma once
/*
 * rollback.h - when this broker's queues last went back to an older copy: a backup, copied files, or an export.
 *
 * The messages that the broker had acknowledged after the copy and had not sent are lost. If no message has crossed the link since the
 * copy, the cloud cannot see that in the sequence numbers. A site therefore announces the time in RESTORED, and the cloud lists a known
 * gap (progress.h). The time is in the row FED_ROLLBACK_ROW, so it is known to whichever node of a cluster has the link.
 *
 * Units      store time in ms.
 * Threads    as stated.
 */
#include "broker/lib/base/status.h"

struct broker;
struct worker;

#define FED_ROLLBACK_ROW VIEW("y")

/* Checks whether the store is a copy. Thread: main, before the first connection. */
void fed_rollback_start(const struct broker *b);
/* Once a second on worker 0: stores the result of that check in the row. */
void fed_rollback_tick(struct worker *w);
/* Call before queues are imported; federation may be off. Thread: any that may wait. */
MUST_USE enum status fed_rollback_note_import(struct broker *b);
/* 0: there was none. Thread: any. */
uint64_t fed_rollback_ms(void);
