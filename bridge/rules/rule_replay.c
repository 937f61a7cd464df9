/*
 * rule_replay.c - one rule on the messages of a stream's past: the bridge_replay_ functions of bridge.h.
 *
 * A rule with state gets an engine of its own, so its live state is not touched. A stream does not say how far each federation site
 * had come, and a backlog lies in it behind newer messages. The watermark therefore stays back for as long as the memory allows.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "bridge/bridge.h"
#include "bridge/rules/action.h"
#include "bridge/rules/replay_births.h"
#include "bridge/rules/rule_loss.h"
#include "bridge/rules/rule_parts.h"
#include "bridge/rules/stateful/window_memory.h"
#include "bridge/sql/schema/sparkplug_birth.h"
#include "bridge/sql/stateful/engine.h"
#include "broker/core/broker.h"
#include "broker/core/durable/stream/collection.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/message_stamp.h"
#include "conf/settings/conf.h"

#define LONGEST_LATE_MS INT64_C(0xffffffff) /* what a tick can say: 49 days */
#define FOR_EVER_MS     (INT64_C(1) << 46)

enum { STEPS_AT_ONCE = 500, RUN_MS = 5 };

struct bridge_replay {
    struct worker      *worker;
    struct rule_set    *set; /* one reference */
    const struct rule  *rule;
    struct replay_times times;
    struct rule_replay *mark;
    json_t             *actions; /* as struct replay_choice has them */
    bool                needs_births;
    struct replay_births births;
    /* with state */
    struct engine      *engine; /* NULL until a message has given a row */
    struct buffer       record; /* the engine borrows it while `is_busy` */
    bool                is_busy, is_ending;
    bool                has_gap;   /* messages before the next one are gone */
    int64_t             stored_ms; /* of the latest message */
    int64_t             late_ms;
    struct eval        *eval; /* for the actions, during steps */
};

static int64_t max_ms(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

static int64_t min_ms(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

/* ---- the rule ---- */

static bool names_action(const json_t *wanted, const struct rule *r, size_t i)
{
    if (json_is_integer(wanted))
        return json_integer_value(wanted) == (json_int_t)i + 1;
    return json_is_string(wanted) && strcmp(json_string_value(wanted), action_name(r->actions[i])) == 0;
}

static bool has_actions(const struct rule *r, const json_t *actions)
{
    for (size_t k = 0; k < json_array_size(actions); k++) {
        size_t i = 0;

        while (i < r->action_count && !names_action(json_array_get(actions, k), r, i))
            i++;
        if (i == r->action_count)
            return false;
    }
    return !actions || json_array_size(actions) > 0;
}

static void choose_actions(struct bridge_replay *p, const char *replay_id)
{
    size_t              size = sizeof(struct rule_replay) + p->rule->action_count;
    struct rule_replay *mark = mem_alloc(size);

    mark->size = size;
    (void)snprintf(mark->id, sizeof(mark->id), "%s", replay_id);
    for (size_t i = 0; i < p->rule->action_count; i++) {
        mark->is_chosen[i] = !p->actions;
        for (size_t k = 0; k < json_array_size(p->actions); k++)
            mark->is_chosen[i] |= names_action(json_array_get(p->actions, k), p->rule, i);
    }
    free(p->mark);
    p->mark = mark;
}

static const char *refusal_of(const struct rule *r, const json_t *actions)
{
    if (!r)
        return "there is no such rule, or it is disabled or invalid";
    if (!has_actions(r, actions))
        return "it does not have each of the chosen actions; name them as TYPE:NAME, by their function or by their "
               "position";
    if (r->input && sql_is_slow(r->sql))
        return "it has a window or other state, and also calls a function that may wait, such as jq()";
    return NULL;
}

static bool needs_births(const struct rule_set *set, const struct rule *r)
{
    return set->conf->schema_registry.sparkplugb.enable_alias_mapping && sparkplug_needs_births(r->sql);
}

const char *bridge_rule_replay_refusal(const char *id, const json_t *actions)
{
    return refusal_of(rule_find_running(rules_in_force(), id), actions);
}

struct bridge_replay *bridge_replay_new(struct worker *w, const struct replay_choice *choice, struct replay_times times,
                                        const char **refusal)
{
    const struct rule_set *set = rules_in_force();
    const struct rule     *r = rule_find_running(set, choice->rule_id);
    struct bridge_replay  *p;

    *refusal = refusal_of(r, choice->actions);
    if (*refusal)
        return NULL;
    p = mem_alloc(sizeof(*p));
    *p = (struct bridge_replay){
        .worker = w, .set = rule_set_ref(set), .rule = r, .times = times, .late_ms = LONGEST_LATE_MS
    };
    p->needs_births = needs_births(set, r);
    p->actions = json_deep_copy(choice->actions);
    choose_actions(p, choice->replay_id);
    return p;
}

void bridge_replay_free(struct bridge_replay *p)
{
    if (!p)
        return;
    engine_free(p->engine);
    replay_births_clear(&p->births);
    buffer_fini(&p->record);
    rule_set_unref(p->set);
    json_decref(p->actions);
    free(p->mark);
    free(p);
}

const char *bridge_replay_follow_rule(struct bridge_replay *p)
{
    const struct rule_set *set = rules_in_force();
    const struct rule     *r = rule_find_running(set, p->rule->id);
    const char            *refusal = refusal_of(r, p->actions);
    struct rule_set       *before = p->set;

    if (refusal || set == before)
        return refusal;
    if (!r->input != !p->rule->input || (r->input && sql_shape(r->sql) != sql_shape(p->rule->sql)))
        return "the rule's inputs, keys, window or aggregates were changed";
    if (needs_births(set, r) != p->needs_births)
        return "the rule's use of Sparkplug births was changed";
    if (p->engine)
        engine_use(p->engine, r->sql);
    p->set = rule_set_ref(set);
    p->rule = r;
    choose_actions(p, p->mark->id);
    rule_set_unref(before);
    return NULL;
}

bool bridge_replay_has_state(const struct bridge_replay *p)
{
    return p->rule->input != NULL;
}

int64_t bridge_replay_done_ms(const struct bridge_replay *p)
{
    return p->times.done_ms;
}

/* The rule counts as at work, so that its live state does not read what its actions publish. */
static struct eval *resume_rule(const struct bridge_replay *p, size_t allowed)
{
    return rule_resume(&(struct rule_causes){ { p->rule->id }, 1 }, allowed);
}

/* ---- results of a rule with state ---- */

static struct rule_event closing_event(const struct bridge_replay *p)
{
    return (struct rule_event){ .type = EVENT_WINDOW_CLOSED,
                                .node = p->worker->broker->node_name,
                                .rule_id = p->rule->id,
                                .source = view_of(p->rule->id),
                                .replay = p->mark };
}

static void on_result(void *replay, struct eval *e, const struct engine_result *result)
{
    struct bridge_replay *p = replay;
    struct rule_event     event = closing_event(p);
    struct rule_pass      pass = { p->worker, p->rule, &event };

    (void)e;
    event.identity = result->identity;
    eval_again(p->eval);
    sql_apply_dialect(p->eval);
    if (result->lacks)
        rule_count(p->rule->counters, RULE_RESULTS_INCOMPLETE);
    rule_act(&pass, p->eval, result->selected);
    rule_settle(&pass, SQL_PASSED, "");
    arena_reset(&p->worker->arena);
}

static void on_failure(void *replay, const char *why)
{
    struct bridge_replay *p = replay;
    struct rule_event     event = closing_event(p);

    rule_settle(&(struct rule_pass){ p->worker, p->rule, &event }, SQL_FAILED, why);
}

static void on_drop(void *replay, const struct engine_drop *drop)
{
    rule_report_drop(((struct bridge_replay *)replay)->rule, drop);
}

static void report_drops(const struct rule *r, const struct engine_output *out)
{
    rule_report_dropped_input(r, RULE_DROP_LATE, out->late);
    rule_report_dropped_input(r, RULE_DROP_WINDOW_FULL, out->full);
}

/* Timers fire in the order of their times, and give all results. Those before `done_ms` are stored already. */
static void take_step(struct bridge_replay *p, struct engine_output *out)
{
    int64_t due_ms = engine_next_due_ms(p->engine);
    bool    fires = due_ms != INT64_MAX && (p->is_ending || due_ms <= engine_status(p->engine)->watermark_ms);

    out->stored = fires && due_ms < p->times.done_ms ? UINT64_MAX : 0;
    p->is_busy = engine_step(p->engine, out);
    if (fires)
        p->times.done_ms = max_ms(p->times.done_ms, min_ms(due_ms + 1, engine_next_due_ms(p->engine)));
}

/* A slice of the engine's work, so that the worker's clients have their turn. */
static void run_steps(struct bridge_replay *p)
{
    struct rule_event    event = closing_event(p);
    struct sql_input     columns = { rule_event_column, rule_event_all, &event };
    struct engine_output out = { .result = on_result, .failure = on_failure, .drop = on_drop, .arg = p, .columns = &columns };
    uint64_t             until_ms = clock_monotonic_ms() + RUN_MS;

    p->eval = resume_rule(p, 16 * (size_t)EVAL_BYTES);
    for (unsigned n = 0; p->is_busy && n < STEPS_AT_ONCE && clock_monotonic_ms() <= until_ms; n++)
        take_step(p, &out);
    rule_rest();
    report_drops(p->rule, &out);
}

/* ---- input of a rule with state; not while the engine is busy ---- */

static void feed_tick(struct bridge_replay *p)
{
    uint64_t      max_bytes = window_memory_limit(p->set->conf->rule_engine.max_window_memory, engine_status(p->engine));
    struct buffer tick = { 0 };

    input_begin_tick(&tick, sql_shape(p->rule->sql),
                     &(struct input_tick){ .late_ms = p->late_ms, .max_bytes = max_bytes });
    engine_feed(p->engine, buffer_view(&tick), p->stored_ms);
    buffer_fini(&tick);
}

static void feed_gap(struct bridge_replay *p, int64_t from_ms, int64_t to_ms)
{
    struct buffer gap = { 0 };

    input_put_gap(&gap, max_ms(from_ms, 0), to_ms, LACK_NOT_REPLAYED);
    engine_feed(p->engine, buffer_view(&gap), to_ms);
    buffer_fini(&gap);
}

/* With half of its memory in use, the watermark comes a quarter closer to the newest row. True: it has. */
static bool relieve_memory(struct bridge_replay *p)
{
    const struct engine_status *s = engine_status(p->engine);
    int64_t                     least_ms = sql_late_ms(p->rule->sql), behind_ms;

    if (s->bytes < s->max_bytes / 2 || p->late_ms <= least_ms ||
        engine_next_due_ms(p->engine) > s->newest_ms - least_ms)
        return false;
    behind_ms = min_ms(p->late_ms, s->newest_ms - engine_next_due_ms(p->engine));
    p->late_ms = max_ms(least_ms, behind_ms / 4 * 3);
    feed_tick(p);
    return true;
}

static void feed_rows(struct bridge_replay *p, int64_t first_ms, int64_t stored_ms)
{
    int64_t before_ms = p->stored_ms;

    p->stored_ms = max_ms(before_ms, stored_ms);
    if (!p->engine) {
        int64_t from_ms = p->times.from_ms;

        p->engine = engine_new(p->rule->sql, 1, from_ms ? from_ms : first_ms, from_ms ? LACK_NOT_REPLAYED : 0);
        feed_tick(p);
        engine_keep_time_order(p->engine);
    }
    if (p->has_gap)
        feed_gap(p, before_ms - sql_late_ms(p->rule->sql), p->stored_ms);
    p->has_gap = false;
    engine_feed(p->engine, buffer_view(&p->record), p->stored_ms);
    p->is_busy = true;
}

/* Every message counts as a site's: one without a time of its own then marks its result if it comes behind the watermark. */
static void gather_rows(struct bridge_replay *p, const struct rule_pass *pass, int64_t stored_ms)
{
    const struct message *m = pass->event->message;
    struct sql_input      in = { rule_event_column, rule_event_all, pass->event };
    int64_t               arrived_ms = (int64_t)message_published_unix_ms(m);
    struct sql_gathered   gathered = { .arrived_ms = (int64_t)message_first_unix_ms(m), .rows = &p->record, .keeps_failed_rows = true };
    struct eval          *e = resume_rule(p, EVAL_BYTES + 16 * (size_t)m->payload_len);
    enum sql_outcome      outcome;

    pass->event->rule_id = p->rule->id;
    rule_count(p->rule->counters, RULE_MATCHED);
    buffer_clear(&p->record);
    input_begin_rows(&p->record, sql_shape(p->rule->sql), (struct input_origin){ arrived_ms, 0, true, message_topic(m), gathered.arrived_ms, 0, pass->event->identity });
    outcome = sql_gather(p->rule->sql, e, &in, &gathered);
    if (outcome != SQL_PASSED || gathered.has_bad_value)
        rule_settle(pass, gathered.has_bad_value ? SQL_FAILED : outcome, e->error);
    rule_rest();
    if (outcome == SQL_PASSED)
        feed_rows(p, gathered.first_ms, max_ms(stored_ms, arrived_ms));
}

/* Event time has gone on at the speed of the clock since the newest row. Later windows may lack what came after the end. */
static void end_input(struct bridge_replay *p)
{
    const struct engine_status *s = engine_status(p->engine);
    int64_t reached_ms = min_ms(p->times.until_ms, s->newest_ms + max_ms(0, p->times.until_ms - s->newest_logged_ms));

    feed_gap(p, (p->has_gap ? min_ms(reached_ms, s->newest_ms) : reached_ms) - sql_late_ms(p->rule->sql), FOR_EVER_MS);
    engine_end_input(p->engine);
    p->is_busy = p->is_ending = true;
}

/* ---- messages ---- */

/* REPLAY_TAKEN: the engine has nothing to do. */
static enum bridge_replayed catch_up(struct bridge_replay *p)
{
    if (!p->is_busy)
        return REPLAY_TAKEN;
    if (!rule_has_room(p->worker, p->rule, p->mark->is_chosen))
        return REPLAY_NO_ROOM;
    run_steps(p);
    if (!p->is_busy && !p->is_ending)
        p->is_busy = relieve_memory(p);
    return p->is_busy ? REPLAY_BUSY : REPLAY_TAKEN;
}

static bool selects(const struct bridge_replay *p, const struct rule_event *event)
{
    struct rules_found found;

    rules_find(p->set, event, &found);
    for (size_t i = 0; i < found.count; i++) {
        if (found.rules[i] == p->rule)
            return true;
    }
    return false;
}

bool bridge_replay_needs_earlier(const struct bridge_replay *p)
{
    return p->needs_births;
}

void bridge_replay_note_earlier(struct bridge_replay *p, const struct message *m)
{
    replay_births_note(&p->births, m);
}

enum bridge_replayed bridge_replay_message(struct bridge_replay *p, const struct message *m, int64_t stored_ms)
{
    struct rule_event    event = { .type = EVENT_MESSAGE_PUBLISH, .node = p->worker->broker->node_name, .message = m, .replay = p->mark };
    struct rule_pass     pass = { p->worker, p->rule, &event };
    enum bridge_replayed outcome = catch_up(p);

    if (outcome != REPLAY_TAKEN)
        return outcome;
    if (p->needs_births)
        replay_births_note(&p->births, m);
    if (!selects(p, &event))
        return REPLAY_NOT_SELECTED;
    if (!rule_has_room(p->worker, p->rule, p->mark->is_chosen))
        return REPLAY_NO_ROOM;
    rule_event_stamp(&event, collection_stamp_of(m));
    event.has_own_birth = true;
    event.birth = p->needs_births ? replay_births_find(&p->births, m) : NULL;
    if (p->rule->input)
        gather_rows(p, &pass, stored_ms);
    else
        rules_run_one(p->set, &pass);
    sparkplug_index_unref(event.birth);
    arena_reset(&p->worker->arena);
    return REPLAY_TAKEN;
}

void bridge_replay_note_gap(struct bridge_replay *p)
{
    p->has_gap = true;
    replay_births_clear(&p->births); /* newer ones may be among the removed messages */
}

bool bridge_replay_is_complete(const struct bridge_replay *p)
{
    return !p->engine || (p->is_ending && !p->is_busy);
}

enum bridge_replayed bridge_replay_end(struct bridge_replay *p)
{
    if (p->engine && !p->is_busy && !p->is_ending)
        end_input(p);
    return catch_up(p);
}
