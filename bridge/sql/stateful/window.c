/*
 * window.c - the groups of GROUP BY.
 *
 *   group "press"   part 17: 3 rows   part 18: 5 rows       A row is added to one part. A window is made of the last
 *   group "oven"    part 17: 1 row                          length / hop parts, and has the number of the last one.
 *
 * A sliding window has parts of one millisecond, and gives a result only where its rows change. A session is a single part.
 * A group whose windows have all closed stays as a dormant one if it has a counter, so that no silence loses a step.
 */
#include "bridge/sql/record.h"
#include "bridge/sql/stateful/engine_parts.h"

#define DORMANT          INT64_MAX
#define COUNTER_KEPT_MS  (5 * PLAN_DURATION_MAX_MS)

struct group {
    struct keyed        keyed;
    struct engine_timer timer;
    struct parts        parts;
    int64_t             next;       /* the window that closes next; of a session, its start in ms; or DORMANT */
    int64_t             last_ms;    /* of the latest row */
    struct carried      carried[];  /* one for each aggregate, if the window has a timeout */
};

/* ---- memory ---- */

static size_t carried_count(const struct plan *plan)
{
    return plan->group->timeout_ms > 0 ? plan->aggregate_count : 0;
}

static size_t group_size(const struct plan *plan)
{
    return sizeof(struct group) + carried_count(plan) * sizeof(struct carried);
}

static struct group *group_new(struct engine *g, struct view key, int64_t due_ms)
{
    struct group *group = keyed_new(g, &g->groups, group_size(g->plan), key);

    group->parts.width = (uint32_t)g->plan->aggregate_count;
    group->next = DORMANT;
    timer_add(g, &group->timer, TIMER_GROUP, due_ms);
    return group;
}

static void remove_group(struct engine *g, struct engine_timer *t)
{
    struct group *group = CONTAINER_OF(t, struct group, timer);

    parts_fini(g, &group->parts);
    timer_remove(g, t);
    keyed_free(g, &g->groups, group_size(g->plan), &group->keyed);
}

static bool read_keys(struct engine *g, const struct group *group, struct value *out)
{
    struct view unused;

    eval_again(&g->row_eval);
    return record_get(&g->row_eval, group->keyed.key, &unused, out) && out->type == VALUE_LIST &&
           out->count == g->plan->group->key_count;
}

void window_put_lane_key(struct engine *g, const struct engine_timer *t)
{
    struct value all, chosen[LANE_KEYS_MAX];

    if (!read_keys(g, CONTAINER_OF(t, const struct group, timer), &all))
        return;
    for (size_t i = 0; i < g->plan->lane_key_count; i++)
        chosen[i] = all.items[g->plan->lane_keys[i].position];
    lane_put_key(g, chosen);
}

/* ---- values that are carried from row to row ---- */

/* With FILTER, the other messages of the group do not keep the state alive. */
static int64_t state_ends_ms(const struct engine *g, const struct group *group, const struct aggregate_call *a,
                             const struct carried *c)
{
    return (a->filter ? c->set_ms : group->last_ms) + g->plan->group->timeout_ms;
}

/* Adds the time that has passed in each state. The group closes a window at every hop, so all of it lies in this part. */
static void count_time(struct engine *g, struct group *group, int64_t number, int64_t until_ms)
{
    size_t i = 0;

    if (g->phase == PHASE_GIVING_OUT)    /* the rest of the window has not happened yet */
        until_ms = earlier(until_ms, later(group->last_ms, g->logged_ms - g->lane->delay_ms));
    for (const struct aggregate_call *a = g->plan->aggregates; a; a = a->next, i++) {
        struct carried *c = &group->carried[i];
        int64_t         ends_ms = state_ends_ms(g, group, a, c), end_ms = earlier(until_ms, ends_ms);

        if (a->kind != AGGREGATE_TIME_IN_STATE || !c->is_set)
            continue;
        if (c->value != 0 && end_ms > c->counted_ms)
            accumulator_add(&parts_open(g, &group->parts, number)->all[i], a->kind, (double)(end_ms - c->counted_ms),
                            end_ms);
        c->counted_ms = later(c->counted_ms, end_ms);
        c->is_set = end_ms < ends_ms;
    }
}

/* An unknown state is not the one that is counted. A missing one leaves the state as it is. */
static void carry_state(struct carried *c, const struct value *v, int64_t time_ms)
{
    if (v->type != VALUE_UNDEFINED)
        *c = (struct carried){ .value = v->type == VALUE_BOOL && v->truth, .counted_ms = time_ms, .set_ms = time_ms, .is_set = true };
}

/* One argument of one row. */
struct addition {
    const struct aggregate_call *call;
    size_t                       number;    /* of the aggregate */
    struct value                 value;
    bool                         counts;    /* FILTER has passed it */
    int64_t                      time_ms;
};

/* The counter is followed through the readings that FILTER refuses, and only their steps are left out. */
static void carry_counter(struct engine *g, struct carried *c, struct part *part, const struct addition *add)
{
    int64_t timeout_ms = g->plan->group->timeout_ms;
    int64_t timeouts = later(1, (add->time_ms - c->set_ms + timeout_ms - 1) / timeout_ms);
    double  reading = real_of(&add->value);
    bool    is_doubtful = false;
    double  step = c->is_set ? carried_step(c, add->call, reading, timeouts, &is_doubtful) : 0;

    if ((!c->is_set || timeouts > 1) && !g->status.is_for_0_3)    /* for counters_reach_ms() */
        accumulator_add(&part->all[add->number], AGGREGATE_INCREASE, 0,
                        c->is_set ? c->set_ms : add->time_ms - COUNTER_KEPT_MS);
    if (c->is_set && add->counts)
        accumulator_add(&part->all[add->number], AGGREGATE_INCREASE, step, add->time_ms);
    if (is_doubtful && !g->status.is_for_0_3) {
        part->lacks |= LACK_COUNTER_JUMP;
        lane_blame(g, add->time_ms, g->topic);
    }
    c->value = reading;
    c->set_ms = add->time_ms;
    c->is_set = true;
}

bool window_has_counter(const struct plan *plan)
{
    const struct aggregate_call *a = plan->aggregates;

    while (a && a->kind != AGGREGATE_INCREASE)
        a = a->next;
    return a != NULL;
}

static bool has_counter(const struct engine *g, const struct group *group)
{
    size_t i = 0;

    for (const struct aggregate_call *a = g->plan->aggregates; a; a = a->next, i++) {
        if (a->kind == AGGREGATE_INCREASE && group->carried[i].is_set)
            return true;
    }
    return false;
}

/* Its last window has closed. A replay keeps half of the memory full, and rows may still wait for their turn when the input ends. */
static void retire_group(struct engine *g, struct group *group)
{
    bool has_room = g->status.bytes < g->status.max_bytes / 4 * (g->keeps_time_order ? 3 : 2);
    bool gets_rows = !engine_is_closing(g) || g->lane->waiting_rows > 0;
    bool stays = gets_rows && !g->status.is_for_0_3 && has_counter(g, group);

    if (stays && !has_room)
        lane_mark(g, (struct gap){ group->timer.due_ms, group->timer.due_ms, LACK_MEMORY_FULL, 0 }, VIEW(""), true);
    if (!stays || !has_room) {
        remove_group(g, &group->timer);
        return;
    }
    parts_drop_first(g, &group->parts, group->parts.count);
    group->next = DORMANT;
    timer_move(g, &group->timer, group->timer.due_ms + COUNTER_KEPT_MS);
}

/* ---- a row ---- */

static bool evaluate_argument(struct eval *e, struct addition *add)
{
    const struct aggregate_call *a = add->call;

    if (a->filter && !node_test(e, a->filter, &add->counts))
        return false;
    return (!add->counts && a->kind != AGGREGATE_INCREASE) || aggregate_argument(e, a, &add->value);
}

static void add_arguments(struct engine *g, struct eval *e, struct group *group, struct part *part, int64_t time_ms)
{
    size_t i = 0;

    for (const struct aggregate_call *a = g->plan->aggregates; a; a = a->next, i++) {
        struct addition add = { a, i, { .type = VALUE_UNDEFINED }, true, time_ms };

        if (!evaluate_argument(e, &add)) {
            engine_report_failure(g);
            (void)eval_recover(e);
            add.value = (struct value){ .type = VALUE_NULL };
        }
        if (a->kind == AGGREGATE_TIME_IN_STATE)
            carry_state(&group->carried[i], &add.value, time_ms);
        else if (a->kind == AGGREGATE_INCREASE && !value_is_none(&add.value))
            carry_counter(g, &group->carried[i], part, &add);
        else if (add.counts)
            part_add(g, &part->all[i], a, &add.value, time_ms);
    }
}

/* A group that is in keeps its place, unless digests and values have grown beyond the limit. */
static bool has_room_for_row(struct engine *g, const struct group *group, int64_t number, int64_t time_ms)
{
    size_t bytes = group ? 0 : keyed_bytes(group_size(g->plan), buffer_view(&g->key));

    if (!group || !parts_have(&group->parts, number))
        bytes += parts_bytes_of_one(g->plan->aggregate_count);
    return (bytes == 0 && g->status.bytes <= g->status.max_bytes + g->status.max_bytes / 8) ||
           engine_has_room(g, bytes, time_ms);
}

/* NULL: there is no room. */
static struct group *session_for_row(struct engine *g, struct group *group, int64_t time_ms)
{
    const struct grouping *w = g->plan->group;
    int64_t                due_ms = time_ms + w->timeout_ms;

    if (!has_room_for_row(g, group, 0, time_ms))
        return NULL;
    if (!group)
        group = group_new(g, buffer_view(&g->key), due_ms);
    if (group->next == DORMANT)
        group->next = time_ms;
    timer_move(g, &group->timer, w->length_ms > 0 ? earlier(due_ms, group->next + w->length_ms) : due_ms);
    return group;
}

/* NULL: there is no room. One of the windows of the row is still open. */
static struct group *group_for_row(struct engine *g, struct group *group, int64_t number, int64_t time_ms)
{
    const struct grouping *w = g->plan->group;
    int64_t                first_open = time_ms < g->open_from_ms ? grid_part_at(g, g->open_from_ms) : number;

    if (!has_room_for_row(g, group, number, time_ms))
        return NULL;
    if (group && group->next <= first_open)
        return group;
    if (group)
        timer_move(g, &group->timer, grid_start_of(w, first_open + 1));
    else
        group = group_new(g, buffer_view(&g->key), grid_start_of(w, first_open + 1));
    group->next = first_open;
    return group;
}

void window_take_row(struct engine *g, struct eval *e, int64_t time_ms, unsigned lacks)
{
    const struct grouping *w = g->plan->group;
    int64_t                number = w->kind == WINDOW_SESSION ? 0 : grid_part_at(g, time_ms);
    struct group          *group;
    struct part           *part;

    buffer_clear(&g->key);
    if (!result_put_key(e, w->keys, w->key_count, &g->key)) {
        engine_lose_row(g, time_ms);
        return;
    }
    group = (struct group *)keyed_find(&g->groups, buffer_view(&g->key));
    if (group)
        timer_adopt(g, &group->timer);
    group = w->kind == WINDOW_SESSION ? session_for_row(g, group, time_ms) : group_for_row(g, group, number, time_ms);
    if (!group)
        return;
    if (w->timeout_ms > 0)
        count_time(g, group, number, time_ms);
    group->last_ms = later(group->last_ms, time_ms);
    part = parts_open(g, &group->parts, number);
    part->lacks |= lacks;
    add_arguments(g, e, group, part, time_ms);
}

/* ---- closing ---- */

/* How long before a window a lost row could still have changed it: as a partner, the start of a session, or a carried value. */
static int64_t reach_back_ms(const struct plan *plan)
{
    bool carries = plan->group->kind == WINDOW_SESSION;

    for (const struct aggregate_call *a = plan->aggregates; a; a = a->next)
        carries |= aggregate_carries_value(a->kind);
    return (carries ? plan->group->timeout_ms : 0) + (plan->join ? later(plan->join->max_ms, -plan->join->min_ms) : 0);
}

/* After a silence, a step of a counter depends on all the time since its last reading. */
static int64_t counters_reach_ms(const struct plan *plan, const struct parts *parts, uint32_t count, int64_t from_ms)
{
    size_t i = 0;

    for (const struct aggregate_call *a = plan->aggregates; a; a = a->next, i++) {
        for (uint32_t k = 0; k < count && a->kind == AGGREGATE_INCREASE; k++) {
            if (parts->items[k]->all[i].count > 0)
                from_ms = earlier(from_ms, parts->items[k]->all[i].first_ms);
        }
    }
    return from_ms;
}

/* A counter that has never had a reading has not stood still: its rise is unknown. Release 0.3.0 unset one that had risen. */
static void clear_unread_counters(const struct engine *g, const struct group *group, struct value *results)
{
    size_t i = 0;

    for (const struct aggregate_call *a = g->plan->aggregates; a; a = a->next, i++) {
        if (a->kind == AGGREGATE_INCREASE && !group->carried[i].is_set && !value_is_none(&results[i]) &&
            real_of(&results[i]) == 0)
            results[i] = (struct value){ .type = VALUE_NULL };
    }
}

/* The window has the rows from start_ms on and before end_ms. A sliding one is shown as ending with its last millisecond. */
static void give_window(struct engine *g, struct group *group, uint32_t count, int64_t start_ms, int64_t end_ms)
{
    int64_t      shift_ms = g->plan->group->kind == WINDOW_SLIDING;
    struct value keys, aggregates;
    struct result_basis basis = { .from_ms = start_ms - reach_back_ms(g->plan), .to_ms = end_ms - 1, .start_ms = start_ms - shift_ms };

    basis.identity = (struct result_identity){ (uint64_t)end_ms, fnv_add_number(fnv_add(FNV_BASIS, group->keyed.key), (uint64_t)start_ms) };
    basis.from_ms = counters_reach_ms(g->plan, &group->parts, count, basis.from_ms);
    basis.lacks = gaps_find(g, basis.from_ms, basis.to_ms);
    if (!read_keys(g, group, &keys) || !new_list(&g->row_eval, g->plan->aggregate_count, &aggregates) ||
        !parts_compute(&group->parts, g->plan->aggregates, count, &g->row_eval, aggregates.items, &basis.lacks)) {
        g->status.results++;
        g->out->failure(g->out->arg, "the values of a window are too large");
        return;
    }
    clear_unread_counters(g, group, aggregates.items);
    result_give(g, &(struct row){ .keys = keys.items, .aggregates = aggregates.items, .time_ms = end_ms - shift_ms },
                basis);
}

/* Its key has had a row within KeyTimeout() before this part. */
static bool is_alive_in(const struct engine *g, const struct group *group, int64_t number)
{
    const struct grouping *w = g->plan->group;
    int64_t                until_ms = group->last_ms + w->timeout_ms;

    if (g->phase == PHASE_GIVING_OUT)
        until_ms = earlier(until_ms, g->logged_ms - g->lane->delay_ms);
    return w->timeout_ms > 0 && grid_start_of(w, number) < until_ms;
}

/* The next window that has a row, or for a sliding window the next one that differs. */
static int64_t find_next_window(const struct engine *g, const struct group *group)
{
    const struct grouping *w = g->plan->group;
    const struct parts    *parts = &group->parts;
    uint32_t               entering = parts_position(parts, group->next + 1);
    int64_t                leaving;

    if (is_alive_in(g, group, group->next + 1))
        return group->next + 1;
    if (parts->count == 0)
        return DORMANT;
    if (w->kind != WINDOW_SLIDING)
        return later(group->next + 1, parts->items[0]->number);
    leaving = parts->items[0]->number + w->length_ms;
    if (entering < parts->count)
        return earlier(leaving, parts->items[entering]->number);
    return g->phase == PHASE_GIVING_OUT ? DORMANT : leaving;
}

static void close_window(struct engine *g, struct group *group)
{
    const struct grouping *w = g->plan->group;
    int64_t                first = group->next - w->length_ms / w->hop_ms + 1, next;
    uint32_t               count;

    if (w->timeout_ms > 0)
        count_time(g, group, group->next, group->timer.due_ms);
    parts_drop_first(g, &group->parts, parts_position(&group->parts, first));
    count = parts_position(&group->parts, group->next + 1);
    if (count > 0 || is_alive_in(g, group, group->next))
        give_window(g, group, count, grid_start_of(w, first), group->timer.due_ms);
    if (w->kind != WINDOW_SLIDING)    /* there, the part that leaves causes a result */
        parts_drop_first(g, &group->parts, parts_position(&group->parts, first + 1));
    next = find_next_window(g, group);
    if (next == DORMANT) {
        retire_group(g, group);
        return;
    }
    group->next = next;
    timer_move(g, &group->timer, grid_start_of(w, next + 1));
}

static void close_session(struct engine *g, struct group *group)
{
    size_t i = 0;

    count_time(g, group, 0, group->timer.due_ms);
    give_window(g, group, group->parts.count, group->next, group->timer.due_ms);
    for (const struct aggregate_call *a = g->plan->aggregates; a; a = a->next, i++)    /* a state ends with its session */
        group->carried[i].is_set &= a->kind == AGGREGATE_INCREASE;
    retire_group(g, group);
}

static void fire_group(struct engine *g, struct engine_timer *t)
{
    struct group *group = CONTAINER_OF(t, struct group, timer);

    if (group->next == DORMANT)
        remove_group(g, t);
    else if (g->plan->group->kind == WINDOW_SESSION)
        close_session(g, group);
    else
        close_window(g, group);
}

/* ---- saved: len4 key next8 last8 { carried } parts ---- */

static void save_group(const struct engine *g, const struct engine_timer *t, struct buffer *out)
{
    static const struct carried unset;
    const struct group         *group = CONTAINER_OF(t, const struct group, timer);
    const struct plan          *plan = g->map ? g->map->plan : g->plan;
    const int                  *order = g->map ? g->map->aggregates : NULL;

    put_le_view(out, group->keyed.key, 4);
    put_signed(out, group->next);
    put_signed(out, group->last_ms);
    for (size_t i = 0; i < carried_count(plan); i++)
        carried_save(!order          ? &group->carried[i]
                     : order[i] >= 0 ? &group->carried[order[i]]
                                     : &unset,
                     g->status.is_for_0_3, out);
    parts_save(&group->parts, order, plan->aggregate_count, out);
}

static bool load_group(struct engine *g, struct cursor *c, int64_t due_ms)
{
    struct group *group;

    if (!g->plan->group)
        return false;
    group = group_new(g, read_le_view(c, 4), due_ms);
    group->next = read_signed(c);
    group->last_ms = read_signed(c);
    for (size_t i = 0; i < carried_count(g->plan); i++)
        carried_load(&group->carried[i], g->status.is_for_0_3, group->last_ms, c);
    return parts_load(g, &group->parts, g->plan->aggregates, c);
}

const struct timer_ops group_ops = { fire_group, save_group, load_group, remove_group };
