#pragma once
/*
 * retained_expiring.h - the topics whose retained messages expire first, so that a sweep need not read all the others.
 *
 * An entry is only a hint: its message may have been replaced or deleted.
 *
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"

/* A listed topic keeps its earliest time. A full list drops about its later half. Returns the earliest time that was dropped, or
 * UINT64_MAX. The list grows with `stored_count`, so that a scan of that many messages is needed once for a fixed share of them. */
MUST_USE uint64_t retained_expiring_add(struct view topic, uint64_t at_ms, size_t stored_count);
/* Removes the topics that are due, and appends each to `out`, which may be NULL, after a length of two bytes. Returns their number. */
size_t retained_expiring_take(uint64_t now_ms, struct buffer *out);
