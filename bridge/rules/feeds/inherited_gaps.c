/* inherited_gaps.c - see inherited_gaps.h. */
#include "bridge/rules/feeds/inherited_gaps.h"

#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "conf/settings/conf.h"

#define TIME_MAX_MS (UINT64_C(1) << 46)

/* Users may write any metadata. 0: it is no time. */
static uint64_t time_at(const struct conf_value *object, const char *key)
{
    const struct conf_value *v = conf_value_get(object, view_of(key));
    uint64_t                 ms = conf_value_is_scalar(v) ? strtoull(v->text, NULL, 10) : 0;

    return ms < TIME_MAX_MS ? ms : 0;
}

static size_t array_length(const struct conf_value *v)
{
    return v && v->type == CONF_V_ARRAY ? v->count : 0;
}

/* A site with a backlog delivered older messages during the period. */
static void add_period(struct known_gaps *gaps, const struct conf_value *period, const struct site_progress *site,
                       uint64_t to_ms)
{
    const struct conf_value *behind = conf_value_get(period, VIEW("behind"));
    uint64_t                 from_ms = time_at(period, "from_ms");

    for (size_t i = 0; i < array_length(behind); i++) {
        const struct conf_value *name = conf_value_get(behind->items[i], VIEW("site"));

        if (conf_value_is_scalar(name) && strcmp(name->text, site->name) == 0)
            from_ms = min_u64(from_ms, time_at(behind->items[i], "from_ms"));
    }
    if (from_ms > 0 && max_u64(from_ms, site->first_connected_ms) < to_ms)
        known_gaps_add(gaps, from_ms, to_ms, LOSS_RULE_DISABLED);
}

/* From this time on, the queue itself has recorded whether the rules ran. */
static uint64_t recorded_since_ms(const struct source_progress *p)
{
    if (p->marked_ms == 0)
        return clock_unix_ms();
    return p->gaps.items[0].reasons ? min_u64(p->from_ms, p->gaps.items[0].to_ms) : p->from_ms;
}

void inherited_gaps_add(struct source_progress *progress, const struct feed *f, const struct site_progress *site)
{
    uint64_t open_until_ms = recorded_since_ms(progress);

    for (size_t i = 0; i < f->rule_count; i++) {
        const struct conf_value *metadata = f->rules[i].settings->metadata;
        const struct conf_value *ended = conf_value_get(metadata, VIEW("disabled_periods"));

        for (size_t k = 0; k < array_length(ended); k++)
            add_period(&progress->gaps, ended->items[k], site, time_at(ended->items[k], "to_ms"));
        if (site->first_connected_ms == 0)
            add_period(&progress->gaps, conf_value_get(metadata, VIEW("disabling")), site, open_until_ms);
    }
}
