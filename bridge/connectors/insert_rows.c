/* insert_rows.c - see insert_rows.h. */
#include "bridge/connectors/insert_rows.h"

#include <ctype.h>
#include <strings.h>

/* Behind the quoted text or name that begins at i. */
static size_t behind_quotes(struct view s, size_t i)
{
    char quote = s.p[i++];

    while (i < s.len && s.p[i] != quote)
        i++;
    return i + 1;    /* a doubled quote begins the next one */
}

static bool is_word_at(struct view s, size_t i, const char *word)
{
    size_t len = strlen(word);

    return i + len <= s.len && strncasecmp(s.p + i, word, len) == 0 &&
           (i == 0 || !isalnum((unsigned char)s.p[i - 1])) &&
           (i + len == s.len || (!isalnum((unsigned char)s.p[i + len]) && s.p[i + len] != '_'));
}

/* Comments, and quotes of the kinds that this does not read. */
static bool is_beyond_us(struct view s)
{
    for (size_t i = 0; i + 1 < s.len; i++)
        if ((s.p[i] == '-' && s.p[i + 1] == '-') || (s.p[i] == '/' && s.p[i + 1] == '*') || s.p[i] == '\\' ||
            (s.p[i] == '$' && !isdigit((unsigned char)s.p[i + 1])))
            return true;
    return false;
}

struct parts {
    struct view before, row, after;    /* "INSERT INTO t ", what is between the parentheses, "ON CONFLICT ..." */
};

static bool split(struct view s, struct parts *out)
{
    size_t values = s.len, open = s.len, depth = 0;

    for (size_t i = 0; i < s.len; i++) {
        if (s.p[i] == '\'' || s.p[i] == '"') {
            i = behind_quotes(s, i) - 1;
        } else if (s.p[i] == '(') {
            if (depth++ == 0 && values < s.len)
                open = i;
        } else if (s.p[i] == ')' && depth > 0 && --depth == 0 && open < s.len) {
            *out = (struct parts){ { s.p, values }, { s.p + open + 1, i - open - 1 }, view_skip(s, i + 1) };
            return true;
        } else if (depth == 0 && values == s.len && is_word_at(s, i, "values")) {
            values = i;
        }
    }
    return false;
}

/* $2 becomes r.p2; what stands in quotes stays. */
static void put_row(struct view row, struct buffer *out)
{
    for (size_t i = 0; i < row.len; i++) {
        size_t n = row.p[i] == '\'' || row.p[i] == '"' ? min_size(behind_quotes(row, i), row.len) - i : 1;

        if (row.p[i] == '$')
            buffer_append_view(out, VIEW("r.p"));
        else
            buffer_append(out, row.p + i, n);
        i += n - 1;
    }
}

/* Another row, or a value of the statement's own parameters, where there is one no more. */
static bool is_simple(struct view after)
{
    while (after.len && isspace((unsigned char)after.p[0]))
        after = view_skip(after, 1);
    return (after.len == 0 || after.p[0] != ',') && !memchr(after.p, '$', after.len);
}

/* In a statement for many rows, a subquery would not see the rows before its own. */
static bool has_subquery(struct view row)
{
    for (size_t i = 0; i < row.len; i++)
        if (is_word_at(row, i, "select"))
            return true;
    return false;
}

bool insert_rows_statement(struct view statement, const char *const *types, size_t count, struct buffer *out)
{
    struct parts p;
    size_t       start = 0;

    while (start < statement.len && isspace((unsigned char)statement.p[start]))
        start++;
    if (count == 0 || !is_word_at(statement, start, "insert") || is_beyond_us(statement) || !split(statement, &p) ||
        !is_simple(p.after) || has_subquery(p.row) || memchr(p.before.p, '$', p.before.len))
        return false;
    buffer_append_view(out, p.before);
    buffer_append_view(out, VIEW("SELECT "));
    put_row(p.row, out);
    buffer_append_view(out, VIEW(" FROM unnest("));
    for (size_t i = 0; i < count; i++)
        buffer_printf(out, "%s$%zu::%s[]", i ? ", " : "", i + 1, types[i]);
    buffer_append_view(out, VIEW(") AS r("));
    for (size_t i = 0; i < count; i++)
        buffer_printf(out, "%sp%zu", i ? ", " : "", i + 1);
    buffer_append_view(out, VIEW(")"));
    buffer_append_view(out, p.after);
    return true;
}

/* ---- arrays ---- */

void insert_rows_begin(struct buffer *array)
{
    buffer_clear(array);
    buffer_append_view(array, VIEW("{"));
}

void insert_rows_add(struct buffer *array, struct view value)
{
    if (buffer_len(array) > 1)
        buffer_append_view(array, VIEW(","));
    if (!value.p) {
        buffer_append_view(array, VIEW("NULL"));
        return;
    }
    buffer_append_view(array, VIEW("\""));
    while (value.len > 0) {
        size_t n = 0;

        while (n < value.len && value.p[n] != '"' && value.p[n] != '\\')
            n++;
        buffer_append(array, value.p, n);
        value = view_skip(value, n);
        if (value.len > 0) {
            buffer_append_view(array, VIEW("\\"));
            buffer_append(array, value.p, 1);
            value = view_skip(value, 1);
        }
    }
    buffer_append_view(array, VIEW("\""));
}

void insert_rows_end(struct buffer *array)
{
    buffer_append(array, "}", 2);
}
