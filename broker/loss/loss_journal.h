#pragma once
/*
 * loss_journal.h - keeps this node's losses over a restart or a crash, in <data>/losses.jsonl.
 *
 *   {"name":ALARM,"activate_at":US,"details":{...}}    the list of each alarm, as of the last rewrite
 *   [RECEIVER, REASON]                                 a loss since then
 *   [RECEIVER, REASON, FILTER]                         the same for an absent receiver
 *
 * A loss is appended at once, for as many receivers and reasons as the alarms list. It has no count, because it may be reported again
 * after a crash. Only the line that will raise an alarm is synced. The file is rewritten when an alarm begins or ends, and at most once
 * a minute for new counts.
 *
 * Below feature level 17 the file was unsaved_losses.jsonl, which a running node renames. Up to release 0.7.0 the lists were in
 * alarms.json, so a journal without lists means that alarms.json has them.
 *
 * Threads    append and length: any. The rest: one at a time, as loss_alarm.h.
 */
#include "broker/loss/loss.h"

struct alarm;

/* Restores the alarms, and reports the appended losses again. */
void loss_journal_open(const char *data_dir);
/* Reads an alarm of alarms.json. True: it is an active list of losses, and the caller must not remember it. */
bool loss_journal_adopt(const struct alarm *a);
void loss_journal_close(void);

/* `filter` counts only for a warning. */
void   loss_journal_append(enum loss_kind kind, const struct loss *loss, struct view filter);
size_t loss_journal_length(void);

/* Rewrites the file if that is due, without the first `listed_lines`, which the alarms have now. Call it once a second. With
 * `is_last`, new counts do not wait for their minute. */
void loss_journal_save(size_t listed_lines, bool is_last);
