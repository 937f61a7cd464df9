/* reason_code.c - the names of reason_code.def, by number. */
#include "broker/lib/mqtt/reason_code.h"

static const struct {
    const char *name;
    uint8_t     v3;
} reasons[256] = {
#define REASON(value, name, atom, v3) [value] = { atom, v3 },
#include "broker/lib/mqtt/reason_code.def"
#undef REASON
};

const char *reason_name(uint8_t reason)
{
    return reasons[reason].name ? reasons[reason].name : "unknown_reason";
}

uint8_t reason_v3_connack(enum mqtt_reason reason)
{
    assert((unsigned)reason < ARRAY_LEN(reasons));
    return reasons[reason].v3;
}
