/* tags_file.c - see tags_file.h. */
#include "bridge/devices/model/tags_file.h"

#include "broker/lib/base/csv.h"
#include "broker/lib/base/text/spreadsheet.h"
#include "broker/lib/expr/json_text.h"

enum { COLUMNS_MAX = 48, COLUMN_NAME_MAX = 32 };

struct columns {
    char        text[COLUMNS_MAX][COLUMN_NAME_MAX];
    const char *names[COLUMNS_MAX]; /* "name" first; a section's keys as "loop.low" */
    enum conf_kind kinds[COLUMNS_MAX];
    size_t      count;
};

static void add_column(struct columns *c, const char *key, const char *inner, enum conf_kind kind)
{
    assert(c->count < COLUMNS_MAX);
    (void)snprintf(c->text[c->count], COLUMN_NAME_MAX, "%s%s%s", key, *inner ? "." : "", inner);
    c->names[c->count] = c->text[c->count];
    c->kinds[c->count++] = kind;
}

static void list_columns(struct columns *c)
{
    c->count = 0;
    add_column(c, "name", "", CONF_KIND_STRING);
    for (const struct conf_row *k = tag_schema()->rows; k < tag_schema()->rows + tag_schema()->count; k++) {
        if (!k->sub)
            add_column(c, k->name, "", k->kind);
        for (size_t i = 0; k->sub && i < k->sub()->count; i++)
            add_column(c, k->name, k->sub()->rows[i].name, k->sub()->rows[i].kind);
    }
}

/* A spreadsheet would take the text for a formula, as it does a designation such as =A1+B2-M3. An apostrophe prevents that. */
static bool needs_apostrophe(struct view text)
{
    double number;

    while (view_starts_with(text, VIEW("'")))
        text = view_skip(text, 1);
    return text.len > 0 && strchr("=+-@", text.p[0]) && spreadsheet_read_number(text, '.', &number) != NULL;
}

/* ---- reading ---- */

struct source {
    struct key_reader *reader;
    const char        *path;
    char               decimal_mark;
};

static void report_line(void *arg, unsigned line, bool left_out, const char *reason)
{
    const struct source    *s = arg;
    const struct conf_value at = { .type = CONF_V_NULL, .file = s->path, .line = line };

    if (left_out)
        keys_report(s->reader, &at, "", "%s", reason);
    else
        conf_report_add(s->reader->report, CONF_WARNING, s->path, line, s->reader->file_key, "%s", reason);
}

static bool is_note(struct view column)
{
    static const char *const notes[] = { "comment", "comments", "note", "notes", "remark", "remarks", "kommentar", "bemerkung" };

    return csv_find_name(notes, ARRAY_LEN(notes), column) >= 0;
}

/* An unknown column is ignored with a warning. But a misspelt `max` must not leave a writable tag without its limit. The header
 * is tried on a copy of the file, which reports nothing. */
static bool has_safe_columns(struct source *s, const struct text_file *file, const struct columns *c)
{
    struct text_file trial = *file;
    struct csv       csv;
    unsigned         before = s->reader->problems;
    bool             has_writable;

    trial.problem = NULL;
    csv_init(&csv, &trial, ',');
    has_writable = csv_read_header(&csv, c->names, c->count, 2) == ST_OK &&
                   csv_has_column(&csv, (size_t)csv_find_name(c->names, c->count, VIEW("writable")));
    for (size_t i = 0; has_writable && i < csv.field_count; i++) {
        const struct conf_value at = { .type = CONF_V_NULL, .file = s->path, .line = trial.line };

        if (csv.fields[i].len > 0 && csv_find_name(c->names, c->count, csv.fields[i]) < 0 && !is_note(csv.fields[i]))
            keys_report(s->reader, &at, "",
                        "the column \"%.*s\" is no key of a tag, and might be a misspelt limit of the writable tags; "
                        "correct it, or name it comment",
                        (int)min_size(csv.fields[i].len, 80), csv.fields[i].p);
    }
    csv_fini(&csv);
    return s->reader->problems == before;
}

/* The cell as it would be written in the section. NULL: it is no number, and *wrong says why. */
static const char *text_of_cell(const struct source *s, enum conf_kind kind, struct view cell, struct conf_arena *arena,
                                const char **wrong)
{
    char number[SPREADSHEET_NUMBER_MAX];
    bool flag;

    if (view_starts_with(cell, VIEW("'")) && needs_apostrophe(cell))
        cell = view_skip(cell, 1);
    if (kind == CONF_KIND_BOOL && spreadsheet_read_flag(cell, &flag))
        return flag ? "true" : "false";
    if (kind != CONF_KIND_NUMBER && kind != CONF_KIND_UINT)
        return conf_arena_text(arena, cell);
    *wrong = spreadsheet_spell_number(cell, s->decimal_mark, number);
    return *wrong ? NULL : conf_arena_text(arena, view_of(number));
}

static void pass_row(const struct source *s, unsigned line, const struct columns *c, const struct view *cells,
                     tags_file_row_fn *row, void *arg)
{
    struct conf_arena  scratch;
    struct conf_value *tag;
    const char        *tag_name, *wrong = NULL;

    conf_arena_init(&scratch);
    tag = conf_value_new(&scratch, CONF_V_OBJECT, s->path, line);
    tag_name = text_of_cell(s, CONF_KIND_STRING, cells[0], &scratch, &wrong);
    for (size_t i = 1; i < c->count && !wrong; i++) {
        struct view name = view_of(c->names[i]);
        size_t      dot = view_find(name, '.');
        struct view path[] = { { name.p, dot }, view_skip(name, min_size(dot + 1, name.len)) };
        const char *text = cells[i].len > 0 ? text_of_cell(s, c->kinds[i], cells[i], &scratch, &wrong) : NULL;

        if (text)
            conf_value_put_path(&scratch, tag, path, dot < name.len ? 2 : 1,
                                conf_value_string(&scratch, text, s->path, line));
        else if (wrong)
            keys_report(s->reader, tag, "", "%.300s.%s: \"%.*s\" %s", tag_name, c->names[i],
                        (int)min_size(cells[i].len, 80), cells[i].p, wrong);
    }
    if (!wrong)
        row(arg, tag_name, tag);
    conf_arena_fini(&scratch);
}

/* ST_CLOSED: the problem has been reported. */
static enum status read_rows(struct source *s, struct text_file *file, tags_file_row_fn *row, void *arg)
{
    struct columns columns;
    struct view    cells[COLUMNS_MAX];
    struct csv     csv;
    enum status    st;

    list_columns(&columns);
    csv_init(&csv, file, ',');
    st = has_safe_columns(s, file, &columns) ? csv_read_header(&csv, columns.names, columns.count, 2) : ST_CLOSED;
    if (st == ST_OK && !csv_has_column(&csv, 0)) { /* a failed `browse > FILE` must not remove a device's tags */
        report_line(s, 1, true, "the file is empty; a list without tags needs the header name,address");
        st = ST_CLOSED;
    }
    s->decimal_mark = csv_decimal_mark(&csv);
    while (st == ST_OK && csv_next_row(&csv, cells))
        pass_row(s, file->line, &columns, cells, row, arg);
    csv_fini(&csv);
    return st;
}

bool tags_file_read(struct key_reader *r, const struct conf_value *device, const char *path, tags_file_row_fn *row,
                    void *arg)
{
    const char      *outer = r->prefix;
    struct source    source = { .reader = r, .path = path };
    struct text_file file;
    char             key[700];
    enum status      st = text_file_open(&file, path);

    (void)snprintf(key, sizeof(key), "%stags_file", outer);
    r->file_key = key;
    r->prefix = "";
    file.problem = report_line;
    file.problem_arg = &source;
    if (st == ST_OK)
        st = read_rows(&source, &file, row, arg);
    r->file_key = NULL;
    r->prefix = outer;
    if (st != ST_OK && st != ST_CLOSED)
        keys_report(r, device, "tags_file", "%s: %s%s", path, file.error,
                    st == ST_INVALID ? ". `ctl devices import` converts the lists of TIA Portal, Kepware and Neuron"
                                     : "");
    text_file_close(&file);
    return st == ST_OK;
}

bool tags_file_read_upload(struct conf_report *report, struct view bytes, tags_file_row_fn *row, void *arg)
{
    struct key_reader reader = { .report = report, .severity = CONF_ERROR, .prefix = "", .file_key = "tags_file" };
    struct source     source = { .reader = &reader, .path = "upload" };
    struct text_file  file;
    enum status       st = text_file_open_bytes(&file, bytes);

    file.problem = report_line;
    file.problem_arg = &source;
    if (st == ST_OK)
        st = read_rows(&source, &file, row, arg);
    if (st != ST_OK && st != ST_CLOSED)
        report_line(&source, 0, true, file.error); /* the text has its line, if there is one */
    text_file_close(&file);
    return reader.problems == 0;
}

/* ---- writing ---- */

static void write_cell(struct view text, struct buffer *out)
{
    bool is_plain = text.len == 0 || (!strpbrk(text.p, ",;|\t\"\r\n") && text_trim(text).len == text.len);

    buffer_append(out, "\"", !is_plain);
    buffer_append(out, "'", needs_apostrophe(text));
    for (size_t i = 0; i < text.len; i++)
        buffer_append(out, text.p[i] == '"' ? "\"\"" : text.p + i, text.p[i] == '"' ? 2 : 1);
    buffer_append(out, "\"", !is_plain);
}

void tags_file_write(const json_t *rows, struct buffer *out)
{
    struct columns columns;
    size_t         used = 2;

    list_columns(&columns);
    for (size_t c = used; c < columns.count; c++) {
        size_t i = 0;

        while (i < json_array_size(rows) && !json_object_get(json_array_get(rows, i), columns.names[c]))
            i++;
        if (i < json_array_size(rows))
            columns.names[used++] = columns.names[c];
    }
    for (size_t i = 0; i <= json_array_size(rows); i++) {
        for (size_t c = 0; c < used; c++) {
            write_cell(i == 0 ? view_of(columns.names[c])
                              : json_string_view(json_object_get(json_array_get(rows, i - 1), columns.names[c])),
                       out);
            buffer_append(out, c + 1 < used ? "," : "\n", 1);
        }
    }
}
