/*
 * owner_step.c - feeds a batch of records to the engine on a thread of the pool, and gives its results to the actions on the worker.
 *
 *   results   { number8 depth1 lacks2 is_resent1 identity_time8 identity8 len4 record }, or for a failure { 0 len4 reason }.
 *             An empty reason, followed by { source8 from8 }, says that readings were left out of their results.
 */
#include "bridge/rules/action.h"
#include "bridge/rules/feeds/feed_markers.h"
#include "bridge/rules/feeds/feeds.h"
#include "bridge/rules/rule_loss.h"
#include "bridge/rules/stateful/owner_parts.h"
#include "bridge/sql/record.h"
#include "bridge/sql/schema/schema.h"
#include "broker/core/broker.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/os/store_clock.h"

enum {
    RESULTS_BYTES = 256 * 1024,    /* end an evaluation */
    STEPS_MAX = 200000,            /* likewise, so that other rules get the thread */
    EMITTED_AT_ONCE = 500,         /* then the worker's clients have their turn */
    POSITION_BITS = 20,            /* of worker.replay.position, for what rules publish from one result */
};

static struct rule_event event_of(const struct owner *o)
{
    return (struct rule_event){ .type = EVENT_WINDOW_CLOSED,
                                .node = o->worker->broker->node_name,
                                .rule_id = o->rule->id,
                                .source = view_of(o->rule->id) };
}

/* ---- on the pool ---- */

/* An earlier owner has counted what went wrong with this record. */
static bool is_repeated(const struct owner *o)
{
    return o->step.records.n < o->stored.position;
}

static void keep_failure(void *owner, const char *why)
{
    struct owner *o = owner;

    if (is_repeated(o))
        return;
    put_le(&o->step.results, 0, 8);
    put_le_view(&o->step.results, (struct view){ why, strlen(why) + 1 }, 4);
}

static void report_drop(void *owner, const struct engine_drop *drop)
{
    const struct owner *o = owner;

    if (!is_repeated(o))
        rule_report_drop(o->rule, drop);
}

static void keep_result(void *owner, struct eval *e, const struct engine_result *result)
{
    struct owner  *o = owner;
    struct buffer *out = &o->step.results;

    text_begin(e);
    if (!record_put(&e->text, VIEW(""), result->selected)) {
        keep_failure(o, "a result nested too deeply");
        return;
    }
    put_le(out, result->number, 8);
    put_le(out, result->depth, 1);
    put_le(out, result->lacks, 4);
    put_le(out, result->is_resent, 1);
    put_le(out, result->identity.time_ms, 8);
    put_le(out, result->identity.n, 8);
    put_le_view(out, buffer_view(&e->text), 4);
}

/* False: the batch is done. */
static bool feed_next_record(struct owner *o, struct eval *e)
{
    struct queue_cursor *c = &o->step.records;
    struct value         bytes;
    struct view          unused;

    do {
        if (!queue_next(c))
            return false;
    } while (c->n < o->position);
    if (!record_get(e, c->record.own, &unused, &bytes) || bytes.type != VALUE_STRING)
        bytes = value_string(VIEW(""));
    engine_feed(o->engine, bytes.string, (int64_t)store_clock_to_unix_ms(c->time_ms));
    return true;
}

/* Consecutive readings of one source share an entry of the results. */
struct dropped_readings {
    uint64_t source;    /* 0: there are none */
    uint64_t from_ms;
};

static void keep_dropped(struct owner *o, const struct dropped_readings *dropped)
{
    if (dropped->source == 0 || !atomic_load(&site_exchange.has_sites))
        return;
    put_le(&o->step.results, 0, 8);
    put_le_view(&o->step.results, VIEW(""), 4);
    put_le(&o->step.results, dropped->source, 8);
    put_le(&o->step.results, dropped->from_ms, 8);
}

/* The gaps of the rule's own source count for all sites. */
static uint64_t source_of_loss(const struct owner *o, const struct engine_loss *loss)
{
    if (loss->is_direct && atomic_load(&site_exchange.has_direct_publishers))
        return SOURCE_DIRECT;
    return loss->site ? loss->site : feed_source_of_rule(o->rule->id);
}

static void add_dropped(struct owner *o, struct dropped_readings *dropped, const struct engine_loss *loss)
{
    uint64_t source = source_of_loss(o, loss);

    if (source != dropped->source) {
        keep_dropped(o, dropped);
        *dropped = (struct dropped_readings){ source, clock_unix_ms() };
    }
    if (loss->from_ms > 0)
        dropped->from_ms = min_u64(dropped->from_ms, (uint64_t)loss->from_ms);
}

static void run_steps(struct owner *o, struct eval *e, struct engine_output *out)
{
    struct owner_step      *step = &o->step;
    struct dropped_readings dropped = { 0, 0 };

    for (unsigned n = 0; n < STEPS_MAX && buffer_len(&step->results) < RESULTS_BYTES && !step->is_done; n++) {
        if (!step->is_in_record) {
            step->is_in_record = feed_next_record(o, e);
            step->is_done = !step->is_in_record;
            continue;
        }
        out->unwanted = out->late = out->full = out->misplaced = 0;
        out->loss = (struct engine_loss){ .site = 0 };
        step->is_in_record = engine_step(o->engine, out);
        if (!step->is_in_record)
            o->position = step->records.n + 1;
        if (is_repeated(o))
            continue;
        step->unwanted += out->unwanted;
        step->late += out->late;
        step->full += out->full;
        if (out->late + out->full + out->misplaced > 0)
            add_dropped(o, &dropped, &out->loss);
    }
    keep_dropped(o, &dropped);
}

static void evaluate(struct job *j)
{
    struct owner        *o = CONTAINER_OF(j, struct owner, job);
    struct rule_event    event = event_of(o);
    struct sql_input     columns = { rule_event_column, rule_event_all, &event };
    struct engine_output out = { .result = keep_result, .failure = keep_failure, .drop = report_drop, .arg = o, .columns = &columns, .stored = o->stored.results };
    uint32_t             shape = engine_status(o->engine)->shape;
    struct eval          e;
    char                 unused[8];

    qsbr_register();
    schemas_hold();
    eval_begin(&e, unused, sizeof(unused));
    run_steps(o, &e, &out);
    (void)atomic_fetch_add_explicit(&o->rule->counters->computed_results, out.computed, memory_order_relaxed);
    (void)atomic_fetch_add_explicit(&o->rule->counters->failed_results, out.failed, memory_order_relaxed);
    eval_end(&e);
    schemas_release();
    qsbr_unregister();
    if (engine_status(o->engine)->shape != shape) /* the next edit must find this statement stored */
        o->step.wants_state = true;
    if (o->step.is_done && o->step.wants_state)
        engine_save(o->engine, &o->state);
    owner_post_answer(o);
}

/* ---- on the worker ---- */

void owner_show_state(const struct owner *o, const struct engine_status *s)
{
    atomic_store(&o->rule->counters->state_bytes, s->bytes);
    atomic_store(&o->rule->counters->state_max_bytes, s->max_bytes);
    atomic_store(&o->rule->counters->clock_bytes, s->clock_bytes);
    atomic_store(&o->rule->counters->advances, s->advances);
}

static void on_evaluated(struct owner *o)
{
    struct owner_step *step = &o->step;

    owner_show_state(o, engine_status(o->engine));
    o->is_saving = step->is_done && step->wants_state;
    step->has_news |= buffer_len(&step->results) > 0 || step->late > 0 || step->full > 0;
    rule_report_dropped_input(o->rule, RULE_DROP_LATE, step->late);
    rule_report_dropped_input(o->rule, RULE_DROP_WINDOW_FULL, step->full);
    step->late = step->full = 0;
    for (; step->unwanted > 0; step->unwanted--)
        rule_count(o->rule->counters, RULE_FAILED_NO_RESULT);
}

void owner_evaluate(struct owner *o)
{
    o->wait = WAITS_FOR_POOL;
    o->then = on_evaluated;
    o->job = (struct job){ .run = evaluate };
    o->has_failed = false;
    if (!thread_pool_post(owners_pool(), &o->job)) {
        o->has_failed = true;
        owner_post_answer(o);
    }
}

static void report_incomplete(const struct rule *r, unsigned lacks)
{
    rule_count(r->counters, RULE_RESULTS_INCOMPLETE);
    log_limited(LOG_WARN, NULL, "rule_result_incomplete rule=%s reason=%s", r->id, lack_name(lacks & -lacks));
}

/* All but its values. */
static struct engine_result read_result(struct cursor *c)
{
    struct engine_result result = { .number = read_le(c, 8) };

    if (result.number == 0)
        return result;
    result.depth = read_u8(c);
    result.lacks = (unsigned)read_le(c, 4);
    result.is_resent = read_u8(c) != 0;
    result.identity.time_ms = read_le(c, 8);
    result.identity.n = read_le(c, 8);
    return result;
}

static void emit_result(struct owner *o, struct eval *e, struct cursor *c)
{
    struct worker    *w = o->worker;
    struct rule_event event = event_of(o);
    struct rule_pass  p = { w, o->rule, &event };
    struct engine_result result = read_result(c);
    uint64_t          number = result.number, id = engine_status(o->engine)->id;
    struct view       record = read_le_view(c, 4), unused;
    struct value      selected;

    if (number == 0 && record.len == 0) {
        uint64_t source = read_le(c, 8);

        feeds_note_dropped_reading(w, o->rule->id, source, read_le(c, 8));
        return;
    }
    eval_again(e);
    e->allowed = EVAL_BYTES + 64 * record.len;
    sql_apply_dialect(e);
    if (number == 0 || !record_get(e, record, &unused, &selected)) {
        rule_settle(&p, SQL_FAILED, number == 0 ? record.p : "a result is too large");
        return;
    }
    if (result.lacks)
        report_incomplete(o->rule, result.lacks);
    event.is_resent = result.is_resent;
    event.identity = result.identity;
    w->replay.stream = id;
    w->replay.position = number << POSITION_BITS;
    outbox_set_origin(id, number);
    rule_inherit_depth(result.depth);
    rule_act(&p, e, &selected);
    rule_settle(&p, SQL_PASSED, "");
    rule_inherit_depth(0);
    outbox_set_origin(0, 0);
    w->replay.stream = 0;
    arena_reset(&w->arena);
}

static bool is_held_back(const struct rule *r)
{
    for (size_t i = 0; i < r->action_count; i++) {
        if (action_room(r->actions[i]) == SINK_REFUSES)
            return true;
    }
    return false;
}

static void on_results_stored(void *owner, bool is_stored)
{
    struct owner *o = owner;

    o->has_failed = !is_stored;
    owner_post_answer(o);
}

/* A payload that goes to the log in parts would be overtaken by the next result. */
void owner_emit(struct owner *o)
{
    struct worker *w = o->worker;
    struct cursor  c = cursor_of(buffer_view(&o->step.results));
    struct hold   *hold;
    struct eval   *e;

    if (is_held_back(o->rule)) {
        o->blocked_ms = o->blocked_ms ? o->blocked_ms : clock_monotonic_ms();
        return;
    }
    o->blocked_ms = 0;
    e = rule_resume(&(struct rule_causes){ { o->rule->id }, 1 }, EVAL_BYTES);
    w->replay.is_uploading = false;
    hold_open(w);
    if (atomic_load(&site_exchange.has_sites) && markers_are_known())
        current_source.id = feed_source_of_rule(o->rule->id);
    for (unsigned n = 0; n < EMITTED_AT_ONCE && cursor_left(&c) > 0 && !w->replay.is_uploading; n++)
        emit_result(o, e, &c);
    current_source.id = 0;
    hold = hold_close(w);
    rule_rest();
    buffer_consume(&o->step.results, buffer_len(&o->step.results) - cursor_left(&c));
    o->wait = WAITS_FOR_ACTIONS;
    if (hold)
        hold_then(hold, on_results_stored, o);
    else
        on_results_stored(o, true);
}
