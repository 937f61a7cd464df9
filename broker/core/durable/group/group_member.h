#pragma once
/*
 * group_member.h - a session as a member of shared groups that are in the log (log_group.h).
 *
 * QoS 1 is sent at once and stands in the session's window. QoS 2 first
 * becomes this member's for good:
 *
 *   durable session    WPUT with the message ‖ ─┐
 *   transient session ──────────────────────────┴► GASSIGN ‖ ─► PUBLISH ...
 *
 * A QoS 2 message for a member with QoS 0 also waits for GASSIGN, or a crash would repeat it.
 *
 * A session that finds such a message in its window after a restart keeps it only
 * if the log says that it is its own (shard_is_assigned()). With other nodes the
 * question may still be on its way there: it is asked again.
 *
 * Threads    the session's worker.
 */
#include "broker/lib/base/view.h"

struct inflight_slot;
struct message;
struct session;
struct shared_group;
struct shared_member;
struct worker;

/* A message the dispatcher gives to a member here. Takes over its reference. */
void group_member_take(struct worker *w, struct shared_group *g, uint64_t member_id, struct message *m);

/* The message that a session of several nodes found prepared under this identifier: sent if it is its own, else forgotten.
 * `stays`: as in struct gassign. */
void group_member_ask_again(struct session *s, uint16_t packet_id, bool stays);

/* The client is there: its session has room in all its groups. */
void group_member_attached(struct session *s);
/* The membership has been suspended, or is active again. */
void group_member_changed(struct session *s, struct shared_member *member);
/* Other members get the QoS 1 messages that a suspended membership would have to resend. */
void group_member_return_denied(struct session *s);
/* The same for the chosen messages in flight that came from a group in the log. */
typedef bool slot_choice_fn(struct session *s, const struct inflight_slot *slot, void *arg);
void         group_member_return_chosen(struct session *s, slot_choice_fn *is_chosen, void *arg);
/* A durable session leaves the group `text`, which may then end. So it stores the QoS 1 messages that it has begun to send
 * [MQTT-3.10.4-3]. */
void group_member_unsubscribes(struct session *s, struct view text);
/* It has room again. */
void group_member_has_room(struct session *s);
/* The client has gone. What it has not acknowledged stays with its session until it is back; but not QoS 1 where there are
 * other nodes: others get that at once. */
void group_member_detached(struct session *s);
/* The session ends: others get what is QoS 1. */
void group_member_ended(struct session *s);

/* Of a queue (queue_group.h): the member that has the message will not acknowledge it. is_rejected: it has said so. Without the lock. */
void queue_delivery_failed(struct worker *w, struct shared_group *g, struct message *m, bool is_rejected);
