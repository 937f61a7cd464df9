#pragma once
/*
 * asked_filter.h - a Topic Filter as a client writes it, and what it stands for.
 *
 *   "a/+?room=1" ─ parse ─► a/+, conditions ─ resolve ─► hooks rewrite it ─► with the session's mountpoint
 *
 * Threads    the session's worker.
 */
#include "broker/lib/mqtt/topic.h"

struct client_info;
struct conf_zone;
struct session;

/* False: not a filter. The views point into `text`. */
MUST_USE bool asked_filter_parse(const struct conf_zone *zone, uint8_t version, struct view text,
                                 struct topic_filter *out);
/* *f becomes what hooks put in its place (ci NULL: nobody is asked), *mounted what the topic index knows; both good until
 * the worker's arena is reset. False: it is no filter any more. */
MUST_USE bool asked_filter_resolve(struct session *s, const struct client_info *ci, struct topic_filter *f,
                                   struct topic_filter *mounted);
