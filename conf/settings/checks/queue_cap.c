/* queue_cap.c - see queue_cap.h. */
#include "conf/settings/checks/queue_cap.h"

#include <stdio.h>

uint32_t conf_implied_queue_cap(const struct conf_zone *zone)
{
    uint32_t len = zone->mqtt.max_mqueue_len;
    bool     is_changed = len != CONF_MQUEUE_DEFAULT && len != CONF_INFINITY_U32;

    return is_changed && zone->durable_sessions.max_queue_len == CONF_INFINITY_U32 ? len : 0;
}

void conf_check_queue_caps(const struct conf *c, struct conf_report *r)
{
    bool has_named_root = false;

    for (const struct conf_zone *zone = c->zones; zone < c->zones + c->zones_count; zone++) {
        uint32_t cap = zone->durable_sessions.enable ? conf_implied_queue_cap(zone) : 0;
        bool     is_inherited = cap == c->mqtt.max_mqueue_len;
        char     key[300];

        if (cap == 0 || (is_inherited && has_named_root))
            continue;
        has_named_root |= is_inherited;
        (void)snprintf(key, sizeof(key), "zones.%.250s.mqtt.max_mqueue_len", zone->name);
        conf_report_at(r, c, CONF_WARNING, is_inherited ? "mqtt.max_mqueue_len" : key,
                       "also limits durable sessions, which drop their oldest acknowledged messages beyond %u; set "
                       "durable_sessions.max_queue_len to 0 for no limit, or to the limit that you want",
                       cap);
    }
}
