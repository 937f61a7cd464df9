/* sql_check.c - finds the names in a statement that can have no value, and lists what it needs from outside. */
#include <stdio.h>

#include "bridge/sql/sql_calls.h"
#include "bridge/sql/sql_plan.h"

struct name_check {
    const struct sql *sql;
    bool (*is_column)(struct view name);
    const struct sql_node *unknown;
};

/* ---- names ---- */

static bool is_alias(const struct field *fields, struct view name)
{
    for (const struct field *f = fields; f; f = f->next) {
        if (f->named && view_eq(f->name->key, name))
            return true;
    }
    return false;
}

/* The fields of a window's result do not exist yet when a message is read. */
static bool can_have_value(const struct name_check *c, const struct step *path)
{
    const struct sql *s = c->sql;

    if (c->is_column(path->key) || path_is_null(path) || (s->foreach && view_eq(path->key, VIEW("item"))))
        return true;
    return ((s->foreach || !sql_has_window(s)) && is_alias(s->fields, path->key)) ||
           (!sql_has_window(s) && is_alias(s->output, path->key));
}

/* An index is not looked at, because it may name a member of the payload. */
static void check_node(struct name_check *c, const struct sql_node *n)
{
    if (!n || c->unknown)
        return;
    if (n->type == NODE_PATH && !can_have_value(c, n->path))
        c->unknown = n;
    for (const struct sql_node *arg = n->args; arg; arg = arg->next)
        check_node(c, arg);
}

static void check_fields(struct name_check *c, const struct field *f)
{
    for (; f; f = f->next)
        check_node(c, f->value);
}

static void check_message_names(struct name_check *c)
{
    const struct sql *s = c->sql;

    if (s->foreach || !s->is_stateful) {
        check_fields(c, s->fields);
        check_node(c, s->where);
    }
    for (const struct table_join *t = s->tables; t; t = t->next)
        check_node(c, t->on);
    if (!s->is_stateful) {
        check_fields(c, s->output);
        check_node(c, s->incase);
        return;
    }
    check_node(c, s->plan->early_filter);
    for (unsigned side = 0; side < SIDES; side++) {
        check_node(c, s->plan->sides[side].time);
        for (const struct row_input *input = s->plan->sides[side].inputs; input; input = input->next)
            check_node(c, input->node);
    }
}

static bool reads_wrong_window_member(const struct sql_node *n)
{
    const struct step *member =
        n && n->type == NODE_PATH && view_eq(n->path->key, VIEW("window")) ? n->path->next : NULL;
    bool is_wrong = member && member->key.p && !view_eq(member->key, VIEW("start")) &&
                    !view_eq(member->key, VIEW("end")) && !view_eq(member->key, VIEW("complete"));

    for (const struct sql_node *arg = n ? n->args : NULL; arg && !is_wrong; arg = arg->next)
        is_wrong = reads_wrong_window_member(arg);
    return is_wrong;
}

static bool has_wrong_window_member(const struct plan *plan)
{
    bool is_wrong = reads_wrong_window_member(plan->group->having);

    for (const struct field *f = plan->fields; f && !is_wrong; f = f->next)
        is_wrong = reads_wrong_window_member(f->value);
    return is_wrong && !is_alias(plan->fields, VIEW("window"));
}

bool sql_check_names(const struct sql *s, bool (*is_column)(struct view), char *error, size_t size)
{
    struct name_check c = { s, is_column, NULL };

    if (sql_has_window(s) && has_wrong_window_member(s->plan)) {
        (void)snprintf(error, size, "window has only the members start, end and complete");
        return false;
    }
    check_message_names(&c);
    if (c.unknown && c.unknown->is_quoted && !c.unknown->path->next)
        (void)snprintf(error, size,
                       "a message has no column %.*s; write '%.*s' for text, because double quotes name a column",
                       VIEW_ARG(c.unknown->path->key), VIEW_ARG(c.unknown->path->key));
    else if (c.unknown)
        (void)snprintf(error, size, "a message has no column %.*s; write payload.%.*s for a field%s",
                       VIEW_ARG(c.unknown->path->key), VIEW_ARG(c.unknown->path->key),
                       sql_has_window(s) ? ", and use an alias only in SELECT or HAVING" : "");
    return !c.unknown;
}

static bool is_null_literal(const struct sql *s, const struct sql_node *n)
{
    n = s->is_stateful ? plan_behind_input(s->plan, n) : n;
    return n && ((n->type == NODE_PATH && path_is_null(n->path)) ||
                 (n->type == NODE_CONSTANT && n->constant.type == VALUE_NULL));
}

/* A function may test for null or replace it, so the search ends at a call. */
static bool reads_table(const struct sql *s, const struct sql_node *n)
{
    n = s->is_stateful ? plan_behind_input(s->plan, n) : n;
    if (!n || n->type == NODE_CALL)
        return false;
    for (const struct sql_node *arg = n->args; arg; arg = arg->next) {
        if (reads_table(s, arg))
            return true;
    }
    return n->type == NODE_LOOKUP;
}

bool sql_drops_unmatched_rows(const struct sql *s)
{
    bool has_left_join = false;

    for (const struct table_join *t = s->tables; t; t = t->next)
        has_left_join |= t->is_left;
    for (const struct sql_node *n = s->newest; has_left_join && n; n = n->older) {
        bool is_negative = n->type == NODE_NOT || (n->type == NODE_COMPARE && n->compare == CMP_NE);

        if (is_negative && reads_table(s, n))
            return true;
    }
    return false;
}

bool sql_compares_with_null(const struct sql *s, bool is_standard)
{
    if (!is_standard && !s->is_stateful && !s->tables)
        return false;
    for (const struct sql_node *n = s->newest; n; n = n->older) {
        if (n->type == NODE_COMPARE && (is_null_literal(s, n->args) || is_null_literal(s, n->args->next)))
            return true;
    }
    return false;
}

static bool has_order_comparison(const struct sql_node *n)
{
    bool has = n->type == NODE_BETWEEN || (n->type == NODE_COMPARE && comparison_is_order(n->compare));

    for (const struct sql_node *arg = n->args; arg && !has; arg = arg->next)
        has = has_order_comparison(arg);
    return has;
}

const char *sql_emqx_dependency(const struct sql *s)
{
    for (const struct sql_node *n = s->newest; n; n = n->older) {
        if (n->type == NODE_CONSTANT && n->constant.type == VALUE_STRING &&
            view_eq_str(n->constant.string, "undefined"))
            return "the text 'undefined' for a missing value";
        if (n->type == NODE_NOT && !s->is_stateful && !s->tables && has_order_comparison(n))
            return "NOT before < or >, which a missing value passes,";
        if (node_keeps_empty_fields(n))
            return "split() that drops empty fields";
    }
    return !s->is_stateful && !s->tables && sql_compares_with_null(s, true) ? "a comparison with null" : NULL;
}

bool sql_calls(const struct sql *s, const char *function)
{
    for (const struct sql_node *n = s->newest; n; n = n->older) {
        if (n->type == NODE_CALL && n->function && strcmp(n->function->name, function) == 0)
            return true;
    }
    return s->aggregate_kinds & 1u << aggregate_find(view_of(function));
}

bool sql_names_column(const struct sql *s, const char *column)
{
    for (const struct sql_node *n = s->newest; n; n = n->older) {
        if (n->type == NODE_PATH && n->path && view_eq_str(n->path->key, column))
            return true;
    }
    return false;
}

/* ---- what it needs from outside ---- */

static bool names_schema(const struct sql_node *n)
{
    static const char *const functions[] = { "schema_decode", "schema_encode", "schema_check" };

    for (size_t i = 0; n->type == NODE_CALL && i < ARRAY_LEN(functions); i++) {
        if (strcmp(n->function->name, functions[i]) == 0)
            return n->args && n->args->type == NODE_CONSTANT && n->args->constant.type == VALUE_STRING;
    }
    return false;
}

void sql_each_need(const struct sql *s, sql_need_fn *fn, void *arg)
{
    for (const struct table_join *t = s->tables; t; t = t->next) {
        fn(arg, SQL_NEEDS_TABLE, t->table, VIEW_NONE);
        for (const struct sql_node *n = s->newest; n; n = n->older) {
            if (n->type == NODE_LOOKUP && view_eq(n->path->key, t->alias) && n->path->next && n->path->next->key.p)
                fn(arg, SQL_NEEDS_COLUMN, t->table, n->path->next->key);
        }
    }
    for (const struct sql_node *n = s->newest; n; n = n->older) {
        if (names_schema(n))
            fn(arg, SQL_NEEDS_SCHEMA, n->args->constant.string, VIEW_NONE);
    }
}

/* ---- what a result has ---- */

/* Whether one of the two begins with the other. An index may stand for any step. */
static bool paths_overlap(const struct step *name, struct view path)
{
    for (; name && name->key.p && path.len > 0; name = name->next) {
        size_t dot = view_find(path, '.');

        if (!view_eq(name->key, (struct view){ path.p, dot }))
            return false;
        path = view_skip(path, min_size(dot + 1, path.len));
    }
    return true;
}

/* `is_column` NULL: the input may have any column. */
bool sql_may_select(const struct sql *s, struct view path, bool (*is_column)(struct view))
{
    const struct field *fields = s->foreach ? s->output : s->fields;
    struct view         first = { path.p, view_find(path, '.') };
    bool                star_has_it = !is_column || s->foreach || s->tables || s->is_stateful || is_column(first);
    bool                is_mark =
        view_eq_str(first, "incomplete") || view_eq_str(first, "incomplete_topics") || view_eq_str(first, "resent");

    for (const struct field *f = fields; f; f = f->next) {
        if (f->value ? paths_overlap(f->name, path) : star_has_it)
            return true;
    }
    return !fields || (s->is_stateful && is_mark);
}

static bool is_time_column(const struct step *path)
{
    return !path->next && (view_eq(path->key, VIEW("timestamp")) || view_eq(path->key, VIEW("publish_received_at")));
}

static bool sets_time(const struct field *f)
{
    for (; f; f = f->next) {
        if (f->named && is_time_column(f->name) && !(f->value->type == NODE_PATH && is_time_column(f->value->path)))
            return true;
    }
    return false;
}

bool sql_has_own_time(const struct sql *s)
{
    return sets_time(s->fields) || sets_time(s->output);
}

static bool reads_message(const struct sql *s, const struct field *item, const struct sql_node *n)
{
    struct view name = n->type == NODE_PATH ? n->path->key : VIEW("");
    bool        reads = name.len > 0 && !is_alias(item, name) && (view_eq(name, VIEW("payload")) || is_alias(s->fields, name));

    for (const struct sql_node *arg = n->args; arg && !reads; arg = arg->next)
        reads = reads_message(s, item, arg);
    return reads;
}

static bool rows_read_message(const struct sql *s, const struct field *item)
{
    const struct row_input *input = s->plan->sides[SIDE_LEFT].inputs;

    while (input && input->node && !reads_message(s, item, input->node))
        input = input->next;
    return input != NULL;
}

bool sql_may_repeat_message(const struct sql *s)
{
    const struct field *item = s->fields;

    if (!s->foreach)
        return false;
    while (item->next)
        item = item->next;
    if (s->is_stateful)
        return rows_read_message(s, item);
    for (const struct field *f = s->output; f; f = f->next) {
        if (!f->value || reads_message(s, item, f->value))
            return true;
    }
    return !s->output;
}
