#pragma once
/*
 * denial_alarm.h - the warning publishes_denied: a client's QoS 1 or 2 messages have begun to be denied since the access rules changed.
 *
 * A change counts for a day. So does a restart, because the rules' files may have changed. A client that was denied the same topic
 * in the day before is left out. The warning ends an hour after the last denial of those that it lists.
 *
 * Threads    start: main, before the store is open. note: any.
 */
#include "broker/lib/base/view.h"

void denial_alarm_start(bool is_restart);
void denial_alarm_note(struct view client_id, struct view topic);
