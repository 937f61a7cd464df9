/* user_file.c - two forms, one kind of row. */
#include "auth/authn/user_file.h"

#include <errno.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/buffer.h"

static const char *const columns[] = { "user_id", "password", "password_hash", "salt", "is_superuser" };

enum { COLUMNS = ARRAY_LEN(columns), FIELDS_MAX = 16 };

static struct user_file_row row_of(const struct view v[COLUMNS])
{
    return (struct user_file_row){ v[0], v[1], v[2], v[3], view_eq_str(v[4], "true") || view_eq_str(v[4], "1") };
}

/* ---- CSV ---- */

/* Splits a line; "quoted, with ""quotes"" in it" is undone in place. Returns the number of fields. */
static size_t split(char *line, struct view fields[FIELDS_MAX])
{
    size_t count = 0;
    char  *at = line;

    while (count < FIELDS_MAX) {
        char *to = at, *from = at;
        bool  quoted = *from == '"';

        fields[count].p = at;
        from += quoted;
        while (*from && (quoted || *from != ',')) {
            if (quoted && *from == '"') {
                if (from[1] != '"') {
                    quoted = false;
                    from++;
                    continue;
                }
                from++;
            }
            *to++ = *from++;
        }
        fields[count].len = (size_t)(to - at);
        count++;
        if (!*from)
            break;
        at = from + 1;
    }
    return count;
}

static enum status read_header(char *line, int column_of[FIELDS_MAX], char *error, size_t error_size)
{
    struct view fields[FIELDS_MAX];
    size_t      count = split(line, fields);
    bool        has_id = false;

    for (size_t i = 0; i < count; i++) {
        column_of[i] = -1;
        for (int k = 0; k < (int)COLUMNS; k++) {
            if (view_eq_str(fields[i], columns[k]))
                column_of[i] = k;
        }
        has_id |= column_of[i] == 0;
    }
    if (has_id)
        return ST_OK;
    (void)snprintf(error, error_size, "line 1 does not name a column user_id");
    return ST_INVALID;
}

static enum status read_csv(FILE *f, user_file_fn *fn, void *arg, char *error, size_t error_size)
{
    int         column_of[FIELDS_MAX] = { 0 };
    char       *line = NULL;
    size_t      room = 0, number = 0;
    enum status st = ST_OK;

    for (ssize_t n; st == ST_OK && (n = getline(&line, &room, f)) >= 0;) {
        struct view          fields[FIELDS_MAX], v[COLUMNS] = { 0 };
        struct user_file_row row;
        size_t               count;

        while (n > 0 && (line[n - 1] == '\n' || line[n - 1] == '\r'))
            line[--n] = '\0';
        if (n == 0)
            continue;
        if (number++ == 0) {
            st = read_header(line, column_of, error, error_size);
            continue;
        }
        count = split(line, fields);
        for (size_t i = 0; i < count; i++) {
            if (column_of[i] >= 0)
                v[column_of[i]] = fields[i];
        }
        row = row_of(v);
        if (row.user_id.len == 0) {
            (void)snprintf(error, error_size, "row %zu has no user_id", number);
            st = ST_INVALID;
        } else if (!fn(arg, &row)) {
            break;
        }
    }
    free(line);
    return st;
}

/* ---- JSON ---- */

static struct view text_of(const json_t *v)
{
    if (json_is_string(v))
        return (struct view){ json_string_value(v), json_string_length(v) };
    return json_is_true(v) ? VIEW("true") : VIEW_NONE;
}

static enum status read_json(FILE *f, user_file_fn *fn, void *arg, char *error, size_t error_size)
{
    json_error_t why;
    json_t      *all = json_loadf(f, JSON_REJECT_DUPLICATES, &why), *item;
    enum status  st = ST_OK;
    size_t       i;

    if (!json_is_array(all)) {
        (void)snprintf(error, error_size, "line %d: %s", why.line, all ? "not an array" : why.text);
        json_decref(all);
        return ST_INVALID;
    }
    json_array_foreach(all, i, item) {
        struct view          v[COLUMNS];
        struct user_file_row row;

        for (size_t k = 0; k < COLUMNS; k++)
            v[k] = text_of(json_object_get(item, columns[k]));
        row = row_of(v);
        if (row.user_id.len == 0) {
            (void)snprintf(error, error_size, "element %zu has no user_id", i + 1);
            st = ST_INVALID;
        }
        if (st != ST_OK || !fn(arg, &row))
            break;
    }
    json_decref(all);
    return st;
}

enum status user_file_read(const char *path, user_file_fn *fn, void *arg, char *error, size_t error_size)
{
    size_t      len = strlen(path);
    bool        is_json = len > 5 && strcmp(path + len - 5, ".json") == 0;
    FILE       *f = fopen(path, "re");
    enum status st;

    if (!f) {
        (void)snprintf(error, error_size, "%s", strerror(errno));
        return errno == ENOENT ? ST_NOT_FOUND : ST_IO;
    }
    st = is_json ? read_json(f, fn, arg, error, error_size) : read_csv(f, fn, arg, error, error_size);
    (void)fclose(f);
    return st;
}
