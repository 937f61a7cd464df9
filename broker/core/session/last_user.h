#pragma once
/*
 * last_user.h - the proved user name of the last client of an offline session that is only in memory.
 *
 * The registry has only a digest of that name, and an export needs the name. A durable session has it in its attributes.
 * The names are kept beside the sessions, so that a connected client pays no memory for them.
 *
 * Threads    the worker of the session.
 */
#include "broker/lib/base/view.h"

struct client_info;
struct session;

/* `client` is leaving the session, which will be parked. Does nothing for a durable session or an unproved name. */
void last_user_keep(const struct session *s, const struct client_info *client);
/* Before the session gets a client, or is freed. */
void last_user_forget(const struct session *s);
/* The name of the connected client, or the kept one; empty if there is none. Valid until the worker's next event. */
struct view last_user_name(const struct session *s);
