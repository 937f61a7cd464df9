#pragma once
/*
 * suspension_expiry.h - what happens to suspended subscriptions after durable.deletion_grace_period, or on a short disk.
 *
 * Their messages are deleted and reported as lost. The session keeps the subscriptions as EXPIRED: their rows name no index, so they
 * store nothing, and they become active when access returns. The client is not disconnected: if it then subscribed anew, it would be
 * refused, and receive nothing after a correction. Only the client or an operator removes a denied subscription.
 *
 * Threads    the session's worker.
 */
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/session/suspension.h"

/* Whether there is something to delete now. Never while the access settings of connected nodes differ. */
MUST_USE bool suspension_is_due(const struct suspension *x);
/* Deletes it, at once or when the backlogs have been measured. */
void suspension_expire(struct session *s);
/* Makes a denied subscription active, and lets an expired one store messages again. False: it stays expired, because another
 * client holds its exclusive topic. */
MUST_USE bool suspension_lift(struct session *s, const struct topic_filter *f);
/* Removes a denied subscription as an UNSUBSCRIBE would, so its messages are no loss. stored() may come at once. */
void suspension_end(struct session *s, const struct topic_filter *mounted, durable_subscribed_fn *stored, void *arg);
