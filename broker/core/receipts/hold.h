#pragma once
/*
 * hold.h - whoever published is told when all that the message caused is on disk, too: what rules
 * published from it, and what they put into queues for others.
 *
 *      hold_open(w)                          somebody will want to know
 *          hold_join(w) ──► h                ... each that writes something joins, once or more
 *      h = hold_close(w)                     NULL: nobody did
 *      hold_then(h, told, arg)
 *                        hold_leave(h)       the last one to leave: told(arg, stored)
 *
 * Ownership  a hold frees itself when the last has left and hold_then() was called.
 * Threads    one worker's.
 */
#include "broker/lib/base/base.h"

struct hold;
struct pending_ack;
struct worker;

/* Does not nest: inside, the outer one is joined. */
void         hold_open(struct worker *w);
struct hold *hold_close(struct worker *w);
/* What happens until the next hold_close() joins `h`, which the caller has joined and not yet left. */
void hold_resume(struct worker *w, struct hold *h);

/* NULL: nobody wants to know. */
struct hold *hold_join(struct worker *w);
/* Joins as something a log_channel answers; NULL as above. */
struct pending_ack *hold_join_as_ack(struct worker *w);
/* stored false: it will never be, or nobody knows: the node stops. */
void hold_leave(struct hold *h, bool stored);

/* After hold_open(): *has_receiver becomes true if the message, or a rule's result, is stored for a durable session, a stream, a
 * queue, a link or an action. That a hold was joined does not show this, because markers and the input of windows join too.
 * The flag must be valid until told() is called. hold_close() then never returns NULL. */
void hold_watch_receivers(struct worker *w, bool *has_receiver);
bool hold_is_watched(const struct worker *w);
/* For what has just joined. */
void hold_note_receiver(struct worker *w);

/* told NULL: nobody is interested any more. */
void hold_then(struct hold *h, void (*told)(void *arg, bool stored), void *arg);
