#pragma once
/*
 * fallback.h - messages that are published for what a target refuses for good: `fallback_actions = [{ kind = republish, args {...} }]`.
 *
 *      the link's thread ── record ──► a worker publishes ──► what that causes is on disk ──► back
 *
 * Their topic should be none that leads to the same action again.
 *
 * Ownership  fallback_new() returns it, fallback_free() frees it.
 * Threads    the link's.
 */
#include "broker/lib/base/view.h"

struct conduit;
struct fallback;
struct queue;

/* From the action's fallback_actions. NULL: none of them publishes. */
struct fallback *fallback_new(struct conduit *l);
void             fallback_free(struct fallback *f);    /* NULL does nothing */
/* Waits. False: nobody has it; NULL has nobody. */
MUST_USE bool fallback_publish(struct fallback *f, struct view record);

/* Puts a record of a replicated queue into the actions that own the queues `to`, and waits until it is stored. A local queue does
 * this in its own commit instead. False: there are none, or the link stops. */
MUST_USE bool fallback_forward(struct conduit *l, struct queue *const *to, size_t count, struct view record);
