#pragma once
/*
 * durable_import.h - messages that another node kept for one session, in the log of this one.
 *
 * An index of the log has readers, not a recipient. So the session gets a
 * subscription that nobody else can name, and the messages lie below it:
 *
 *   $import/NAME/#                             until it has had them all
 *   $import/NAME/QOS RETAIN IDENTIFIER/TOPIC   each; 1017/a/b: QoS 1, not retained, subscription identifier 17, a/b
 *
 * The access rules do not judge that subscription, but the session's others. An imported message waits while only suspended
 * subscriptions match it, and is dropped when they expire or end.
 *
 * Threads    the session's worker; unwrap: any.
 */
#include "broker/lib/base/view.h"

struct durable_cursor;
struct durable_session;
struct feed_message;
struct message;
struct queued;
struct session;

#define IMPORT_PREFIX "$import/"

/* Puts it into the log for this session, which is durable; takes no reference. */
void durable_import(struct session *s, const struct queued *item);
/* Puts a message into the window of a session that was just made, durable or not, as if it had been sent under packet_id.
 * item->message NULL: only PUBCOMP is missing. Identifiers come in the order in which they were given out. Takes no reference. */
void durable_import_inflight(struct session *s, const struct queued *item, uint16_t packet_id);
/* The message as its publisher made it. Takes over the reference, returns one. */
struct message *durable_import_unwrap(struct message *m);
/* For an unwrapped message that the cursor is about to send. True: it was withheld or dropped, and its reference is released. */
MUST_USE bool durable_import_denies(struct durable_cursor *c, const struct feed_message *fm);
/* A denied subscription has become active, or has gone: the withheld messages are judged again. */
void durable_import_rewind(struct session *s);
/* Withholds a message until durable_import_rewind(). In durable_withheld.c. */
void cursor_withhold_denied(struct durable_cursor *c);
/* The subscription goes when its client has had them all. */
void durable_import_end(struct durable_session *ds);

static inline bool durable_is_import(struct view filter)
{
    return view_starts_with(filter, VIEW(IMPORT_PREFIX));
}
