#pragma once
/* strict_fault.h - which field made mqtt.strict_mode refuse a packet. For the log, off the hot path. Threads: any. */
#include "broker/lib/mqtt/packet.h"

/* Returns the field and its fault, or NULL if the packet is valid or would be refused without strict mode as well. */
const char *packet_strict_fault(const struct frame *f, struct view body, uint8_t version);
/* The same for a packet of which only the first byte is known. */
const char *packet_strict_flags_fault(const struct frame *f, uint8_t version);
