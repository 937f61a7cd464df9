#pragma once
/*
 * notes.h - stores what drivers remember with device_set_note(), in the replicated table FEATURES.
 *
 *   key      "device_note" NUL device NUL key
 *   value    layout:1 (1) | text
 *
 * A node claims a device through the same log, so a new owner has all that the last one has stored. The notes of a device that
 * leaves the settings stay, because it may return.
 *
 * Threads    the service's worker.
 */
#include "bridge/devices/service/service.h"

/* Appends the device's notes as wire_put_notes() does, with the changes that are not stored yet. */
void notes_write(const struct live_device *d, struct buffer *out);
/* Begins to store its changed notes. It is cheap while there are none. What fails is left for the next call. */
void notes_store(struct live_device *d);
