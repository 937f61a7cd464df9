#pragma once
/*
 * refused_clients.h - the clients that are refused again and again, as long as the cause lasts.
 *
 * Threads    a handler.
 */
#include "broker/admin/routing/route.h"

/* { client ID: row of GET /health } of the latest three, on all nodes. The caller owns it. */
MUST_USE json_t *refused_clients(struct call *c);
