#pragma once
/*
 * loss_journal.h - names the losses that alarms.json does not have yet, so that a crash cannot hide them.
 *
 * <data>/unsaved_losses.jsonl has a line for each receiver and reason, as many as the alarms list. It has no counts, because a loss
 * may be reported again after the crash. Only the line that will raise an alarm is synced.
 *
 * Threads    any, after the start.
 */
#include "broker/lib/base/base.h"

/* Announces what the file has. has_alarm: messages_lost is active. */
void loss_journal_start(const char *data_dir, bool has_alarm);
void loss_journal_note_cleared_alarm(void);
size_t loss_journal_length(void);
/* The first `length` lines are in the saved alarm. */
void loss_journal_note_saved(size_t length);
