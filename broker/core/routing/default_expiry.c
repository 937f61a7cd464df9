/* default_expiry.c - see default_expiry.h. */
#include "broker/core/routing/default_expiry.h"

#include <stdatomic.h>

#include "broker/core/hook.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/mqtt/message.h"
#include "conf/settings/conf.h"

enum { ROUNDING_MS = 1000 };

static atomic_ullong shortest_ms = CONF_INFINITY;
static atomic_ullong removed_ms; /* store time; UINT64_MAX: a default is in force; 0: there has been none */

static void follow_settings(UNUSED struct broker *b, UNUSED const struct conf *before, const struct conf *after)
{
    uint64_t interval_ms = after->mqtt.message_expiry_interval;

    for (size_t i = 0; i < after->zones_count; i++)
        interval_ms = min_u64(interval_ms, after->zones[i].mqtt.message_expiry_interval);
    atomic_store(&shortest_ms, min_u64(atomic_load(&shortest_ms), interval_ms));
    if (interval_ms != CONF_INFINITY)
        atomic_store(&removed_ms, UINT64_MAX);
    else if (atomic_load(&removed_ms) == UINT64_MAX)
        atomic_store(&removed_ms, store_clock_ms() + ROUNDING_MS);
}

void default_expiry_start(const struct conf *conf)
{
    follow_settings(NULL, NULL, conf);
    hook_add_conf_changed(follow_settings);
}

bool default_expiry_may_have_ended(const struct message *m)
{
    uint64_t stored_ms = message_stored_ms(m), now_ms = store_clock_ms() + ROUNDING_MS;

    return stored_ms < atomic_load(&removed_ms) && now_ms - min_u64(now_ms, stored_ms) >= atomic_load(&shortest_ms);
}
