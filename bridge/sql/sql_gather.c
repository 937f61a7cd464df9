/* sql_gather.c - the part of a statement with state that needs the message: from a message to rows (sql_plan.h). */
#include <math.h>

#include "bridge/sql/record.h"
#include "bridge/sql/sql_plan.h"
#include "bridge/sql/stateful/input.h"
#include "broker/lib/mqtt/topic.h"

/* Times in January to April 1970 are those of 2001 to 2286 in seconds. */
#define SECONDS_FROM 1e9
#define SECONDS_TO   1e10

enum { ROWS_EXTRA_BYTES = 16 * 1024 * 1024 };    /* the rows of FOREACH may repeat parts of the message */

struct gathering {
    const struct sql    *sql;
    struct sql_gathered *out;
};

bool value_to_measure(struct eval *e, const struct value *v, struct value *out)
{
    double real;

    if (v->type == VALUE_BOOL)
        return give_int(v->truth, out);
    if (v->type == VALUE_STRING && text_is_number(number_text(e, v->string), &real))
        return give_float(real, out);
    *out = *v;
    if (v->type == VALUE_STRING)
        return eval_fail(e, "an aggregate or anomaly score needs a number, and got text; last_value() takes any type");
    return value_is_number(v) || value_is_none(v) ||
           eval_fail(e, "an aggregate or anomaly score needs a number, and got a map or a list");
}

static bool is_plain_text(const struct eval *e, const struct value *v)
{
    double unused;

    return v->type == VALUE_STRING && v->string.len > 0 && !text_is_number(number_text(e, v->string), &unused);
}

/* A number stays as it is, so that a value can pass here twice. The hash is saved, and so may not change. */
static bool identify_value(struct eval *e, struct value *v)
{
    if (v->type == VALUE_FLOAT && fabs(v->real) < 0x1p53 && v->real == floor(v->real))
        return give_int((int64_t)v->real, v);
    if (v->type == VALUE_INT)
        return true;
    text_begin(e);
    if (!record_put(&e->text, VIEW(""), v))
        return eval_fail(e, "a value nested too deeply");
    return give_int((int64_t)fnv_add(FNV_BASIS, buffer_view(&e->text)), v);
}

/* Accumulators compute with doubles, which would round such an integer. */
static bool check_digits(struct eval *e, const struct value *v)
{
    struct value n = *v;
    struct view  digits;

    if ((v->type == VALUE_STRING && !integer_read(v->string, &n)) || !value_is_integer(&n) ||
        fabs(real_of(&n)) < 0x1p53)
        return true;
    return value_to_string(e, &n, &digits) &&
           eval_fail(e,
                     "an aggregate would round the integer %.*s; use last_value() to keep it, or float() to round it",
                     (int)min_size(digits.len, 30), digits.p);
}

static bool convert_argument(struct eval *e, enum aggregate kind, struct value *v)
{
    if (value_is_none(v) || aggregate_keeps_value(kind) || kind == AGGREGATE_COLLECT)
        return true;
    if (kind == AGGREGATE_COUNT)
        return give_int(1, v);
    if (kind == AGGREGATE_COUNT_DISTINCT)
        return identify_value(e, v);
    if (aggregate_takes_text(kind) && is_plain_text(e, v))
        return true;
    if (kind == AGGREGATE_TIME_IN_STATE)
        return v->type == VALUE_BOOL || eval_fail(e, "time_in_state() wants a condition");
    return (!aggregate_needs_all_digits(kind) || check_digits(e, v)) && value_to_measure(e, v, v);
}

bool aggregate_argument(struct eval *e, const struct aggregate_call *a, struct value *out)
{
    if (!a->argument)    /* count(*) */
        return give_int(1, out);
    return node_eval(e, a->argument, out) && convert_argument(e, a->kind, out);
}

static bool time_of_text(struct eval *e, struct view text, struct value *out)
{
    struct value arguments[] = { value_string(text), value_string(VIEW("millisecond")) };
    double       real;

    if (text_is_number(number_text(e, text), &real))
        return give_float(real, out);
    return function_find_in(sql_time_functions, VIEW("rfc3339_to_unix_ts"))
        ->fn(e, &(struct call){ .args = arguments, .count = ARRAY_LEN(arguments) }, out);
}

static bool gather_time(struct eval *e, const struct sql_node *time, int64_t *time_ms)
{
    struct value v;

    if (!time)
        return true;
    if (!node_eval(e, time, &v))
        return false;
    if (v.type == VALUE_STRING && !time_of_text(e, v.string, &v))
        v.type = VALUE_UNDEFINED;
    if (!value_is_number(&v) || real_of(&v) < 0)
        return eval_fail(e, "TIMESTAMP BY wants milliseconds since 1970, or a time such as 2026-01-31T06:00:00Z");
    if (real_of(&v) >= SECONDS_FROM && real_of(&v) < SECONDS_TO)
        return eval_fail(e, "TIMESTAMP BY wants milliseconds since 1970, and got seconds; multiply them by 1000");
    *time_ms = real_of(&v) < (double)PLAN_TIME_MAX_MS ? (int64_t)real_of(&v) : PLAN_TIME_MAX_MS;
    return true;
}

/* A bad argument costs only its own aggregate the value. */
static bool gather_input(struct gathering *g, struct eval *e, const struct row_input *input, struct value *out)
{
    struct run *run = run_of(e);

    if (!input->node) {
        *out = (struct value){ .type = VALUE_MAP };
        return select_all(e, out);
    }
    if (node_eval(e, input->node, out) && (!input->aggregate || convert_argument(e, input->aggregate->kind, out)))
        return !input->name || path_write(e, &run->selected, input->name, out, &run->selected);
    if (!input->aggregate || !eval_recover(e))
        return false;
    g->out->has_bad_value = true;
    *out = (struct value){ .type = VALUE_NULL };
    return true;
}

/* After a failure. False: there can be no row. */
static bool flag_row(struct gathering *g, struct eval *e, unsigned flag, unsigned *flags)
{
    if (!g->out->keeps_failed_rows || !eval_recover(e))
        return false;
    g->out->has_bad_value |= flag != ROW_WITHOUT_TIME || !g->sql->plan->adjusts;
    *flags |= flag;
    return true;
}

static enum sql_outcome gather_row(struct gathering *g, struct eval *e, unsigned side_number)
{
    const struct plan *plan = g->sql->plan;
    const struct side *side = &plan->sides[side_number];
    int64_t            time_ms = g->out->arrived_ms;
    struct value       inputs;
    bool               wanted = true;
    unsigned           flags = 0;
    size_t             i = 0;

    if (plan->early_filter && !node_test(e, plan->early_filter, &wanted) && !flag_row(g, e, ROW_FAILED, &flags))
        return SQL_FAILED;
    if (!wanted && !flags)
        return SQL_NO_RESULT;
    if ((!gather_time(e, side->time, &time_ms) && !flag_row(g, e, ROW_WITHOUT_TIME, &flags)) ||
        !new_list(e, side->input_count, &inputs))
        return SQL_FAILED;
    for (const struct row_input *input = side->inputs; input; input = input->next, i++) {
        if (gather_input(g, e, input, &inputs.items[i]))
            continue;
        if (!flag_row(g, e, ROW_FAILED, &flags))
            return SQL_FAILED;
        inputs.items[i] = (struct value){ .type = VALUE_NULL };
    }
    if (buffer_len(g->out->rows) > e->allowed + ROWS_EXTRA_BYTES ||
        !input_add_row(g->out->rows, side_number | flags, time_ms, &inputs)) {
        e->status = ST_LIMIT;
        (void)eval_fail(e, "the values that the rule has to keep are too large");
        return SQL_FAILED;
    }
    g->out->first_ms = time_ms < g->out->first_ms ? time_ms : g->out->first_ms;
    g->out->last_ms = time_ms > g->out->last_ms ? time_ms : g->out->last_ms;
    return SQL_PASSED;
}

/* A bad item does not cost the other items of the message. */
static enum sql_outcome gather_item(const struct sql *s, struct eval *e, void *gathering)
{
    struct gathering *g = gathering;
    enum sql_outcome  outcome = gather_row(g, e, SIDE_LEFT);

    (void)s;
    if (outcome != SQL_FAILED || !eval_recover(e))
        return outcome;
    g->out->has_bad_value = true;
    return SQL_NO_RESULT;
}

static bool side_selects(const struct sql *s, unsigned side, struct view topic)
{
    for (const struct topic *t = s->from; t; t = t->next) {
        if (t->side == side && topic_matches(t->filter, topic))
            return true;
    }
    return false;
}

static enum sql_outcome gather_sides(struct gathering *g, struct eval *e)
{
    enum sql_outcome outcome = SQL_NO_RESULT;
    struct value     topic;

    if (!run_variable(e, VIEW("topic"), &topic))
        return SQL_FAILED;
    for (unsigned side = 0; side < SIDES && topic.type == VALUE_STRING && outcome != SQL_FAILED; side++) {
        if (side_selects(g->sql, side, topic.string))
            outcome = gather_row(g, e, side);
    }
    return outcome;
}

enum sql_outcome sql_gather(const struct sql *s, struct eval *e, struct sql_input *in, struct sql_gathered *out)
{
    struct gathering g = { s, out };
    struct run       run;
    bool             found = true;

    run_begin(&run, s, e, in);
    out->first_ms = INT64_MAX;
    out->last_ms = 0;
    out->has_bad_value = false;
    if (s->plan->join)
        return gather_sides(&g, e);
    if (s->foreach)
        return run_each_item(s, e, gather_item, &g);
    if (s->tables && !lookup_rows(s, e, false, &found))
        return SQL_FAILED;
    return found ? gather_row(&g, e, SIDE_LEFT) : SQL_NO_RESULT;
}
