/* rule_gaps.c - see rule_gaps.h. */
#include "broker/admin/api/rule_gaps.h"

#include <string.h>

#include "bridge/federation/status/federation_status.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/expr/json_text.h"

enum {
    USUAL_LAG_MS = 60000, /* a period begins so much earlier, so that it need not list the sites that keep up */
    APPLY_MS = 10000,     /* and ends so much later, because the nodes have yet to apply the change */
};

static json_int_t from_ms_of(const json_t *object)
{
    return json_integer_value(json_object_get(object, "from_ms"));
}

/* `site` NULL: the earliest beginning for any site. */
static uint64_t beginning_for(const json_t *period, const char *site)
{
    uint64_t      from_ms = (uint64_t)from_ms_of(period);
    const json_t *one;
    size_t        i;

    json_array_foreach(json_object_get(period, "behind"), i, one) {
        if (!site || strcmp(json_text_at(one, "site"), site) == 0)
            from_ms = min_u64(from_ms, (uint64_t)from_ms_of(one));
    }
    return from_ms;
}

/* NULL: this broker has no site. */
static json_t *begin_period(void)
{
    json_int_t from_ms = (json_int_t)clock_unix_ms() - USUAL_LAG_MS;
    json_t    *sites = federation_sites(), *behind = json_array(), *period = NULL, *site;
    size_t     i;

    json_array_foreach(sites, i, site) {
        json_int_t until_ms = json_integer_value(json_object_get(site, "complete_until_ms"));

        if (until_ms > 0 && until_ms < from_ms)
            (void)json_array_append_new(
                behind, json_pack("{s:s, s:I}", "site", json_text_at(site, "name"), "from_ms", until_ms));
    }
    if (json_array_size(sites) > 0)
        period = json_pack("{s:I, s:O}", "from_ms", from_ms, "behind", behind);
    json_decref(behind);
    json_decref(sites);
    return period;
}

/* The caller's. Beyond KNOWN_GAPS_MAX, the two oldest periods are joined. */
static json_t *end_period(const json_t *earlier, const json_t *begun)
{
    json_t *periods = json_is_array(earlier) ? json_deep_copy(earlier) : json_array(), *period = json_deep_copy(begun);

    (void)json_object_set_new(period, "to_ms", json_integer((json_int_t)clock_unix_ms() + APPLY_MS));
    (void)json_array_append_new(periods, period);
    if (json_array_size(periods) > KNOWN_GAPS_MAX) {
        uint64_t from_ms = beginning_for(json_array_get(periods, 0), NULL);

        (void)json_array_remove(periods, 0);
        (void)json_object_set_new(json_array_get(periods, 0), "from_ms", json_integer((json_int_t)from_ms));
    }
    return periods;
}

void rule_gaps_note(json_t *metadata, bool enables)
{
    const json_t *begun = json_object_get(metadata, "disabling");
    json_t       *period = enables ? NULL : begin_period();

    if (enables && json_is_object(begun))
        (void)json_object_set_new(metadata, "disabled_periods",
                                  end_period(json_object_get(metadata, "disabled_periods"), begun));
    (void)json_object_del(metadata, "disabling");
    if (period)
        (void)json_object_set_new(metadata, "disabling", period);
}

void rule_gaps_add(struct known_gaps *gaps, const json_t *metadata, const char *site)
{
    const json_t *period;
    size_t        i;

    json_array_foreach(json_object_get(metadata, "disabled_periods"), i, period)
        known_gaps_add(gaps, beginning_for(period, site),
                       (uint64_t)json_integer_value(json_object_get(period, "to_ms")), KNOWN_GAP_RULE_DISABLED);
}
