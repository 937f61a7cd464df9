#pragma once
/*
 * acl_raw.h - rules as objects: {permission, action, topic | topics, qos, retain}.
 *
 * So they are written in authorization.roles, in the built-in database, and by the REST API.
 *
 * Threads    any one.
 */
#include <jansson.h>

#include "auth/authz/acl_rules.h"
#include "broker/lib/base/status.h"

/* ST_INVALID: `error` says what is wrong; nothing comes of a list that is half understood. Each topic counts
 * towards `rules_max`. */
MUST_USE enum status acl_raw_read(const json_t *rules, const char *name, unsigned rules_max, struct acl_rules **out,
                                  char *error, size_t error_size);
