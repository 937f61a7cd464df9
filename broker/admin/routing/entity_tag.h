#pragma once
/*
 * entity_tag.h - ETag and If-Match (RFC 9110), so that a caller replaces only the settings that it has read.
 *
 * The tag is a digest of the stored settings, with their secrets and without any state, so nodes with the same settings have the
 * same one. A digest of secrets is keyed with a random row of the tables, so that a viewer cannot test guesses against it.
 *
 * Of two conditional changes of one path, only one succeeds: a node runs them one at a time, and claims the path in the replicated
 * tables meanwhile. A change of settings is also compared again after any other change that came first (settings.c).
 *
 * Threads    a handler thread of http_server.h; entity_tag_is_required: any.
 */
#include "broker/admin/routing/route.h"

/* Runs the handler. Adds ETag to the answer of a GET whose resource can be replaced. A change whose If-Match is outdated gets 412. */
void entity_tag_run(struct call *c, route_fn *handler);
/* Makes that row, if there is none. For each change of the settings. Thread: any that may wait. */
void entity_tag_make_key(const struct broker *b);
/* Whether the request has If-Match. */
bool entity_tag_is_required(const struct call *c);
/* Compares If-Match with the resource as it is now. False after the answer 412. */
MUST_USE bool entity_tag_check(struct call *c);
