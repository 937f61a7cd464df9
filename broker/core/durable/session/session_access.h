#pragma once
/*
 * session_access.h - whether a client may take a persistent session that another or an unknown user has left (session_owner.h).
 *
 * It may if the access rules allow it all active subscriptions of the session, or without any, the suspended ones. Between two clients
 * without a proved user name only the active ones count, because they may be the same client. The check comes before the session's
 * connection is closed, and before Clean Start ends the session.
 *
 * Ownership  the claim has its check until done() is called.
 * Threads    done() runs on the claimant's worker, in a later turn.
 */
#include "broker/lib/base/view.h"

struct claim;
struct session;

/* If the client was refused, or has gone, claim->connection is NULL. Otherwise the claim needs no further check. */
typedef void session_access_fn(struct claim *claim);

/* False: no check is needed. Thread: the session's worker. */
MUST_USE bool session_access_check(struct claim *claim, struct session *s, session_access_fn *done);
/* The same for a persistent session that is not in this node's memory. Thread: the claimant's worker. */
MUST_USE bool session_access_check_stored(struct claim *claim, uint16_t shard, uint64_t sid, struct view attributes,
                                          session_access_fn *done);
/* Checks the subscriptions of sessions in the memory of other nodes, as subscription_review.all has them. A stored session still
 * needs its own check. Thread: the claimant's worker. */
void session_access_check_remote(struct claim *claim, struct view subscriptions, session_access_fn *done);
/* The claim's connection has gone. Thread: the claimant's worker. */
void session_access_cancel(struct claim *claim);
