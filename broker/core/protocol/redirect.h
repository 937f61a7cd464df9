#pragma once
/*
 * redirect.h - where clients should go that this node does not want: Server Reference [MQTT-4.11].
 *
 * Thread: any.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/mqtt/reason_code.h"

/* Hosts, with or without ports, by spaces; "": clients are not told. */
void redirect_set(const char *hosts);
/* Adds the property to those of a CONNACK or DISCONNECT with this reason, if it says that there is a better server. */
void redirect_put(struct buffer *props, enum mqtt_reason reason);
