#pragma once
/*
 * orphaned_messages.h - messages that are queued or in flight, and whose subscription is gone.
 *
 * No subscription can be suspended for them, so the access rules judge their topics (feature/recheck.c). A denied message goes to
 * another member of its shared group if it can, and is dropped otherwise.
 *
 * Ownership  the caller's. All zero is an empty set.
 * Threads    the session's worker.
 */
#include "broker/lib/base/table.h"
#include "broker/lib/base/view.h"

struct session;
struct subscription_review;

struct orphaned_messages {
    struct table topics;
    bool         has_denied;
};

/* False if the session certainly has none. */
MUST_USE bool session_may_have_orphans(struct session *s);
/* Finds their topics, and adds each to the review as a filter. */
void orphaned_messages_find(struct orphaned_messages *o, struct session *s, struct subscription_review *review);
/* `topic` is one of those. */
void orphaned_messages_deny(struct orphaned_messages *o, struct view topic);
/* Takes the messages of the denied topics out of the session, except those that this connection has been sent. */
void orphaned_messages_remove_denied(struct orphaned_messages *o, struct session *s);
/* Leaves an empty set. */
void orphaned_messages_fini(struct orphaned_messages *o);
