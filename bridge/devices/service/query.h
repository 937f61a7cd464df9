#pragma once
/*
 * query.h - what an operator asks about devices. docs/connect/devices.md shows the answers.
 *
 * Threads    any that may wait, for half a minute at most.
 */
#include <jansson.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"

enum device_query_kind { QUERY_LIST, QUERY_SHOW, QUERY_READ, QUERY_BROWSE, QUERY_TRUST };

struct device_query {
    enum device_query_kind kind;
    const char            *device;
    const char            *text; /* BROWSE: the address. TRUST: the fingerprint, or "". */
    /* READ: objects with the keys of a tag, as texts. One that has only the `address`, and a tag's name there, is that tag. */
    const json_t *tags;
};

/* The name of the node that reads the device. False: there is none now, or this is a single broker. */
MUST_USE bool devices_find_owner(const char *device, char *node, size_t size);
/* Only this node is asked, so another node's device has the state "unknown".
 * ST_NOT_FOUND: no such device. ST_INVALID: it cannot be asked that, or has refused. ST_BUSY: it is offline, or did not answer.
 * `why` then has a sentence. */
MUST_USE enum status devices_query(const struct device_query *q, json_t **out, struct buffer *why);
