/* window_memory.c - see window_memory.h. */
#include "bridge/rules/stateful/window_memory.h"

#include "bridge/sql/stateful/engine.h"
#include "broker/core/limits/memory_budget.h"
#include "conf/settings/conf.h"

constexpr uint64_t AUTO_MIN_BYTES = (uint64_t)16 * MIB;
constexpr uint64_t AUTO_MAX_BYTES = (uint64_t)256 * MIB; /* each checkpoint writes the whole state */

uint64_t window_memory_limit(uint64_t setting, const struct engine_status *state)
{
    uint64_t free_bytes = memory_free_bytes(), spare = free_bytes - min_u64(free_bytes, memory_limit_bytes() / 2);
    uint64_t limit = AUTO_MIN_BYTES;

    if (setting != CONF_AUTO_LIMIT)
        return setting;
    for (; limit < AUTO_MAX_BYTES; limit *= 2) {
        uint64_t doubled = 2 * limit;
        bool     is_granted = doubled <= state->max_bytes;

        /* A rule takes half of the spare memory at most. It keeps what it was granted while it uses that, or could. */
        if (doubled > state->bytes + (is_granted ? spare : spare / 2) && !(is_granted && state->bytes > limit))
            break;
    }
    return limit;
}
