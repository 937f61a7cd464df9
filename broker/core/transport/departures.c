/* departures.c - see departures.h. */
#include "broker/core/transport/departures.h"

#include <string.h>

void departures_count(struct departures *d, const char *reason)
{
    for (size_t i = 0; i < DEPARTURE_REASONS; i++) {
        const char *there = atomic_load(&d->rows[i].reason);

        if (!there && atomic_compare_exchange_strong(&d->rows[i].reason, &there, reason))
            there = reason;
        if (there == reason || strcmp(there, reason) == 0) {
            atomic_fetch_add_explicit(&d->rows[i].count, 1, memory_order_relaxed);
            return;
        }
    }
}

const char *departures_at(const struct departures *d, size_t i, uint64_t *count)
{
    if (i >= DEPARTURE_REASONS)
        return NULL;
    *count = atomic_load_explicit(&d->rows[i].count, memory_order_relaxed);
    return atomic_load(&d->rows[i].reason);
}
