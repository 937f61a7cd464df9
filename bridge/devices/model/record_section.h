#pragma once
/* record_section.h - reads `records` of a device. Threads: any. */
#include "bridge/devices/model/keys.h"

/* After the tags of `s` have been read. A wrong record is reported and left out, so its parts are not acknowledged. */
void record_section_read(struct key_reader *r, const struct conf_value *device, struct device_settings *s);
