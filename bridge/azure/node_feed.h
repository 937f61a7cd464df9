#pragma once
/* node_feed.h - what log_feed.c and alarm_feed.c share: they put the node's own records into the queues of actions. */
#include <jansson.h>

#include "bridge/queue/own_records.h"
#include "conf/settings/conf.h"

/* Calls fn for each enabled action of `type` that sets parameters.`key`. Thread: any. */
typedef void feed_action_fn(void *arg, struct sink *sink, const struct conf_value *setting);
void node_feed_each_action(const struct conf *conf, const char *type, const char *key, feed_action_fn *fn, void *arg);

/* A JSON string of any bytes: those that are not UTF-8 become '?'. Thread: any. */
MUST_USE json_t *node_feed_text(struct view text);
/* Queues a JSON object as a record. False: the queue did not take it. Thread: worker 0. */
MUST_USE bool node_feed_put(struct worker *w, struct sink *sink, enum own_record_kind kind, struct view key,
                            const json_t *record);
