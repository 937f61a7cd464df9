#pragma once
/*
 * relimit.h - RELIMIT raises the length limit that IADD has stored with a filter, after the setting has been raised.
 *
 *   kind1 max_len4 { fid8 }        max_len 0: no limit. No limit is ever lowered.
 *
 * Threads    relimit_put(): any. The rest: the state thread.
 */
#include "storage/shard/command.h"

struct answer;
struct apply_context;
struct filter;
struct shard;

/* Adds the filter's ID if its limit is below `max_len`, and one command can take another. */
void relimit_add_if_short(struct buffer *fids, struct filter *f, uint32_t max_len);
void relimit_put(struct buffer *command, uint32_t max_len, struct view fids);
void relimit_apply(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);
