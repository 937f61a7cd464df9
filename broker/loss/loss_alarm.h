#pragma once
/*
 * loss_alarm.h - the two lists of this node's losses, and the alarms that show them.
 *
 * A list is emptied when an operator clears its alarm. A loss for a further receiver activates messages_lost anew, at most once a
 * minute.
 *
 * Threads    one at a time; loss_alarm_name() and loss_alarm_activated_us(): any.
 */
#include "broker/loss/loss.h"

const char *loss_alarm_name(enum loss_kind kind);
/* LOSS_KINDS: it is another alarm. */
enum loss_kind loss_alarm_kind(const char *name);
/* Since 1970; 0: the alarm is not active. */
uint64_t loss_alarm_activated_us(enum loss_kind kind);

/* What the alarm shows now. The list is borrowed until the next call. */
const struct loss_list *loss_alarm_list(enum loss_kind kind);
/* Adds new losses, which may be none. Call it once a second, for an activation that had to wait. */
void loss_alarm_add(enum loss_kind kind, const struct loss_list *latest);
/* Adds what the alarm had on another node. That has paged already. */
void loss_alarm_take_over(enum loss_kind kind, const struct loss_list *other);
/* Shows a later version of this node's own list, which has paged too. An empty one ends the alarm. */
void loss_alarm_replace(enum loss_kind kind, const struct loss_list *later);
/* Sets the list of an earlier run. Nobody is told of its alarm. */
void loss_alarm_restore(enum loss_kind kind, const struct loss_list *list, uint64_t activated_us);
