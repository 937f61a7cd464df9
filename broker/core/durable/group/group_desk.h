#pragma once
/*
 * group_desk.h - who dispatches the shared groups in the log, where there are several nodes (sessions.md §7.8).
 *
 *   group ─► shard of its name ─► the node that leads it has the group's desk
 *
 *   desk    asks all nodes that have members ─► what those have already ─► log_group_dispatch() ─► GIVE to any member
 *
 * A desk is in memory only. When its node is gone, another one begins with what the log knows to be done and what members
 * say they have; QoS 1 that was being completed meanwhile may come again, QoS 2 may not (storage/shard/assignments.h).
 * When a node with members is gone, others get what those had.
 *
 * Which filters are groups' the shards tell on the state thread; a node that begins to lead looks through them.
 *
 * Ownership  struct durable's; NULL on a lone node.
 * Threads    as the functions say.
 */
#include "broker/lib/base/view.h"

struct durable;
struct group_desks;
struct group_word;
struct worker;

struct group_desks *group_desks_new(struct durable *d);
/* On the first worker, which ends. */
void group_desks_close(struct group_desks *ds);
void group_desks_free(struct group_desks *ds);    /* NULL does nothing */

/* Consensus thread: this node has begun to lead a shard, or does not any more. */
void group_desks_leading(struct group_desks *ds, uint16_t shard);
/* State thread: a group's filter came into a shard, or went. */
void group_desks_added(struct group_desks *ds, uint16_t shard, uint64_t fid, struct view text);
void group_desks_removed(struct group_desks *ds, uint16_t shard, uint64_t fid, uint64_t name);
/* State thread: the shard of a group's filter is given up. */
void group_desks_released(struct group_desks *ds, uint16_t shard, uint64_t fid, struct view text);
/* First worker, once a second. */
void group_desks_tick(struct group_desks *ds, struct worker *w);
/* Any thread: this node dispatches the group $share/GROUP/FILTER, and one of its members is connected. `ds` may be NULL. */
bool group_desks_has_connected_member(struct group_desks *ds, struct view text);
/* Any worker: a node says something of its members. */
void group_desks_hear(struct worker *w, uint64_t from, const struct group_word *word);
