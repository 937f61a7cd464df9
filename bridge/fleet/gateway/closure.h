#pragma once
/*
 * closure.h - a gateway that replaces another admits no MQTT client until it runs that one's bundles and keeps its guards.
 *
 * A new site has no predecessor. If its bundles control access and its gateway has never run, that is closed too: until it runs
 * them, is offered none, or requires a login by its own file.
 *
 * The state in bundle.conf (stack.h) has `closed` meanwhile, and what is known of the `predecessor`: { layers?, guards?, is_absent? }.
 * A restart or a backup keeps both. The trial of the bundles compares the guards, and its commit removes both with the same rename.
 *
 * Threads    as each function says.
 */
#include "bridge/fleet/fleet.h"
#include "bridge/fleet/message.h"

struct conf;

/* Keeps the settings of bundle.conf. `predecessor` is NULL if the gateway has lost its own bundles.
 * Thread: main, without a running broker in this process. */
MUST_USE bool fleet_closure_store(const char *data_dir, const char *site, const json_t *predecessor);
MUST_USE bool fleet_closure_store_for_new_site(const char *data_dir, const char *site);
/* Whether the cloud has not said if the site has bundles. Thread: any. */
bool fleet_closure_awaits_offers(const json_t *state);
/* Applies the rule once such a cloud has offered none. Thread: main. */
void fleet_closure_without_offers(void *unused);
/* Closes or opens the gateway as bundle.conf says. Closing disconnects its clients. Thread: main. */
void fleet_closure_follow_file(const struct conf *conf, bool is_managed);
/* The bundles are committed. Thread: main. */
void fleet_closure_end(void);
