/*
 * sql_join.c - parses what stands behind FROM, and gives names their inputs.
 *
 *   FROM "topic" {, "topic"} [[AS] alias] [TIMESTAMP BY time [OVER key {, key}]]
 *   [INNER | LEFT [OUTER]] JOIN "topic" [AS] alias [TIMESTAMP BY time] ON ... AND DATEDIFF(unit, a, b) BETWEEN m AND n
 *   {[INNER | LEFT [OUTER]] JOIN table [[AS] alias] ON alias.key = ...}
 */
#include "bridge/sql/sql_parser.h"
#include "broker/lib/base/text_file.h"

/* ---- inputs ---- */

static void parse_topics(struct parser *p, unsigned side)
{
    struct topic **end = &p->sql->from;

    while (*end)
        end = &(*end)->next;
    do {
        if (p->token.type != TOKEN_NAME && p->token.type != TOKEN_STRING) {
            parser_complain(p, "expected a topic filter in quotes");
            return;
        }
        *end = arena_alloc(&p->sql->arena, sizeof(**end));
        **end = (struct topic){ .filter = p->token.text, .side = side };
        end = &(*end)->next;
        p->sql->from_count++;
        parser_advance(p);
    } while (!p->failed && parser_accept(p, ','));
}

static bool is_clause_word(struct view word)
{
    static const char *const words[] = { "TIMESTAMP", "JOIN", "INNER", "LEFT", "RIGHT", "FULL", "CROSS", "ON", "GROUP", "WITH" };

    for (size_t i = 0; i < ARRAY_LEN(words); i++) {
        if (text_is_word(word, words[i]))
            return true;
    }
    return false;
}

/* Empty: there is none. */
static struct view parse_alias(struct parser *p)
{
    bool        is_announced = parser_accept_keyword(p, KW_AS);
    struct view alias = p->token.text;

    if (p->token.type == TOKEN_NAME && !p->token.quoted && !is_clause_word(alias)) {
        parser_advance(p);
        return alias;
    }
    if (is_announced)
        parser_complain(p, "expected a name");
    return VIEW_NONE;
}

static void parse_timestamp(struct parser *p, unsigned side_number)
{
    struct side      *side;
    struct sql_node **end;

    if (!parser_accept_word(p, "TIMESTAMP"))
        return;
    parser_expect_word(p, "BY");
    side = &parser_plan(p)->sides[side_number];
    if (side->time)
        parser_complain(p, "an input has one TIMESTAMP BY");
    side->time = parser_expression(p);
    if (!parser_accept_word(p, "OVER"))
        return;
    end = &side->device_keys;
    do {
        *end = parser_expression(p);
        end = &(*end)->next;
        side->device_key_count++;
    } while (!p->failed && parser_accept(p, ','));
}

/* ---- joins ---- */

static int side_named(const struct plan *plan, struct view name)
{
    for (int side = 0; plan && side < SIDES; side++) {
        if (plan->sides[side].alias.len > 0 && view_eq(plan->sides[side].alias, name))
            return side;
    }
    return -1;
}

static const struct table_join *table_named(const struct sql *s, struct view name)
{
    const struct table_join *t = s->tables;

    while (t && !view_eq(t->alias, name))
        t = t->next;
    return t;
}

static int parse_side(struct parser *p)
{
    int side = p->token.type == TOKEN_NAME ? side_named(p->sql->plan, p->token.text) : -1;

    if (side < 0)
        parser_complain(p, "expected the name of an input");
    parser_advance(p);
    return side;
}

struct sql_node *parse_datediff(struct parser *p)
{
    struct stream_join *join = p->sql->plan ? p->sql->plan->join : NULL;
    struct sql_node    *n = parser_node(p, NODE_CONSTANT);
    int64_t             unit_ms, min_ms, max_ms;
    int                 first;

    if (!join || join->on || join->bound) {
        parser_complain(p,
                        "DATEDIFF() belongs once into the ON of a join of two topics; elsewhere, subtract the times");
        return n;
    }
    parser_expect(p, '(');
    unit_ms = parse_unit(p);
    first = parse_side(p);
    parser_expect(p, ',');
    if (parse_side(p) == first)
        parser_complain(p, "DATEDIFF() compares the two inputs");
    parser_expect(p, ')');
    parser_expect_word(p, "BETWEEN");
    min_ms = parse_amount(p, unit_ms, AMOUNT_SIGNED);
    parser_expect_keyword(p, KW_AND, "AND");
    max_ms = parse_amount(p, unit_ms, AMOUNT_SIGNED);
    if (min_ms > max_ms)
        parser_complain(p, "BETWEEN wants the smaller number first");
    join->min_ms = first == SIDE_LEFT ? min_ms : -max_ms;
    join->max_ms = first == SIDE_LEFT ? max_ms : -min_ms;
    join->bound = n;
    n->constant = value_bool(true);
    return n;
}

static void parse_stream_join(struct parser *p, bool is_left)
{
    struct plan *plan = parser_plan(p);

    if (plan->join || p->sql->tables || p->sql->foreach) {
        parser_complain(p, "two topics can be joined by a SELECT without any other JOIN");
        return;
    }
    plan->join = arena_alloc(&p->sql->arena, sizeof(*plan->join));
    *plan->join = (struct stream_join){ .is_left = is_left };
    parse_topics(p, SIDE_RIGHT);
    plan->sides[SIDE_RIGHT].alias = parse_alias(p);
    if (side_named(plan, plan->sides[SIDE_RIGHT].alias) != SIDE_RIGHT || plan->sides[SIDE_LEFT].alias.len == 0)
        parser_complain(p, "each input of a join needs a name of its own, as in FROM \"x\" AS a JOIN \"y\" AS b,");
    for (const struct topic *t = p->sql->from; t; t = t->next) {
        if (view_starts_with(t->filter, VIEW("$events/")) || view_starts_with(t->filter, VIEW("$bridges/")) ||
            view_starts_with(t->filter, VIEW("$sources/")))
            parser_complain(p, "a join reads topics; republish events and sources first");
    }
    parse_timestamp(p, SIDE_RIGHT);
    parser_expect_word(p, "ON");
    plan->join->on = parser_expression(p);
}

static void parse_table_join(struct parser *p, bool is_left)
{
    struct table_join *t = arena_alloc(&p->sql->arena, sizeof(*t)), **end = &p->sql->tables;

    *t = (struct table_join){ .table = p->token.text, .is_left = is_left };
    if (parser_plan(p)->join)
        parser_complain(p, "two topics can be joined by a SELECT without any other JOIN");
    parser_advance(p);
    t->alias = parse_alias(p);
    t->alias = t->alias.len > 0 ? t->alias : t->table;
    if (side_named(p->sql->plan, t->alias) >= 0 || table_named(p->sql, t->alias))
        parser_complain(p, "two inputs have the same name");
    parser_expect_word(p, "ON");
    t->on = parser_expression(p);
    while (*end)
        end = &(*end)->next;
    *end = t;
    parse_timestamp(p, SIDE_LEFT);
}

/* False: no join follows. */
static bool parse_join(struct parser *p)
{
    bool is_left = parser_accept_word(p, "LEFT");

    if (parser_accept_word(p, "RIGHT") || parser_accept_word(p, "FULL") || parser_accept_word(p, "CROSS"))
        parser_complain(p, "a join is either INNER or LEFT");
    if (is_left)
        (void)parser_accept_word(p, "OUTER");
    if (is_left || parser_accept_word(p, "INNER"))
        parser_expect_word(p, "JOIN");
    else if (!parser_accept_word(p, "JOIN"))
        return false;
    if (p->token.type == TOKEN_NAME && !p->token.quoted)
        parse_table_join(p, is_left);
    else
        parse_stream_join(p, is_left);
    return true;
}

void parse_from(struct parser *p)
{
    struct token after_topics;
    struct view  alias;

    if (p->from_is_optional && !(p->token.type == TOKEN_KEYWORD && p->token.keyword == KW_FROM))
        return;
    parser_expect_keyword(p, KW_FROM, "FROM");
    parse_topics(p, SIDE_LEFT);
    if (p->token.type == TOKEN_SYMBOL && p->token.symbol == '/')
        parser_complain(p, "a topic with several levels needs double quotes,");
    after_topics = p->token;
    alias = parse_alias(p);
    if (alias.len > 0)
        parser_plan(p)->sides[SIDE_LEFT].alias = alias;
    parse_timestamp(p, SIDE_LEFT);
    while (!p->failed && parse_join(p)) {}
    if (alias.len > 0 && !p->sql->plan->join && !p->sql->tables && !p->failed) {    /* more likely a misspelt WHERE */
        p->token = after_topics;
        parser_complain(p, "unexpected text");
    }
}

/* ---- names ---- */

static void resolve_node(struct parser *p, struct sql_node *n)
{
    const struct plan *plan = p->sql->plan;
    struct view        first = n->type == NODE_PATH ? n->path->key : n->qualifier;
    int                side = side_named(plan, first);

    if (n->type == NODE_PATH && table_named(p->sql, first))
        n->type = NODE_LOOKUP;
    if (n->qualifier.len > 0 && (side < 0 || !node_reads_message(n)))
        parser_complain(p, "unknown function \"%.*s.%s\"", (int)min_size(first.len, 60), first.p, n->function->name);
    if (side < 0)
        return;
    n->side = plan->join ? (uint8_t)(side + 1) : 0;
    if (n->type != NODE_PATH)
        return;
    if (n->path->next && n->path->next->key.p)
        n->path = n->path->next;
    else
        parser_complain(p, "\"%.*s\" is an input; name one of its columns, such as payload,", VIEW_ARG(first));
}

/* Whether a name below the node begins with `first`. */
static bool mentions(const struct sql_node *n, struct view first)
{
    if (!n)
        return false;
    if ((n->type == NODE_PATH || n->type == NODE_LOOKUP) && view_eq(n->path->key, first))
        return true;
    for (const struct sql_node *arg = n->args; arg; arg = arg->next) {
        if (mentions(arg, first))
            return true;
    }
    for (const struct step *s = n->path; s; s = s->next) {
        if (mentions(s->index, first))
            return true;
    }
    return false;
}

static void note_table_key(struct parser *p, struct table_join *t, struct sql_node *column, struct sql_node *value)
{
    struct equality *key;

    if (column->type != NODE_LOOKUP || !view_eq(column->path->key, t->alias) || !column->path->next ||
        column->path->next->next || mentions(value, t->alias))
        return;
    key = arena_alloc(&p->sql->arena, sizeof(*key));
    *key = (struct equality){ .sides = { value, column }, .next = t->keys };
    t->keys = key;
}

static void find_table_keys(struct parser *p, struct table_join *t, struct sql_node *n)
{
    if (n->type == NODE_AND) {
        find_table_keys(p, t, n->args);
        find_table_keys(p, t, n->args->next);
    } else if (n->type == NODE_COMPARE && n->compare == CMP_EQ) {
        note_table_key(p, t, n->args, n->args->next);
        note_table_key(p, t, n->args->next, n->args);
    }
}

static bool depends_on_item(const struct sql *s, const struct table_join *t)
{
    const struct field *list = s->fields;

    while (list->next)
        list = list->next;
    for (const struct table_join *earlier = s->tables; earlier != t; earlier = earlier->next) {
        if (earlier->is_per_item && mentions(t->on, earlier->alias))
            return true;
    }
    return mentions(t->on, list->named ? list->name->key : VIEW("item"));
}

static void resolve_table(struct parser *p, struct table_join *t)
{
    int len = (int)min_size(t->alias.len, 60);

    find_table_keys(p, t, t->on);
    if (!t->keys)
        parser_complain(p, "ON has to compare the table's key with a value, as in %.*s.id = payload.id,", len,
                        t->alias.p);
    for (const struct table_join *later = t->next; later; later = later->next) {
        if (mentions(t->on, later->alias))
            parser_complain(p, "the ON of \"%.*s\" uses a table that is joined after it", len, t->alias.p);
    }
    if (!p->sql->foreach)
        return;
    t->is_per_item = depends_on_item(p->sql, t);
    if (t->is_per_item && mentions(p->sql->where, t->alias))
        parser_complain(p, "\"%.*s\" is joined to each item, so use INCASE for it in place of WHERE", len, t->alias.p);
    for (const struct field *f = p->sql->fields; f; f = f->next) {
        if (mentions(f->value, t->alias))
            parser_complain(p, "the columns of \"%.*s\" belong behind DO", len, t->alias.p);
    }
}

void resolve_inputs(struct parser *p)
{
    for (struct sql_node *n = p->sql->newest; n && !p->failed; n = n->older)
        resolve_node(p, n);
    for (struct table_join *t = p->sql->tables; t && !p->failed; t = t->next)
        resolve_table(p, t);
}
