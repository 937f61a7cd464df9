/*
 * sql_select.c - a statement over an input.
 *
 *   SELECT    fields one after another into a map, each seeing those before it; then WHERE sees them, too
 *   FOREACH   its fields and WHERE once, then for each item INCASE and DO
 */
#include <stdlib.h>

#include "bridge/sql/key_filter.h"
#include "bridge/sql/sql_plan.h"
#include "bridge/sql/stateful/dry_run.h"
#include "broker/lib/base/mem.h"

static atomic_bool dialect_is_standard;

void sql_set_standard(bool is_standard)
{
    atomic_store_explicit(&dialect_is_standard, is_standard, memory_order_relaxed);
}

bool sql_is_standard(void)
{
    return atomic_load_explicit(&dialect_is_standard, memory_order_relaxed);
}

void sql_apply_dialect(struct eval *e)
{
    e->is_strict = sql_is_standard();
    e->missing = e->is_strict ? MISSING_AS_NULL : MISSING_AS_UNDEFINED;
}

/* The input, and what FOREACH and lookup tables added. */
bool select_all(struct eval *e, struct value *map)
{
    struct run         *run = run_of(e);
    struct value        columns, merged;
    const struct value *sources[] = { map, &columns, &run->extra };

    if (!run->in->all(e, run->in->source, &columns) ||
        !new_map(e, map->count + columns.count + run->extra.count, &merged))
        return false;
    for (size_t i = 0; i < ARRAY_LEN(sources); i++) {
        for (size_t k = 0; sources[i]->type == VALUE_MAP && k < sources[i]->count; k++) {
            const struct member *m = &sources[i]->members[k];
            struct value        *there = i ? map_find(&merged, m->key) : NULL;

            if (there)
                *there = m->value;
            else
                merged.members[merged.count++] = *m;
        }
    }
    *map = merged;
    return true;
}

/* What was selected so far. There is room for so many members, and nobody else holds the map: a new one just goes behind. */
struct selection {
    struct value     *map;
    size_t            room;
    struct key_filter keys;
};

static bool put_field(struct eval *e, struct selection *s, const struct step *name, const struct value *v)
{
    if (s->map->count < s->room && !name->next && name->key.p &&
        !(key_filter_may_have(&s->keys, name->key) && map_find(s->map, name->key))) {
        key_filter_add(&s->keys, name->key);
        s->map->members[s->map->count++] = (struct member){ name->key, *v };
        return true;
    }
    run_of(e)->selected_keys = NULL;
    if (!path_write(e, s->map, name, v, s->map))
        return false;
    s->room = s->map->count;    /* it is a copy, without room */
    return true;
}

bool select_fields(struct eval *e, const struct field *fields)
{
    struct selection s = { .map = &run_of(e)->selected };
    struct value     v;
    bool             ok = true;

    for (const struct field *f = fields; f; f = f->next)
        s.room++;
    if (!new_map(e, s.room, s.map))
        return false;
    run_of(e)->selected_keys = &s.keys;
    for (const struct field *f = fields; f && ok; f = f->next) {
        if (f->value) {
            ok = node_eval(e, f->value, &v) && put_field(e, &s, f->name, &v);
        } else {
            run_of(e)->selected_keys = NULL;
            ok = select_all(e, s.map);
            s.room = s.map->count;
        }
    }
    run_of(e)->selected_keys = NULL;
    return ok;
}

static enum sql_outcome run_select(const struct sql *s, struct eval *e, sql_result_fn *result, void *arg)
{
    bool wanted = true;

    if (UNLIKELY(s->tables) && !lookup_rows(s, e, false, &wanted))
        return SQL_FAILED;
    if (wanted && (!select_fields(e, s->fields) || (s->where && !node_test(e, s->where, &wanted))))
        return SQL_FAILED;
    if (!wanted)
        return SQL_NO_RESULT;
    result(arg, e, &run_of(e)->selected);
    return SQL_PASSED;
}

/* ---- FOREACH ---- */

/* All fields but the last become variables; the last is the list. */
static bool gather(const struct sql *s, struct eval *e, struct value *list, struct view *item)
{
    static const struct value nothing = { .type = VALUE_MAP };
    struct run               *run = run_of(e);
    struct value              v, opened;
    const struct field       *f = s->fields;

    for (; f->next; f = f->next) {
        if (f->value ? !node_eval(e, f->value, &v) || !path_write(e, &run->extra, f->name, &v, &run->extra)
                     : !select_all(e, &run->extra))
            return false;
    }
    if (!node_eval(e, f->value, list))
        return false;
    *item = f->named ? f->name->key : VIEW("item");
    if (list->type == VALUE_STRING && json_read_once(e, list->string, &opened) == ST_OK)
        *list = opened;
    run->selected = nothing;
    return e->status == ST_OK;
}

struct receiver {
    sql_result_fn *result;
    void          *arg;
    char          *failure; /* why the first item has failed, or NULL */
};

static enum sql_outcome select_item(const struct sql *s, struct eval *e, const struct receiver *to)
{
    struct value everything = { .type = VALUE_MAP };
    bool         wanted = true;

    if (s->incase && !node_test(e, s->incase, &wanted))
        return SQL_FAILED;
    if (!wanted)
        return SQL_NO_RESULT;
    if (s->output ? !select_fields(e, s->output) : !select_all(e, &everything))
        return SQL_FAILED;
    to->result(to->arg, e, s->output ? &run_of(e)->selected : &everything);
    return SQL_PASSED;
}

/* An item that fails does not take the later ones with it, unless it has reached a limit of the evaluation. */
static enum sql_outcome run_item(const struct sql *s, struct eval *e, void *receiver)
{
    struct receiver *to = receiver;
    enum sql_outcome outcome = select_item(s, e, to);

    if (outcome != SQL_FAILED || !eval_recover(e))
        return outcome;
    if (!to->failure)
        to->failure = mem_strdup(e->error_size ? e->error : "");
    return SQL_NO_RESULT;
}

enum sql_outcome run_each_item(const struct sql *s, struct eval *e, item_fn *fn, void *arg)
{
    struct run      *run = run_of(e);
    enum sql_outcome outcome = SQL_NO_RESULT, one;
    struct value     list, extra, *bound;
    struct view      item;
    bool             wanted = true;

    if (!gather(s, e, &list, &item) || (s->tables && !lookup_rows(s, e, false, &wanted)) ||
        (wanted && s->where && !node_test(e, s->where, &wanted)))
        return SQL_FAILED;
    run->iterated = wanted;
    if (!wanted || list.type != VALUE_LIST)
        return SQL_NO_RESULT;
    if (!map_with(e, &run->extra, item, &list, &extra))
        return SQL_FAILED;
    bound = map_find(&extra, item);
    for (size_t i = 0, results = 0; i < list.count; i++) {
        size_t spent_before = e->spent;

        run->selected = (struct value){ .type = VALUE_MAP };
        *bound = list.items[i];    /* in place, so that an item without a result takes no memory */
        run->extra = extra;
        if (!run_count_step(e) || (s->tables && !lookup_rows(s, e, true, &wanted)))
            return SQL_FAILED;
        one = wanted ? fn(s, e, arg) : SQL_NO_RESULT;
        if (one == SQL_FAILED)
            return SQL_FAILED;
        if (one == SQL_PASSED) {
            outcome = SQL_PASSED;
            run_allow_for_result(e, ++results, spent_before);
        }
    }
    return outcome;
}

static enum sql_outcome run_foreach(const struct sql *s, struct eval *e, sql_result_fn *result, void *arg)
{
    struct receiver  to = { result, arg, NULL };
    enum sql_outcome outcome = run_each_item(s, e, run_item, &to);

    if (to.failure && outcome != SQL_FAILED) {
        (void)eval_fail(e, "%s", to.failure);
        outcome = SQL_FAILED;
    }
    free(to.failure);
    return outcome;
}

void run_begin(struct run *run, const struct sql *s, struct eval *e, struct sql_input *in)
{
    sql_apply_dialect(e);
    *run = (struct run){ .in = in,
                         .selected = { .type = VALUE_MAP },
                         .extra = { .type = VALUE_MAP },
                         .observer = s->observer.on_mismatch ? &s->observer : nullptr,
                         .has_nulls = s->tables || s->is_stateful,
                         .is_standard = e->is_strict };
    e->context = run;
    e->status = ST_OK;
}

static inline enum sql_outcome run_statement(const struct sql *s, struct eval *e, struct sql_input *in,
                                             sql_result_fn *result, void *arg)
{
    if (UNLIKELY(s->is_stateful))
        return dry_run_one(s, e, in, result, arg);
    return s->foreach ? run_foreach(s, e, result, arg) : run_select(s, e, result, arg);
}

enum sql_outcome sql_run(const struct sql *s, struct eval *e, struct sql_input *in, sql_result_fn *result, void *arg)
{
    struct run run;

    run_begin(&run, s, e, in);
    return run_statement(s, e, in, result, arg);
}

enum sql_outcome sql_try(const struct sql *s, struct eval *e, struct sql_input *in, sql_result_fn *result, void *arg)
{
    struct run       run;
    enum sql_outcome outcome;

    run_begin(&run, s, e, in);
    run.observer = nullptr;
    outcome = run_statement(s, e, in, result, arg);
    return outcome == SQL_NO_RESULT && run.iterated ? SQL_PASSED : outcome;
}

bool sql_is_foreach(const struct sql *s)
{
    return s->foreach;
}

bool sql_keeps_state(const struct sql *s)
{
    return s->keeps_state;
}

bool sql_is_slow(const struct sql *s)
{
    return s->is_slow;
}
