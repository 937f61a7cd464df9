#pragma once
/*
 * ownership.h - which node of a cluster reads a device. docs/internals/devices.md has the design.
 *
 * Every node has a struct live_device for each device in its settings. Only the owner reads it and publishes. A single
 * broker owns all its devices, with epoch 0 and a lease that never ends.
 *
 *   STANDBY ──claim is committed──► OWNER ──planned move──► LEAVING ──requests are answered──► STOPPED ──all is stored──► STANDBY
 *                                     └───────── the lease has ended ──┴──────────────────────────▲
 *
 * A node changes its rows (owner_rows.h) only by replacing its lease row with the next one, on condition that the old one is
 * there. Another node ends a lease by deleting that same row, and with it all rows of the session. So only one of the two
 * succeeds, and a change that was in doubt is void once a later one is committed.
 *
 * Threads    the service's worker, unless a function says otherwise.
 */
#include "bridge/devices/service/service.h"

struct device_owner {
    char     node[256]; /* its node.name */
    uint64_t epoch;     /* differs for each period of ownership */
};

/* The owner as this node's tables have it. False: there is none now, or this is a single broker. Thread: any. */
MUST_USE bool ownership_find(const char *device, struct device_owner *out);
/* When this node's lease ends, in clock_boottime_ms(). */
uint64_t ownership_lease_end_ms(void);
/* This node may send a write to the device now. New work begins only in ROLE_OWNER. */
bool ownership_is_held(const struct live_device *d);
/* This node has a lease, and has heard from a majority in the last second. What it published otherwise could reach the log
 * after the next owner's messages. */
bool ownership_is_current(void);

/* Ten times a second. While the service closes, it hands all devices over. */
void ownership_tick(void);
/* This node has no lease and waits for no commit. While the majority ends, a site stays so that its link sends `stopped`. */
bool ownership_is_idle(void);
void ownership_stop(void);
