#pragma once
/*
 * login_guard.h - guessing passwords is slow: who failed often is refused late (the section login_guard).
 *
 * Only refusals wait, by source address: whoever logs in correctly from there
 * notices nothing. A connection that waits costs a timer.
 *
 * Threads    the connection's worker; the addresses are shared, behind a lock.
 */
#include "broker/lib/mqtt/reason_code.h"

struct connection;
struct late_refusal;

/* Is this refusal a failed login that should wait? True: connect_refuse() is called again when its time has come.
 * `why` is static text. */
MUST_USE bool login_guard_delays(struct connection *c, enum mqtt_reason reason, const char *why);
/* The connection has gone before. NULL does nothing. */
void late_refusal_free(struct late_refusal *r);
/* Gives back what is known of addresses. Thread: main, at the end. */
void login_guard_forget(void);
