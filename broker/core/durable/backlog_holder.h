#pragma once
/*
 * backlog_holder.h - who holds a backlog, in the operator's words, and the command that frees it.
 *
 * Threads    any.
 */
#include <jansson.h>

#include "broker/lib/base/buffer.h"

/* For the text of an index: "queue jobs", "stream line1" or "dead letters of queue jobs"; else the topic filter itself. */
void backlog_holder_print(struct buffer *out, struct view text);
/* Adds `freed_by` to a row of backlogs_list(), and `holder` for a stream, a queue or an import. */
void backlog_holder_describe(json_t *row);
