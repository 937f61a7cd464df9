#pragma once
/*
 * last_user.h - who was the last client of an offline session that is only in memory.
 *
 * An export needs its proved user name, of which the registry has only a digest. A client without one is recognised by a digest of
 * its login. A durable session has both in its attributes.
 * The names are kept beside the sessions, so that a connected client pays no memory for them.
 *
 * Threads    the worker of the session.
 */
#include "broker/lib/base/view.h"

struct client_info;
struct session;

/* `client` is leaving the session, which will be parked. Does nothing for a durable session. */
void last_user_keep(const struct session *s, const struct client_info *client);
/* Before the session gets a client, or is freed. */
void last_user_forget(const struct session *s);
/* The name of the connected client, or the kept one; empty if there is none. Valid until the worker's next event. */
struct view last_user_name(const struct session *s);
/* The session_unproved_login_of() the connected client, or the kept one; 0 if there is none. */
uint64_t last_user_login(const struct session *s);
/* The session is offline, and its user has been deleted from the built-in database. */
MUST_USE bool last_user_was_deleted(const struct session *s);
