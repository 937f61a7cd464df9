#pragma once
/*
 * log_pressure.h - slows the heaviest publishers while checkpoints lag.
 *
 * Log entries stay in memory until a checkpoint has them. At their limit, all writes to a busy shard wait, also a CONNECT. From
 * 3/8 of that limit on, publishers are therefore paused in proportion to the bytes that they add. A node that leads a shard
 * reports its pause to the other nodes, whose clients would wait too. A report expires, so a lost node leaves nothing to undo.
 *
 * Threads    set, and the reporter: the consensus thread. note_report: "links". The others: any.
 * Units      monotonic milliseconds, bytes.
 */
#include "broker/lib/base/base.h"

/* The entries of all groups that await a checkpoint, and their limit. */
void log_pressure_set(size_t bytes, size_t limit_bytes, bool leads);
/* Whether so many bytes cause pauses. */
MUST_USE bool log_pressure_applies(size_t bytes, size_t limit_bytes);
/* `report` sends a number to log_pressure_note_report() of the other nodes. `context` outlives the consensus thread. */
void log_pressure_set_reporter(void (*report)(void *context, uint16_t ms), void *context);
void log_pressure_note_report(uint16_t ms, uint64_t now_ms);
/* How long the publisher of so many bytes must pause; 0: it may go on. */
unsigned log_pressure_pause_ms(size_t bytes, uint64_t now_ms);
