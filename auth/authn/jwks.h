#pragma once
/*
 * jwks.h - the keys behind a URL, kept fresh. Private to auth/.
 *
 * Read when the authenticator is set up; then when a login comes and they are older than
 * refresh_interval, or a token names a key that is not among them (once in 10 s at most).
 * Old keys hold until there are new ones, whatever becomes of the server.
 *
 * Threads    jwks_open, jwks_close: one that may wait. jwks_keys: any.
 */
#include "auth/authn/jwt.h"
#include "conf/conf.h"

struct jwks;

/* Waits a moment for the first keys; without them it is open all the same, as they may come. */
struct jwks *jwks_open(const struct conf_authenticator *conf, struct conf *snapshot);
void         jwks_close(struct jwks *j);

/* One reference, or NULL: no keys were read yet. `missing`: a token names a key that was not among them. */
struct jwt_keys *jwks_keys(struct jwks *j, bool missing);
