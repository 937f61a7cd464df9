/*
 * sql_statement.c - a whole statement:
 *
 *      SELECT fields | FOREACH fields [DO fields] [INCASE condition]
 *      FROM "topic" { , "topic" } [TIMESTAMP BY ...] [WHERE condition] [GROUP BY ...] [HAVING condition]
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/sql/sql_parser.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/regex.h"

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
        f->name = f->named ? parser_reference(p) : default_name(p, f->value, ++number);
    } while (!p->failed && parser_accept(p, ','));
    return first;
}

static void parse_from(struct parser *p)
{
    struct topic **end = &p->sql->from;

    if (p->from_is_optional && !(p->token.type == TOKEN_KEYWORD && p->token.keyword == KW_FROM))
        return;
    parser_expect_keyword(p, KW_FROM, "FROM");
    do {
        struct topic *t = arena_alloc(&p->sql->arena, sizeof(*t));

        if (p->token.type != TOKEN_NAME && p->token.type != TOKEN_STRING) {
            parser_complain(p, "expected a topic filter in quotes");
            return;
        }
        *t = (struct topic){ .filter = p->token.text };
        *end = t;
        end = &t->next;
        p->sql->from_count++;
        parser_advance(p);
    } while (!p->failed && parser_accept(p, ','));
}

static void parse_statement(struct parser *p)
{
    struct sql *s = p->sql;
    size_t      aggregates;

    if (parser_accept_keyword(p, KW_FOREACH)) {
        s->foreach = true;
        s->fields = parse_fields(p);
        if (parser_accept_keyword(p, KW_DO))
            s->output = parse_fields(p);
        if (parser_accept_keyword(p, KW_INCASE))
            s->incase = parser_expression(p);
    } else {
        parser_expect_keyword(p, KW_SELECT, "SELECT or FOREACH");
        if (!p->failed)
            s->fields = parse_fields(p);
    }
    if (!p->failed)
        parse_from(p);
    parse_timestamp(p);
    aggregates = s->aggregate_count;
    if (!p->failed && parser_accept_keyword(p, KW_WHERE))
        s->where = parser_expression(p);
    if (s->aggregate_count > aggregates)
        parser_complain(p, "an aggregate in WHERE: HAVING, behind GROUP BY, is for those");
    parse_group(p);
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
    p.text = arena_copy(&s->arena, text);
    parser_advance(&p);
    parse_statement(&p);
    if (!p.failed)
        check_foreach(&p);
    if (!p.failed)
        check_group(&p);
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
    arena_fini(&s->arena);
    free(s);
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
