/*
 * schema_json.c - JSON Schema, the keywords that people use: drafts 4 to 2020-12 as far as they agree.
 *
 * A schema is compiled into nodes, one for each {...} in it, with a part for each keyword. A keyword that is not known is
 * an error when the schema is loaded: one that is passed over would let through what it was written to stop. `format` and
 * other remarks check nothing, as the standard has it.
 *
 *      { "type": "object", "properties": { "t": { "type": "number" } } }
 *        node ── part type ── part properties ──► node "t" ── part type
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/sql/schema/schema_json_parts.h"
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/mem.h"

#define SOURCE_BYTES (16 * MIB)    /* a schema and all that is made of it */

struct json_schema {
    struct eval          eval;     /* the source as values, and all nodes, lie in its arena */
    struct value         source;
    struct schema_node  *root;
    struct schema_node **nodes;    /* all: references look there */
    size_t               count;
};

static void *keep(struct json_schema *s, size_t size)
{
    return memset(arena_alloc(&s->eval.arena, size), 0, size);
}

/* ---- compiling ---- */

static bool compile(struct json_schema *s, const struct value *source, struct schema_node **out);

static const struct schema_keyword *keyword_find(struct view name)
{
    const struct schema_keyword *k = schema_keywords;

    while (k->name && !view_eq_str(name, k->name))
        k++;
    return k->name ? k : NULL;
}

static bool compile_pattern(struct json_schema *s, struct view pattern, struct regex **out)
{
    char why[120];

    if (regex_compile(pattern, why, sizeof(why), out) == ST_OK)
        return true;
    return eval_fail(&s->eval, "pattern \"%.*s\": %s", (int)min_size(pattern.len, 60), pattern.p, why);
}

/* The schemas, and patterns, that lie in the value of a keyword. */
static bool compile_inside(struct json_schema *s, struct part *p)
{
    const struct value *v = p->value;
    bool                one = p->keyword->holds == HOLDS_SCHEMA || p->keyword->holds == HOLDS_PATTERN || v->type == VALUE_BOOL ||
               (p->keyword->holds == HOLDS_SCHEMAS && v->type == VALUE_MAP);

    if (p->keyword->holds == HOLDS_VALUE || p->keyword->holds == HOLDS_REFERENCE)
        return true;
    p->count = one ? 1 : v->count;
    p->nodes = keep(s, (p->count + 1) * sizeof(struct schema_node *));
    p->regexes = keep(s, (p->count + 1) * sizeof(struct regex *));
    if (p->keyword->holds == HOLDS_PATTERN)
        return compile_pattern(s, v->string, &p->regexes[0]);
    for (size_t i = 0; i < p->count; i++) {
        const struct value *inner = one ? v : v->type == VALUE_LIST ? &v->items[i] : &v->members[i].value;

        if (p->keyword->holds == HOLDS_PATTERNS && !compile_pattern(s, v->members[i].key, &p->regexes[i]))
            return false;
        if (!compile(s, inner, &p->nodes[i]))
            return false;
    }
    return true;
}

static bool are_strings(const struct value *list)
{
    for (size_t i = 0; i < list->count; i++)
        if (list->type != VALUE_LIST || list->items[i].type != VALUE_STRING)
            return false;
    return list->type == VALUE_LIST;
}

/* What the table cannot say of a value. */
static bool is_sound(const struct schema_keyword *k, const struct value *v)
{
    if (strcmp(k->name, "multipleOf") == 0)
        return v->type == VALUE_INT ? v->number > 0 : v->real > 0;
    if (strcmp(k->name, "required") == 0)
        return are_strings(v);
    if (strcmp(k->name, "type") == 0)
        return v->type == VALUE_STRING || are_strings(v);
    for (size_t i = 0; strcmp(k->name, "dependentRequired") == 0 && i < v->count; i++)
        if (!are_strings(&v->members[i].value))
            return false;
    return true;
}

static bool compile_part(struct json_schema *s, struct schema_node *n, const struct member *m)
{
    const struct schema_keyword *k = keyword_find(m->key);
    struct part          *p = keep(s, sizeof(*p));

    if (!k)
        return eval_fail(&s->eval, "unknown keyword \"%.*s\"", (int)min_size(m->key.len, 60), m->key.p);
    if (!(k->types & 1u << m->value.type) || !is_sound(k, &m->value))
        return eval_fail(&s->eval, "\"%s\" cannot have such a value", k->name);
    *p = (struct part){ .keyword = k, .value = &m->value, .owner = n, .next = n->parts };
    n->parts = p;
    return compile_inside(s, p);
}

static void note_node(struct json_schema *s, struct schema_node *n)
{
    if ((s->count & (s->count - 1)) == 0)    /* full, or the first */
        s->nodes = mem_realloc(s->nodes, max_size(s->count * 2, 1) * sizeof(struct schema_node *));
    s->nodes[s->count++] = n;
}

static bool compile(struct json_schema *s, const struct value *source, struct schema_node **out)
{
    struct schema_node *n = keep(s, sizeof(*n));

    *out = n;
    n->source = source;
    note_node(s, n);
    if (source->type == VALUE_BOOL) {
        n->never = !source->truth;
        return true;
    }
    if (source->type != VALUE_MAP)
        return eval_fail(&s->eval, "a schema that is no object");
    for (size_t i = source->count; i-- > 0;)    /* parts come out in the order of the text */
        if (!compile_part(s, n, &source->members[i]))
            return false;
    return true;
}

/* ---- references: "#/definitions/level" ---- */

/* ~1 is a slash, ~0 a tilde. */
static struct view pointer_key(struct json_schema *s, struct view raw)
{
    struct view key = arena_copy(&s->eval.arena, raw);
    char       *to = (char *)(uintptr_t)key.p;

    for (size_t i = 0; i < raw.len; i++) {
        bool escaped = raw.p[i] == '~' && i + 1 < raw.len && (raw.p[i + 1] == '0' || raw.p[i + 1] == '1');

        *to++ = escaped ? (raw.p[i + 1] == '1' ? '/' : '~') : raw.p[i];
        i += escaped;
    }
    return (struct view){ key.p, (size_t)(to - key.p) };
}

static const struct value *pointed_at(struct json_schema *s, struct view pointer)
{
    const struct value *v = &s->source;
    double              index;

    if (!view_starts_with(pointer, VIEW("#")))
        return NULL;
    for (pointer = view_skip(pointer, 1); v && pointer.len > 0;) {
        size_t      len = view_find(view_skip(pointer, 1), '/');
        struct view key = pointer_key(s, (struct view){ pointer.p + 1, len });

        if (v->type == VALUE_LIST)
            v = text_is_number(key, &index) && index >= 0 && index < (double)v->count ? &v->items[(size_t)index] : NULL;
        else
            v = map_find(v, key);
        pointer = view_skip(pointer, len + 1);
    }
    return v;
}

static bool follow(struct json_schema *s, struct part *p)
{
    const struct value *target = pointed_at(s, p->value->string);

    p->nodes = keep(s, sizeof(struct schema_node *));
    for (size_t i = 0; target && i < s->count; i++)
        if (s->nodes[i]->source == target)
            p->nodes[0] = s->nodes[i];
    if (p->nodes[0])
        return true;
    return eval_fail(&s->eval, "$ref \"%.*s\" leads nowhere in this schema", (int)min_size(p->value->string.len, 80),
                     p->value->string.p);
}

static bool follow_all(struct json_schema *s)
{
    for (size_t i = 0; i < s->count; i++)
        for (struct part *p = s->nodes[i]->parts; p; p = p->next)
            if (p->keyword->holds == HOLDS_REFERENCE && !follow(s, p))
                return false;
    return true;
}

/* ---- the type of schema ---- */

static void destroy(void *state)
{
    struct json_schema *s = state;

    for (size_t i = 0; i < s->count; i++)
        for (struct part *p = s->nodes[i]->parts; p; p = p->next)
            for (size_t k = 0; p->regexes && k < p->count; k++)
                regex_free(p->regexes[k]);
    free(s->nodes);
    eval_end(&s->eval);
    free(s);
}

static void *create(struct view source, char *error, size_t error_size)
{
    struct json_schema *s = mem_zalloc(sizeof(*s));
    struct view         text;

    eval_begin(&s->eval, error, error_size);
    s->eval.allowed = SOURCE_BYTES;
    text = arena_copy(&s->eval.arena, source);
    if (json_read(&s->eval, text, &s->source) != ST_OK)
        (void)eval_fail(&s->eval, "it is not JSON");
    else if (compile(s, &s->source, &s->root) && follow_all(s))
        return s;
    destroy(s);
    return NULL;
}

static bool check(const struct json_schema *s, struct eval *e, const struct value *v)
{
    struct checking c = { .e = e };

    if (schema_json_fits(&c, s->root, v))
        return true;
    if (e->status != ST_OK)
        return false;
    return c.member.p ? eval_fail(e, "\"%.*s\" does not fit the schema: %s", (int)min_size(c.member.len, 60),
                                  c.member.p, c.keyword)
                      : eval_fail(e, "it does not fit the schema: %s", c.keyword ? c.keyword : "nothing does");
}

static bool decode(const void *state, struct eval *e, struct view message, struct view data, struct value *out)
{
    (void)message;
    if (json_read(e, data, out) != ST_OK)
        return e->status == ST_OK ? eval_fail(e, "it is not JSON") : false;
    return check(state, e, out);
}

static bool encode(const void *state, struct eval *e, struct view message, const struct value *v, struct value *out)
{
    (void)message;
    if (!check(state, e, v))
        return false;
    text_begin(e);
    return text_add_json(e, v) && text_keep(e, out);
}

const struct schema_type schema_json = { "json", create, destroy, decode, encode };
