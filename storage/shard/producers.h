#pragma once
/*
 * producers.h - table P: the last batch of each channel, so that a batch sent again is applied once (H5, I6).
 *
 * Threads: the state thread.
 */
#include "storage/shard/command.h"
#include "storage/state/state_machine.h"

struct shard;

/* §5.1: PUB_ALREADY, PUB_GAP, or PUB_APPLIED and the number is taken. */
unsigned producers_take(struct shard *s, const struct apply_context *at, const struct producer *p, uint64_t number);
/* Rows of nodes unused for an hour at `time_ms` go; those of links stay as long as the link. */
void producers_forget_unused(struct shard *s, uint64_t time_ms);
/* Whether a federation link's stream has reached this position before. If not, its high-water mark moves there. */
MUST_USE bool producers_is_replay(struct shard *s, uint64_t stream, uint64_t position);

/* Returns the arrival stamp for a message that was proposed with this one: it exceeds the shard's previous stamp. */
uint64_t producers_take_arrival(struct shard *s, const struct apply_context *at, uint64_t proposed);
/* The row of link stream 0 has the newest stamp, so that all replicas go on from the same one. */
void producers_save_arrival(struct shard *s);
void producers_load_arrival(struct shard *s);
