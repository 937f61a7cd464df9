#pragma once
/*
 * ordered.h - lists of settings whose order means something: authenticators, sources of access rules.
 *
 * An element is known by one of its fields, `key`. Threads: any.
 */
#include <jansson.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"

/* Its place, or -1. */
long ordered_find(const json_t *list, const char *key, struct view name);

/* `to` is "front", "rear", "before:NAME" or "after:NAME". ST_INVALID: it is none of these; ST_NOT_FOUND: no such NAME. */
MUST_USE enum status ordered_move(json_t *list, const char *key, size_t from, struct view to);

/* A new list in the order of [{key: name}, ...], which must name all; NULL: `why` says what is wrong. */
json_t *ordered_arrange(const json_t *list, const char *key, const json_t *order, const char *what, struct buffer *why);
