/*
 * sql_group.c - statements over windows, as Azure Stream Analytics writes them:
 *
 *   SELECT topic(2) AS line, avg(payload.t) AS t, window.end AS at FROM "plant/+/state" TIMESTAMP BY payload.ts
 *   WHERE payload.t > 0 GROUP BY topic(2), TumblingWindow(second, 10), LateArrival(second, 5) HAVING count(*) > 3
 *
 * For each message WHERE, the keys of its group, its time and the arguments of the aggregates are evaluated: gathering. When
 * a window closes, SELECT and HAVING are evaluated for each group, from keys and aggregates alone: concluding. window.c keeps
 * what lies between.
 */
#include <strings.h>

#include "bridge/sql/sql_parser.h"

#define WINDOW_MAX_MS (7ll * 24 * 3600 * 1000)
#define WINDOW_PARTS  120    /* hops in a window */
#define LATE_MS       5000   /* without LateArrival, where messages say when they are of */

/* ---- aggregates ---- */

static struct sql_node *parse_argument(struct parser *p, struct aggregate_call *a)
{
    struct sql_node *arg;

    if (p->in_aggregate)
        parser_complain(p, "an aggregate within another");
    if (a->kind == AGGREGATE_COUNT && parser_accept(p, '*'))
        return NULL;
    p->in_aggregate = true;
    arg = parser_expression(p);
    p->in_aggregate = false;
    return arg;
}

/* percentile(payload.t, 95) */
static void parse_percent(struct parser *p, struct aggregate_call *a)
{
    parser_expect(p, ',');
    a->percent = p->token.type == TOKEN_INT     ? (double)p->token.number
                 : p->token.type == TOKEN_FLOAT ? p->token.real
                                                : -1;
    if (a->percent < 0 || a->percent > 100)
        parser_complain(p, "expected a number from 0 to 100");
    parser_advance(p);
}

struct sql_node *parse_aggregate(struct parser *p, struct view name)
{
    enum aggregate          kind = aggregate_find(name);
    struct aggregate_call **end = &p->sql->aggregates, *a;
    struct sql_node        *n;

    if (kind == AGGREGATES)
        return NULL;
    a = arena_alloc(&p->sql->arena, sizeof(*a));
    *a = (struct aggregate_call){ .kind = kind };
    parser_advance(p);    /* the parenthesis */
    a->argument = parse_argument(p, a);
    if (kind == AGGREGATE_PERCENTILE)
        parse_percent(p, a);
    parser_expect(p, ')');
    while (*end)
        end = &(*end)->next;
    *end = a;
    n = parser_node(p, NODE_AGGREGATE);
    n->from = (int64_t)p->sql->aggregate_count++;
    return n;
}

/* ---- GROUP BY ---- */

/* second, 10: in milliseconds. */
static int64_t parse_duration(struct parser *p, int64_t unit_ms)
{
    int64_t n = p->token.type == TOKEN_INT ? p->token.number : 0;

    if (n < 1 || n > WINDOW_MAX_MS / unit_ms)
        parser_complain(p, "expected a number of at most %lld", (long long)(WINDOW_MAX_MS / unit_ms));
    parser_advance(p);
    return n * unit_ms;
}

static int64_t parse_unit(struct parser *p)
{
    static const struct { const char *name; int64_t ms; } units[] = {
        { "second", 1000 }, { "minute", 60000 }, { "hour", 3600000 }, { "day", 86400000 },
    };

    for (size_t i = 0; i < ARRAY_LEN(units); i++) {
        if (parser_accept_word(p, units[i].name)) {
            parser_expect(p, ',');
            return units[i].ms;
        }
    }
    parser_complain(p, "expected second, minute, hour or day");
    return 1000;
}

/* One of the three that are no keys; false: it is a key. */
static bool parse_window(struct parser *p, struct grouping *g)
{
    enum { TUMBLING, HOPPING, LATE } kind;
    int64_t                          unit_ms;

    if (parser_accept_word(p, "TumblingWindow"))
        kind = TUMBLING;
    else if (parser_accept_word(p, "HoppingWindow"))
        kind = HOPPING;
    else if (parser_accept_word(p, "LateArrival"))
        kind = LATE;
    else
        return false;
    parser_expect(p, '(');
    unit_ms = parse_unit(p);
    if (kind == LATE) {
        g->late_ms = parse_duration(p, unit_ms);
    } else {
        g->length_ms = g->hop_ms = parse_duration(p, unit_ms);
        if (kind == HOPPING) {
            parser_expect(p, ',');
            g->hop_ms = parse_duration(p, unit_ms);
        }
    }
    parser_expect(p, ')');
    return true;
}

static void check_window(struct parser *p, const struct grouping *g)
{
    if (g->length_ms == 0)
        parser_complain(p, "GROUP BY needs a window, such as TumblingWindow(second, 10),");
    else if (g->length_ms % g->hop_ms || g->length_ms / g->hop_ms > WINDOW_PARTS)
        parser_complain(p, "a window must be one to %d hops long", WINDOW_PARTS);
}

static struct grouping *grouping_of(struct parser *p)
{
    if (!p->sql->group) {
        p->sql->group = arena_alloc(&p->sql->arena, sizeof(*p->sql->group));
        *p->sql->group = (struct grouping){ .late_ms = -1 };
    }
    return p->sql->group;
}

void parse_timestamp(struct parser *p)
{
    if (!parser_accept_word(p, "TIMESTAMP"))
        return;
    if (!parser_accept_word(p, "BY"))
        parser_complain(p, "expected BY");
    grouping_of(p)->time = parser_expression(p);
}

void parse_group(struct parser *p)
{
    size_t            before = p->sql->aggregate_count;
    struct grouping  *g;
    struct sql_node **end;

    if (!parser_accept_word(p, "GROUP"))
        return;
    if (!parser_accept_word(p, "BY"))
        parser_complain(p, "expected BY");
    g = grouping_of(p);
    end = &g->keys;
    do {
        if (parse_window(p, g))
            continue;
        *end = parser_expression(p);
        end = &(*end)->next;
        g->key_count++;
    } while (!p->failed && parser_accept(p, ','));
    if (p->sql->aggregate_count > before)
        parser_complain(p, "an aggregate cannot be grouped by");
    if (parser_accept_word(p, "HAVING"))
        g->having = parser_expression(p);
    g->late_ms = g->late_ms >= 0 ? g->late_ms : g->time ? LATE_MS : 0;
    if (!p->failed)
        check_window(p, g);
}

/* ---- what SELECT may name ---- */

static bool is_same(const struct sql_node *a, const struct sql_node *b);

static bool are_same_steps(const struct step *a, const struct step *b)
{
    for (; a && b; a = a->next, b = b->next)
        if (!view_eq(a->key, b->key) || !a->index != !b->index || (a->index && !is_same(a->index, b->index)))
            return false;
    return !a && !b;
}

static bool is_same(const struct sql_node *a, const struct sql_node *b)
{
    const struct sql_node *x = a->args, *y = b->args;

    if (a->type != b->type || a->compare != b->compare || a->function != b->function || a->count != b->count ||
        a->from != b->from || a->to != b->to || a->has_operand != b->has_operand || a->has_else != b->has_else ||
        (a->type == NODE_CONSTANT && !value_same(&a->constant, &b->constant)) || !are_same_steps(a->path, b->path))
        return false;
    for (; x && y; x = x->next, y = y->next)
        if (!is_same(x, y))
            return false;
    return !x && !y;
}

/* An alias of another field, or a column of the window. */
static bool is_known(const struct sql *s, struct view name)
{
    static const char *const columns[] = { "window", "node", "timestamp", "event", "metadata" };

    for (const struct field *f = s->fields; f; f = f->next)
        if (f->named && view_eq(f->name->key, name))
            return true;
    for (size_t i = 0; i < ARRAY_LEN(columns); i++)
        if (view_eq_str(name, columns[i]))
            return true;
    return false;
}

static bool reads_message(const struct function *f)
{
    for (const struct function *m = sql_message_functions; f && m->name; m++)
        if (m == f)
            return m->min_args < 2;    /* contains_topic() does not */
    return false;
}

/* Keys become their values; what else would need a message is an error. */
static void bind(struct parser *p, struct sql_node *n)
{
    int64_t i = 0;

    for (const struct sql_node *key = p->sql->group->keys; key; key = key->next, i++) {
        if (is_same(n, key)) {
            n->type = NODE_KEY;
            n->from = i;
            return;
        }
    }
    if (n->type == NODE_PATH && !is_known(p->sql, n->path->key))
        parser_complain(p, "\"%.*s\" is neither grouped by nor within an aggregate",
                        (int)min_size(n->path->key.len, 60), n->path->key.p);
    if (n->type == NODE_CALL && reads_message(n->function))
        parser_complain(p, "%s() is neither grouped by nor within an aggregate", n->function->name);
    for (struct sql_node *arg = n->args; arg && !p->failed; arg = arg->next)
        bind(p, arg);
}

void check_group(struct parser *p)
{
    struct sql *s = p->sql;

    if (s->aggregates && (!s->group || s->group->length_ms == 0))
        parser_complain(p, "count(), avg() and so on need GROUP BY ..., TumblingWindow(second, 10)");
    if (!s->group || p->failed)
        return;
    if (s->group->length_ms == 0 || s->foreach)
        parser_complain(p, "TIMESTAMP BY and GROUP BY belong to SELECT with a window");
    for (struct field *f = s->fields; f && !p->failed; f = f->next) {
        if (f->value)
            bind(p, f->value);
        else
            parser_complain(p, "* says nothing of a group");
    }
    if (s->group->having && !p->failed)
        bind(p, s->group->having);
}

/* ---- gathering ---- */

static bool number_of(struct eval *e, const struct value *v, struct value *out)
{
    double real;

    *out = *v;
    if (v->type == VALUE_BOOL)
        *out = value_int(v->truth);
    else if (v->type == VALUE_STRING && text_is_number(v->string, &real))
        *out = value_float(real);
    return value_is_number(out) || value_is_none(v) || eval_fail(e, "an aggregate of something that is no number");
}

/* What one message gives to an aggregate; nothing, where it has no value there. */
static bool gather_argument(struct eval *e, const struct aggregate_call *a, struct value *out)
{
    struct value v;

    if (!a->argument)    /* count(*) */
        return give_int(1, out);
    if (!node_eval(e, a->argument, &v))
        return false;
    if (a->kind != AGGREGATE_COUNT)
        return number_of(e, &v, out);
    *out = value_is_none(&v) ? v : value_int(1);
    return true;
}

static bool gather_time(struct eval *e, const struct grouping *g, int64_t *time_ms)
{
    struct value v;

    if (!g->time)
        return true;
    if (!node_eval(e, g->time, &v))
        return false;
    if (v.type == VALUE_FLOAT && v.real > 0 && v.real < 9e15)
        v = value_int((int64_t)v.real);
    if (v.type != VALUE_INT || v.number < 0)
        return eval_fail(e, "TIMESTAMP BY wants milliseconds since 1970");
    *time_ms = v.number;
    return true;
}

enum sql_outcome sql_gather(const struct sql *s, struct eval *e, struct sql_input *in, int64_t *time_ms,
                            struct value *keys, struct value *arguments)
{
    struct run run = { .in = in, .selected = { .type = VALUE_MAP }, .extra = { .type = VALUE_MAP } };
    bool       wanted = true;
    size_t     i = 0;

    e->context = &run;
    e->says_undefined = true;
    e->status = ST_OK;
    if (s->where && !node_test(e, s->where, &wanted))
        return SQL_FAILED;
    if (!wanted)
        return SQL_NO_RESULT;
    if (!gather_time(e, s->group, time_ms) || !new_list(e, s->group->key_count, keys))
        return SQL_FAILED;
    for (const struct sql_node *key = s->group->keys; key; key = key->next)
        if (!node_eval(e, key, &keys->items[i++]))
            return SQL_FAILED;
    i = 0;
    for (const struct aggregate_call *a = s->aggregates; a; a = a->next)
        if (!gather_argument(e, a, &arguments[i++]))
            return SQL_FAILED;
    return SQL_PASSED;
}

/* ---- concluding ---- */

struct closing {
    const struct sql_window *window;
    struct sql_input        *in;
};

static bool window_column(struct eval *e, void *source, struct view name, struct value *out)
{
    const struct closing *c = source;

    if (view_eq(name, VIEW("timestamp")))
        return give_int(c->window->end_ms, out);
    if (view_eq(name, VIEW("event")))
        return give_string(VIEW("window.closed"), out);
    if (!view_eq(name, VIEW("window")))
        return c->in->column(e, c->in->source, name, out);
    if (!new_map(e, 2, out))
        return false;
    out->count = 2;
    out->members[0] = (struct member){ VIEW("start"), value_int(c->window->start_ms) };
    out->members[1] = (struct member){ VIEW("end"), value_int(c->window->end_ms) };
    return true;
}

enum sql_outcome sql_conclude(const struct sql *s, struct eval *e, struct sql_input *in,
                              const struct sql_window *window, sql_result_fn *result, void *arg)
{
    struct closing   closing = { window, in };
    struct sql_input columns = { window_column, NULL, &closing, { .type = VALUE_UNDEFINED } };
    struct run       run = { .in = &columns, .selected = { .type = VALUE_MAP }, .extra = { .type = VALUE_MAP }, .window = window };
    bool             wanted = true;

    e->context = &run;
    e->says_undefined = true;
    e->status = ST_OK;
    if (!select_fields(e, s->fields) || (s->group->having && !node_test(e, s->group->having, &wanted)))
        return SQL_FAILED;
    if (!wanted)
        return SQL_NO_RESULT;
    result(arg, e, &run.selected);
    return SQL_PASSED;
}

/* For trying a statement: a window with this message alone. */
enum sql_outcome run_window_of_one(const struct sql *s, struct eval *e, struct sql_input *in, sql_result_fn *result,
                                   void *arg)
{
    struct value      keys, *arguments = eval_alloc(e, (s->aggregate_count + 1) * sizeof(*arguments));
    struct sql_window window = { 0 };
    int64_t           time_ms = 0;
    size_t            i = 0;
    enum sql_outcome  outcome = arguments ? sql_gather(s, e, in, &time_ms, &keys, arguments) : SQL_FAILED;

    if (outcome != SQL_PASSED)
        return outcome;
    for (const struct aggregate_call *a = s->aggregates; a; a = a->next, i++) {
        struct accumulator one = { 0 };

        if (!value_is_none(&arguments[i]))
            accumulator_add(&one, a->kind, real_of(&arguments[i]), time_ms);
        arguments[i] = accumulator_result(&one, a->kind, a->percent);
        accumulator_fini(&one);
    }
    window.start_ms = time_ms - time_ms % s->group->hop_ms;
    window.end_ms = window.start_ms + s->group->length_ms;
    window.keys = keys.items;
    window.results = arguments;
    return sql_conclude(s, e, in, &window, result, arg);
}
