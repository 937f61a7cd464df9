#pragma once
/* rule_samples.h - what an ordinary event looks like: for trying a statement, and for the list of events. */
#include "bridge/rules/rule_event.h"

/* Of an event_type such as "client_connected"; messages where it is none. */
enum event_type rule_sample_type(struct view event_type);
/* An ordinary value of a column; false: there is none. */
bool rule_sample(enum event_type type, struct view column, struct value *out);
