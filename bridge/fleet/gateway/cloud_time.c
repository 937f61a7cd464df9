/* cloud_time.c - see cloud_time.h. */
#include "bridge/fleet/gateway/cloud_time.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/os/store_clock.h"

#define ALARM "federation_clock_offset"

/* A clock outside 2025 to 2200 has not been set. */
#define EARLIEST_MS UINT64_C(1735689600000)
#define LATEST_MS   UINT64_C(7258118400000)

enum { OFFSET_MAX_S = 60 };

static struct {
    int64_t steady_offset_us; /* the cloud's time less clock_steady_us(); 0: unknown */
    int64_t alarm_offset_s;   /* 0: there is no alarm */
    bool    is_followed;
} cloud;

void fleet_cloud_time_received(uint64_t unix_ms)
{
    if (unix_ms >= EARLIEST_MS && unix_ms < LATEST_MS)
        cloud.steady_offset_us = (int64_t)(unix_ms * 1000 - CLOCK_OFFSET_NS / 1000 - clock_steady_us());
}

int64_t fleet_clock_offset_s(void)
{
    int64_t offset_us = (int64_t)(clock_system_us() - clock_steady_us()) - cloud.steady_offset_us;

    return cloud.steady_offset_us ? offset_us / 1000000 : 0;
}

void fleet_cloud_time_tick(bool may_follow)
{
    int64_t offset_s = fleet_clock_offset_s();
    bool    is_wrong = llabs(offset_s) > OFFSET_MAX_S, was_followed = cloud.is_followed;
    char    message[200];

    cloud.is_followed = may_follow && is_wrong &&
                        (was_followed || clock_system_us() / 1000 < EARLIEST_MS || store_clock_age_is_unknown(1));
    if (cloud.is_followed || was_followed)
        clock_follow_cluster(cloud.is_followed ? cloud.steady_offset_us : 0);
    if (!is_wrong && cloud.alarm_offset_s)
        (void)alarm_deactivate(ALARM);
    if (is_wrong && llabs(offset_s - cloud.alarm_offset_s) > 1) {
        (void)snprintf(message, sizeof(message), "the system clock is %" PRId64 " s %s the cloud's%s",
                       offset_s < 0 ? -offset_s : offset_s, offset_s < 0 ? "behind" : "ahead of",
                       cloud.is_followed ? "; the broker uses the cloud's time until it is set" : "");
        alarm_update(ALARM, json_pack("{s:I}", "offset_s", (json_int_t)offset_s), message);
        cloud.alarm_offset_s = offset_s;
    }
    if (!is_wrong)
        cloud.alarm_offset_s = 0;
}
