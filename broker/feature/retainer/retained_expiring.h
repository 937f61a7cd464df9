#pragma once
/*
 * retained_expiring.h - a bounded list of topics whose retained messages expire, so that a sweep need not read all the others.
 *
 * An entry is only a hint: its message may have been replaced or deleted.
 *
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"

/* A listed topic keeps its earliest time. False: the list is full. */
MUST_USE bool retained_expiring_add(struct view topic, uint64_t at_ms);
/* Removes the topics that are due, and appends each to `out` after a length of two bytes. Returns their number. */
size_t retained_expiring_take(uint64_t now_ms, struct buffer *out);
