#pragma once
/*
 * retained_pending.h - retained messages on their way to the log, and who is the last of a topic: the log says.
 *
 *   published ──► memory has it ──‖──► applied, in the log's order ──► answered; the last of its topic:
 *                                      └─ meanwhile memory waits ────► memory gets what was applied last
 *
 * Two workers, or two nodes, may publish to one topic at once, and only the log knows in which order. While one of ours
 * is under way memory has what was published here last: who subscribes now was not sent that one, and would not be later.
 *
 * What the log may have had before (QoS 2 that a durable client sends again, and wills that are on disk) leaves memory
 * alone: if it is new, the log applies it.
 *
 * Ownership  messages are named, not kept; of what was applied last a reference is held until all are answered.
 * Threads    any. A retained_change_fn is called with a lock held, so that who publishes to the topic now comes after it.
 */
#include "broker/lib/base/view.h"

struct message;

/* Memory is to have this message of the topic; NULL: none. */
typedef void retained_change_fn(struct view topic, struct message *m);

/* Said before memory changes. True: others of the topic are under way. */
bool retained_pending_begin(const struct message *m, bool may_be_known);
/* The log has applied m, of any node; NULL: the topic has none any more. change() now, unless the topic has to wait. */
void retained_pending_applied(struct view topic, struct message *m, retained_change_fn *change);
/* The log has answered, or is not told of it after all: m is one that began. */
void retained_pending_end(const struct message *m, retained_change_fn *change);
/* Calls change() with `m`, unless a change of its topic is under way. Returns whether it did. */
bool retained_pending_if_settled(struct message *m, retained_change_fn *change);
/* Calls change() with `m`, unless a deletion of its topic is under way. */
void retained_pending_unless_deleted(struct message *m, retained_change_fn *change);
/* A monotonic time at which the log had the topic's last change; often not the earliest. UINT64_MAX: one is under way. */
uint64_t retained_pending_settled_ns(uint64_t topic_hash);
/* Whether the topic's last change is a deletion that the log has not answered yet. */
bool retained_pending_is_deletion(struct view topic);
/* The node stops: no answer comes any more. */
void retained_pending_forget(void);
