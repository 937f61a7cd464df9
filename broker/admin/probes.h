#pragma once
/*
 * probes.h - /livez and /readyz, and every answer of a node that is still starting.
 *
 * These stand before the routes, which need the store and the workers. They take no credentials and never wait.
 *
 * Threads    handlers; probes_lane(): the server's.
 */
#include "broker/admin/http/http_server.h"

struct broker;

/* The server's handler and choice of lane: what is not answered here goes to route.h. */
void           probes_answer(void *admin, struct http_request *q, struct http_response *r);
enum http_lane probes_lane(const struct http_head *h);
/* What /readyz says; the reason for "no" is appended to `why`. */
bool probes_is_ready(const struct broker *b, struct buffer *why);
