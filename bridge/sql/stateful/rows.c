/* rows.c - decides whether a row is in time, and keeps it until it is next in its lane. */
#include <stdlib.h>

#include "bridge/sql/record.h"
#include "bridge/sql/stateful/engine_parts.h"
#include "broker/lib/base/mem.h"

enum { CLOCK_SKEW_MS = 5000 };    /* between a site and this broker, before its messages count as late */

/* A row of the current record. */
struct arrival {
    struct stored_row    row;
    unsigned             flags;     /* enum row_flag */
    const struct value  *inputs;    /* NULL: not read yet */
    struct view          name;      /* of its device */
    struct device_clock *device;    /* NULL: a new one, or the lane is the shared one */
};

void stored_row_save(const struct engine *g, const struct stored_row *row, struct buffer *out)
{
    put_le(out, (uint64_t)row->time_ms, 6);
    put_le(out, row->side, 1);
    put_le(out, row->depth, 1);
    put_le(out, row->lacks, 2);
    put_le_view(out, row->inputs, 4);
    if (g->status.is_for_0_3)
        return;
    put_le(out, row->identity.time_ms, 6);
    put_le(out, row->identity.n, 8);
}

bool stored_row_load(const struct engine *g, struct cursor *c, struct stored_row *out)
{
    out->time_ms = read_time(c);
    out->side = read_u8(c);
    out->depth = read_u8(c);
    out->lacks = (uint16_t)read_le(c, 2);
    out->inputs = read_le_view(c, 4);
    out->identity.time_ms = g->status.is_for_0_3 ? 0 : read_le(c, 6);
    out->identity.n = g->status.is_for_0_3 ? 0 : read_le(c, 8);
    return !cursor_failed(c) && out->side < SIDES;
}

/* ---- rows in their turn ---- */

static void process_row(struct engine *g, const struct stored_row *stored, const struct value *inputs)
{
    struct row row = { .inputs = { inputs ? inputs : engine_read_inputs(g, &g->row_eval, stored) }, .time_ms = stored->time_ms };
    struct result_basis basis = { .from_ms = INT64_MAX, .to_ms = stored->time_ms, .identity = stored->identity, .lacks = stored->lacks, .depth = stored->depth };

    if (!row.inputs[0])
        return;
    if (g->plan->join)
        join_take_row(g, stored, row.inputs[0]);
    else if (!g->plan->history || history_evaluate(g, &row, &basis))
        result_take_row(g, &row, basis);
}

struct waiting_row {
    struct engine_timer timer;
    struct stored_row   row;
    struct view         topic;    /* as g->topic */
    char                bytes[];
};

static size_t waiting_bytes(const struct stored_row *row, struct view topic)
{
    return ALLOCATION_BYTES + sizeof(struct waiting_row) + row->inputs.len + topic.len;
}

static void add_waiting_row(struct engine *g, const struct stored_row *row, struct view topic)
{
    struct waiting_row *w = mem_alloc(sizeof(*w) + row->inputs.len + topic.len);

    w->row = *row;
    w->row.inputs.p = memcpy(w->bytes, row->inputs.p, row->inputs.len);
    w->topic = (struct view){ memcpy(w->bytes + row->inputs.len, topic.p, topic.len), topic.len };
    g->status.bytes += waiting_bytes(row, topic);
    timer_add(g, &w->timer, TIMER_WAITING_ROW, row->time_ms);
}

static struct waiting_row *release_waiting_row(struct engine *g, struct engine_timer *t)
{
    struct waiting_row *w = CONTAINER_OF(t, struct waiting_row, timer);

    timer_remove(g, t);
    g->status.bytes -= waiting_bytes(&w->row, w->topic);
    return w;
}

static void fire_waiting_row(struct engine *g, struct engine_timer *t)
{
    struct waiting_row *w = release_waiting_row(g, t);

    g->topic = w->topic;
    process_row(g, &w->row, NULL);
    g->topic = VIEW("");
    free(w);
}

static void remove_waiting_row(struct engine *g, struct engine_timer *t)
{
    free(release_waiting_row(g, t));
}

/* Appends the inputs as the next statement has them. A damaged row stays so. */
static void put_next_inputs(const struct engine *g, const struct stored_row *row, struct buffer *out)
{
    const struct value *before;
    struct value        after;
    struct eval         e;
    char                unused[8];

    eval_begin(&e, unused, sizeof(unused));
    e.allowed = SIZE_MAX / 2;
    before = engine_decode_inputs(g, &e, row);
    if (before && new_list(&e, g->map->plan->sides[SIDE_LEFT].input_count, &after)) {
        for (size_t i = 0; i < after.count; i++)
            after.items[i] = g->map->inputs[i] < 0 ? (struct value){ .type = VALUE_NULL } : before[g->map->inputs[i]];
        if (!record_put(out, VIEW(""), &after))
            buffer_clear(out);
    }
    eval_end(&e);
}

static void save_waiting_row(const struct engine *g, const struct engine_timer *t, struct buffer *out)
{
    const struct waiting_row *w = CONTAINER_OF(t, const struct waiting_row, timer);
    struct stored_row         row = w->row;
    struct buffer             inputs = { 0 };

    if (g->map && !g->plan->join) {    /* a join keeps its state only with the same inputs */
        put_next_inputs(g, &w->row, &inputs);
        row.inputs = buffer_len(&inputs) > 0 ? buffer_view(&inputs) : VIEW("");
    }
    stored_row_save(g, &row, out);
    buffer_fini(&inputs);
    if (!g->status.is_for_0_3)
        put_le_view(out, w->topic, 2);
}

static bool load_waiting_row(struct engine *g, struct cursor *c, int64_t due_ms)
{
    struct stored_row row;
    bool              is_read = stored_row_load(g, c, &row);
    struct view       topic = g->status.is_for_0_3 ? VIEW("") : read_le_view(c, 2);

    if (!is_read || cursor_failed(c) || row.time_ms != due_ms || (row.side != SIDE_LEFT && !g->plan->join))
        return false;
    add_waiting_row(g, &row, topic);
    return true;
}

const struct timer_ops waiting_row_ops = { fire_waiting_row, save_waiting_row, load_waiting_row, remove_waiting_row };

/* ---- the lane and the device of a row ---- */

/* A key that fails is left to the clause that it belongs to, which WHERE may guard. */
static void put_lane_key(struct engine *g, unsigned side, const struct value *inputs)
{
    struct value keys[LANE_KEYS_MAX];
    struct run   run;
    struct row   row = { .time_ms = 0 };

    row.inputs[side] = inputs;
    result_begin_run(g, &g->row_eval, &run, &row);
    for (size_t i = 0; i < g->plan->lane_key_count; i++) {
        if (!node_eval(&g->row_eval, g->plan->lane_keys[i].nodes[side], &keys[i]))
            keys[i] = (struct value){ .type = VALUE_NULL };
    }
    g->row_eval.context = NULL;
    lane_put_key(g, keys);
}

void rows_put_lane_key(struct engine *g, const struct engine_timer *t)
{
    const struct stored_row *row =
        t->kind == TIMER_JOIN_ROW ? join_row_of(t) : &CONTAINER_OF(t, const struct waiting_row, timer)->row;
    const struct value      *inputs = engine_decode_inputs(g, &g->row_eval, row);

    if (inputs)
        put_lane_key(g, row->side, inputs);
}

/* It lies in g->scratch, or in the record. */
static struct view name_device(struct engine *g, const struct arrival *a)
{
    const struct side *side = &g->plan->sides[a->row.side];
    struct row         row = { .time_ms = a->row.time_ms };
    struct run         run;
    bool               ok;

    if (!side->device_keys)
        return side->time ? g->origin.topic : VIEW("");
    row.inputs[a->row.side] = a->inputs;
    buffer_clear(&g->scratch);
    result_begin_run(g, &g->row_eval, &run, &row);
    ok = result_put_key(&g->row_eval, side->device_keys, side->device_key_count, &g->scratch);
    g->row_eval.context = NULL;
    return ok ? buffer_view(&g->scratch) : g->origin.topic;
}

/* Marks need a lane too, so that they concern one key, and so does a site that no tick has named yet. False: the failure is reported. */
static bool find_lane(struct engine *g, struct arrival *a)
{
    bool follows_site = g->plan->lane_key_count > 0 || (g->status.follows_sole_site && g->status.site_count <= 1);
    bool needs_lane = a->flags || (g->origin.site && follows_site);

    if (needs_lane && g->status.allows_device_clocks && !g->status.has_device_clocks)
        lanes_start(g, false);
    g->lane = &g->shared;
    if (!g->status.has_device_clocks)
        return true;
    a->inputs = engine_read_inputs(g, &g->row_eval, &a->row);
    if (!a->inputs)
        return false;
    buffer_clear(&g->key);
    put_lane_key(g, a->row.side, a->inputs);
    lane_touch(g, buffer_len(&g->key) > 0 ? buffer_view(&g->key) : VIEW(""));
    lane_note_site(g);
    a->name = name_device(g, a);
    a->device = device_find(g, a->name);
    return true;
}

/* ---- the time of a row ---- */

/* A row before this time is late: its lane has acted on a later time, or its own device is more than LateArrival() ahead. */
static int64_t open_from_ms(const struct engine *g, const struct arrival *a)
{
    const struct lane *l = g->lane;

    if (l == &g->shared || g->keeps_time_order)
        return g->status.watermark_ms;
    return later(l->watermark_ms, earlier(l->reach_ms, device_newest_ms(a->device) - g->status.late_ms));
}

static void report_drop(struct engine *g, unsigned lack, int64_t time_ms)
{
    if (g->out->drop)
        g->out->drop(g->out->arg, &(struct engine_drop){ lack, g->origin.topic, time_ms - g->origin.received_ms });
}

/* While a replay holds its results back, the next one may be of a much earlier time. */
static void mark_time(struct engine *g, int64_t time_ms, unsigned lack, bool marks_next)
{
    if (g->keeps_time_order && time_ms >= g->status.watermark_ms)
        marks_next = false;
    lane_mark(g, (struct gap){ time_ms, time_ms, lack, 0 }, g->origin.topic, marks_next);
}

/* If no result of its time is known, the lane's next one takes the mark. A left row of a join changes no other row's result. */
static void mark_given_results(struct engine *g, const struct stored_row *row, unsigned lack)
{
    bool has_own_results = g->plan->join && !g->plan->group;

    mark_time(g, row->time_ms, lack, false);
    if ((has_own_results && row->side == SIDE_LEFT) || !resend_marked(g, row->time_ms, lack) || has_own_results)
        mark_time(g, row->time_ms, lack, true);
}

static void adjust_time(struct engine *g, struct stored_row *row, int64_t time_ms)
{
    report_drop(g, LACK_ADJUSTED, row->time_ms);
    mark_time(g, time_ms, LACK_ADJUSTED, false);
    row->time_ms = time_ms;
    row->lacks |= LACK_ADJUSTED;
}

static void note_time(struct engine *g, struct arrival *a)
{
    int64_t time_ms = earlier(a->row.time_ms, engine_present_ms(g));

    if (g->lane != &g->shared)
        device_note_row(g, a->device, a->name, time_ms);
    g->newest_row_ms = later(g->newest_row_ms, time_ms);
}

/* A message without a time of its own is never dropped: it counts for the earliest time that is still open. */
static void set_arrival_time(const struct engine *g, struct stored_row *row)
{
    if (g->origin.is_from_site && row->time_ms + CLOCK_SKEW_MS < g->open_from_ms) {
        row->lacks |= LACK_LATE;
        g->out->misplaced++;
    }
    row->time_ms = later(earlier(row->time_ms, g->logged_ms), g->open_from_ms);
}

/* The row has no usable time, so it is taken to belong to its device's present. False: it is dropped. */
static bool replace_time(struct engine *g, struct arrival *a)
{
    int64_t time_ms = later(device_present_ms(g, a->device), g->open_from_ms);

    if (g->plan->adjusts && !(a->flags & ROW_FAILED)) {
        adjust_time(g, &a->row, time_ms);
        note_time(g, a);
        return true;
    }
    g->out->late += !(a->flags & ROW_WITHOUT_TIME);    /* else it has been counted as a failure */
    report_drop(g, LACK_WRONG_TIME, a->row.time_ms);
    mark_time(g, time_ms, LACK_WRONG_TIME, true);
    return false;
}

/* The row is before g->open_from_ms. Without an order it still counts in those of its windows that are open. False: it is dropped. */
static bool take_late_row(struct engine *g, struct stored_row *row)
{
    const struct grouping *w = g->plan->group;
    bool                   needs_order = g->plan->needs_order;
    int64_t                missed = needs_order ? 1 : grid_part_at(g, g->open_from_ms) - grid_part_at(g, row->time_ms);
    bool                   is_lost = needs_order || missed >= w->length_ms / w->hop_ms;

    if (missed == 0)
        return true;
    if (is_lost && g->plan->adjusts) {
        adjust_time(g, row, later(g->open_from_ms, g->lane->reach_ms));
        return true;
    }
    g->out->late += is_lost;
    g->out->misplaced += !is_lost;
    report_drop(g, LACK_LATE, row->time_ms);
    if (needs_order || g->lane != &g->shared)
        mark_given_results(g, row, LACK_LATE);
    return !is_lost;
}

/* The row is late, and further behind its own device than a batch can be. */
static bool is_set_back(const struct engine *g, const struct arrival *a)
{
    return a->row.time_ms < g->open_from_ms && a->row.time_ms < device_newest_ms(a->device) - DEVICE_PAUSE_MAX_MS;
}

/* False: the row is dropped, and its results are marked. */
static bool settle_time(struct engine *g, struct arrival *a)
{
    bool has_event_time = g->plan->sides[SIDE_LEFT].time != NULL;

    g->open_from_ms = open_from_ms(g, a);
    if (!has_event_time)
        set_arrival_time(g, &a->row);
    else if (a->flags & ROW_WITHOUT_TIME || a->row.time_ms > engine_present_ms(g) + ENGINE_EARLY_MS)
        return replace_time(g, a);
    if (LIKELY(!is_set_back(g, a)))
        note_time(g, a);
    else if (!g->plan->adjusts)    /* it is old data, or a reading of the present from a clock that was set back */
        mark_time(g, device_present_ms(g, a->device), LACK_LATE, false);
    if (UNLIKELY(a->flags & ROW_FAILED)) {
        report_drop(g, LACK_UNREADABLE, a->row.time_ms);
        if (a->row.time_ms < g->open_from_ms)
            mark_given_results(g, &a->row, LACK_UNREADABLE);
        else
            mark_time(g, a->row.time_ms, LACK_UNREADABLE, g->plan->group != NULL);
        return false;
    }
    return a->row.time_ms >= g->open_from_ms || take_late_row(g, &a->row);
}

/* ---- a record's next row ---- */

static bool read_arrival(struct engine *g, struct arrival *out)
{
    unsigned side_and_flags = read_u8(&g->rows);

    *out = (struct arrival){ .flags = side_and_flags & (ROW_WITHOUT_TIME | ROW_FAILED) };
    out->row.side = (uint8_t)(side_and_flags ^ out->flags);
    out->row.depth = (uint8_t)g->origin.depth;
    out->row.identity = g->origin.identity;
    g->origin.identity.n++;    /* for the next item of FOREACH */
    out->row.time_ms = read_time(&g->rows);
    out->row.inputs = read_le_view(&g->rows, 4);
    return !cursor_failed(&g->rows) && out->row.side <= (g->plan->join ? SIDE_RIGHT : SIDE_LEFT);
}

/* A row that is due at once needs no room, so that a full state still serves the keys that it has. */
static bool may_wait(struct engine *g, const struct stored_row *row, struct view topic)
{
    return (g->status.late_ms == 0 && g->lane->device_count <= 1 &&
            row->time_ms <= earlier(lane_site_bounds(g, g->lane).held_ms, engine_present_ms(g))) ||
           engine_has_room(g, waiting_bytes(row, topic), row->time_ms);
}

static void take_arrival(struct engine *g, struct arrival *a)
{
    uint64_t    full = g->out->full;
    struct view topic = window_has_counter(g->plan) && !g->status.is_for_0_3 ? g->origin.topic : VIEW("");

    if (!find_lane(g, a) || !settle_time(g, a))
        return;
    if (g->lane != &g->shared)
        lane_note_row(g, a->row.time_ms);
    if (!g->plan->needs_order)
        process_row(g, &a->row, a->inputs);
    else if (may_wait(g, &a->row, topic))
        add_waiting_row(g, &a->row, topic);
    if (UNLIKELY(g->out->full > full)) {
        report_drop(g, LACK_MEMORY_FULL, a->row.time_ms);
        lane_blame(g, a->row.time_ms, g->origin.topic);
    }
}

/* A message of a backlog is no older than the last progress of its site, whatever the site's clock shows. */
static int64_t earliest_receipt_ms(const struct engine *g)
{
    for (size_t i = 0; i < g->status.site_count; i++) {
        const struct engine_site *site = &g->status.sites[i];

        if (site->id == g->origin.site && site->until_ms > 0)
            return earlier(site->until_ms, g->origin.arrived_ms);
    }
    return g->origin.arrived_ms;
}

static int64_t first_window_start_ms(struct engine *g, int64_t time_ms)
{
    const struct grouping *w = g->plan->group;

    return w && w->hop_ms > 0 ? grid_start_of(w, grid_part_at(g, time_ms) + 1 - w->length_ms / w->hop_ms) : time_ms;
}

static struct engine_loss describe_loss(struct engine *g, int64_t time_ms)
{
    enum { PLAUSIBLE_DELAY_MS = 7 * 24 * 3600 * 1000 };    /* an older time is taken for a wrong clock */
    int64_t from_ms = earliest_receipt_ms(g);

    if (time_ms >= from_ms - PLAUSIBLE_DELAY_MS && time_ms <= g->origin.arrived_ms)
        from_ms = earlier(from_ms, first_window_start_ms(g, time_ms));
    return (struct engine_loss){ g->origin.site, !g->origin.is_from_site && g->origin.depth == 0, from_ms };
}

void rows_take_next(struct engine *g)
{
    struct engine_output *out = g->out;
    uint64_t              lost = out->late + out->full + out->misplaced;
    struct arrival        a;
    int64_t               own_time_ms;

    if (!read_arrival(g, &a)) {
        out->failure(out->arg, "a stored row cannot be read");
        return;
    }
    own_time_ms = a.row.time_ms;
    take_arrival(g, &a);
    if (UNLIKELY(out->late + out->full + out->misplaced > lost))
        out->loss = describe_loss(g, own_time_ms);
}
