#pragma once
/*
 * rewrite_sources.h - the filters that a client could ask for to get a given filter from a rewrite rule.
 *
 * The access rules judge the filter that a client asks for, but a session keeps only the rewritten one. So the rules are applied
 * backwards: with re = "^old/(.*)$" and dest_topic = "plant/$1", the source of plant/a is old/a. Each result is checked by
 * rewriting it.
 *
 * Threads    a worker; its arena is used.
 */
#include "broker/lib/base/buffer.h"

struct client_info;
struct worker;

/* Appends the sources of `filter`, each with a length of two bytes. False: a rule that may have made the filter discards a part
 * of its input, so there may be others. The source_topic of such a rule is appended in their place. */
bool rewrite_sources_find(struct worker *w, const struct client_info *ci, struct view filter, struct buffer *out);
