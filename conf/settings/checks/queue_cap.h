#pragma once
/* queue_cap.h - a changed mqtt.max_mqueue_len also limits durable sessions, unless durable_sessions.max_queue_len is set. Threads: any. */
#include "conf/settings/conf.h"

enum { CONF_MQUEUE_DEFAULT = 1000 };

/* The limit that mqtt.max_mqueue_len puts on the zone's durable sessions; 0: none. */
uint32_t conf_implied_queue_cap(const struct conf_zone *zone);
/* Warns of each such limit. */
void conf_check_queue_caps(const struct conf *c, struct conf_report *r);
