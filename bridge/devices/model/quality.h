#pragma once
/*
 * quality.h - decides, for all drivers, whether a value that its device calls good can be used.
 *
 * Drivers only report facts: the device's own quality, its unit, its operating mode, and that a source has gone silent.
 *
 *   the device is offline                          bad, with the device's reason
 *   the value or a window's sample is no number    bad, not_a_number; uncertain if the window has other samples
 *   a current loop is outside 3.8 to 20.5 mA       uncertain or bad, ne43_...
 *   the controller's program does not run          uncertain, cpu_stop and so on; the tag model takes the device offline
 *   the source has gone silent                     uncertain, source_silent
 *   the device's unit is not the expected one      uncertain, unit_mismatch
 *
 * Threads    any.
 */
#include "bridge/devices/model/scaled.h"

/* Of a value that has just been scaled. A bad reading loses its value. */
void quality_judge_value(const struct tag *t, struct scaled *s);
void quality_judge_window(uint64_t valid_samples, uint64_t invalid_samples, struct reading *r);
/* What stands for each tag of a device that is offline. */
struct scaled quality_of_outage(const char *reason, int64_t ts_ms);
/* `first_unit` is the first unit that the device has named for this tag, or NULL. Afterwards s->reading.unit is the unit to
 * publish, or NULL for the tag's. Quality never rises. */
void quality_judge(const struct tag *t, enum device_mode mode, const char *first_unit, struct scaled *s);

/* For a mode with mode_is_halted(): the reason, and a sentence for the operator. */
const char *quality_halt_reason(enum device_mode mode);
const char *quality_halt_detail(enum device_mode mode);
bool        quality_is_halt_reason(const char *reason);
