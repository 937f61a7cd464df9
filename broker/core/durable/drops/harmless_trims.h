#pragma once
/*
 * harmless_trims.h - remembers which trimmed messages were no loss: those of QoS 0, and those past their Message Expiry.
 *
 * Readers report a trim after its messages are gone, so each replica judges them before. It keeps one range for each filter: the
 * ordinals since the last trim that was a loss. Everything else counts as lost, also after a restart and on a node without the shard.
 *
 * Threads    harmless_to_drop() and harmless_trims_cover(): any; the others: state.
 */
#include "broker/lib/base/base.h"

struct message;
struct shard;

bool harmless_to_drop(const struct message *m);
/* The same for all these stored ordinals. False if they are too many to read at once. */
bool harmless_range(struct shard *s, uint64_t fid, uint64_t from, uint64_t to);

/* A limit is about to drop these ordinals. True: none of them is a loss. */
bool harmless_trims_note(struct shard *s, uint64_t fid, uint64_t from, uint64_t to);
void harmless_trims_forget(uint16_t shard, uint64_t fid);
/* All these trimmed ordinals are known to be no loss. */
bool harmless_trims_cover(uint16_t shard, uint64_t fid, uint64_t from, uint64_t to);
