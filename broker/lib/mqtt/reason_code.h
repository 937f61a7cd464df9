#pragma once
/*
 * reason_code.h - what a peer is told (MQTT 5.0 section 2.4).
 *
 * RC_SUCCESS doubles as "no objection" in functions that check a packet.
 */
#include "broker/lib/base/base.h"

enum mqtt_reason {
#define REASON(value, name, atom, v3) RC_##name = (value),
#include "broker/lib/mqtt/reason_code.def"
#undef REASON
};

/* SUBACK success codes share the number space. */
#define RC_GRANTED_QOS_0 0x00
#define RC_GRANTED_QOS_1 0x01
#define RC_GRANTED_QOS_2 0x02

/* "packet_too_large"; "unknown_reason" for a number the standard does not have. */
const char *reason_name(uint8_t reason);
/* The CONNACK return code of MQTT 3.x (0 to 5) for a reason. */
uint8_t reason_v3_connack(enum mqtt_reason reason);
