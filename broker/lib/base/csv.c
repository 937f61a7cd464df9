/* csv.c - see csv.h. */
#include "broker/lib/base/csv.h"

#include <ctype.h>

#define SEPARATORS ",;\t|"

enum { TITLE_LINES_MAX = 10, ROW_BYTES_MAX = 1024 * 1024, SHOWN_MAX = 100 };

void csv_init(struct csv *c, struct text_file *file, char separator)
{
    *c = (struct csv){ .file = file, .separator = separator };
    buffer_init(&c->_unquoted);
}

void csv_fini(struct csv *c)
{
    if (c->_unquoted.data)
        explicit_bzero(c->_unquoted.data, c->_unquoted.capacity);
    buffer_fini(&c->_unquoted);
}

/* ---- fields ---- */

static bool ends_field(const struct csv *c, char byte)
{
    return byte == c->separator || byte == '\n' || byte == '\r';
}

/* Takes everything up to the next separator or line ending off *text. */
static struct view take_bare(const struct csv *c, struct view *text)
{
    struct view field = { text->p, 0 };

    while (field.len < text->len && !ends_field(c, text->p[field.len]))
        field.len++;
    *text = view_skip(*text, field.len);
    return text_trim(field);
}

/* *text begins behind an opening quote. Copies the field to *to, which moves on. False: the quote is not closed. */
static bool take_quoted(struct view *text, char **to)
{
    for (size_t i = 0; i < text->len; i++) {
        if (text->p[i] == '"' && (i + 1 == text->len || text->p[i + 1] != '"')) {
            *text = view_skip(*text, i + 1);
            return true;
        }
        *(*to)++ = text->p[i];
        i += text->p[i] == '"';
    }
    return false;
}

/* Splits the row at the front of *text, which then begins at the row's line ending. */
static const char *split_row(struct csv *c, struct view *text)
{
    char *to = buffer_reserve(&c->_unquoted, text->len + 1);

    for (c->field_count = 0; c->field_count < CSV_FIELDS_MAX; *text = view_skip(*text, 1)) {
        const char  *end = text->p + text->len;
        struct view *field = &c->fields[c->field_count++];

        *field = take_bare(c, text);
        if (field->len > 0 && field->p[0] == '"') {
            *text = (struct view){ field->p + 1, (size_t)(end - field->p) - 1 };
            field->p = to;
            if (!take_quoted(text, &to))
                return "a quote is not closed";
            field->len = (size_t)(to - field->p);
            if (take_bare(c, text).len > 0)
                return "text follows a closing quote; write a quote inside a quoted field twice";
        }
        if (text->len == 0 || text->p[0] != c->separator)
            return NULL;
    }
    return "the row has more than 256 fields";
}

const char *csv_split(struct csv *c, struct view line)
{
    return line.len > ROW_BYTES_MAX ? "the line is longer than 1 MiB" : split_row(c, &line);
}

/* As csv_split(), but a quoted field may continue on the lines that follow. A broken row consumes only its first line. */
static const char *split_lines(struct csv *c, struct view line)
{
    struct text_file *f = c->file;
    struct view       text = { line.p, min_size((size_t)(f->rest.p + f->rest.len - line.p), ROW_BYTES_MAX) };
    const char       *wrong = line.len > ROW_BYTES_MAX ? csv_split(c, line) : split_row(c, &text);
    unsigned          first = f->line;

    while (!wrong && f->rest.p < text.p && text_file_next_line(f, &line)) {}
    f->line = first;
    return wrong;
}

/* ---- the header ---- */

static bool spells_name(struct view text, const char *name)
{
    for (size_t i = 0; i < text.len; i++) {
        if (text.p[i] == ' ' || text.p[i] == '-' || text.p[i] == '_')
            continue;
        name += *name == '_';
        if (!*name || tolower((unsigned char)text.p[i]) != *name++)
            return false;
    }
    return *name == '\0';
}

int csv_find_name(const char *const *names, size_t name_count, struct view text)
{
    text = text_trim(text);
    for (size_t i = 0; i < name_count; i++) {
        if (spells_name(text, names[i]))
            return (int)i;
    }
    return -1;
}

static size_t count_known_names(struct csv *c, struct view line)
{
    size_t known = 0;

    if (csv_split(c, line))
        return 0;
    for (size_t i = 0; i < c->field_count; i++)
        known += csv_find_name(c->_names, c->_name_count, c->fields[i]) >= 0;
    return known;
}

/* Takes the separator that gives the most known names, and splits the line with it. False: the line has no known name. */
static bool choose_separator(struct csv *c, struct view line)
{
    size_t most = 0;
    char   best = SEPARATORS[0];

    for (const char *s = SEPARATORS; *s; s++) {
        size_t known;

        c->separator = *s;
        known = count_known_names(c, line);
        if (known > most) {
            most = known;
            best = *s;
        }
    }
    c->separator = best;
    return count_known_names(c, line) > 0;
}

bool csv_has_column(const struct csv *c, size_t name_index)
{
    for (size_t i = 0; i < c->_column_count; i++) {
        if (c->_name_of_column[i] == (int)name_index)
            return true;
    }
    return false;
}

static enum status map_columns(struct csv *c, struct view line, size_t required)
{
    for (size_t i = 0; i < c->field_count; i++) {
        int name = csv_find_name(c->_names, c->_name_count, c->fields[i]);

        if (name >= 0 && csv_has_column(c, (size_t)name))
            return text_file_fail(c->file, "line %u: the header has the column %s twice", c->file->line,
                                  c->_names[name]);
        c->_name_of_column[c->_column_count++] = name;
        if (c->fields[i].len > 0)
            c->_named_column_count = i + 1;
    }
    for (size_t i = 0; i < required; i++) {
        if (!csv_has_column(c, i))
            return text_file_fail(c->file, "line %u: the header has no column %s; found: %.*s", c->file->line,
                                  c->_names[i], (int)min_size(line.len, SHOWN_MAX), line.p);
    }
    for (size_t i = 0; i < c->field_count; i++) {
        if (c->_name_of_column[i] < 0 && c->fields[i].len > 0)
            text_file_warn(c->file, "the column '%.*s' is unknown and ignored",
                           (int)min_size(c->fields[i].len, SHOWN_MAX), c->fields[i].p);
    }
    return ST_OK;
}

/* The line may be a row with a password, so only its first word is shown. */
static enum status fail_without_header(struct csv *c, unsigned number, struct view line)
{
    size_t word = 0;

    line = text_trim(line);
    while (word < min_size(line.len, SHOWN_MAX) && (isalnum((unsigned char)line.p[word]) || line.p[word] == '_'))
        word++;
    return text_file_fail(c->file,
                          "line %u: expected a header with the column %s, separated by commas, semicolons or tabs; "
                          "found a line that begins with '%.*s'",
                          number, c->_names[0], (int)word, line.p);
}

/* A comment, Excel's "sep=;", or a spreadsheet's empty row. */
static bool is_decoration(struct view line)
{
    size_t blank = 0;

    line = text_trim(line);
    while (blank < line.len && strchr(SEPARATORS " \"", line.p[blank]))
        blank++;
    return blank == line.len || line.p[0] == '#' || view_starts_with(line, VIEW("sep="));
}

enum status csv_read_header(struct csv *c, const char *const *names, size_t name_count, size_t required)
{
    struct text_file *f = c->file;
    struct view       line, first = VIEW_NONE;
    unsigned          first_number = 0, titles = 0;

    assert(required >= 1 && required <= name_count);
    c->_names = names;
    c->_name_count = name_count;
    while (titles <= TITLE_LINES_MAX && text_file_next_line(f, &line)) {
        if (is_decoration(line))
            continue;
        if (choose_separator(c, line)) {
            enum status st = map_columns(c, line, required);

            if (st == ST_OK && titles > 0)
                text_file_warn(f, "this is the header; the text above it, from line %u on, is ignored", first_number);
            /* Below other lines, one known word is more likely a value than a header, and must not be shown. */
            return st == ST_OK || titles == 0 ? st : fail_without_header(c, first_number, first);
        }
        if (titles++ == 0) {
            first = line;
            first_number = f->line;
        }
    }
    return titles == 0 ? ST_OK : fail_without_header(c, first_number, first);
}

/* ---- rows ---- */

static bool fields_are_empty_from(const struct csv *c, size_t first)
{
    for (size_t i = first; i < c->field_count; i++) {
        if (c->fields[i].len > 0)
            return false;
    }
    return true;
}

/* Concatenated files repeat the header. As a row it would be a user named user_id with the password "password". */
static bool repeats_header(const struct csv *c)
{
    for (size_t i = 0; i < min_size(c->field_count, c->_column_count); i++) {
        if (csv_find_name(c->_names, c->_name_count, c->fields[i]) != c->_name_of_column[i])
            return false;
    }
    return c->field_count == c->_column_count;
}

static bool row_is_usable(struct csv *c, struct view line)
{
    const char *wrong;

    if (text_trim(line).p[0] == '#') {
        if (view_find(line, c->separator) < line.len)
            text_file_warn(c->file, "the line begins with # and is skipped as a comment; quote a value that does so");
        return false;
    }
    wrong = split_lines(c, line);
    if (wrong) {
        text_file_leave_out(c->file, "%s", wrong);
        return false;
    }
    if (fields_are_empty_from(c, 0) || repeats_header(c))
        return false;
    if (c->field_count < c->_named_column_count || c->field_count > c->_column_count ||
        !fields_are_empty_from(c, c->_named_column_count)) {
        text_file_leave_out(
            c->file, "the row has %zu fields and the header has %zu%s", c->field_count, c->_named_column_count,
            c->field_count > c->_named_column_count ? "; quote a value that contains the separator" : "");
        return false;
    }
    return true;
}

bool csv_next_row(struct csv *c, struct view *values)
{
    for (struct view line; text_file_next_line(c->file, &line);) {
        if (!row_is_usable(c, line))
            continue;
        for (size_t i = 0; i < c->_name_count; i++)
            values[i] = VIEW("");
        for (size_t i = 0; i < c->_named_column_count; i++) {
            if (c->_name_of_column[i] >= 0)
                values[c->_name_of_column[i]] = c->fields[i];
        }
        return true;
    }
    return false;
}
