#pragma once
/*
 * mqtt_traffic.h - counters of the connections of an MQTT connector with static client IDs, since the node started.
 *
 * Ownership  the counters live as long as the process, so they outlast reconnects and reloads.
 * Threads    any.
 */
#include <stdatomic.h>

#include "broker/lib/base/view.h"

struct mqtt_traffic {
    atomic_llong sent_bytes, received_bytes;    /* MQTT packets after the CONNACK */
    atomic_llong connections;                   /* accepted by the server */
};

struct mqtt_traffic *mqtt_traffic_of(struct view connector);
