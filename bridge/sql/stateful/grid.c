/*
 * grid.c - divides time into numbered parts, each as long as a hop.
 *
 * With a time zone, the parts are regular in local time. A local time that occurs twice means its first occurrence, and one that
 * is skipped means the moment of the change. A shift is thus seven or nine hours long when the clocks change.
 */
#include "bridge/sql/stateful/engine_parts.h"
#include "broker/lib/base/time_zone.h"

#define DAY_MS (INT64_C(24) * 3600 * 1000)

static int64_t floor_div(int64_t a, int64_t b)
{
    return a / b - (a % b < 0);
}

static int64_t zone_offset_ms(struct view zone, int64_t time_ms)
{
    int64_t offset_s = 0;

    (void)time_zone_offset(zone, floor_div(time_ms, 1000), &offset_s);    /* the parser has loaded it */
    return offset_s * 1000;
}

/* The first time after `before_ms` with the offset that `after_ms` has. */
static int64_t find_change(struct view zone, int64_t before_ms, int64_t after_ms)
{
    int64_t offset_ms = zone_offset_ms(zone, after_ms);

    while (after_ms - before_ms > 1) {
        int64_t middle_ms = before_ms + (after_ms - before_ms) / 2;

        if (zone_offset_ms(zone, middle_ms) == offset_ms)
            after_ms = middle_ms;
        else
            before_ms = middle_ms;
    }
    return after_ms;
}

static int64_t time_of_local(struct view zone, int64_t local_ms)
{
    int64_t old_offset_ms = zone_offset_ms(zone, local_ms - DAY_MS),
            new_offset_ms = zone_offset_ms(zone, local_ms + DAY_MS);
    int64_t by_old_ms = local_ms - old_offset_ms, by_new_ms = local_ms - new_offset_ms;

    if (zone_offset_ms(zone, by_old_ms) == old_offset_ms)
        return by_old_ms;
    return zone_offset_ms(zone, by_new_ms) == new_offset_ms ? by_new_ms : find_change(zone, by_new_ms, by_old_ms);
}

int64_t grid_start_of(const struct grouping *group, int64_t part)
{
    int64_t start_ms = part * group->hop_ms + group->offset_ms;

    return group->zone.len > 0 ? time_of_local(group->zone, start_ms) : start_ms;
}

int64_t grid_part_at(struct engine *g, int64_t time_ms)
{
    const struct grouping *group = g->plan->group;
    struct grid_cache     *last = &g->grid;

    if (group->zone.len == 0)
        return floor_div(time_ms - group->offset_ms, group->hop_ms);
    if (time_ms >= last->start_ms && time_ms < last->end_ms)
        return last->number;
    last->number = floor_div(time_ms + zone_offset_ms(group->zone, time_ms) - group->offset_ms, group->hop_ms);
    while ((last->end_ms = grid_start_of(group, last->number + 1)) <= time_ms)    /* in the repeated hour */
        last->number++;
    last->start_ms = grid_start_of(group, last->number);
    return last->number;
}
