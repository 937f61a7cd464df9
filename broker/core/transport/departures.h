#pragma once
/*
 * departures.h - how many clients of a listener disconnected, by reason.
 *
 * Ownership  part of its listener. A reason must be a string that lives as long as the process.
 * Threads    any; no locks.
 */
#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>

enum { DEPARTURE_REASONS = 48 };    /* further reasons are not counted */

struct departures {
    struct {
        _Atomic(const char *) reason;
        _Atomic uint64_t      count;
    } rows[DEPARTURE_REASONS];
};

void departures_count(struct departures *d, const char *reason);
/* The reason of row i, and its count; NULL after the last row. */
const char *departures_at(const struct departures *d, size_t i, uint64_t *count);
