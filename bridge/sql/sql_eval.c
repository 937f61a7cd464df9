/* sql_eval.c - a node of the tree to a value; comparing values. */
#include <math.h>
#include <stdlib.h>

#include "bridge/sql/key_filter.h"
#include "bridge/sql/sql_plan.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/topic.h"

#define RANGE_MAX 100000    /* integers one [m..n] may make */

static const struct value undefined = { .type = VALUE_UNDEFINED };

static bool is_unknown(struct eval *e, const struct value *v)
{
    return UNLIKELY(value_is_none(v)) && (run_of(e)->has_nulls || run_of(e)->is_standard);
}

/* Without history or a lookup table, `payload.gap = true` is false for a missing member, so that rules can write flags. */
static bool is_flag_test(struct eval *e, const struct sql_node *operand)
{
    return !run_of(e)->has_nulls && node_is_boolean(operand);
}

/* What null() gives, so that is_null() and coalesce() see it in a plain statement too. */
static bool give_unknown(struct eval *e, struct value *out)
{
    *out = (struct value){ .type = run_of(e)->has_nulls ? VALUE_NULL : VALUE_UNDEFINED };
    return true;
}

static bool give_null(struct value *out)
{
    *out = (struct value){ .type = VALUE_NULL };
    return true;
}

/* ---- comparing ---- */

static int order_of_views(struct view a, struct view b)
{
    size_t shorter = min_size(a.len, b.len);
    int    order = shorter ? memcmp(a.p, b.p, shorter) : 0;

    if (order)
        return order < 0 ? -1 : 1;
    return (a.len > b.len) - (a.len < b.len);
}

static int order_of_numbers(const struct value *a, const struct value *b)
{
    if (a->type == VALUE_INT && b->type == VALUE_INT)
        return (a->number > b->number) - (a->number < b->number);
    if (value_is_integer(a) && value_is_integer(b))
        return integer_compare(a, b);
    return (real_of(a) > real_of(b)) - (real_of(a) < real_of(b));
}

/* Numbers < booleans < maps < lists < text, as Erlang orders its terms. */
static int rank(const struct value *v)
{
    static const uint8_t ranks[] = {
        [VALUE_UNDEFINED] = 1, [VALUE_NULL] = 1,   [VALUE_BOOL] = 1, [VALUE_INT] = 0,
        [VALUE_FLOAT] = 0,     [VALUE_STRING] = 4, [VALUE_LIST] = 3, [VALUE_MAP] = 2,
    };

    return ranks[v->type];
}

static int order_of_lists(const struct value *a, const struct value *b);

/* Any two values have an order; nothing is converted. */
static int order_of_values(const struct value *a, const struct value *b)
{
    if (value_is_number(a) && value_is_number(b))
        return order_of_numbers(a, b);
    if (rank(a) != rank(b) || a->type != b->type)
        return rank(a) != rank(b) ? (rank(a) > rank(b)) - (rank(a) < rank(b))
                                  : (a->type > b->type) - (a->type < b->type);
    switch (a->type) {
    case VALUE_BOOL:   return a->truth - b->truth;
    case VALUE_STRING: return order_of_views(a->string, b->string);
    case VALUE_LIST:   return order_of_lists(a, b);
    case VALUE_MAP:    return value_same(a, b) ? 0 : a->count < b->count ? -1 : 1;
    default:           return 0;
    }
}

static int order_of_lists(const struct value *a, const struct value *b)
{
    for (size_t i = 0; i < a->count && i < b->count; i++) {
        int order = order_of_values(&a->items[i], &b->items[i]);

        if (order)
            return order;
    }
    return (a->count > b->count) - (a->count < b->count);
}

static int order_of_members(const void *a, const void *b)
{
    const struct member *const *l = a;
    const struct member *const *r = b;

    return order_of_views((*l)->key, (*r)->key);
}

static void sort_members(const struct member *members, size_t count, const struct member **out)
{
    for (size_t i = 0; i < count; i++)
        out[i] = &members[i];
    qsort(out, count, sizeof(*out), order_of_members);
}

static bool same_member(const struct member *a, const struct member *b)
{
    return view_eq(a->key, b->key) && value_same(&a->value, &b->value);
}

/* Mostly they are written in the same order; from where they are not, both are sorted. */
static bool same_members(const struct member *a, const struct member *b, size_t count)
{
    const struct member **sorted;
    bool                  same = true;

    while (count > 0 && view_eq(a->key, b->key)) {
        if (!value_same(&a->value, &b->value))
            return false;
        a++, b++, count--;
    }
    if (count == 0)
        return true;
    sorted = mem_alloc(2 * count * sizeof(*sorted));
    sort_members(a, count, sorted);
    sort_members(b, count, sorted + count);
    for (size_t i = 0; i < count && same; i++)
        same = same_member(sorted[i], sorted[count + i]);
    free(sorted);
    return same;
}

bool value_same(const struct value *a, const struct value *b)
{
    if (a->type != b->type || value_is_long(a) != value_is_long(b))
        return false;
    if (a->type != VALUE_MAP)
        return order_of_values(a, b) == 0;
    return a->count == b->count && same_members(a->members, b->members, a->count);
}

static struct view word_of(const struct value *v)
{
    if (v->type == VALUE_NULL)
        return VIEW("null");
    return v->type == VALUE_STRING ? v->string : v->truth ? VIEW("true") : VIEW("false");
}

/* true, false and null compare with text by their names. */
static bool is_word(const struct value *v)
{
    return v->type == VALUE_BOOL || v->type == VALUE_NULL;
}

/* Text counts as a number if it reads as one, because many devices send their readings so. False: it is neither. */
static bool as_number(const struct eval *e, const struct value *v, struct value *out)
{
    double real;

    if (v->type != VALUE_STRING) {
        *out = *v;
        return value_is_number(v);
    }
    return integer_read(number_text(e, v->string), out) ||
           (text_is_number(number_text(e, v->string), &real) && give_float(real, out));
}

static bool number_of(struct eval *e, const struct value *v, struct value *out)
{
    return as_number(e, v, out) || eval_fail(e, "\"%.*s\" is compared with a number and is none",
                                             (int)min_size(v->string.len, 40), v->string.p);
}

static bool are_text_and_number(const struct value *a, const struct value *b)
{
    return (value_is_number(a) && b->type == VALUE_STRING) || (a->type == VALUE_STRING && value_is_number(b));
}

bool value_compare(struct eval *e, const struct value *a, const struct value *b, int *order)
{
    struct value x, y;

    if (are_text_and_number(a, b)) {
        if (!number_of(e, a, &x) || !number_of(e, b, &y))
            return false;
        *order = order_of_numbers(&x, &y);
        return true;
    }
    if ((is_word(a) && b->type == VALUE_STRING) || (a->type == VALUE_STRING && is_word(b))) {
        *order = order_of_views(word_of(a), word_of(b));
        return true;
    }
    *order = order_of_values(a, b);
    return true;
}

/* Values of different types give no match and no failure, because one rule often covers tags of several types. */
static bool give_mismatch(struct eval *e, const struct value *a, const struct value *b, struct value *out)
{
    const struct sql_observer *observer = run_of(e)->observer;
    const struct value        *other = value_is_number(a) ? b : a;

    if (observer && value_is_number(a) != value_is_number(b) &&
        (other->type == VALUE_STRING || other->type == VALUE_BOOL))
        observer->on_mismatch(observer->arg, word_of(other));
    return give_null(out);
}

/* As in EMQX. */
static bool compare_any(struct eval *e, enum comparison how, const struct value *a, const struct value *b,
                        struct value *out)
{
    int order;

    if (how == CMP_TOPIC) {
        struct view topic, filter;

        return value_to_string(e, a, &topic) && value_to_string(e, b, &filter) &&
               give_bool(topic_matches(filter, topic), out);
    }
    if ((a->type == VALUE_UNDEFINED) != (b->type == VALUE_UNDEFINED))    /* missing: neither equal nor unequal */
        return give_bool(false, out);
    if (!value_compare(e, a, b, &order))
        return false;
    switch (how) {
    case CMP_EQ: return give_bool(order == 0, out);
    case CMP_NE: return give_bool(order != 0, out);
    case CMP_LT: return give_bool(order < 0, out);
    case CMP_LE: return give_bool(order <= 0, out);
    case CMP_GT: return give_bool(order > 0, out);
    default:     return give_bool(order >= 0, out);
    }
}

/* Two texts are equal only as texts, because '007' and '7' may be the names of two parts. */
static bool compare(struct eval *e, enum comparison how, const struct value *a, const struct value *b,
                    struct value *out)
{
    struct value x, y;

    if (is_unknown(e, a) || is_unknown(e, b))
        return give_null(out);
    if (!run_of(e)->is_standard || how == CMP_TOPIC || !(comparison_is_order(how) || are_text_and_number(a, b)))
        return compare_any(e, how, a, b, out);
    if (as_number(e, a, &x) && as_number(e, b, &y))
        return compare_any(e, how, &x, &y, out);
    return a->type == b->type && a->type != VALUE_MAP ? compare_any(e, how, a, b, out) : give_mismatch(e, a, b, out);
}

enum match { MATCH_DIFFERENT, MATCH_EQUAL, MATCH_NOT_A_NUMBER };

/* For IN and CASE. In EMQX they convert nothing, so that 1 is not 1.0. */
static enum match match_of(struct eval *e, const struct value *a, const struct value *b)
{
    const struct run *run = run_of(e);
    struct value      x, y;

    if ((run->is_standard || run->has_nulls) && value_is_number(a) && value_is_number(b))
        return order_of_numbers(a, b) == 0 ? MATCH_EQUAL : MATCH_DIFFERENT;
    if (!run->is_standard || !are_text_and_number(a, b))
        return !is_unknown(e, a) && value_same(a, b) ? MATCH_EQUAL : MATCH_DIFFERENT;
    if (!as_number(e, a, &x) || !as_number(e, b, &y))
        return MATCH_NOT_A_NUMBER;
    return order_of_numbers(&x, &y) == 0 ? MATCH_EQUAL : MATCH_DIFFERENT;
}

/* ---- arithmetic ---- */

static bool join_texts(struct eval *e, const struct value *a, const struct value *b, struct value *out)
{
    text_begin(e);
    return text_add_value(e, a) && text_add_value(e, b) && text_keep(e, out);
}

static bool calculate_int(enum node_type type, int64_t a, int64_t b, int64_t *out)
{
    switch (type) {
    case NODE_ADD:      return !__builtin_add_overflow(a, b, out);
    case NODE_SUBTRACT: return !__builtin_sub_overflow(a, b, out);
    default:            return !__builtin_mul_overflow(a, b, out);
    }
}

static bool give_finite(struct eval *e, double d, struct value *out)
{
    return isfinite(d) ? give_float(d, out) : eval_fail(e, "a number out of range");
}

static bool divide(struct eval *e, enum node_type type, const struct value *a, const struct value *b, struct value *out)
{
    if (real_of(b) == 0)
        return run_of(e)->has_nulls ? give_null(out) : eval_fail(e, "division by zero");
    if (type == NODE_DIVIDE)
        return give_finite(e, real_of(a) / real_of(b), out);
    if (value_is_long(a) || value_is_long(b))
        return integer_overflow(e);
    if (a->type != VALUE_INT || b->type != VALUE_INT)
        return eval_fail(e, "div wants whole numbers");
    return b->number == -1 && a->number == INT64_MIN ? integer_overflow(e) : give_int(a->number / b->number, out);
}

static bool calculate(struct eval *e, enum node_type type, const struct value *a, const struct value *b,
                      struct value *out)
{
    double x, y;

    if (is_unknown(e, a) || is_unknown(e, b))
        return give_unknown(e, out);
    if (type == NODE_ADD && (a->type == VALUE_STRING || b->type == VALUE_STRING))
        return join_texts(e, a, b, out);
    if (!value_is_number(a) || !value_is_number(b))
        return eval_fail(e, "arithmetic with something that is no number");
    if (type == NODE_DIVIDE || type == NODE_DIV)
        return divide(e, type, a, b, out);
    if (a->type == VALUE_INT && b->type == VALUE_INT && calculate_int(type, a->number, b->number, &out->number)) {
        out->type = VALUE_INT;
        return true;
    }
    if (value_is_integer(a) && value_is_integer(b))
        return integer_overflow(e);
    x = real_of(a);
    y = real_of(b);
    return give_finite(e, type == NODE_ADD ? x + y : type == NODE_SUBTRACT ? x - y : x * y, out);
}

static bool negate(struct eval *e, struct value *v)
{
    struct value number;

    if (run_of(e)->is_standard && as_number(e, v, &number))
        *v = number;
    if (value_is_integer(v))
        return integer_negate(e, v);
    if (value_is_number(v))
        *v = value_float(-real_of(v));
    else
        return is_unknown(e, v) ? give_unknown(e, v) : eval_fail(e, "a minus before something that is no number");
    return true;
}

/* ---- names ---- */

bool value_open_payload(struct eval *e, const struct value *payload, struct value *out)
{
    *out = *payload;
    if (payload->type != VALUE_STRING || json_read_once(e, payload->string, out) == ST_OK)
        return true;
    return e->status == ST_OK && eval_fail(e, "the payload is not JSON");
}

static bool read_column(struct eval *e, const struct step *path, struct value *out)
{
    struct run         *run = run_of(e);
    const struct value *scope = run->scope;
    struct value        column, payload;
    bool                ok;

    if (!run->in->column(e, run->in->source, path->key, out))
        return false;
    if (!path->next || out->type == VALUE_UNDEFINED)
        return true;
    column = *out;
    if (!view_eq(path->key, VIEW("payload")))
        return path_read(e, &column, path->next, out);
    if (!value_open_payload(e, &column, &payload))
        return false;
    run->scope = &payload;    /* payload.a[i]: i is the payload's */
    ok = path_read(e, &payload, path->next, out);
    run->scope = scope;
    return ok;
}

/* What was selected before goes first, then what FOREACH added, then the input. */
static bool eval_path(struct eval *e, const struct step *path, struct value *out)
{
    struct run         *run = run_of(e);
    bool may_be_selected = run->selected.count > 0 && key_filter_may_have(run->selected_keys, path->key);
    const struct value *places[] = { run->scope, may_be_selected ? &run->selected : NULL, &run->extra };

    if (!run_count_step(e))
        return false;
#pragma GCC unroll 3    /* `places` then stays in registers */
    for (size_t i = 0; i < ARRAY_LEN(places); i++) {
        bool                any = places[i] && places[i]->type == VALUE_MAP && places[i]->count > 0;
        const struct value *found = any ? map_find(places[i], path->key) : NULL;

        if (!found)
            continue;
        if (!path->next)
            *out = *found;
        else if (!path_read(e, found, path->next, out))
            return false;
        if (out->type != VALUE_UNDEFINED)
            return true;
    }
    return UNLIKELY(run->has_nulls) && path_is_null(path) ? give_null(out) : read_column(e, path, out);
}

bool run_variable(struct eval *e, struct view name, struct value *out)
{
    struct step s = { .key = name };

    return eval_path(e, &s, out);
}

/* ---- lists ---- */

static bool eval_range(struct eval *e, const struct sql_node *n, struct value *out)
{
    struct value list;
    int64_t      from = n->from, to = n->to;

    if (n->count == 0) {
        if (from > to || to - from >= RANGE_MAX)
            return from > to ? new_list(e, 0, out) : eval_fail(e, "a range of more than %d numbers", RANGE_MAX);
        if (!new_list(e, (size_t)(to - from + 1), out))
            return false;
        for (size_t i = 0; i < out->count; i++)
            out->items[i] = value_int(from + (int64_t)i);
        return true;
    }
    if (!node_eval(e, n->args, &list))
        return false;
    if (list.type != VALUE_LIST)
        return is_unknown(e, &list) ? give_unknown(e, out) : eval_fail(e, "a range of something that is no list");
    if (from == 0 || to == 0)
        return eval_fail(e, "a range of a list counts from 1");
    from = from < 0 ? from + (int64_t)list.count + 1 : from;
    to = to < 0 ? to + (int64_t)list.count + 1 : to;
    from = from < 1 ? 1 : from;
    to = to > (int64_t)list.count ? (int64_t)list.count : to;
    *out = (struct value){ .type = VALUE_LIST };
    if (from <= to) {
        out->items = list.items + from - 1;
        out->count = (size_t)(to - from + 1);
    }
    return true;
}

static bool eval_arguments(struct eval *e, const struct sql_node *n, struct value **out)
{
    struct value *items = eval_alloc(e, max_size(n->count, 1) * sizeof(*items));
    size_t        i = 0;

    if (!items)
        return false;
    for (const struct sql_node *arg = n->args; arg; arg = arg->next)
        if (!node_eval(e, arg, &items[i++]))
            return false;
    *out = items;
    return true;
}

/* A list may mix types, as (0, 'off') does. A value is a mismatch only if it can be compared with no item. */
static bool eval_in(struct eval *e, const struct sql_node *n, struct value *out)
{
    struct value what, other = undefined;
    bool         is_open = false, is_comparable = false;

    if (!node_eval(e, n->args, &what))
        return false;
    for (const struct sql_node *arg = n->args->next; arg; arg = arg->next) {
        enum match match;

        if (!node_eval(e, arg, &other))
            return false;
        match = match_of(e, &what, &other);
        if (match == MATCH_EQUAL)
            return give_bool(true, out);
        is_comparable |= match == MATCH_DIFFERENT;
        is_open |= (is_unknown(e, &what) || is_unknown(e, &other)) && !is_flag_test(e, arg);
    }
    if (!is_comparable)
        return give_mismatch(e, &what, &other, out);
    return is_open ? give_null(out) : give_bool(false, out);
}

/* ---- calls ---- */

static bool lazy_argument(struct eval *e, const struct call *c, size_t i, struct value *out)
{
    const struct sql_node *arg = ((const struct sql_node *)c->expr)->args;

    assert(i < c->count);
    while (i-- > 0)
        arg = arg->next;
    return node_eval(e, arg, out);
}

/* A few calls on such values can use up the time of an evaluation, so each of them checks the limit. */
static bool has_large_argument(const struct call *c)
{
    for (size_t i = 0; c->args && i < c->count; i++) {
        const struct value *v = &c->args[i];

        if (v->type == VALUE_STRING ? v->string.len > 64 * KIB : v->type >= VALUE_LIST && v->count > 4096)
            return true;
    }
    return false;
}

static bool has_unknown(struct eval *e, const struct value *values, size_t count)
{
    for (size_t i = 0; values && i < count; i++) {
        if (is_unknown(e, &values[i]))
            return true;
    }
    return false;
}

static bool is_unknown_call(struct eval *e, const struct sql_node *n, const struct call *c)
{
    if (n->null_rule == NULL_IN_LIST_TOO && run_of(e)->is_standard && c->count == 1 && c->args[0].type == VALUE_LIST)
        return has_unknown(e, c->args[0].items, c->args[0].count);
    return n->null_rule != NULL_IS_TAKEN && has_unknown(e, c->args, c->count);
}

static bool eval_call(struct eval *e, const struct sql_node *n, struct value *out)
{
    struct call c = { .count = n->count, .regex = n->regex, .argument = lazy_argument, .expr = n };

    if (!run_count_step(e) || (!n->function->lazy && !eval_arguments(e, n, &c.args)))
        return false;
    if (has_large_argument(&c) && !run_check_clock(e))
        return false;
    if (is_unknown_call(e, n, &c))
        return give_unknown(e, out);
    if (LIKELY(n->function->fn(e, &c, out)))
        return value_check_limits(e, out);
    return has_unknown(e, c.args, c.count) && eval_recover(e) && give_unknown(e, out);
}

/* ---- conditions ---- */

static bool eval_case(struct eval *e, const struct sql_node *n, struct value *out)
{
    const struct sql_node *arg = n->args;
    const struct sql_node *last = n->args;
    struct value           operand = undefined, when;
    size_t                 pairs = (n->count - n->has_operand - n->has_else) / 2;
    bool                   truth;

    if (n->has_operand) {
        if (!node_eval(e, arg, &operand))
            return false;
        arg = arg->next;
    }
    for (; pairs > 0; pairs--, arg = arg->next->next) {
        if (n->has_operand) {
            if (!node_eval(e, arg, &when))
                return false;
            truth = match_of(e, &operand, &when) == MATCH_EQUAL;
        } else if (!node_test(e, arg, &truth)) {
            return false;
        }
        if (truth)
            return node_eval(e, arg->next, out);
        last = arg->next;
    }
    if (n->has_else)
        return node_eval(e, last->next, out);
    *out = undefined;
    return !run_of(e)->has_nulls || n->may_give_nothing || give_null(out);
}

enum truth { TRUTH_FALSE, TRUTH_UNKNOWN, TRUTH_TRUE };    /* AND gives the least of two, OR the greatest */

static enum truth truth_of(struct eval *e, const struct value *v)
{
    return v->type == VALUE_BOOL && v->truth ? TRUTH_TRUE : is_unknown(e, v) ? TRUTH_UNKNOWN : TRUTH_FALSE;
}

static bool give_truth(enum truth truth, struct value *out)
{
    return truth == TRUTH_UNKNOWN ? give_null(out) : give_bool(truth == TRUTH_TRUE, out);
}

static inline bool eval_truth(struct eval *e, const struct sql_node *n, enum truth *out)
{
    struct value v;

    *out = TRUTH_FALSE;
    if (!node_eval(e, n, &v))
        return false;
    *out = truth_of(e, &v);
    return v.type == VALUE_BOOL || value_is_none(&v) || eval_fail(e, "a condition that is neither true nor false");
}

bool node_test(struct eval *e, const struct sql_node *n, bool *truth)
{
    enum truth result;
    bool       ok = eval_truth(e, n, &result);

    *truth = result == TRUTH_TRUE;
    return ok;
}

static bool eval_not(struct eval *e, const struct sql_node *n, struct value *out)
{
    if (!node_eval(e, n->args, out))
        return false;
    if (is_unknown(e, out))
        return give_null(out);
    return give_bool(out->type == VALUE_BOOL && !out->truth, out);    /* what is no boolean has no opposite */
}

static bool eval_both(struct eval *e, const struct sql_node *n, struct value *out)
{
    enum truth decisive = n->type == NODE_AND ? TRUTH_FALSE : TRUTH_TRUE, first, second;

    if (!eval_truth(e, n->args, &first))
        return false;
    if (first == decisive)
        return give_truth(first, out);
    return eval_truth(e, n->args->next, &second) &&
           give_truth(first == TRUTH_UNKNOWN && second != decisive ? first : second, out);
}

static bool eval_between(struct eval *e, const struct sql_node *n, struct value *out)
{
    struct value *args, above, below;

    return eval_arguments(e, n, &args) && compare(e, CMP_GE, &args[0], &args[1], &above) &&
           compare(e, CMP_LE, &args[0], &args[2], &below) &&
           give_truth((enum truth)min_u32(truth_of(e, &above), truth_of(e, &below)), out);
}

static bool eval_like(struct eval *e, const struct sql_node *n, struct value *out)
{
    struct value *args;
    struct view   texts[] = { VIEW(""), VIEW(""), VIEW("") };
    bool          matches;

    if (!eval_arguments(e, n, &args))
        return false;
    for (size_t i = 0; i < n->count; i++) {
        if (value_is_none(&args[i]))
            return is_unknown(e, &args[i]) ? give_null(out) : give_bool(false, out);
        if (!value_to_string(e, &args[i], &texts[i]))
            return false;
    }
    return like_matches(e, texts[0], texts[1], texts[2], &matches) && give_bool(matches, out);
}

/* Whether it is quoted text, or a sum with one: '0' + minute, major + '.' + minor. */
static bool joins_quoted_text(const struct sql_node *n)
{
    for (; n->type == NODE_ADD; n = n->args) {
        if (joins_quoted_text(n->args->next))
            return true;
    }
    return n->type == NODE_CONSTANT && n->constant.type == VALUE_STRING;
}

/*
 * The standard dialect, where `a` or `b` is text and no quoted text is joined. Text counts as it does in a comparison.
 * Two texts are joined by +. If both read as numbers, a sum may be meant as well, unless a function such as str() has made one.
 */
static bool calculate_with_text(struct eval *e, const struct sql_node *n, const struct value *a, const struct value *b,
                                struct value *out)
{
    struct value x, y;
    bool         are_numbers = as_number(e, a, &x) && as_number(e, b, &y);

    if (is_unknown(e, a) || is_unknown(e, b))
        return give_unknown(e, out);
    if (n->type != NODE_ADD || a->type != b->type)
        return are_numbers ? calculate(e, n->type, &x, &y, out)
                           : eval_fail(e, "arithmetic with something that is no number%s",
                                       n->type == NODE_ADD ? "; concat() joins text" : "");
    if (are_numbers && n->args->type != NODE_CALL && n->args->next->type != NODE_CALL)
        return eval_fail(e, "+ between two texts that are numbers; write float(a) + float(b), or concat(a, b)");
    return join_texts(e, a, b, out);
}

static bool eval_two(struct eval *e, const struct sql_node *n, struct value *out)
{
    struct value a, b;

    if (!node_eval(e, n->args, &a) || !node_eval(e, n->args->next, &b))
        return false;
    if (n->type == NODE_COMPARE) {
        if ((n->compare == CMP_EQ || n->compare == CMP_NE) &&
            (is_flag_test(e, n->args) || is_flag_test(e, n->args->next)))
            return compare_any(e, n->compare, &a, &b, out);
        return compare(e, n->compare, &a, &b, out);
    }
    if (UNLIKELY(a.type == VALUE_STRING || b.type == VALUE_STRING) && run_of(e)->is_standard && !joins_quoted_text(n))
        return calculate_with_text(e, n, &a, &b, out);
    return calculate(e, n->type, &a, &b, out);
}

/* No deeper than the parser let it be, but for chains of operators, which lean to the left. */
static __attribute__((noinline)) bool eval_operation(struct eval *e, const struct sql_node *n, struct value *out)
{
    switch (n->type) {
    case NODE_CONSTANT:
    case NODE_PATH:
        break;
    case NODE_RANGE:
        return eval_range(e, n, out);
    case NODE_LIST:
        *out = (struct value){ .type = VALUE_LIST, .count = n->count };
        return eval_arguments(e, n, &out->items) && value_check_limits(e, out);
    case NODE_CALL:
        return eval_call(e, n, out);
    case NODE_NEGATE:
        return node_eval(e, n->args, out) && negate(e, out);
    case NODE_ADD:
    case NODE_SUBTRACT:
    case NODE_MULTIPLY:
    case NODE_DIVIDE:
    case NODE_DIV:
    case NODE_COMPARE:
        return eval_two(e, n, out);
    case NODE_AND:
    case NODE_OR:
        return eval_both(e, n, out);
    case NODE_NOT:
        return eval_not(e, n, out);
    case NODE_IN:
        return eval_in(e, n, out);
    case NODE_BETWEEN:
        return eval_between(e, n, out);
    case NODE_LIKE:
        return eval_like(e, n, out);
    case NODE_AGGREGATE:
        *out = run_of(e)->row->aggregates[n->from];
        return true;
    case NODE_KEY:
        *out = run_of(e)->row->keys[n->from];
        return true;
    case NODE_INPUT:
        if (!run_of(e)->row->inputs[n->to])
            return give_null(out);
        *out = run_of(e)->row->inputs[n->to][n->from];
        return true;
    case NODE_HISTORY:
        return path_read(e, &run_of(e)->row->history[n->from], n->path, out) &&
               (out->type != VALUE_UNDEFINED || give_null(out));
    case NODE_TIME:
        return run_of(e)->row ? give_int(run_of(e)->row->time_ms, out) : run_variable(e, VIEW("timestamp"), out);
    case NODE_LOOKUP:
        return lookup_read(e, n->path, out);
    case NODE_CASE:
        return eval_case(e, n, out);
    }
    return false;
}

/* Half of all nodes are constants and paths, which do not need the stack frame of eval_operation(). */
bool node_eval(struct eval *e, const struct sql_node *n, struct value *out)
{
    if (n->type != NODE_CONSTANT)
        return n->type == NODE_PATH ? eval_path(e, n->path, out) : eval_operation(e, n, out);
    *out = n->constant;
    return true;
}
