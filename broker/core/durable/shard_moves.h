#pragma once
/*
 * shard_moves.h - shards that come to this node, or leave it, while it runs (durable.replicas).
 *
 *   LEFT ────────► REMOVING ────────► GONE ────────► COMING ───────────────────► HEARD ─────────────────────────► HERE
 *    what an        (removal.h)        │ placed with  its replica gets all there   other nodes tell nothing of it   durable_has()
 *    earlier                           │ it           is (cluster_add())           any more; when this replica has
 *    replica had    ◄── a start finds the rest        meanwhile it is read         all they told, it takes over
 *                                                     elsewhere
 *
 *   HERE ──────────────────────► RELEASED ─────────────────────────────────────────────────────────────► LEFT
 *    others have it, and this     it is read elsewhere (shard_release.h). When the reads that began
 *    replica is mute              here are over, the group is closed (cluster_drop())
 *
 * A struct shard is never freed while the node runs, because other threads keep its action queues: it is vacated, and used again.
 *
 * Why there is no gap. A client has been told of an entry, a filter or a message by other nodes: answers to what it proposed, the mirror
 * of filters, pushes. In HEARD all three have stopped growing, or wait for this replica. Then an entry is proposed that changes nothing:
 * all that was heard comes before it. When it was applied here, this replica is at least as new as anything a client here knows, and
 * takes the place of the others in one step of the state thread.
 *
 * Ownership  struct durable's, where it has shards and there are other nodes.
 * Threads    state, but for what says otherwise.
 */
#include "cluster/consensus/cluster.h"

struct durable;
struct shard_moves;

/* Shards that are not here are LEFT. */
struct shard_moves *shard_moves_new(struct durable *d);
/* After the state thread has ended. NULL does nothing. */
void shard_moves_free(struct shard_moves *m);

/* cluster_config.wanted, .caught_up and .departs. Thread: consensus. */
void shard_moves_wanted(struct shard_moves *m, uint16_t shard);
void shard_moves_caught_up(struct shard_moves *m, uint16_t shard);
void shard_moves_departs(struct shard_moves *m, uint16_t shard, enum cluster_departure step);
/* The log has been replayed: what came before is seen to now. */
void shard_moves_begin(struct shard_moves *m);
/* Once a second, on the first worker: removes what is left, a shard after the other. NULL does nothing. */
void shard_moves_tick(struct shard_moves *m);
