#pragma once
/*
 * delayed.h - table D: messages that wait for their time, in the order of it (§7.11).
 *
 * Threads: the state thread.
 */
#include "storage/shard/command.h"
#include "storage/state/state_machine.h"

struct shard;

enum pub_result delayed_put(struct shard *s, const struct apply_context *at, const struct pub_item *item);
/* answer.value: how many fired; DELAYED_FIRE_MAX means there may be more. */
enum { DELAYED_FIRE_MAX = 500 };
void delayed_fire(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);
/* After fire_put(): FIRE publishes only the rows that it names, at most DELAYED_FIRE_MAX. Needs feature level 12. */
void fire_add(struct buffer *b, const struct ddrop *row);
/* answer.value: 1 it was there. */
void delayed_drop(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);
/* Tells how many there are, and when the next one is due. */
void delayed_load(struct shard *s);
void delayed_tell_all(struct shard *s);
void delayed_unload(struct shard *s);
/* Calls fn for each that waits, the next one first, until it answers false. Views are good during the call. */
typedef bool delayed_row_fn(void *arg, uint64_t due_ms, uint64_t seq, const struct stored_message *m);
void delayed_each(struct shard *s, delayed_row_fn *fn, void *arg);
/* The same, from this row or the one after it. */
void delayed_each_from(struct shard *s, const struct ddrop *first, delayed_row_fn *fn, void *arg);
