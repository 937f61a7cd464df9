#pragma once
/*
 * life_bit.h - toggles or counts a device's tag `life_bit`, so that the PLC notices a gateway that has stopped working.
 *
 * Its writes are no commands: they have no id on disk and no audit record. Only one is under way at a time.
 *
 * Threads    the service's worker.
 */
#include "broker/lib/base/base.h"

enum life_bit_state : uint8_t {
    LIFE_BIT_FROM_READING, /* the next value follows the tag's last reading */
    LIFE_BIT_WRITING,
    LIFE_BIT_CONFIRMED, /* the next value follows `value` */
};

/* All zeroes is the start. */
struct life_bit {
    uint32_t            device_id; /* a device has a new one for each period of ownership */
    enum life_bit_state state;
    bool                has_failed; /* and was logged, since the last confirmed write */
    double              value;      /* the last one that was sent */
    uint64_t            due_ms;     /* monotonic */
};

/* Ten times a second. */
void life_bits_tick(void);
