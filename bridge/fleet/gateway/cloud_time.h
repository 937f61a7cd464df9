#pragma once
/*
 * cloud_time.h - the gateway's clock against the cloud's.
 *
 * While the system clock is not set, the broker takes the cloud's time as its time of day. It does not set the system clock. A clock
 * that is set but wrong is only reported.
 *
 * Threads    the fleet thread.
 */
#include <stdbool.h>
#include <stdint.h>

void fleet_cloud_time_received(uint64_t unix_ms);
/* `may_follow` is false in a cluster, whose nodes agree on their time themselves. */
void fleet_cloud_time_tick(bool may_follow);
/* The system clock less the cloud's; 0 until that is known. */
int64_t fleet_clock_offset_s(void);
