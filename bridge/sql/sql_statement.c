/*
 * sql_statement.c - a whole statement:
 *
 *      SELECT fields | FOREACH fields [DO fields] [INCASE condition]
 *      FROM inputs [WHERE condition] [GROUP BY ... [HAVING condition]] [WITH options]
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/sql/sql_parser.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/regex.h"

enum { LATE_MS = 5000 };    /* without LateArrival(), where messages have their own time */

/* What a field is called that has no AS: a reference keeps its path, a text is its own name. */
static struct step *default_name(struct parser *p, const struct sql_node *value, unsigned number)
{
    struct step *s;

    if (value->type == NODE_PATH)
        return value->path;
    if (value->type == NODE_RANGE && value->count > 0 && value->args->type == NODE_PATH)
        return value->args->path;
    s = arena_alloc(&p->sql->arena, sizeof(*s));
    *s = (struct step){ .key = value->type == NODE_CONSTANT && value->constant.type == VALUE_STRING
                                   ? value->constant.string
                                   : arena_printf(&p->sql->arena, "_v_%u", number) };
    return s;
}

static size_t count_history_calls(const struct parser *p)
{
    return p->sql->plan ? p->sql->plan->history_count : 0;
}

/* The indexes of a name are also evaluated where the message is published, which has no history. */
static struct step *parse_field_name(struct parser *p)
{
    size_t       before = count_history_calls(p);
    struct step *name = parser_reference(p);

    if (count_history_calls(p) > before)
        parser_complain(p, "the name of a field cannot use a function with OVER");
    return name;
}

static struct field *parse_fields(struct parser *p)
{
    struct field  *first = NULL;
    struct field **end = &first;
    unsigned       number = 0;

    do {
        struct field *f = arena_alloc(&p->sql->arena, sizeof(*f));

        *f = (struct field){ 0 };
        *end = f;
        end = &f->next;
        if (parser_accept(p, '*'))
            continue;
        f->value = parser_expression(p);
        f->named = parser_accept_keyword(p, KW_AS) || p->token.type == TOKEN_NAME;    /* AS may be left out */
        f->name = f->named ? parse_field_name(p) : default_name(p, f->value, ++number);
    } while (!p->failed && parser_accept(p, ','));
    return first;
}

struct plan *parser_plan(struct parser *p)
{
    if (!p->sql->plan) {
        p->sql->plan = arena_alloc(&p->sql->arena, sizeof(*p->sql->plan));
        *p->sql->plan = (struct plan){ .late_ms = -1, .site_wait_ms = -1 };
    }
    return p->sql->plan;
}

static size_t count_aggregates(const struct parser *p)
{
    return p->sql->plan ? p->sql->plan->aggregate_count : 0;
}

/* `before`: how many there were at the start of the clause. */
static void refuse_aggregates(struct parser *p, size_t before, const char *clause)
{
    if (count_aggregates(p) > before)
        parser_complain(p, "an aggregate in %s: HAVING, behind GROUP BY, is for those", clause);
}

static void parse_statement(struct parser *p)
{
    struct sql *s = p->sql;
    size_t      aggregates;

    if (parser_accept_keyword(p, KW_FOREACH)) {
        s->foreach = true;
        s->fields = parse_fields(p);
        refuse_aggregates(p, 0, "FOREACH");
        if (parser_accept_keyword(p, KW_DO))
            s->output = parse_fields(p);
        aggregates = count_aggregates(p);
        if (parser_accept_keyword(p, KW_INCASE))
            s->incase = parser_expression(p);
        refuse_aggregates(p, aggregates, "INCASE");
    } else {
        parser_expect_keyword(p, KW_SELECT, "SELECT or FOREACH");
        if (!p->failed)
            s->fields = parse_fields(p);
    }
    aggregates = count_aggregates(p);
    if (!p->failed)
        parse_from(p);
    refuse_aggregates(p, aggregates, "FROM");
    if (!p->failed && parser_accept_keyword(p, KW_WHERE))
        s->where = parser_expression(p);
    refuse_aggregates(p, aggregates, "WHERE");
    parse_group(p);
    parse_with(p);
    if (p->token.type != TOKEN_END)
        parser_complain(p, "unexpected text");
}

static void check_foreach(struct parser *p)
{
    const struct field *last = p->sql->fields;

    while (last && last->next)
        last = last->next;
    if (p->sql->foreach && last && !last->value)
        parser_complain(p, "FOREACH needs a list, not *,");
}

static enum status parse(struct view text, bool from_is_optional, char *error, size_t error_size, struct sql **out)
{
    struct sql   *s = mem_zalloc(sizeof(*s));
    struct parser p = { .sql = s, .from_is_optional = from_is_optional, .error = error, .error_size = error_size };

    arena_init(&s->arena);
    s->text = p.text = arena_copy(&s->arena, text);
    parser_advance(&p);
    parse_statement(&p);
    if (!p.failed)
        check_foreach(&p);
    p.is_parsed = true;
    if (!p.failed)
        resolve_inputs(&p);
    if (!p.failed)
        plan_statement(&p);
    if (p.failed) {
        sql_free(s);
        return ST_INVALID;
    }
    *out = s;
    return ST_OK;
}

enum status sql_parse(struct view text, char *error, size_t error_size, struct sql **out)
{
    return parse(text, false, error, error_size, out);
}

enum status sql_parse_check(struct view text, char *error, size_t error_size, struct sql **out)
{
    enum status st = parse(text, true, error, error_size, out);

    if (st != ST_OK || !(*out)->is_slow)
        return st;
    (void)snprintf(error, error_size, "jq() and other functions that wait are for rules only");
    sql_free(*out);
    return ST_INVALID;
}

struct sql *sql_ref(struct sql *s)
{
    (void)atomic_fetch_add_explicit(&s->more_refs, 1, memory_order_relaxed);
    return s;
}

void sql_free(struct sql *s)
{
    if (!s || atomic_fetch_sub_explicit(&s->more_refs, 1, memory_order_acq_rel) > 0)
        return;
    for (const struct sql_node *n = s->newest; n; n = n->older)
        regex_free(n->regex);
    if (s->observer.release)
        s->observer.release(s->observer.arg);
    arena_fini(&s->arena);
    free(s);
}

void sql_observe(struct sql *s, struct sql_observer observer)
{
    assert(!s->observer.on_mismatch && observer.on_mismatch);
    s->observer = observer;
}

size_t sql_from_count(const struct sql *s)
{
    return s->from_count;
}

struct view sql_from(const struct sql *s, size_t i)
{
    const struct topic *t = s->from;

    assert(i < s->from_count);
    while (i-- > 0)
        t = t->next;
    return t->filter;
}

struct view sql_lookup_table(const struct sql *s, size_t i)
{
    const struct table_join *t = s->tables;

    while (t && i-- > 0)
        t = t->next;
    return t ? t->table : VIEW_NONE;
}

bool sql_is_stateful(const struct sql *s)
{
    return s->is_stateful;
}

bool sql_has_window(const struct sql *s)
{
    return s->is_stateful && s->plan->group;
}

bool sql_has_event_time(const struct sql *s)
{
    return s->plan->sides[SIDE_LEFT].time != NULL;
}

uint32_t sql_shape(const struct sql *s)
{
    return s->plan->shape;
}

int64_t sql_late_ms(const struct sql *s)
{
    return s->plan->late_ms >= 0 ? s->plan->late_ms : sql_has_event_time(s) ? LATE_MS : 0;
}

int64_t sql_site_wait_ms(const struct sql *s)
{
    return s->plan->site_wait_ms;
}
