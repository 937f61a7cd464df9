/* lookup_csv.c - the rows of a lookup table from CSV. Every value is text, unless its column has another type. */
#include <stdio.h>

#include "bridge/rules/lookup/lookup_store.h"
#include "bridge/sql/record.h"
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/csv.h"
#include "broker/lib/base/text/spreadsheet.h"
#include "conf/settings/conf.h"

struct reader {
    struct text_file     file;
    struct csv           csv;
    struct arena         header;
    struct view          columns[CSV_FIELDS_MAX];
    bool                 is_number[CSV_FIELDS_MAX];
    size_t               column_count;
    bool                 has_commas, has_points; /* some number proves this decimal mark */
    bool                 has_told_of_mark, has_told_of_hash;
    struct lookup_table *table;
    struct lookup_types *types; /* NULL: only `is_number` counts */
    char                *error;
    text_problem_fn     *warn;
    void                *warn_arg;
};

static bool add_encoded(struct eval *e, struct lookup_table *t, struct view key, const struct value *row)
{
    text_begin(e);
    if (!record_put(&e->text, VIEW(""), row) || buffer_len(&e->text) > LOOKUP_ROW_MAX)
        return eval_fail(e, "the row is larger than %d KB", LOOKUP_ROW_MAX / 1024);
    lookup_table_put(t, key, buffer_view(&e->text));
    return lookup_table_bytes(t) <= LOOKUP_TABLE_BYTES_MAX ||
           eval_fail(e, LOOKUP_FULL_ERROR, LOOKUP_TABLE_BYTES_MAX >> 20);
}

bool lookup_add_row(struct eval *e, struct lookup_table *t, struct view key_column, const struct value *row)
{
    struct view key = VIEW("");

    for (size_t i = 0; row->type == VALUE_MAP && i < row->count; i++) {
        if (lookup_is_same_column(row->members[i].key, key_column) && lookup_key_text(e, &row->members[i].value, &key))
            break;
    }
    if (key.len == 0 || key.len > LOOKUP_KEY_MAX)
        return eval_fail(e, "the row needs a value of 1 to %d bytes for %.*s", LOOKUP_KEY_MAX, VIEW_ARG(key_column));
    if (lookup_table_has(t, key))
        return eval_fail(e, "an earlier row has the same key, \"%.*s\"", (int)min_size(key.len, 60), key.p);
    return add_encoded(e, t, key, row);
}

static void note_problem(void *reader, unsigned line, bool left_out, const char *reason)
{
    struct reader *r = reader;

    if (left_out && !r->error[0])
        (void)snprintf(r->error, LOOKUP_ERROR_MAX, "line %u: %.300s", line, reason);
    else if (!left_out && r->warn)
        r->warn(r->warn_arg, line, false, reason);
}

/* 1.250 is 1250 in a German file and 1.25 in a Swiss one. Only the file's other numbers can tell, so a copy reads ahead. */
static void find_decimal_marks(struct reader *r)
{
    struct text_file ahead = r->file;
    struct view      key;

    ahead.problem = NULL;
    r->csv.file = &ahead;
    while (csv_next_row(&r->csv, &key)) {
        for (size_t i = 0; i < r->column_count && i < r->csv.field_count; i++) {
            int mark = r->is_number[i] ? spreadsheet_proven_mark(text_trim(r->csv.fields[i])) : 0;

            r->has_commas |= mark == ',';
            r->has_points |= mark == '.';
        }
    }
    csv_resume(&r->csv, &r->file);
}

/* Spreadsheets that write a decimal comma separate fields with semicolons. */
static char decimal_mark_of(const struct reader *r)
{
    if (r->has_commas != r->has_points)
        return r->has_commas ? ',' : '.';
    if (r->has_commas)
        return '\0';
    return r->csv.separator == ';' ? ',' : csv_decimal_mark(&r->csv);
}

static bool read_number(struct reader *r, struct eval *e, struct view column, struct view text, struct value *out)
{
    *out = (struct value){ .type = VALUE_NULL };
    if (text.len == 0)
        return true;
    if (!lookup_read_number(e, column, text, decimal_mark_of(r), out))
        return false;
    if (!r->has_commas && !r->has_points && !r->has_told_of_mark && r->csv.separator == ';' &&
        spreadsheet_is_ambiguous(text)) {
        r->has_told_of_mark = true;
        text_file_warn(&r->file, "%.*s is \"%.*s\", and the comma is read as a decimal mark", VIEW_ARG(column),
                       VIEW_ARG(text));
    }
    return true;
}

static bool add_csv_row(struct reader *r, struct eval *e, struct view key_column)
{
    struct value row;

    if (!new_map(e, r->column_count, &row))
        return false;
    for (size_t i = 0; i < r->column_count && i < r->csv.field_count; i++) {
        struct member m = { r->columns[i], value_string(r->csv.fields[i]) };

        if (r->is_number[i] && !read_number(r, e, m.key, text_trim(r->csv.fields[i]), &m.value))
            return false;
        if (m.key.len > 0)
            row.members[row.count++] = m;
    }
    return (!r->types || lookup_types_fit(r->types, e, &row)) && lookup_add_row(e, r->table, key_column, &row);
}

static size_t find_column(const struct reader *r, struct view name)
{
    size_t i = 0;

    while (i < r->column_count && !lookup_is_same_column(r->columns[i], name))
        i++;
    return i;
}

/* A spreadsheet wraps a long heading with a line break. */
static struct view keep_on_one_line(struct reader *r, struct view name)
{
    char  *line = arena_alloc(&r->header, name.len + 1);
    size_t len = 0;

    for (size_t i = 0; i < name.len; i++) {
        if (name.p[i] != '\r' && name.p[i] != '\n')
            line[len++] = name.p[i];
        else if (len > 0 && line[len - 1] != ' ')
            line[len++] = ' ';
    }
    return (struct view){ line, len };
}

static enum status take_columns(struct reader *r, const struct conf_strings *numbers)
{
    if (r->csv.field_count == 0 || !csv_has_column(&r->csv, 0))    /* it may be in the middle of being written */
        return text_file_fail(&r->file, "the file is empty; it needs at least a header");
    for (size_t i = 0; i < r->csv.field_count; i++) {
        struct view name = text_trim(r->csv.fields[i]);

        if (name.len > 0 && find_column(r, name) < i)
            return text_file_fail(&r->file, "line %u: the header has the column %.*s twice", r->file.line,
                                  (int)min_size(name.len, 60), name.p);
        r->columns[r->column_count++] = keep_on_one_line(r, name);
        r->is_number[i] = r->types && lookup_types_of(r->types, r->columns[i]) == LOOKUP_NUMBER;
    }
    for (size_t k = 0; k < numbers->count; k++) {
        size_t i = find_column(r, view_of(numbers->items[k]));

        if (i == r->column_count)
            return text_file_fail(&r->file, "line %u: the header has no column %.60s", r->file.line, numbers->items[k]);
        r->is_number[i] = true;
        if (r->types)
            lookup_types_declare(r->types, r->columns[i], LOOKUP_NUMBER);
    }
    return ST_OK;
}

/* Somebody may have meant to comment the row out. */
static void warn_of_hash_row(struct reader *r)
{
    struct view first = text_trim(r->csv.fields[0]);

    if (r->has_told_of_hash || !view_starts_with(first, VIEW("#")))
        return;
    r->has_told_of_hash = true;
    text_file_warn(&r->file, "\"%.*s\" is read as a row; a comment needs a space after #", (int)min_size(first.len, 40),
                   first.p);
}

static void read_rows(struct reader *r, struct view key_column)
{
    struct view key;
    struct eval e;
    char        why[300];

    find_decimal_marks(r);
    eval_begin(&e, why, sizeof(why));
    while (!r->error[0] && csv_next_row(&r->csv, &key)) {
        warn_of_hash_row(r);
        eval_again(&e);
        if (!add_csv_row(r, &e, key_column))
            note_problem(r, r->file.line, true, why);
    }
    eval_end(&e);
}

struct lookup_table *lookup_read_csv(struct view name, struct view key_column, const struct conf_strings *numbers,
                                     struct lookup_types *types, struct view bytes, text_problem_fn *warn,
                                     void *warn_arg, char error[LOOKUP_ERROR_MAX])
{
    char              key[128];
    const char *const names[] = { key };
    struct reader     r = { .table = lookup_table_new(name, key_column), .types = types, .error = error, .warn = warn, .warn_arg = warn_arg };
    enum status       st = text_file_open_bytes(&r.file, bytes);

    error[0] = '\0';
    (void)snprintf(key, sizeof(key), "%.*s", VIEW_ARG(key_column));
    arena_init(&r.header);
    csv_init(&r.csv, &r.file, ',');
    r.file.problem = note_problem;
    r.file.problem_arg = &r;
    r.csv.takes_all_columns = r.csv.takes_hash_rows = true;
    if (st == ST_OK && csv_read_header(&r.csv, names, 1, 1) == ST_OK && take_columns(&r, numbers) == ST_OK)
        read_rows(&r, key_column);
    else
        (void)snprintf(error, LOOKUP_ERROR_MAX, "%s", r.file.error);
    csv_fini(&r.csv);
    arena_fini(&r.header);
    text_file_close(&r.file);
    if (!error[0])
        return r.table;
    lookup_table_free(r.table);
    return NULL;
}
