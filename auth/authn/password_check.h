#pragma once
/*
 * password_check.h - the last question of every password-based authenticator: does
 * it match what is stored? Private to auth/.
 *
 * Quick hashes are answered at once. Slow ones go to the threads for hashes; that
 * a password was right is remembered for a while (node_cache), so that devices
 * coming back after a power cut do not wait for each other's bcrypt.
 *
 * Whoever looks up a name sets login->refusal_hash to how passwords are hashed there. If the
 * login is refused without such a hash, one is made all the same: the time an answer takes
 * does not tell which names there are.
 *
 * Threads    the client's worker.
 */
#include "auth/authn/authenticator.h"

/* A user's row, as a database gave it; an empty hash is none. What else it grants (superuser, attributes) goes to the
 * client before this is asked. */
enum verdict password_check(struct auth_login *l, const struct conf_password_hash *how, struct view hash,
                            struct view salt);
/* The same for a hash that any of up to USER_HASHES_MAX algorithms may have made. */
enum verdict password_check_any(struct auth_login *l, const struct conf_password_hash *how, size_t count,
                                struct view hash, struct view salt);
/* For a login that is refused: VERDICT_WAIT, and login_end() when l->refusal_hash, a slow one, has been made; or
 * VERDICT_REFUSE: too many wait. */
enum verdict password_hash_in_vain(struct auth_login *l);
