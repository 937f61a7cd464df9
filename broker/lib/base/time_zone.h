#pragma once
/*
 * time_zone.h - offsets from UTC by the name of a place: "Europe/Berlin", from the system's tzdata.
 *
 * A file is read when its name is first used, and kept. $TZDIR names another folder than /usr/share/zoneinfo.
 *
 * Threads    any.
 */
#include "broker/lib/base/view.h"

/* At a time in seconds since 1970; false: there is no such place. */
bool time_zone_offset(struct view name, int64_t at_s, int64_t *offset_s);
