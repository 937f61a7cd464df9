#pragma once
/*
 * log_feed.h - the node's log as records of the azure_monitor_logs actions that set broker_log.
 *
 * Lines wait in memory for up to a second; worker 0 then puts them into the actions' queues.
 *
 * Threads    log_feed_load: main. log_feed_flush: worker 0. log_feed_parse_level: any.
 */
#include "broker/lib/base/log.h"

struct conf;
struct worker;

/* After the actions have been loaded. NULL at the end. */
void log_feed_load(const struct conf *conf);
void log_feed_flush(struct worker *w);
/* "none" is LOG_OFF. Debug is refused: sending a line causes debug lines. */
MUST_USE bool log_feed_parse_level(const char *name, enum log_level *out);
