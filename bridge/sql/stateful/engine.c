/* engine.c - see engine.h: the records of the input, and the steps that they cause. */
#include "bridge/sql/stateful/engine.h"

#include <stdlib.h>

#include "bridge/sql/record.h"
#include "bridge/sql/stateful/engine_parts.h"
#include "broker/lib/base/mem.h"

enum {
    STEP_BYTES = 64 * 1024 * 1024,    /* of one evaluation; its values were bounded when they were gathered */
    CHANGE_MS = 10000,                /* for all nodes to apply a new statement */
};

/* ---- life ---- */

static void begin_evaluation(struct engine *g, struct eval *e)
{
    eval_begin(e, g->error, sizeof(g->error));
    e->allowed = STEP_BYTES;
}

void engine_set_statement(struct engine *g, const struct sql *s)
{
    struct sql *before = g->sql;

    g->sql = sql_ref((struct sql *)(uintptr_t)s);
    g->plan = s->plan;
    g->status.shape = s->plan->shape;
    sql_free(before);
}

struct engine *engine_new(const struct sql *s, uint64_t id, int64_t since_ms, unsigned lacks)
{
    struct engine *g = mem_zalloc(sizeof(*g));

    assert(s->is_stateful);
    g->status = (struct engine_status){ .id = id, .since_ms = since_ms, .is_for_0_3 = true };
    engine_set_statement(g, s);
    g->lane = &g->shared;
    g->forgotten = GAP_NONE;
    list_init(&g->kept);
    g->rows = cursor_of(VIEW(""));
    watermark_weigh_sites(g);
    begin_evaluation(g, &g->row_eval);
    begin_evaluation(g, &g->partner_eval);
    begin_evaluation(g, &g->result_eval);
    if (lacks)
        gaps_add(g, 0, since_ms - 1, lacks);
    return g;
}

void engine_free(struct engine *g)
{
    if (!g)
        return;
    lanes_clear(g);
    assert(g->status.bytes == 0 && g->status.clock_bytes == 0 && g->kept_bytes == 0);
    sql_free(g->sql);
    sql_free(g->next_sql);
    sql_free(g->later_sql);
    eval_end(&g->row_eval);
    eval_end(&g->partner_eval);
    eval_end(&g->result_eval);
    buffer_fini(&g->key);
    buffer_fini(&g->scratch);
    free(g->status.sites);
    free(g);
}

void engine_use(struct engine *g, const struct sql *s)
{
    bool is_same = s->plan->shape == g->plan->shape;

    assert(is_same || !g->status.is_for_0_3);
    if (g->deferred.p) {    /* the edit that has begun goes on */
        sql_free(g->later_sql);
        g->later_sql = sql_ref((struct sql *)(uintptr_t)s);
        return;
    }
    sql_free(g->next_sql);
    g->next_sql = is_same ? NULL : sql_ref((struct sql *)(uintptr_t)s);
    if (is_same)
        engine_set_statement(g, s);
}

void engine_keep_time_order(struct engine *g)
{
    assert(!g->status.is_for_0_3 && !g->status.has_device_clocks);
    g->keeps_time_order = true;
    lanes_start(g, false);
}

const struct engine_status *engine_status(const struct engine *g)
{
    return &g->status;
}

int64_t engine_next_due_ms(const struct engine *g)
{
    if (g->keeps_time_order)
        return earlier(heap_first_ms(&g->lane_heaps[LANE_READY]), heap_first_ms(&g->lane_heaps[LANE_WAITS_FOR_TICK]));
    return heap_first_ms(&g->shared.timers);
}

int64_t engine_next_tick_ms(const struct engine *g)
{
    return heap_first_ms(&g->lane_heaps[LANE_WAITS_FOR_TICK]);
}

bool engine_detects_silence(const struct engine *g)
{
    const struct grouping *w = g->plan->group;
    bool                   needs_timeout = false;

    for (const struct aggregate_call *a = g->plan->aggregates; a; a = a->next)
        needs_timeout |= aggregate_carries_value(a->kind);
    return (g->plan->join && g->plan->join->is_left) || (w && w->timeout_ms > 0 && (w->having || !needs_timeout));
}

/* ---- for the operators ---- */

bool engine_has_room(struct engine *g, size_t bytes, int64_t time_ms)
{
    if (LIKELY(g->status.bytes + bytes <= g->status.max_bytes))
        return true;
    g->out->full++;
    gaps_add(g, time_ms, time_ms, LACK_MEMORY_FULL);
    return false;
}

void engine_report_failure(struct engine *g)
{
    g->out->failure(g->out->arg, g->error);
}

void engine_lose_row(struct engine *g, int64_t time_ms)
{
    engine_report_failure(g);
    if (!g->status.is_for_0_3)
        lane_mark(g, (struct gap){ time_ms, time_ms, LACK_UNREADABLE, 0 }, g->topic, false);
}

const struct value *engine_decode_inputs(const struct engine *g, struct eval *e, const struct stored_row *row)
{
    struct value inputs;
    struct view  unused;

    eval_again(e);
    if (record_get(e, row->inputs, &unused, &inputs) && inputs.type == VALUE_LIST &&
        inputs.count == g->plan->sides[row->side].input_count)
        return inputs.items;
    return NULL;
}

const struct value *engine_read_inputs(struct engine *g, struct eval *e, const struct stored_row *row)
{
    const struct value *inputs = engine_decode_inputs(g, e, row);

    if (!inputs)
        g->out->failure(g->out->arg, "a stored row cannot be read");
    return inputs;
}

/* ---- records ---- */

/* No row from further ahead would have been taken. One wrong clock must not mark all results from now on. */
static void add_reported_gap(struct engine *g, struct gap gap)
{
    gap.to_ms = earlier(gap.to_ms, g->logged_ms + ENGINE_EARLY_MS);
    gaps_insert(g, &gap);
}

/* They were gathered by an earlier or a later statement. */
static void skip_foreign_rows(struct engine *g, struct cursor *c)
{
    while (cursor_left(c) > 0) {
        int64_t time_ms;

        (void)read_u8(c);
        time_ms = read_time(c);
        (void)read_le_view(c, 4);
        add_reported_gap(g, (struct gap){ time_ms, time_ms, LACK_RULE_CHANGED, 0 });
    }
    if (g->logged_ms > later(g->status.since_ms, g->edited_ms) + CHANGE_MS)
        g->problem = "another node has a different statement for this rule, and its messages are left out";
}

static void read_origin(struct cursor *c, bool has_topic, struct input_origin *out)
{
    unsigned flags;

    *out = (struct input_origin){ .depth = read_u8(c), .topic = VIEW("") };
    flags = read_u8(c);
    out->is_from_site = flags & ORIGIN_IS_SITE;
    out->received_ms = out->arrived_ms = read_time(c);
    if (!has_topic)
        return;
    out->received_ms = read_time(c);
    out->topic = read_le_view(c, 2);
    out->site = out->is_from_site ? read_le(c, 8) : 0;
    if (flags & ORIGIN_HAS_IDENTITY) {
        out->identity.time_ms = read_le(c, 6);
        out->identity.n = read_le(c, 8);
    }
}

static void begin_rows(struct engine *g, struct cursor *c, bool has_topic)
{
    uint32_t shape = (uint32_t)read_le(c, 4);

    read_origin(c, has_topic, &g->origin);
    if (shape != g->plan->shape) {
        skip_foreign_rows(g, c);
        return;
    }
    g->rows = *c;
    g->newest_row_ms = 0;
    if (UNLIKELY(g->status.watermark_ms > engine_present_ms(g) + ENGINE_EARLY_MS))
        engine_enter_phase(g, PHASE_REWINDING);
}

static void take_gap(struct engine *g, struct cursor *c)
{
    int64_t  from_ms = read_time(c), to_ms = read_time(c);
    unsigned lacks = (unsigned)read_le(c, 2);
    uint64_t site = cursor_left(c) >= 8 ? read_le(c, 8) : 0;

    if (!cursor_failed(c))
        add_reported_gap(g, (struct gap){ from_ms, to_ms, lacks, site });
}

static bool begins_next_statement(const struct engine *g, struct cursor c)
{
    unsigned kind = read_u8(&c);

    return g->next_sql && (kind == INPUT_READINGS || kind == INPUT_DEVICE_TICK) &&
           read_le(&c, 4) == sql_shape(g->next_sql);
}

void engine_feed(struct engine *g, struct view record, int64_t logged_ms)
{
    struct cursor c = cursor_of(record);

    g->logged_ms = earlier(logged_ms, PLAN_TIME_MAX_MS);
    if (UNLIKELY(begins_next_statement(g, c))) {
        edit_begin(g, record);
        return;
    }
    switch (read_u8(&c)) {
    case INPUT_ROWS: begin_rows(g, &c, false); break;
    case INPUT_READINGS: begin_rows(g, &c, true); break;
    case INPUT_TICK: watermark_take_tick(g, &c, true); break;
    case INPUT_DEVICE_TICK: watermark_take_tick(g, &c, false); break;
    case INPUT_SITE: watermark_take_site(g, &c); break;
    case INPUT_WAITED: watermark_take_waited(g, &c); break;
    case INPUT_GAP: take_gap(g, &c); break;
    case INPUT_PAUSE: watermark_take_pause(g, &c); break;
    default: c.failed = true; break;
    }
    if (cursor_failed(&c))
        g->problem = "a record of the rule's input cannot be read";
    if (cursor_left(&g->rows) == 0)
        lanes_settle(g);
}

void engine_enter_phase(struct engine *g, enum engine_phase phase)
{
    g->phase = phase;
    lanes_touch_all(g);
    lanes_settle(g);
}

void engine_end_input(struct engine *g)
{
    engine_enter_phase(g, PHASE_ENDING);
}

bool engine_step(struct engine *g, struct engine_output *out)
{
    g->out = out;
    if (UNLIKELY(g->problem)) {
        out->failure(out->arg, g->problem);
        g->problem = NULL;
    }
    if (lanes_fire_next(g))
        return true;
    if (UNLIKELY(g->deferred.p)) {
        edit_finish(g);
        return true;
    }
    if (UNLIKELY(g->phase == PHASE_REWINDING))
        watermark_rewind(g);
    if (cursor_left(&g->rows) == 0)
        return false;
    rows_take_next(g);
    if (cursor_left(&g->rows) == 0) {    /* not before, so the items of one message need no order */
        watermark_follow_rows(g);
        lanes_settle(g);
    }
    return true;
}
