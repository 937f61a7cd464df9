#pragma once
/*
 * consequences.h - the dry run of a request: what it would delete, break or open, as sentences.
 *
 * The route's own handler validates the request, and stops before it changes anything: settings_set() and settings_merge() do
 * that for it, and other handlers call consequences_stop(). A route takes part by listing dry_run in routes.def.
 *
 * Threads    a handler thread of http_server.h, or main on its behalf.
 */
#include "broker/admin/routing/route.h"

/* Whether the request is a dry run of a route that takes part. */
bool consequences_are_asked_for(const struct call *c);
/* Answers { consequences: [sentence] } or a refusal, and changes nothing. */
void consequences_answer(struct call *c);

/* For a handler: the dry run is valid. Takes over the array `sentences`. The status is then 400 or above, as after a refusal,
 * until consequences_answer() replaces it. */
void consequences_pass(struct call *c, json_t *sentences);
/* For a handler that has validated the request. True: it is a dry run and has passed, so the handler must return. */
MUST_USE bool consequences_stop(struct call *c);
