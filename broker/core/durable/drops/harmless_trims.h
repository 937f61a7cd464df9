#pragma once
/*
 * harmless_trims.h - remembers which trimmed messages were no loss: those of QoS 0, and those past their Message Expiry.
 *
 * Readers report a trim after its messages are gone, so each replica judges them before. It keeps one range for each filter: the
 * ordinals since the last trim that was a loss. Everything else counts as lost, also on a node without the shard.
 *
 * Threads    state; harmless_to_drop(), harmless_trims_cover() and the export: any; the import: before the state thread runs.
 */
#include <jansson.h>

#include "broker/lib/base/base.h"

struct message;
struct shard;

bool harmless_to_drop(const struct message *m);
/* The same for all these stored ordinals. False if they are too many to read at once. */
bool harmless_range(struct shard *s, uint64_t fid, uint64_t from, uint64_t to);

/* A limit is about to drop these ordinals. True: none of them is a loss. */
bool harmless_trims_note(struct shard *s, uint64_t fid, uint64_t from, uint64_t to);
/* The same while the log is replayed. A trim that was judged before the restart keeps its result. */
void harmless_trims_replay(struct shard *s, uint64_t fid, uint64_t from, uint64_t to);
void harmless_trims_forget(uint16_t shard, uint64_t fid);
/* All these trimmed ordinals are known to be no loss. */
bool harmless_trims_cover(uint16_t shard, uint64_t fid, uint64_t from, uint64_t to);

/* For loss_notes.h: [[shard, fid, after, to], ...]. The caller owns the rows in both cases. */
json_t *harmless_trims_export(void);
void harmless_trims_import(const json_t *rows);
