#pragma once
/*
 * suspended_flag.h - marks a stored subscription as denied by the access rules. It needs feature level 15. A SUBC clears it.
 *
 * Threads    the state thread.
 */
#include "storage/shard/client/client_shard.h"

enum { WANTS_SUSPENDED = 1 << 7 };                   /* beside enum filter_wants */
enum { PROGRESS_SUSPENDED = PROGRESS_COUNTERS + 1 }; /* the item has `name`, and the flag in `at` */

void subscription_set_suspended(struct client_shard *cs, uint64_t sid, const struct cursor_name *name, bool is_set);
