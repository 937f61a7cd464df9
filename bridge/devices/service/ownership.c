/* ownership.c - see ownership.h. */
#include "bridge/devices/service/ownership.h"

#include "broker/lib/base/clock.h"

bool ownership_find(UNUSED const char *device, UNUSED struct device_owner *out)
{
    return false;
}

uint64_t ownership_lease_end_ms(void)
{
    return UINT64_MAX;
}

bool ownership_is_held(const struct live_device *d)
{
    return d->role == ROLE_OWNER && clock_boottime_ms() < ownership_lease_end_ms();
}
