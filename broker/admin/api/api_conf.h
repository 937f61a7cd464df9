#pragma once
/* api_conf.h - dotted keys and HOCON answers, for the routes of settings. Threads: any. */
#include "broker/admin/routing/route.h"

enum { KEY_DEPTH_MAX = 16 };

/* Appends the names of "a.b.c" to `place`, which has `depth` of them, and returns the new depth. The last name takes the rest. */
unsigned api_split_key(struct view key, struct view place[static KEY_DEPTH_MAX], unsigned depth);
/* False after an answer. With an unset variable, "devices.$NAME" must not stand for all devices. */
MUST_USE bool api_check_last_name(struct call *c, struct view key);
/* The value at "a.b.c"; a borrowed reference. NULL: nothing is set there. */
json_t *api_value_at(json_t *o, struct view path);
/* An object as HOCON; another value as JSON. */
void api_reply_hocon(struct call *c, const json_t *v);
