#pragma once
/*
 * queue_room.h - what happens to a message when the queue of a federation link or of an action has no room for it.
 *
 * A full queue concerns only its own receiver. If a subscriber, the retained store or another queue takes the message, it is
 * published, and the full queue drops and reports its copy. Otherwise the publisher is refused, and keeps the message. A queue
 * can also insist on the refusal, which applies only to a sender that keeps its message (when_full.h).
 *
 * Threads    a worker.
 */
#include "broker/core/hook.h"

/* Returns why the message is refused, or DROPPED_UNSPECIFIED. Sets r->skip for the queues that get it afterwards. */
MUST_USE enum drop_reason queue_room_check(struct worker *w, struct publish_request *r, const struct message *m);
