#pragma once
/*
 * ownership.h - which node of a cluster reads a device. docs/internals/devices.md has the design.
 *
 * Every node has a struct live_device for each device in its settings. Only the owner runs the driver and publishes. A single
 * broker owns all its devices, with epoch 0 and a lease that never ends.
 *
 *   STANDBY ──claim is committed──► OWNER ──planned move──► LEAVING ──writes are answered──► STOPPED ──release──► STANDBY
 *      ▲──────────────────── the lease has ended ───────────────┴───────────────────────────────┘
 *
 * Threads    the service's worker, unless a function says otherwise.
 */
#include "bridge/devices/service/service.h"

struct device_owner {
    char     node[256]; /* its node.name */
    uint64_t epoch;     /* rises with each new owner */
};

/* The owner as this node's tables have it. False: there is none now, or this is a single broker. Thread: any. */
MUST_USE bool ownership_find(const char *device, struct device_owner *out);
/* When this node's lease ends, in clock_boottime_ms(). */
uint64_t ownership_lease_end_ms(void);
/* This node may begin a write to the device now. */
bool ownership_is_held(const struct live_device *d);
