#pragma once
/*
 * suspension_expiry.h - what happens to suspended subscriptions after durable.deletion_grace_period, or on a short disk.
 *
 * Their messages are deleted and reported as lost, and the client is disconnected with 0x87, at once or when it returns.
 * Only Session Present 0 makes a client subscribe again, so after the grace period a session without active subscriptions ends.
 * Any other session keeps its denied subscriptions as EXPIRED: their rows name no index, so they store nothing, and they
 * become active when access returns.
 *
 * Threads    the session's worker.
 */
#include "broker/core/session/suspension.h"

/* Whether there is something to delete now. Never while the access settings of connected nodes differ. */
MUST_USE bool suspension_is_due(const struct suspension *x);
/* Deletes it, at once or when the backlogs have been measured. May close the connection and free the session. */
void suspension_expire(struct session *s);
/* Makes a denied subscription active, and lets an expired one store messages again. False: it stays expired, because another
 * client holds its exclusive topic. */
MUST_USE bool suspension_lift(struct session *s, const struct topic_filter *f);
/* After the review of a resumed session. True, once: the caller is to disconnect the client for an expiry that it has missed. */
MUST_USE bool suspension_take_notice(struct session *s);
