/* rule_run.c - rules at work on a worker: SQL, actions, counters. */
#include <stdio.h>
#include <stdlib.h>

#include "auth/client_info.h"
#include "bridge/queue/exactly_once.h"
#include "bridge/queue/shared_members.h"
#include "bridge/rules/action.h"
#include "bridge/rules/action_command.h"
#include "bridge/rules/feeds/feed_markers.h"
#include "bridge/rules/record_budget.h"
#include "bridge/rules/rule_loss.h"
#include "bridge/rules/rule_memo.h"
#include "bridge/rules/rule_parts.h"
#include "bridge/rules/rule_retry.h"
#include "bridge/rules/rule_slow.h"
#include "bridge/rules/stateful/owners.h"
#include "bridge/rules/stateful/rule_input.h"
#include "broker/core/broker.h"
#include "broker/core/durable/stream/collection.h"
#include "broker/core/hook.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/mqtt/message.h"

/* A worker's evaluations: rules may publish what makes others run. */
static _Thread_local struct {
    struct eval        evals[RULE_DEPTH];
    char               error[200];
    struct rule_causes at_work;    /* the last one runs now */
    unsigned           inherited;  /* rule_inherit_depth() */
    struct gathered_record record;
    unsigned           ready;      /* evals that have memory */
} running;

static inline struct eval *eval_take(size_t allowed)
{
    struct eval *e = &running.evals[running.at_work.count];

    for (; running.ready <= running.at_work.count; running.ready++)
        eval_begin(&running.evals[running.ready], running.error, sizeof(running.error));
    eval_again(e);
    e->allowed = allowed;
    running.at_work.count++;
    return e;
}

struct eval *rule_resume(const struct rule_causes *causes, size_t allowed)
{
    struct eval *e;

    assert(running.at_work.count == 0 && causes->count > 0);
    running.at_work = *causes;
    running.at_work.count--;    /* the last one is the rule itself */
    e = eval_take(allowed);
    return e;
}

void rule_rest(void)
{
    running.at_work.count = 0;
}

void rule_inherit_depth(unsigned depth)
{
    running.inherited = depth;
}

void rules_worker_stopped(void)
{
    rule_owners_worker_stopped();
    buffer_fini(&running.record.bytes);
    buffer_init(&running.record.bytes);
    slow_rules_worker_stopped();
    rule_memo_end();
    while (running.ready > 0)
        eval_end(&running.evals[--running.ready]);
}

static bool is_recursive(const char *id)
{
    for (unsigned i = 0; i + 1 < running.at_work.count; i++)
        if (strcmp(running.at_work.ids[i], id) == 0)
            return true;
    return false;
}

/* ---- what fails ---- */

/* In memory of its own: that of the evaluation may be what has run out. */
static void show_example(const struct rule_pass *p, const char *why, const struct value *selected)
{
    struct rule_event event = *p->event;    /* what it remembers must not lie here */
    char              unused[8];
    struct eval       e;
    struct value      columns;

    eval_begin(&e, unused, sizeof(unused));
    if (!selected && rule_event_all(&e, &event, &columns))
        selected = &columns;
    text_begin(&e);
    if (selected)
        (void)text_add_json(&e, selected);    /* what there was room for */
    rule_failures_show(&p->rule->counters->failures, why, buffer_view(&e.text));
    eval_end(&e);
}

/* `selected`: what an action got; NULL: it is the event that was too much. */
static void keep_failure(const struct rule_pass *p, const char *why, const struct value *selected)
{
    char reason[FAILURE_REASON];

    if (!rule_failures_count(&p->rule->counters->failures, why))
        return;
    (void)snprintf(reason, sizeof(reason), "%s", why);    /* `why` is of an evaluation that may go on */
    show_example(p, reason, selected);
}

static struct view topic_of(const struct rule_event *event)
{
    return event->message ? message_topic(event->message) : VIEW_NONE;
}

/* A full or disabled queue drops by its own settings, but a retry gives up nothing. */
static void fail_action(const struct rule_pass *p, size_t i, enum action_outcome outcome,
                        const struct action_call *call)
{
    bool has_queue = action_has_queue(p->rule->actions[i]); /* which notes its own loss */
    bool is_rules_fault = outcome == ACTION_FAILED || outcome == ACTION_OUT_OF_SERVICE;
    bool is_command = action_commands(p->rule->actions[i], NULL); /* which is never retried */

    if (p->event->retry.attempts > 0 || (is_rules_fault && !call->recursive && !is_command))
        rule_retry_keep(p, i + 1, call->eval->error);
    rule_report_action_failure(p->rule, topic_of(p->event), has_queue, outcome, call->eval->error);
    if (!has_queue && !call->recursive && !is_command)
        feeds_note_republish_failure(p->worker, p->rule->id);
    hook_rule_traced(p->worker, p->rule->id, "action_failed", view_of(call->eval->error));
    keep_failure(p, call->eval->error, call->selected);
}

/* ---- results ---- */

/* For a trace of the rule. */
static void trace_result(const struct rule_pass *p, struct eval *e, const struct value *selected)
{
    if (!hook_rule_traced_is_watched())
        return;
    text_begin(e);
    if (text_show_json(e, selected))
        hook_rule_traced(p->worker, p->rule->id, "sql_yielded_result", buffer_view(&e->text));
}

struct view rule_event_key(const struct rule_event *event)
{
    if (event->client)
        return event->client->client_id;
    return event->message ? message_topic(event->message) : event->source;
}

size_t rule_event_input_bytes(const struct rule_event *event)
{
    return event->message ? event->message->payload_len : event->record.len;
}

void rule_act(void *arg, struct eval *e, const struct value *selected)
{
    const struct rule_pass *p = arg;
    struct rule_counters   *counters = p->rule->counters;
    struct action_call      call;

    trace_result(p, e, selected);
    p->event->results++;
    if (p->rule->action_count == 0)
        return;
    call = (struct action_call){ .worker = p->worker,
                                 .eval = e,
                                 .selected = selected,
                                 .shared = p->event->series ? result_series_add(p->event->series, selected) : NULL,
                                 .rule_id = p->rule->id,
                                 .sql = p->rule->sql,
                                 .key = rule_event_key(p->event),
                                 .event = p->event,
                                 .recursive = is_recursive(p->rule->id) };
    for (size_t i = 0; i < p->rule->action_count; i++) {
        enum action_outcome outcome;

        if (UNLIKELY(p->event->replay) && !p->event->replay->is_chosen[i])
            continue;
        if (UNLIKELY(p->event->retry.action) && p->event->retry.action != i + 1)
            continue;
        outcome = action_run(p->rule->actions[i], &call);
        if (outcome == ACTION_UNCOUNTED)
            continue;
        if (outcome == ACTION_DONE) {
            rule_count(counters, RULE_ACTIONS_SUCCESS);
            hook_rule_traced(p->worker, p->rule->id, "action_success", VIEW_NONE);
            continue;
        }
        fail_action(p, i, outcome, &call);
        (void)eval_recover(e);    /* the next action, or the next result, may work */
    }
}

void rule_settle(const struct rule_pass *p, enum sql_outcome outcome, const char *why)
{
    struct rule_counters *counters = p->rule->counters;

    switch (outcome) {
    case SQL_PASSED: rule_count(counters, RULE_PASSED); break;
    case SQL_NO_RESULT:
        rule_count(counters, RULE_FAILED_NO_RESULT);
        hook_rule_traced(p->worker, p->rule->id, "sql_yielded_no_result", VIEW_NONE);
        break;
    case SQL_FAILED:
        rule_retry_keep(p, 0, why);
        rule_report_failure(p->rule, topic_of(p->event), why);
        feeds_note_failure(p->worker, p->rule->id);
        hook_rule_traced(p->worker, p->rule->id, "sql_failed", view_of(why));
        keep_failure(p, why, NULL);
        break;
    }
}

/* ---- an event ---- */

/* The depth goes with the rows, so that rules with state cannot cause one another for ever.
 * Not inlined, so that run_rule() stays small for rules without state. */
__attribute__((noinline)) static void gather_rows(const struct rule_set *set, const struct rule_pass *p,
                                                  struct sql_input *in, struct eval *e)
{
    struct gathered_record *record = &running.record;
    unsigned                depth = running.inherited + running.at_work.count - 1;

    if (depth >= RULE_DEPTH) {
        rule_settle(p, SQL_FAILED, "too many rules cause one another");
        return;
    }
    if (p->rule->commands && !command_rule_takes_input(p))
        return;
    rule_input_begin(p->rule, p->event, depth, record);
    if (UNLIKELY(sql_is_slow(p->rule->sql)))
        rule_run_aside(set, p, e, &running.at_work, record);
    else
        rule_input_end(p, record, sql_gather(p->rule->sql, e, in, &record->gathered), e->error);
    if (UNLIKELY(record->bytes.capacity > MIB)) {
        buffer_clear(&record->bytes);
        buffer_release_if_empty(&record->bytes);
    }
}

/* Not inlined, for the same reason. A publisher that waits for an answer has passed record_budget_admit(). */
__attribute__((noinline)) static void run_repeating_rule(const struct rule_pass *p, struct sql_input *in,
                                                         struct eval *e)
{
    struct result_series series;
    enum sql_outcome     outcome;

    if (!p->event->packet_id && record_budget_is_exceeded(p->rule, p->event)) {
        rule_settle(p, SQL_FAILED, "its results take more than a quarter of the memory limit; select less with DO");
        return;
    }
    result_series_init(&series);
    p->event->series = &series;
    outcome = sql_run(p->rule->sql, e, in, rule_act, (void *)(uintptr_t)p);
    p->event->series = NULL;
    result_series_fini(&series);
    rule_settle(p, outcome, e->error);
}

static inline void run_rule(const struct rule_set *set, const struct rule_pass *p, struct sql_input *in, struct eval *e)
{
    const struct rule *r = p->rule;
    enum sql_outcome   outcome;

    if (r->input && is_recursive(r->id))
        return;
    running.at_work.ids[running.at_work.count - 1] = p->event->rule_id = r->id;
    p->event->results = 0;
    p->event->kept_failures = 0;
    e->spent = 0;    /* the arena goes on: the payload's JSON lies there */
    rule_count(r->counters, RULE_MATCHED);
    metric_inc(METRIC_RULES_MATCHED);
    if (r->input)
        gather_rows(set, p, in, e);
    else if (UNLIKELY(sql_is_slow(r->sql)))
        rule_run_aside(set, p, e, &running.at_work, NULL);
    else if (UNLIKELY(r->may_repeat_message))
        run_repeating_rule(p, in, e);
    else if ((outcome = sql_run(r->sql, e, in, rule_act, (void *)(uintptr_t)p)) == SQL_PASSED)
        rule_count(r->counters, RULE_PASSED); /* what rule_settle() would do, without the call */
    else
        rule_settle(p, outcome, e->error);
}

void rules_run_one(const struct rule_set *set, const struct rule_pass *p)
{
    struct sql_input in = { rule_event_column, rule_event_all, p->event };

    run_rule(set, p, &in, eval_take(EVAL_BYTES + 16 * rule_event_input_bytes(p->event)));
    running.at_work.count--;
}

const struct rule *rule_find_running(const struct rule_set *set, const char *id)
{
    for (size_t i = 0; set && i < set->count; i++) {
        if (strcmp(set->rules[i].id, id) == 0)
            return &set->rules[i];
    }
    return nullptr;
}

bool rule_has_room(struct worker *w, const struct rule *r, const bool *is_chosen)
{
    for (size_t i = 0; i < r->action_count; i++) {
        enum sink_room room = !is_chosen || is_chosen[i] ? action_room(r->actions[i]) : SINK_HAS_ROOM;

        if (room == SINK_REFUSES || room == SINK_IS_ISOLATED)
            return false;
    }
    return !publish_disk_is_full(w) && !(sql_is_slow(r->sql) && slow_rules_are_full());
}

void rules_run(struct worker *w, struct rule_event *event)
{
    const struct rule_set *set = rules_in_force();
    struct rules_found     found;
    struct sql_input       in = { rule_event_column, rule_event_all, event };
    struct eval           *e;

    if (!set)
        return;
    rules_find(set, event, &found);
    if (found.count == 0)
        return;
    if (running.at_work.count == RULE_DEPTH) {
        log_limited(LOG_ERROR, NULL, "rules_stopped reason=\"%d rules cause one another\"", RULE_DEPTH);
        for (size_t i = 0; i < found.count; i++) {
            rule_report_skipped(found.rules[i], topic_of(event), "too many rules cause one another");
            feeds_note_failure(w, found.rules[i]->id);
        }
        return;
    }
    if (event->type == EVENT_MESSAGE_PUBLISH)
        rule_event_stamp(event, collection_reserve_stamp(w, event->message));
    if (UNLIKELY(event->stamp_us) && event->packet_id && running.at_work.count == 0)
        publication_propose_id(event->identity.time_ms, event->identity.n);
    e = eval_take(EVAL_BYTES + 16 * rule_event_input_bytes(event));
    for (size_t i = 0; i < found.count; i++)
        run_rule(set, &(struct rule_pass){ w, found.rules[i], event }, &in, e);
    running.at_work.count--;
}

static void note_result(void *has_result, struct eval *e, const struct value *selected)
{
    (void)e, (void)selected;
    *(bool *)has_result = true;
}

bool rule_preview(const struct rule *r, struct rule_event *event, sql_result_fn *fn, void *arg)
{
    struct sql_input in = { rule_event_column, rule_event_all, event };

    if (r->input || sql_is_slow(r->sql) || sql_keeps_state(r->sql) || running.at_work.count == RULE_DEPTH)
        return false;
    event->rule_id = r->id;
    (void)sql_try(r->sql, eval_take(EVAL_BYTES + 16 * rule_event_input_bytes(event)), &in, fn, arg);
    running.at_work.count--;
    return true;
}

bool rule_preview_has_too_many_rows(const struct rule *r, struct rule_event *event)
{
    struct sql_input    in = { rule_event_column, rule_event_all, event };
    struct buffer       rows = { 0 };
    struct sql_gathered gathered = { .rows = &rows, .keeps_failed_rows = true };
    struct eval        *e;
    bool                are_too_many;

    assert(r->input);
    if (sql_is_slow(r->sql) || sql_keeps_state(r->sql) || running.at_work.count == RULE_DEPTH)
        return false;
    event->rule_id = r->id;
    e = eval_take(EVAL_BYTES + 16 * rule_event_input_bytes(event));
    are_too_many = sql_gather(r->sql, e, &in, &gathered) == SQL_FAILED && buffer_len(&rows) > e->allowed;
    running.at_work.count--;
    buffer_fini(&rows);
    return are_too_many;
}

bool rule_may_select(const struct rule *r, struct rule_event *event)
{
    bool has_result = false;

    return !rule_preview(r, event, note_result, &has_result) || has_result;
}
