#pragma once
/*
 * summary.h - the state of each device, also of one that another node reads: for devices_summary(), gauges and alarms.
 *
 * In a cluster, the owner keeps a row in the table DEVICE_STATES. It counts only while its epoch is the owner's.
 *
 *   key      device
 *   value    layout:1 (1) | epoch:8 | enum device_state:1 | bad tags:4 | reason
 *   key      ".routes/" | node.name, with that node's command topics and writers as JSON (intake.c)
 *
 * Threads    the service's worker.
 */
#include "bridge/devices/service/ownership.h"

struct device_status {
    bool                is_known;
    enum device_state   state;
    uint32_t            bad_tags;
    char                reason[64]; /* empty unless it is offline */
    struct device_owner owner;      /* with an empty name: none, not known, or a single broker */
};

/* The device's model on this node is up to date. */
bool                 summary_is_first_hand(const struct live_device *d);
struct device_status summary_status_of(const struct live_device *d);
/* Once a second, and after a reload. */
void summary_update(uint64_t now_ms);
void summary_clear(void);
