#pragma once
/*
 * access.h - what the settings of authentication prove, and the settings that admit more clients than they seem to.
 *
 * Threads    any.
 */
#include "conf/settings/conf.h"

/* Whether a client that the authenticator accepts has proved this field of its CONNECT. */
bool conf_authenticator_checks(const struct conf_authenticator *a, enum conf_user_id_type field);
/* Whether an enabled authenticator, global or of a listener, has this back end. */
bool conf_authenticates_with(const struct conf *c, enum conf_authn_backend backend);

/* At each load: warns of HTTP sources that get the name of an LDAP user only as the client has spelled it. */
void conf_check_ldap_names(const struct conf *c, struct conf_report *r);

/* For `mainspring check`: warnings for such settings, and notices where a default of the secure profile may surprise. */
void conf_check_access(const struct conf *c, struct conf_report *r);
