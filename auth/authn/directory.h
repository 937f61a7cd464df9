#pragma once
/*
 * directory.h - what an LDAP entry says of a login. Private to auth/.
 *
 *      method { type = hash, password_attribute = userPassword, is_superuser_attribute = isSuperuser }
 *      method { type = bind, bind_password = "${password}" }
 *
 * Threads    the client's worker.
 */
#include <jansson.h>

#include "auth/authn/authenticator.h"

/* A template for backend_options.bind_password; "" with type = hash. */
const char *directory_bind_password(const struct conf_authenticator *conf);
enum verdict directory_judge(const struct conf_authenticator *conf, struct auth_login *l, const json_t *rows);
/* "{SSHA}...", "{SHA256}...", or the password itself, as RFC 2307 and OpenLDAP write them. */
MUST_USE bool directory_password_matches(struct view stored, struct view password);
