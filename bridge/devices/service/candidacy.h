#pragma once
/*
 * candidacy.h - how fit this node is to read a device, and which devices move together.
 *
 * Only the owner connects to a device, so a node finds out whether it can reach one by owning it. An owner that fails lowers its
 * rank, and the next candidate tries. When all have failed, the device stays with a node that has read it before; the others try
 * again after a pause that doubles.
 *
 * Threads    the service's worker.
 */
#include "bridge/devices/service/owner_rows.h"

struct device_settings;
struct live_device;

/* Times are clock_boottime_ms(). */
struct candidacy {
    char     unit[104];  /* of owner_rows.h */
    bool     has_read;   /* the device has answered this node */
    bool     has_failed; /* at the last attempt */
    uint64_t offline_ms; /* since when the present attempt fails; 0: it does not */
    uint64_t retry_ms, pause_ms;
    uint64_t received_ms; /* the last message of a ThingsPro gateway */
};

/* The key `nodes` lets this node read it. */
bool candidacy_is_allowed(const struct device_settings *s);
/* `owner_fails`: the device's owner, which may be another node, cannot reach it. */
void candidacy_update(struct live_device *d, bool owner_fails, uint64_t now_ms);
/* Of the device's unit: the best of its devices. */
enum candidate_rank candidacy_rank(const struct live_device *d, uint64_t now_ms);
