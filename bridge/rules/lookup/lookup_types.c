/* lookup_types.c - see lookup_types.h. */
#include "bridge/rules/lookup/lookup_types.h"

#include "bridge/sql/lookup.h"
#include "bridge/sql/record.h"
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/cursor.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/text/spreadsheet.h"

constexpr uint8_t LAYOUT = 1;
constexpr size_t NAME_MAX_BYTES = 1024; /* so that all fit into one stored row */

const char *const lookup_type_names[LOOKUP_TYPES] = { "any", "text", "number", "boolean", "json" };

void lookup_types_fini(struct lookup_types *t)
{
    arena_fini(&t->names);
}

/* Begins at `hint`, because rows have their columns in the same order. t->count: there is none. */
static size_t find_column(const struct lookup_types *t, struct view name, size_t hint)
{
    for (size_t i = 0; i < t->count; i++) {
        size_t at = (hint + i) % t->count;

        if (view_eq(t->columns[at].name, name) || lookup_is_same_column(t->columns[at].name, name))
            return at;
    }
    return t->count;
}

/* NULL: it can have no type. */
static struct lookup_column *add_column(struct lookup_types *t, struct view name, enum lookup_type type)
{
    if (t->count == LOOKUP_TYPED_MAX || name.len > NAME_MAX_BYTES || lookup_is_same_column(name, t->key_column))
        return nullptr;
    t->columns[t->count] = (struct lookup_column){ .name = arena_copy(&t->names, name), .type = type };
    return &t->columns[t->count++];
}

enum lookup_type lookup_types_of(const struct lookup_types *t, struct view column)
{
    size_t at = find_column(t, column, 0);

    return at < t->count ? t->columns[at].type : LOOKUP_ANY;
}

void lookup_types_declare(struct lookup_types *t, struct view column, enum lookup_type type)
{
    size_t                at = find_column(t, column, 0);
    struct lookup_column *c = at < t->count ? &t->columns[at] : add_column(t, column, type);

    if (c)
        *c = (struct lookup_column){ c->name, type, .is_fixed = true, .is_used = true };
}

/* ---- cells ---- */

static enum lookup_type type_of(const struct value *cell)
{
    switch (cell->type) {
    case VALUE_STRING: return LOOKUP_TEXT;
    case VALUE_INT:
    case VALUE_FLOAT:  return LOOKUP_NUMBER;
    case VALUE_BOOL:   return LOOKUP_BOOLEAN;
    case VALUE_LIST:
    case VALUE_MAP:    return LOOKUP_JSON;
    default:           return LOOKUP_ANY;
    }
}

bool lookup_read_number(struct eval *e, struct view column, struct view text, char decimal_mark, struct value *out)
{
    char        *spelt = eval_alloc(e, SPREADSHEET_NUMBER_MAX); /* an integer beyond 64 bits refers to its text */
    const char  *wrong;
    double       real;

    if (!spelt)
        return false;
    wrong = spreadsheet_spell_number(text, decimal_mark, spelt);
    if (wrong && spreadsheet_is_ambiguous(text))
        return eval_fail(
            e, "%.*s is \"%.*s\"; remove the %s if it separates thousands, or write another number of decimals",
            VIEW_ARG(column), VIEW_ARG(text), view_find(text, '.') < text.len ? "point" : "comma");
    if (!wrong && integer_read(view_of(spelt), out))
        return true;
    if (!wrong && text_is_number(view_of(spelt), &real))
        return give_float(real, out);
    return eval_fail(e, "%.*s is \"%.*s\"; write a number such as 1234.5, without a unit", VIEW_ARG(column),
                     (int)min_size(text.len, 40), text.p);
}

static bool convert_cell(struct eval *e, struct member *cell, enum lookup_type type)
{
    enum lookup_type given = type_of(&cell->value);
    struct view      text = given == LOOKUP_TEXT ? text_trim(cell->value.string) : VIEW_NONE;
    bool             flag;

    if (given == LOOKUP_TEXT && text.len == 0) {
        cell->value = (struct value){ .type = VALUE_NULL };
        return true;
    }
    if (given == LOOKUP_TEXT && type == LOOKUP_NUMBER)
        return lookup_read_number(e, cell->key, text, '.', &cell->value);
    if (given == LOOKUP_TEXT && type == LOOKUP_BOOLEAN && spreadsheet_read_flag(text, &flag))
        return give_bool(flag, &cell->value);
    if (given == LOOKUP_TEXT && type == LOOKUP_JSON && json_read(e, text, &cell->value) == ST_OK &&
        type_of(&cell->value) == LOOKUP_JSON)
        return true;
    return eval_fail(e, "%.*s has the type %s, and the column's is %s; an upload with `columns` changes that",
                     (int)min_size(cell->key.len, 60), cell->key.p, lookup_type_names[given], lookup_type_names[type]);
}

bool lookup_types_fit(struct lookup_types *t, struct eval *e, struct value *row)
{
    size_t next = 0;

    assert(row->type == VALUE_MAP);
    for (struct member *cell = row->members; cell < row->members + row->count; cell++) {
        size_t                at = find_column(t, cell->key, next);
        enum lookup_type      type = type_of(&cell->value);
        struct lookup_column *c = at < t->count ? &t->columns[at] : nullptr;

        if (!c && (type == LOOKUP_ANY || !(c = add_column(t, cell->key, type))))
            continue;
        if (c->is_fixed && c->type != LOOKUP_ANY && type != LOOKUP_ANY && type != c->type) {
            if (!convert_cell(e, cell, c->type))
                return false;
        } else if (type != LOOKUP_ANY && type != c->type) {
            c->type = LOOKUP_ANY;
        }
        c->is_used = true;
        next = at + 1;
    }
    return true;
}

/* ---- whole tables ---- */

struct inference {
    struct lookup_types *types;
    struct eval          eval;
};

static void learn_row(void *inference, struct view key, struct view record)
{
    struct inference *i = inference;
    struct value      row;

    eval_again(&i->eval);
    if (record_get(&i->eval, record, &key, &row) && row.type == VALUE_MAP)
        (void)!lookup_types_fit(i->types, &i->eval, &row);
}

void lookup_types_infer(struct lookup_types *t, struct view table, uint64_t max_rows)
{
    struct inference i = { .types = t };
    char             unused[8];

    eval_begin(&i.eval, unused, sizeof(unused));
    (void)lookup_page(table, 0, max_rows, learn_row, &i);
    eval_end(&i.eval);
    for (size_t k = 0; k < t->count; k++)
        t->columns[k] = (struct lookup_column){ t->columns[k].name, t->columns[k].type, .is_fixed = true };
}

void lookup_types_read(struct lookup_types *t, struct view stored)
{
    struct cursor c = cursor_of(stored);

    for (bool is_known = read_u8(&c) == LAYOUT; is_known && cursor_left(&c) > 0;) {
        uint8_t               type = read_u8(&c);
        struct lookup_column *column = add_column(t, read_le_view(&c, 2), type < LOOKUP_TYPES ? type : LOOKUP_ANY);

        if (column)
            column->is_fixed = true;
    }
}

void lookup_types_write(const struct lookup_types *t, bool only_used, struct buffer *out)
{
    put_le(out, LAYOUT, 1);
    for (const struct lookup_column *c = t->columns; c < t->columns + t->count; c++) {
        if (only_used && !c->is_used)
            continue;
        put_le(out, c->type, 1);
        put_le_view(out, c->name, 2);
    }
}
