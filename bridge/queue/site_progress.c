/* site_progress.c - see site_progress.h. */
#include "bridge/queue/site_progress.h"

#include "broker/lib/base/clock.h"

enum { DIRECT_MARGIN_MS = 2000 };

struct site_exchange site_exchange;

uint64_t direct_complete_until_ms(void)
{
    return max_u64(clock_unix_ms(), DIRECT_MARGIN_MS) - DIRECT_MARGIN_MS;
}
