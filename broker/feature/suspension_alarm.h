#pragma once
/* suspension_alarm.h - the alarm subscriptions_suspended, for the sessions in this node's memory. */

struct broker;
struct worker;

/* Once a second. Thread: that worker. */
void suspension_alarm_count(const struct worker *w);
/* Once a second. Thread: housekeeping. */
void suspension_alarm_tick(struct broker *b);
