/*
 * sql_group.c - parses statements over windows, as Azure Stream Analytics writes them:
 *
 *   SELECT topic(2) AS line, avg(payload.t) AS t, window.end AS at FROM "plant/+/state" TIMESTAMP BY payload.ts
 *   WHERE payload.t > 0 GROUP BY topic(2), TumblingWindow(second, 10), LateArrival(second, 5) HAVING count(*) > 3
 *
 * When a window closes, SELECT and HAVING are evaluated for each group, from keys and aggregates alone.
 */
#include "bridge/sql/sql_parser.h"

enum {
    WINDOW_HOPS_MAX = 120,
    EMPTY_WINDOWS_MAX = 10080,    /* within KeyTimeout(): a week of minutes */
};

/* ---- aggregates ---- */

static struct sql_node *parse_argument(struct parser *p)
{
    bool             was_in_aggregate = p->in_aggregate;
    struct sql_node *arg;

    p->in_aggregate = true;
    arg = parser_expression(p);
    p->in_aggregate = was_in_aggregate;
    return arg;
}

double parse_number(struct parser *p, int min, int max)
{
    double n = p->token.type == TOKEN_INT ? (double)p->token.number : p->token.real;

    if ((p->token.type != TOKEN_INT && p->token.type != TOKEN_FLOAT) || n < min || n > max)
        parser_complain(p, "expected a number from %d to %d", min, max);
    parser_advance(p);
    return n;
}

static void parse_counter_limits(struct parser *p, struct aggregate_call *a)
{
    a->parameter = (double)parse_integer(p, 0, INT64_C(1) << 53);
    if (a->parameter == 1)
        parser_complain(p, "the range of a counter is at least 2, or 0 if it does not wrap");
    if (parser_accept(p, ','))
        a->max_step = (double)parse_integer(p, 1, INT64_C(1) << 53);
}

void parse_aggregate_call(struct parser *p, enum aggregate kind, struct aggregate_call *out)
{
    *out = (struct aggregate_call){ .kind = kind };
    p->sql->aggregate_kinds |= 1u << kind;
    parser_advance(p);    /* the parenthesis */
    if (parser_accept_word(p, "DISTINCT")) {
        if (kind != AGGREGATE_COUNT)
            parser_complain(p, "only count() takes DISTINCT");
        out->kind = AGGREGATE_COUNT_DISTINCT;
    }
    if (kind == AGGREGATE_COLLECT && (parser_accept(p, '*') || parser_accept(p, ')')))
        parser_complain(p, "collect() needs a value, such as payload.torque or json_decode(payload)");
    if (out->kind != AGGREGATE_COUNT || !parser_accept(p, '*'))
        out->argument = parse_argument(p);
    if (kind == AGGREGATE_TIME_IN_STATE)    /* a message that the CASE passes over does not end the state */
        out->argument->may_give_nothing = true;
    if (kind == AGGREGATE_PERCENTILE) {
        parser_expect(p, ',');
        out->parameter = parse_number(p, 0, 100);
    }
    if (kind == AGGREGATE_COLLECT)
        out->parameter = parser_accept(p, ',') ? (double)parse_integer(p, 1, COLLECT_MAX_COUNT) : COLLECT_DEFAULT_COUNT;
    if (kind == AGGREGATE_INCREASE && parser_accept(p, ','))
        parse_counter_limits(p, out);
    parser_expect(p, ')');
}

static struct sql_node *parse_filter(struct parser *p)
{
    struct sql_node *condition;

    if (!parser_is_call(p, "FILTER"))
        return NULL;
    parser_advance(p);
    parser_expect(p, '(');
    parser_expect_keyword(p, KW_WHERE, "WHERE");
    condition = parse_argument(p);
    parser_expect(p, ')');
    if (parser_is_call(p, "OVER"))
        parser_complain(p, "with OVER, write the condition as WHEN within its parentheses");
    return condition;
}

struct sql_node *parse_aggregate(struct parser *p, struct view name)
{
    enum aggregate          kind = aggregate_find(name);
    struct aggregate_call **end, *a;
    struct sql_node        *n;

    if (kind == AGGREGATES)
        return NULL;
    if (p->in_history)
        parser_complain(p, "an aggregate within a function with OVER");
    if (p->in_aggregate)
        parser_complain(p, "an aggregate within another");
    a = arena_alloc(&p->sql->arena, sizeof(*a));
    parse_aggregate_call(p, kind, a);
    a->filter = parse_filter(p);
    for (end = &parser_plan(p)->aggregates; *end; end = &(*end)->next) {}
    *end = a;
    n = parser_node(p, NODE_AGGREGATE);
    n->from = (int64_t)p->sql->plan->aggregate_count++;
    return n;
}

/* ---- GROUP BY ---- */

/* Each group has its own sessions anyway, so the keys of OVER are just further keys. */
static void parse_session_keys(struct parser *p, struct grouping *g, struct sql_node **end)
{
    if (g->kind != WINDOW_SESSION || !parser_accept_word(p, "OVER"))
        return;
    parser_expect(p, '(');
    g->key_count += parse_partition(p, end);
    parser_expect(p, ')');
}

static void parse_group_items(struct parser *p, struct grouping *g)
{
    struct sql_node **end = &g->keys;

    do {
        while (*end)
            end = &(*end)->next;
        if (parse_window(p, g)) {
            parse_session_keys(p, g, end);
        } else if (!parse_option(p)) {
            *end = parser_expression(p);
            g->key_count++;
        }
    } while (!p->failed && parser_accept(p, ','));
}

void parse_group(struct parser *p)
{
    struct grouping *g;
    size_t           before;

    if (!parser_accept_word(p, "GROUP"))
        return;
    parser_expect_word(p, "BY");
    g = arena_alloc(&p->sql->arena, sizeof(*g));
    *g = (struct grouping){ .kind = WINDOW_NONE };
    parser_plan(p)->group = g;
    before = p->sql->plan->aggregate_count;
    parse_group_items(p, g);
    if (p->sql->plan->aggregate_count > before)
        parser_complain(p, "an aggregate cannot be grouped by");
    if (parser_accept_word(p, "HAVING"))
        g->having = parser_expression(p);
}

static void check_window(struct parser *p, struct grouping *g)
{
    if (g->kind == WINDOW_NONE)
        parser_complain(p, "GROUP BY needs a window, such as TumblingWindow(second, 10),");
    if (g->kind != WINDOW_HOPPING)
        return;
    g->timeout_ms = p->key_timeout_ms;
    if (g->length_ms % g->hop_ms || g->length_ms / g->hop_ms > WINDOW_HOPS_MAX)
        parser_complain(p, "a window must be one to %d hops long", WINDOW_HOPS_MAX);
    if (g->timeout_ms / g->hop_ms > EMPTY_WINDOWS_MAX)
        parser_complain(p, "KeyTimeout() may be at most %d windows long", EMPTY_WINDOWS_MAX);
}

/* These carry a value from one message to the next, also into a later window. */
static void check_carried_values(struct parser *p, const struct plan *plan)
{
    for (const struct aggregate_call *a = plan->aggregates; a; a = a->next) {
        if (!aggregate_carries_value(a->kind) || plan->group->timeout_ms > 0)
            continue;
        if (plan->group->kind == WINDOW_SLIDING)
            parser_complain(p, "increase() and time_in_state() do not work in a sliding window");
        else
            parser_complain(p, "increase() and time_in_state() need to know how long a value holds, such as "
                               "WITH KeyTimeout(hour, 1),");
    }
}

/* ---- what SELECT may name ---- */

static bool are_same_steps(const struct step *a, const struct step *b)
{
    for (; a && b; a = a->next, b = b->next)
        if (!view_eq(a->key, b->key) || !a->index != !b->index || (a->index && !node_is_same(a->index, b->index)))
            return false;
    return !a && !b;
}

bool node_is_same(const struct sql_node *a, const struct sql_node *b)
{
    const struct sql_node *x = a->args, *y = b->args;

    if (a->type != b->type || a->compare != b->compare || a->function != b->function || a->count != b->count ||
        a->side != b->side || a->from != b->from || a->to != b->to || a->has_operand != b->has_operand ||
        a->has_else != b->has_else || (a->type == NODE_CONSTANT && !value_same(&a->constant, &b->constant)) ||
        !are_same_steps(a->path, b->path))
        return false;
    for (; x && y; x = x->next, y = y->next)
        if (!node_is_same(x, y))
            return false;
    return !x && !y;
}

/* An alias of another field, or a column of the window. */
static bool is_known(const struct plan *plan, struct view name)
{
    static const char *const columns[] = { "window", "node", "timestamp", "event", "metadata" };

    for (const struct field *f = plan->fields; f; f = f->next)
        if (f->named && view_eq(f->name->key, name))
            return true;
    for (size_t i = 0; i < ARRAY_LEN(columns); i++)
        if (view_eq_str(name, columns[i]))
            return true;
    return path_is_null(&(struct step){ .key = name });
}

bool node_reads_message(const struct sql_node *n)
{
    for (const struct function *m = sql_message_functions; n->type == NODE_CALL && m->name; m++)
        if (m == n->function)
            return m->min_args < 2;    /* contains_topic() does not */
    return n->type == NODE_PATH || n->type == NODE_LOOKUP;
}

/* The field that has this alias; NULL: there is none. */
static const struct field *field_named(const struct plan *plan, const struct sql_node *n)
{
    for (const struct field *f = plan->fields; f && n->type == NODE_PATH && !n->path->next; f = f->next)
        if (f->named && view_eq(f->name->key, n->path->key))
            return f;
    return NULL;
}

static void refuse_ungrouped(struct parser *p, const struct sql_node *n)
{
    const struct plan *plan = p->sql->plan;
    struct buffer      name = { 0 };

    if (n->type == NODE_CALL)
        buffer_printf(&name, "%s()", n->function->name);
    for (const struct step *s = n->path; s && s->key.p; s = s->next)
        buffer_printf(&name, "%s%.*s%s", s == n->path ? "\"" : ".", (int)min_size(s->key.len, 60), s->key.p,
                      s->next && s->next->key.p ? "" : "\"");
    for (const struct sql_node *key = plan->group->keys; key; key = key->next) {
        const struct field *f = field_named(plan, key);

        if (f && f->value == n)
            parser_complain(p, "GROUP BY cannot use the alias %.*s; repeat its expression", VIEW_ARG(f->name->key));
    }
    parser_complain(p, "%.*s is neither grouped by nor within an aggregate", VIEW_ARG(buffer_view(&name)));
    buffer_fini(&name);
}

/* Keys become their values; what else would need a message is an error. */
static void bind(struct parser *p, struct sql_node *n)
{
    int64_t i = 0;

    for (const struct sql_node *key = p->sql->plan->group->keys; key; key = key->next, i++) {
        if (node_is_same(n, key)) {
            n->type = NODE_KEY;
            n->from = i;
            return;
        }
    }
    if (n->type == NODE_HISTORY)
        parser_complain(p, "with GROUP BY, a function with OVER belongs into an aggregate or into WHERE");
    else if (node_reads_message(n) && (n->type != NODE_PATH || n->side || !is_known(p->sql->plan, n->path->key)))
        refuse_ungrouped(p, n);
    for (struct sql_node *arg = n->args; arg && !p->failed; arg = arg->next)
        bind(p, arg);
    for (const struct step *s = n->path; s && !p->failed; s = s->next)
        if (s->index)
            bind(p, s->index);
}

void check_group(struct parser *p)
{
    struct plan     *plan = p->sql->plan;
    struct grouping *g = plan->group;

    if (plan->aggregates && (!g || g->kind == WINDOW_NONE))
        parser_complain(p, "count(), avg() and so on need GROUP BY ..., TumblingWindow(second, 10)");
    if (g && !p->failed)
        check_window(p, g);
    if (p->key_timeout_ms > 0 && (!g || g->kind != WINDOW_HOPPING))
        parser_complain(p, "KeyTimeout() belongs to a tumbling or hopping window");
    if (!g || p->failed)
        return;
    check_carried_values(p, plan);
    plan->needs_order = g->timeout_ms > 0;
    for (struct field *f = plan->fields; f && !p->failed; f = f->next) {
        if (f->value)
            bind(p, f->value);
        else
            parser_complain(p, p->sql->foreach && !p->sql->output
                                   ? "FOREACH with GROUP BY needs DO"
                                   : "* says nothing of a group; select its keys and aggregates");
    }
    if (g->having && !p->failed)
        bind(p, g->having);
}
