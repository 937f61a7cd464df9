#pragma once
/*
 * anonymous_access.h - which clients of a listener do without a login. The first row that applies decides:
 *
 *   profile = legacy                                              anybody, while no authenticator is enabled
 *   the listener has an authenticator, also a disabled one        nobody
 *   edge.allow_anonymous = true                                   anybody
 *   edge.allow_anonymous = auto, unless conf_acts_for_clients()   anybody
 *   edge.allow_anonymous = auto, and a certificate is required    anybody
 *   edge.allow_anonymous = auto, or a listener on loopback        clients of this machine
 *
 * Such a client may also do what no access rule matches, until authorization.no_match is written. A listener with
 * enable_authn = false admits everybody and counts as having no authenticator, so there the table gives only this right.
 *
 * Threads    conf_limit_anonymous_access: while the snapshot is built. The rest: any.
 */
#include "conf/settings/conf.h"

enum conf_anonymous_access { CONF_ADMITS_NOBODY, CONF_ADMITS_LOCAL, CONF_ADMITS_ANYBODY };

#define CONF_ALLOW_ANONYMOUS_ADVICE                                                                           \
    "to admit anonymous clients of other hosts, write `auth.allow_anonymous = true` (in the old format "     \
    "`allow_anonymous=true`)"

enum conf_anonymous_access conf_anonymous_access(const struct conf *c, const struct conf_listener *l);
/* The table's answer for one client. `is_local`: the other end of its socket is on loopback. */
bool conf_admits_anonymous(const struct conf *c, const struct conf_listener *l, bool is_local, bool has_certificate);
bool conf_listener_is_on_loopback(const struct conf_listener *l);
bool conf_listener_requires_certificate(const struct conf_listener *l);

/* Whether the broker has a federation link, devices, or an enabled connector, action or source with a secret or a certificate. A
 * client's message then reaches the cloud or a machine in the broker's name. */
bool conf_acts_for_clients(const struct conf *c);
/* Whether that locks clients of other hosts out, because edge.allow_anonymous is auto. */
bool conf_has_implied_anonymous_access(const struct conf *c);
/* If both hold, reports a wrong value with the line to write, and closes an authenticator that accepts any password.
 * In a nanomq.conf that names its profile, auto becomes false. */
void conf_limit_anonymous_access(struct conf *c, bool is_nanomq, struct conf_arena *a, struct conf_report *r);
