#pragma once
/*
 * queue_group.h - what makes a shared group a queue. The rest is the dispatcher of durable/group/.
 *
 *      PUBACK with an error, or the connection ends ─► QFAIL ‖ ─┬─► after a pause: another consumer, if one has room
 *                                                               └─► above max_redeliveries: the dead letters ‖ ─► GDONE
 *
 * A connection that ends with several jobs does not tell which was at fault. None is counted, and this node then gives each consumer
 * one job at a time until as many have succeeded.
 *
 * The count is in the log, because a message that makes its only consumer crash also ends the dispatcher.
 *
 * Threads    a worker; some functions need the group's lock.
 */
#include <stdbool.h>
#include <stdint.h>

struct group_entry;
struct message;
struct shared_group;
struct shared_member;
struct worker;

/* The queue has a new member on a single node: its dispatcher begins, if it has not. */
void queue_group_open(struct worker *w, struct shared_group *g);
/* On a single node the dispatcher looks for the indexes itself: at its start, and when the queue has been created again. On the group's
 * `home`, without the lock. */
void queue_group_bind(struct worker *w, struct shared_group *g);

/* Under the lock: the consumer for the entry. NULL: none has room, or the queue has been deleted. */
struct shared_member *queue_group_pick(struct worker *w, struct shared_group *g, const struct group_entry *e);
/* These without the lock. The first applies the queue's limit to a member on this worker; true: its room has changed. */
bool queue_group_set_room(struct worker *w, struct shared_group *g, uint64_t member_id);
/* How many unacknowledged jobs a consumer may have. */
uint64_t queue_group_max_inflight(struct worker *w, struct shared_group *g);
/* UINT64_MAX: a job may take any time. */
uint64_t queue_group_ack_timeout_ms(struct worker *w, struct shared_group *g);
/* `job` is a copy of its entry. */
void queue_group_job_done(struct worker *w, struct shared_group *g, const struct group_entry *job);
/* One of several jobs of a consumer whose connection has ended. */
void queue_group_suspect(struct worker *w, struct shared_group *g, struct message *m);
/* Once a second, on the dispatcher's worker: others get the jobs of a consumer that has not answered within ack_timeout. */
void queue_group_take_from_stalled(struct worker *w, struct shared_group *g);

/* Under the lock: its ordinals have gaps, so their distance says nothing about what is open. */
bool queue_group_is_sparse(const struct shared_group *g);
