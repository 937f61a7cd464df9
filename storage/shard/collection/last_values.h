#pragma once
/*
 * last_values.h - the messages of a last-value stream or queue: the newest of each key.
 *
 * They are rows, like retained messages. In a generation, one key that is never updated would keep everything written after it.
 * Ordinals still rise with each message, but those of replaced messages are missing.
 *
 *      TABLE_VALUE  ordinal ─► message          TABLE_KEY  key ─► ordinal          TABLE_NEWS  key
 *
 * A key may move to a topic of another shard. A key that is new in a shard therefore stays in TABLE_NEWS until the leader has told
 * all other shards of it (SUPERSEDE). The shard with the older message removes it, and one with a newer message tells the others in turn.
 *
 * Threads  the state thread.
 */
#include "storage/shard/collection/collections.h"
#include "storage/shard/index.h"

/* Only the row of TABLE_VALUE, which copies.h uses too. */
void last_values_put_row(struct shard *s, const struct filter *f, uint64_t n, struct key_digest key,
                         const struct stored *m);
/* Message f->head. */
void last_values_append(struct shard *s, struct filter *f, const struct stored *m);
/* Whether the index has a message with the same key and a later origin stamp. */
bool last_values_has_newer(struct shard *s, struct filter *f, const struct stored_message *m);
bool last_values_has(struct shard *s, const struct filter *f, uint64_t n);
/* Removes the messages from `first` to `last`, which a queue has delivered. */
void last_values_remove(struct shard *s, struct filter *f, uint64_t first, uint64_t last);
/* Raises the floor to n, or as far as one command may. */
void last_values_trim(struct shard *s, struct filter *f, uint64_t n);
/* The ordinal of the count-th oldest message, or of an earlier one if a command could not remove that many. */
uint64_t last_values_nth(struct shard *s, const struct filter *f, uint64_t count);
/* As index_read(). */
uint64_t last_values_read(struct shard *s, const struct filter *f, uint64_t from, size_t max_bytes, index_read_fn *fn,
                          void *arg);

void last_values_supersede(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);
/* Appends a SUPERSEDE with keys that the other shards have not been told of. */
void last_values_put_news(struct shard *s, struct filter *f, struct buffer *command);
