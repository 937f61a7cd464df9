#pragma once
/*
 * alarm_feed.h - the node's alarms as records of the pagerduty actions that set `alarms`.
 *
 * Once a second the active alarms are compared with the incidents that each action has opened, and the difference is queued.
 * <data>/incidents.json lists those incidents before their trigger is queued, and until their resolve is on disk. So an
 * incident is also resolved when its alarm ended with the process.
 *
 * incidents.h decides which incidents should be open. One that the nodes share is resolved when no connected node has its alarm.
 *
 * Threads    start and stop: main. The comparison and the file: the thread of hook node_tick. The queues: worker 0.
 */
#include <stdint.h>

struct broker;

void alarm_feed_start(struct broker *b);
void alarm_feed_stop(void);
/* What sets the incident keys of this cluster or single broker apart. Thread: any, while the store is open. */
uint64_t alarm_feed_installation_id(void);
