#pragma once
/*
 * unread_trims.h - announces the losses that no session reports.
 *
 * A session reports trimmed messages when its cursor passes them. A connected client that acknowledges nothing never gets there, and
 * offline_drops.h does not see every session. So the shard's leader notes each trim. If a cursor is still behind it half a minute
 * later, the warning session_expired names the topic filter, and messages_lost follows if that session reads on. The trim alone proves
 * no loss, because shards learn of progress late.
 *
 * Threads    the state thread.
 */
#include "storage/shard/command.h"

struct durable;
struct shard;

/* A limit is about to drop these ordinals. Those of a shared group are reported at once. */
void unread_trims_note(const struct durable *d, struct shard *s, uint64_t fid, uint64_t from, uint64_t to,
                       enum trim_reason why);
/* Once a second. */
void unread_trims_tick(const struct durable *d);
