#pragma once
/*
 * collection_upkeep.h - what the leader of a shard does for streams and queues.
 *
 * - It makes the shard's indexes follow the registry. That completes a creation, change or deletion that a crash cut off.
 * - It tells the other shards of keys that are new in a last-value index (storage/shard/collection/last_values.h).
 * - It reports messages that a limit dropped.
 *
 * Ownership  struct durable's; freed when the state thread and the workers have ended.
 * Threads    as the functions say.
 */
#include "storage/shard/command.h"

struct collection_upkeep;
struct durable;
struct worker;

#define QUEUE_DROPS_ALARM  "queue_dropping/"
#define STREAM_DROPS_ALARM "stream_truncated/"

struct collection_upkeep *collection_upkeep_new(struct durable *d);
void                      collection_upkeep_free(struct collection_upkeep *u); /* NULL does nothing */

/* Once a second. Thread: the first worker. */
void collection_upkeep_tick(struct collection_upkeep *u, struct worker *w);

/* Events of a shard. Thread: state. */
void collection_upkeep_news(struct collection_upkeep *u, uint16_t shard);
void collection_upkeep_dropped(struct collection_upkeep *u, uint16_t shard, bool is_loss, struct view text,
                               bool is_queue, enum trim_reason why, uint64_t count);
