#pragma once
/*
 * records.h - a record for each part: does the reads, writes and messages that handshake.h asks for.
 *
 * Threads    the service's worker.
 */
#include "bridge/devices/service/service.h"

/* When this node begins and ceases to read the device with d->settings. */
void records_start(struct live_device *d);
void records_stop(struct live_device *d);
/* For struct model_output. */
void records_note_reading(const struct model *m, uint32_t tag, bool has_gap);
/* For the alarm. False: no record has been waiting for long. */
bool records_describe_problem(const struct live_device *d, uint64_t now_ms, char *text, size_t size);
