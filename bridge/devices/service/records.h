#pragma once
/*
 * records.h - a record for each part: the handshake of records.NAME with a PLC. docs/internals/devices.md explains it.
 *
 *   IDLE ─► CHECKING ──a part waits──► READING ─► STORING ─► ACKNOWLEDGING ─► CLOSING, if the trigger has risen ─► IDLE
 *    │         ├──the trigger has fallen, and the acknowledgement has not──┘
 *    │         └──nothing to do──► IDLE
 *    └──the ID is not on disk──► SAVING ─► IDLE
 *
 * Polled readings only wake a record. Every decision rests on a fresh read of the trigger and the acknowledgement, so any failure
 * leads back to IDLE, and a new owner continues as the old one would have. Without `acknowledge`, an edge of the polled trigger
 * leads to READING, and nothing is repeated.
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
