/*
 * sql_parse.c - tokens to the tree of an expression, by descent. From loosest to tightest:
 *
 *      condition   = conjunction { OR conjunction }
 *      conjunction = negation { AND negation }
 *      negation    = [NOT] comparison
 *      comparison  = sum [ (= != < ...) sum | [NOT] predicate | IS [NOT] NULL ]
 *      predicate   = IN ( list ) | BETWEEN sum AND sum | LIKE sum [ESCAPE sum]
 *      sum         = product { (+ -) product }
 *      product     = sign { (* / div mod) sign }
 *      sign        = { + - } primary
 *      primary     = constant | CASE | ( condition ) | [ list ] | [m..n] | name path | name ( arguments )
 *
 * This takes more than EMQX's grammar does (conditions as fields, for one), and nothing differently.
 */
#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "bridge/sql/sql_parser.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text_file.h"

/* ---- tokens ---- */

void parser_complain(struct parser *p, const char *fmt, ...)
{
    va_list args;
    int     n;

    if (p->failed)
        return;
    p->failed = true;
    va_start(args, fmt);
    n = vsnprintf(p->error, p->error_size, fmt, args);
    va_end(args);
    if (n >= 0 && (size_t)n < p->error_size && !p->is_parsed)
        (void)snprintf(p->error + n, p->error_size - (size_t)n, " at \"%.*s\" (byte %zu)",
                       (int)min_size(20, p->text.len - p->token.at), p->text.p + p->token.at, p->token.at);
    else if (n > 0 && (size_t)n < p->error_size && p->error[n - 1] == ',')
        p->error[n - 1] = '\0';
}

void parser_advance(struct parser *p)
{
    bool        after_dot = p->token.type == TOKEN_SYMBOL && p->token.symbol == '.';
    const char *why;

    if (sql_next_token(p->text, p->next, after_dot, &p->token, &p->next, &why))
        return;
    parser_complain(p, "%s", why);
    p->token.type = TOKEN_END;
}

static bool is_symbol(const struct parser *p, char c)
{
    return p->token.type == TOKEN_SYMBOL && p->token.symbol == c;
}

bool parser_accept(struct parser *p, char c)
{
    if (!is_symbol(p, c))
        return false;
    parser_advance(p);
    return true;
}

static bool is_word(const struct token *t, const char *word)
{
    return t->type == TOKEN_NAME && !t->quoted && text_is_word(t->text, word);
}

/* The token behind the one that is looked at. */
static struct token peek(const struct parser *p)
{
    struct token t;
    size_t       next;
    const char  *why;

    return sql_next_token(p->text, p->next, false, &t, &next, &why) ? t : (struct token){ .type = TOKEN_END };
}

bool parser_accept_word(struct parser *p, const char *word)
{
    if (!is_word(&p->token, word))
        return false;
    parser_advance(p);
    return true;
}

void parser_expect_word(struct parser *p, const char *word)
{
    if (!parser_accept_word(p, word))
        parser_complain(p, "expected %s", word);
}

bool parser_is_call(const struct parser *p, const char *word)
{
    struct token next = is_word(&p->token, word) ? peek(p) : (struct token){ .type = TOKEN_END };

    return next.type == TOKEN_SYMBOL && next.symbol == '(';
}

/* Such a word may also be the name of a field without AS, but then no value follows it. */
static bool accept_operator(struct parser *p, const char *word)
{
    struct token next = is_word(&p->token, word) ? peek(p) : (struct token){ .type = TOKEN_END };
    bool         ends_field = next.type == TOKEN_END || (next.type == TOKEN_KEYWORD && next.keyword != KW_CASE) ||
                      (next.type == TOKEN_SYMBOL && strchr(",.[", next.symbol));

    if (ends_field)
        return false;
    return parser_accept_word(p, word);
}

bool parser_accept_keyword(struct parser *p, enum keyword k)
{
    if (p->token.type != TOKEN_KEYWORD || p->token.keyword != k)
        return false;
    parser_advance(p);
    return true;
}

void parser_expect(struct parser *p, char c)
{
    if (!parser_accept(p, c))
        parser_complain(p, "expected \"%c\"", c);
}

void parser_expect_keyword(struct parser *p, enum keyword k, const char *name)
{
    if (!parser_accept_keyword(p, k))
        parser_complain(p, "expected %s", name);
}

/* ---- nodes ---- */

/* Never NULL, so that callers need not look: a parser that failed reads on to the end without effect. */
struct sql_node *parser_node(struct parser *p, enum node_type type)
{
    struct sql_node *n = arena_alloc(&p->sql->arena, sizeof(*n));

    if (++p->nodes > SQL_NODES) {
        parser_complain(p, "more than %d parts", SQL_NODES);
        p->token.type = TOKEN_END;
    }
    *n = (struct sql_node){ .type = type, .older = p->sql->newest };
    p->sql->newest = n;
    return n;
}

void parser_add(struct sql_node *owner, struct sql_node *arg)
{
    struct sql_node **end = &owner->args;

    while (*end)
        end = &(*end)->next;
    *end = arg;
    owner->count++;
}

static struct sql_node *node_of_two(struct parser *p, enum node_type type, struct sql_node *a, struct sql_node *b)
{
    struct sql_node *n = parser_node(p, type);

    parser_add(n, a);
    parser_add(n, b);
    return n;
}

static struct sql_node *constant(struct parser *p, struct value v)
{
    struct sql_node *n = parser_node(p, NODE_CONSTANT);

    n->constant = v;
    return n;
}

static struct sql_node *parse_sum(struct parser *p);

/* ---- names and paths ---- */

/* A doubled quote is one. */
static struct view unquote(struct parser *p, struct view v)
{
    char  *copy;
    size_t len = 0;

    if (!memmem(v.p, v.len, "''", 2))
        return v;
    copy = arena_alloc(&p->sql->arena, v.len + 1);
    for (size_t i = 0; i < v.len; i++) {
        copy[len++] = v.p[i];
        if (v.p[i] == '\'' && i + 1 < v.len && v.p[i + 1] == '\'')
            i++;
    }
    return (struct view){ copy, len };
}

static struct step *parse_index(struct parser *p)
{
    struct step *s = arena_alloc(&p->sql->arena, sizeof(*s));
    bool         negative = is_symbol(p, '-');

    *s = (struct step){ 0 };
    if (++p->depth > SQL_DEPTH) {
        parser_complain(p, "nested deeper than %d", SQL_DEPTH);
        return s;
    }
    s->index = parse_sum(p);
    p->depth--;
    if (s->index->type == NODE_CONSTANT && s->index->constant.type == VALUE_INT && s->index->constant.number == 0)
        s->end = negative ? 1 : -1;
    else if (s->index->type == NODE_NEGATE && s->index->args->type == NODE_CONSTANT &&
             s->index->args->constant.type == VALUE_INT && s->index->args->constant.number == 0)
        s->end = 1;
    parser_expect(p, ']');
    return s;
}

static struct step *parse_key(struct parser *p)
{
    struct step *s = arena_alloc(&p->sql->arena, sizeof(*s));
    size_t       start = p->token.at;

    *s = (struct step){ .key = VIEW("") };
    if (p->token.type == TOKEN_NAME)
        s->key = p->token.text;
    else if (p->token.type == TOKEN_STRING)
        s->key = unquote(p, p->token.text);
    else if (p->token.type == TOKEN_INT)
        s->key = (struct view){ p->text.p + start, p->next - start };
    else
        parser_complain(p, "expected a name");
    parser_advance(p);
    return s;
}

/* What follows the first name: .key and [index], until something else comes or a range. */
static struct step *parse_path(struct parser *p, struct view first)
{
    struct step  *path = arena_alloc(&p->sql->arena, sizeof(*path));
    struct step **end = &path->next;

    *path = (struct step){ .key = first };
    for (unsigned steps = 1; !p->failed; steps++) {
        if (steps > SQL_VALUE_DEPTH) {
            parser_complain(p, "a path of more than %d steps", SQL_VALUE_DEPTH);
            break;
        }
        if (parser_accept(p, '.'))
            *end = parse_key(p);
        else if (parser_accept(p, '['))
            *end = parse_index(p);
        else
            break;
        end = &(*end)->next;
    }
    return path;
}

struct step *parser_reference(struct parser *p)
{
    struct view name = p->token.text;

    if (p->token.type != TOKEN_NAME) {
        parser_complain(p, "expected a name");
        return NULL;
    }
    parser_advance(p);
    return parse_path(p, name);
}

/* ---- calls ---- */

static void compile_regex(struct parser *p, struct sql_node *call)
{
    const struct sql_node *x = call->args;
    char                   why[160];

    for (unsigned i = 1; x && i < call->function->regex_arg; i++)
        x = x->next;
    if (!x || x->type != NODE_CONSTANT || x->constant.type != VALUE_STRING)
        return;    /* compiled when its value is known */
    if (regex_compile(x->constant.string, why, sizeof(why), &call->regex) != ST_OK)
        parser_complain(p, "%s: bad regular expression: %s", call->function->name, why);
}

static const struct function *find_in_any_case(struct view name)
{
    const struct function *exact = sql_function_find(name);
    char                   lower[64];

    if (exact || name.len > sizeof(lower))
        return exact;
    for (size_t i = 0; i < name.len; i++)
        lower[i] = (char)tolower((unsigned char)name.p[i]);
    return sql_function_find((struct view){ lower, name.len });
}

static struct sql_node *parse_call(struct parser *p, struct view name)
{
    struct sql_node *call = text_is_word(name, "DATEDIFF") ? parse_datediff(p) : parse_history(p, name);

    if (call || (call = parse_aggregate(p, name)))
        return call;
    call = parser_node(p, NODE_CALL);
    if (!MAINSPRING_WITH_JQ && text_is_word(name, "jq")) {
        parser_complain(p, "function jq is not in this build");
        return call;
    }
    call->function = find_in_any_case(name);
    if (!call->function) {
        parser_complain(p, "unknown function \"%.*s\"", (int)min_size(name.len, 60), name.p);
        return call;
    }
    name = view_of(call->function->name);
    call->null_rule = function_null_rule(call->function);
    p->sql->is_slow |= function_find_in(sql_slow_functions, name) != NULL;
    p->sql->keeps_state |= function_find_in(sql_outside_functions, name) != NULL;
    parser_advance(p);    /* the parenthesis */
    if (!is_symbol(p, ')')) {
        do
            parser_add(call, parser_expression(p));
        while (parser_accept(p, ',') && !p->failed);
    }
    parser_expect(p, ')');
    if (p->failed)
        return call;
    if (call->count < call->function->min_args || call->count > call->function->max_args)
        parser_complain(p, "%s: wrong number of arguments, %zu,", call->function->name, call->count);
    else if (call->function->regex_arg)
        compile_regex(p, call);
    return call;
}

/* ---- primaries ---- */

/* System.Timestamp(), or a.topic(2) for an input of a join. */
static struct sql_node *parse_qualified_call(struct parser *p, struct sql_node *name)
{
    const struct step *path = name->path;
    struct sql_node   *call;

    *name = (struct sql_node){ .type = NODE_CONSTANT, .older = name->older };
    if (text_is_word(path->key, "System") && text_is_word(path->next->key, "Timestamp")) {
        parser_expect(p, '(');
        parser_expect(p, ')');
        return parser_node(p, NODE_TIME);
    }
    call = parse_call(p, path->next->key);
    if (call->type == NODE_CALL)
        call->qualifier = path->key;
    else
        parser_complain(p, "only a function of the message can follow the name of an input");
    return call;
}

static struct sql_node *parse_name(struct parser *p)
{
    struct token     name = p->token;
    struct sql_node *n;

    parser_advance(p);
    if (!name.quoted && is_symbol(p, '('))
        return parse_call(p, name.text);
    if (!name.quoted && (view_eq(name.text, VIEW("true")) || view_eq(name.text, VIEW("false"))))
        return constant(p, value_bool(name.text.p[0] == 't'));
    n = parser_node(p, NODE_PATH);
    n->path = parse_path(p, name.text);
    n->is_quoted = name.quoted;
    if (is_symbol(p, '(') && n->path->next && n->path->next->key.p && !n->path->next->next)
        return parse_qualified_call(p, n);
    if (p->token.type == TOKEN_RANGE) {    /* a[2..3] */
        struct sql_node *range = parser_node(p, NODE_RANGE);

        range->from = p->token.number;
        range->to = p->token.to;
        parser_add(range, n);
        parser_advance(p);
        return range;
    }
    return n;
}

/* CASE [operand] {WHEN condition THEN value} [ELSE value] END */
static struct sql_node *parse_case(struct parser *p)
{
    struct sql_node *n = parser_node(p, NODE_CASE);

    if (p->token.type != TOKEN_KEYWORD || p->token.keyword != KW_WHEN) {
        n->has_operand = true;
        parser_add(n, parser_expression(p));
    }
    while (!p->failed && parser_accept_keyword(p, KW_WHEN)) {
        parser_add(n, parser_expression(p));
        parser_expect_keyword(p, KW_THEN, "THEN");
        parser_add(n, parser_expression(p));
    }
    if (n->count < 2)
        parser_complain(p, "expected WHEN");
    if (parser_accept_keyword(p, KW_ELSE)) {
        n->has_else = true;
        parser_add(n, parser_expression(p));
    }
    parser_expect_keyword(p, KW_END, "END");
    return n;
}

static struct sql_node *parse_list(struct parser *p, char close)
{
    struct sql_node *n = parser_node(p, NODE_LIST);

    if (parser_accept(p, close))
        return n;
    do
        parser_add(n, parser_expression(p));
    while (parser_accept(p, ',') && !p->failed);
    parser_expect(p, close);
    return n;
}

static struct sql_node *parse_literal(struct parser *p)
{
    struct token     t = p->token;
    struct sql_node *n;
    struct value     exact;

    parser_advance(p);
    switch (t.type) {
    case TOKEN_STRING:
        return constant(p, value_string(unquote(p, t.text)));
    case TOKEN_INT:
        return constant(p, value_int(t.number));
    case TOKEN_FLOAT:
        return constant(p, integer_read(t.text, &exact) ? exact : value_float(t.real));
    default:    /* TOKEN_RANGE */
        n = parser_node(p, NODE_RANGE);
        n->from = t.number;
        n->to = t.to;
        return n;
    }
}

static struct sql_node *parse_primary(struct parser *p)
{
    struct sql_node *n;

    switch (p->token.type) {
    case TOKEN_NAME:
        return parse_name(p);
    case TOKEN_STRING:
    case TOKEN_INT:
    case TOKEN_FLOAT:
    case TOKEN_RANGE:
        return parse_literal(p);
    case TOKEN_KEYWORD:
        if (parser_accept_keyword(p, KW_CASE))
            return parse_case(p);
        break;
    case TOKEN_SYMBOL:
        if (parser_accept(p, '[')) {
            return parse_list(p, ']');
        }
        if (parser_accept(p, '(')) {
            n = parser_expression(p);
            parser_expect(p, ')');
            return n;
        }
        break;
    default:
        break;
    }
    parser_complain(p, "expected a value");
    return parser_node(p, NODE_CONSTANT);
}

/* ---- operators ---- */

static struct sql_node *parse_sign(struct parser *p)
{
    struct sql_node *n;

    while (parser_accept(p, '+'))
        continue;
    if (!parser_accept(p, '-'))
        return parse_primary(p);
    if (++p->depth > SQL_DEPTH) {
        parser_complain(p, "nested deeper than %d", SQL_DEPTH);
        return parser_node(p, NODE_CONSTANT);
    }
    n = parser_node(p, NODE_NEGATE);
    parser_add(n, parse_sign(p));
    p->depth--;
    return n;
}

static struct sql_node *parse_modulo(struct parser *p, struct sql_node *dividend)
{
    struct sql_node *n = node_of_two(p, NODE_CALL, dividend, parse_sign(p));

    n->function = sql_function_find(VIEW("mod"));
    return n;
}

static struct sql_node *parse_product(struct parser *p)
{
    struct sql_node *n = parse_sign(p);

    while (!p->failed) {
        if (parser_accept(p, '*'))
            n = node_of_two(p, NODE_MULTIPLY, n, parse_sign(p));
        else if (parser_accept(p, '/'))
            n = node_of_two(p, NODE_DIVIDE, n, parse_sign(p));
        else if (parser_accept(p, 'd'))
            n = node_of_two(p, NODE_DIV, n, parse_sign(p));
        else if (accept_operator(p, "mod"))
            n = parse_modulo(p, n);
        else
            break;
    }
    return n;
}

static struct sql_node *parse_sum(struct parser *p)
{
    struct sql_node *n = parse_product(p);

    while (!p->failed) {
        if (parser_accept(p, '+'))
            n = node_of_two(p, NODE_ADD, n, parse_product(p));
        else if (parser_accept(p, '-'))
            n = node_of_two(p, NODE_SUBTRACT, n, parse_product(p));
        else
            break;
    }
    return n;
}

static struct sql_node *parse_in(struct parser *p, struct sql_node *what)
{
    struct sql_node *n = parser_node(p, NODE_IN);

    parser_add(n, what);
    parser_expect(p, '(');
    do
        parser_add(n, parser_expression(p));
    while (parser_accept(p, ',') && !p->failed);
    parser_expect(p, ')');
    return n;
}

/* NULL: none follows, and nothing was read. */
static struct sql_node *parse_predicate(struct parser *p, struct sql_node *what)
{
    struct sql_node *n;

    if (parser_accept_keyword(p, KW_IN))
        return parse_in(p, what);
    if (accept_operator(p, "BETWEEN")) {
        n = node_of_two(p, NODE_BETWEEN, what, parse_sum(p));
        parser_expect_keyword(p, KW_AND, "AND");
        parser_add(n, parse_sum(p));
        return n;
    }
    if (!accept_operator(p, "LIKE"))
        return NULL;
    n = node_of_two(p, NODE_LIKE, what, parse_sum(p));
    if (accept_operator(p, "ESCAPE"))
        parser_add(n, parse_sum(p));
    return n;
}

static struct sql_node *negated(struct parser *p, struct sql_node *what)
{
    struct sql_node *n = parser_node(p, NODE_NOT);

    parser_add(n, what);
    return n;
}

/* Without NULL or NOT behind it, IS may be the name of a field. */
static bool is_null_test(const struct parser *p)
{
    struct token next = is_word(&p->token, "IS") ? peek(p) : (struct token){ .type = TOKEN_END };

    return is_word(&next, "NULL") || (next.type == TOKEN_KEYWORD && next.keyword == KW_NOT);
}

static struct sql_node *parse_null_test(struct parser *p, struct sql_node *what)
{
    struct sql_node *n = parser_node(p, NODE_CALL);

    n->function = sql_function_find(VIEW("is_null_var"));
    n->null_rule = function_null_rule(n->function);
    parser_add(n, what);
    parser_advance(p);
    if (parser_accept_keyword(p, KW_NOT))
        n = negated(p, n);
    parser_expect_word(p, "NULL");
    return n;
}

static struct sql_node *parse_comparison(struct parser *p)
{
    struct sql_node *n = parse_sum(p), *predicate;

    if (p->token.type == TOKEN_COMPARE) {
        enum comparison compare = p->token.compare;

        parser_advance(p);
        n = node_of_two(p, NODE_COMPARE, n, parse_sum(p));
        n->compare = compare;
    } else if ((predicate = parse_predicate(p, n))) {
        n = predicate;
    } else if (parser_accept_keyword(p, KW_NOT)) {
        predicate = parse_predicate(p, n);
        if (predicate)
            n = negated(p, predicate);
        else
            parser_complain(p, "expected IN, BETWEEN or LIKE");
    } else if (is_null_test(p)) {
        n = parse_null_test(p, n);
    }
    return n;
}

static struct sql_node *parse_negation(struct parser *p)
{
    unsigned         nots = 0;
    struct sql_node *n;

    while (parser_accept_keyword(p, KW_NOT))
        nots++;
    n = parse_comparison(p);
    return nots & 1u ? negated(p, n) : n;
}

static struct sql_node *parse_conjunction(struct parser *p)
{
    struct sql_node *n = parse_negation(p);

    while (!p->failed && parser_accept_keyword(p, KW_AND))
        n = node_of_two(p, NODE_AND, n, parse_negation(p));
    return n;
}

struct sql_node *parser_expression(struct parser *p)
{
    struct sql_node *n;

    if (++p->depth > SQL_DEPTH) {
        parser_complain(p, "nested deeper than %d", SQL_DEPTH);
        return parser_node(p, NODE_CONSTANT);
    }
    n = parse_conjunction(p);
    while (!p->failed && parser_accept_keyword(p, KW_OR))
        n = node_of_two(p, NODE_OR, n, parse_conjunction(p));
    p->depth--;
    return n;
}
