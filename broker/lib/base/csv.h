#pragma once
/*
 * csv.h - rows of fields in a text_file.h, as spreadsheets write them and people type them.
 *
 *      static const char *const names[] = { "as", "who", "until" };
 *      struct view values[3];
 *
 *      csv_init(&csv, &file, ',');
 *      st = csv_read_header(&csv, names, 3, 2);
 *      while (st == ST_OK && csv_next_row(&csv, values))
 *          ...
 *      csv_fini(&csv);
 *
 * The header decides the separator: comma, semicolon, tab or bar. Spaces around unquoted fields are dropped. A quoted
 * field keeps its spaces and may contain separators, line breaks and doubled quotes (RFC 4180). An ambiguous row is never
 * guessed at: it is reported to the file's `problem` function and left out.
 *
 * Ownership  the file is borrowed. Fields are valid until the next call.
 * Threads    its owner.
 */
#include "broker/lib/base/text_file.h"

#define CSV_FIELDS_MAX 256

struct csv {
    struct text_file  *file;
    char               separator;
    struct view        fields[CSV_FIELDS_MAX]; /* of the last row */
    size_t             field_count;
    const char *const *_names;
    size_t             _name_count;
    int                _name_of_column[CSV_FIELDS_MAX]; /* -1: the column is ignored */
    size_t             _column_count;
    size_t             _named_column_count; /* without the unnamed columns at the right edge */
    struct buffer      _unquoted;
};

void csv_init(struct csv *c, struct text_file *file, char separator);
void csv_fini(struct csv *c);

/* For a file without a header: splits `line`, which text_file_next_line() has just returned, into c->fields.
 * Returns NULL, or what is wrong with the line. */
MUST_USE const char *csv_split(struct csv *c, struct view line);

/* Finds the header, which must have the first `required` of `names`. Title lines above it are skipped with a warning. A
 * file without any line is valid and has no rows. ST_INVALID: the file's `error` says what was found instead. */
MUST_USE enum status csv_read_header(struct csv *c, const char *const *names, size_t name_count, size_t required);
bool                 csv_has_column(const struct csv *c, size_t name_index);
/* Writes one value for each name; a column that the file lacks is empty. False at the end of the file. */
MUST_USE bool csv_next_row(struct csv *c, struct view *values);

/* Returns the index of the name that `text` spells, or -1. "User ID" spells user_id. */
int csv_find_name(const char *const *names, size_t name_count, struct view text);
