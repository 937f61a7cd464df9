#pragma once
/*
 * grants.h - what a token or an HTTP answer says of a client beyond "let it in":
 * is_superuser, client_attrs, rules, expiry. Private to auth/.
 *
 * Threads    the client's worker.
 */
#include <jansson.h>

#include "auth/authn/authenticator.h"

/* Takes is_superuser and client_attrs from `from`, rules from `acl` (NULL: none), and gives the login its end
 * (0: never). VERDICT_ACCEPT, or refused because the rules cannot be read. */
enum verdict grants_take(struct auth_login *l, const json_t *from, const json_t *acl, uint64_t expires_unix_ms);

/* NumericDate, seconds as a number or a string, as milliseconds above 0; false: it is no time. */
MUST_USE bool grants_time(const json_t *seconds, uint64_t *unix_ms);
/* client_attrs; as in EMQX texts only, and what is not one is passed over. NULL does nothing. */
void grants_take_attrs(struct client_info *ci, json_t *attrs);
/* Another client id or zone for the client, once it is let in; empty ones leave what is there. */
void grants_take_override(struct client_info *ci, struct view client_id, struct view zone);
/* What databases write for yes: true in any case, t, or an integer above 0. Anything else is no, as in EMQX. */
bool grants_is_true(struct view text);
