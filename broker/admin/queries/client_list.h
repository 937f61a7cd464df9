#pragma once
/*
 * client_list.h - the sessions for `ctl clients`, made from the same rows as those of the REST API (client_row.h).
 *
 * Threads    any but a worker.
 */
#include <jansson.h>

#include "broker/lib/base/view.h"

struct broker;

/* A document as in inspect.h, which the caller frees. It has one row per session, or only that of `client_id` if its p is not NULL.
 * NULL: a worker did not answer in time, or the disk did not about one client. */
MUST_USE json_t *client_list(struct broker *b, struct view client_id);
