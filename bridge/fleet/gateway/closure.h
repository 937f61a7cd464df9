#pragma once
/*
 * closure.h - a gateway admits no MQTT client while it lacks the bundles or the guards of its predecessor.
 *
 * The field `closed` of the state in bundle.conf (stack.h) says so. The commit of the bundles therefore ends it with the same
 * rename, and a restart or a backup keeps it.
 *
 * Threads    as each function says.
 */
#include "bridge/fleet/message.h"

struct conf;

/* The values of `closed`. */
#define FLEET_CLOSED_FOR_BUNDLES "bundles" /* the site has bundles */
#define FLEET_CLOSED_FOR_GUARDS  "guards"  /* it has the bundles, and opens once its settings keep the state's `guards` */
#define FLEET_CLOSED_FOR_ANSWER  "answer"  /* an older cloud has not said whether it has */

/* Sets `closed` in bundle.conf, and keeps the file's settings. `guards` may be NULL. Thread: main, without a running broker in this process. */
MUST_USE bool fleet_closure_store(const char *data_dir, const char *site, const char *cause, json_t *guards);
/* Closes or opens the gateway as bundle.conf says. Closing disconnects its clients. Thread: main. */
void fleet_closure_follow_file(const struct conf *conf, bool is_managed);
/* The bundles are in force, or the site has none. Thread: any. */
void fleet_closure_end(void);
/* Thread: any. */
bool fleet_is_closed(void);
