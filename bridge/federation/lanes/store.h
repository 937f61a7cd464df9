#pragma once
/*
 * store.h - a worker's commands and questions to the lanes of a peer (storage/shard/lane/lanes.h), wherever their shard is.
 *
 * Threads    a worker. The answer comes on the same worker, never during the call.
 */
#include "bridge/federation/peer.h"

/* `state` NULL: it failed. */
typedef void fed_state_fn(void *arg, const struct lanes_state *state);
typedef void fed_records_fn(void *arg, const struct lanes_state *state, const struct lane_reading *reading);
typedef void fed_history_fn(void *arg, const struct lanes_state *state, const struct lanes_history *history);
/* As for fed_link_part_read(). */
typedef void fed_part_fn(void *arg, const struct view *bytes);

/* The ID of this process's timelines; never 0. Thread: any. */
uint64_t fed_store_timeline(void);

void fed_store_open(struct worker *w, struct fed_peer *p, fed_state_fn *done, void *arg);
void fed_store_commit(struct worker *w, struct fed_peer *p, const struct lanes_progress *progress, fed_state_fn *done,
                      void *arg);
void fed_store_read(struct worker *w, struct fed_peer *p, enum lane lane, uint64_t from, uint32_t max_bytes,
                    fed_records_fn *done, void *arg);
void fed_store_read_history(struct worker *w, struct fed_peer *p, fed_history_fn *done, void *arg);
void fed_store_read_part(struct worker *w, struct fed_peer *p, uint64_t blob, uint32_t index, fed_part_fn *done,
                         void *arg);

/* Warns of each backlog whose link or site is no longer configured. Also works while federation is off. For worker_call(). */
void fed_store_report_orphans(struct worker *w, void *arg);

/* Once a second on worker 0: refreshes each peer's `stored` and `bytes`, and applies the limits of the lanes led here. */
void fed_store_tick(struct worker *w);
