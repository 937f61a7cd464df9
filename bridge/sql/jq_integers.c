/* jq_integers.c - see jq_integers.h. */
#include "bridge/sql/jq_integers.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/expr/integer.h"

constexpr int64_t EXACT_MAX = INT64_C(1) << 53;

static bool is_in_number(char c)
{
    return (c >= '0' && c <= '9') || c == '-' || c == '+' || c == '.' || c == 'e' || c == 'E';
}

/* A string, a number, or else one byte. */
static struct view first_token(struct view text)
{
    size_t len = 1;

    assert(text.len > 0);
    if (text.p[0] == '"') {
        while (len < text.len && text.p[len] != '"')
            len += text.p[len] == '\\' ? 2 : 1;
        return (struct view){ text.p, min_size(len + 1, text.len) };
    }
    while (is_in_number(text.p[0]) && len < text.len && is_in_number(text.p[len]))
        len++;
    return (struct view){ text.p, len };
}

static bool is_large_integer(struct view token)
{
    struct value n;

    return integer_read(token, &n) && (value_is_long(&n) || n.number > EXACT_MAX || n.number < -EXACT_MAX);
}

static struct view wrap_large_integers(struct view json, const char *before, const char *after, struct buffer *out)
{
    struct view first = VIEW("");
    size_t      copied = 0;

    for (size_t at = 0; at < json.len;) {
        struct view token = first_token(view_skip(json, at));

        if (is_large_integer(token)) {
            buffer_append(out, json.p + copied, at - copied);
            buffer_printf(out, "%s%.*s%s", before, VIEW_ARG(token), after);
            copied = at + token.len;
            first = first.len ? first : token;
        }
        at += token.len;
    }
    if (first.len > 0)
        buffer_append_view(out, view_skip(json, copied));
    return first;
}

struct view jq_quote_large_integers(struct view json, struct buffer *out)
{
    return wrap_large_integers(json, "\"", "\"", out);
}

struct view jq_write_large_integers_as_floats(struct view json, struct buffer *out)
{
    return wrap_large_integers(json, "", ".0", out);
}

/* Skips *json up to the end of its next number from 2^53 to 2^64 in magnitude, which it returns. Empty: there is none. */
static struct view take_large_number(struct view *json, double *magnitude)
{
    while (json->len > 0) {
        struct view token = first_token(*json);
        char        text[64];

        *json = view_skip(*json, token.len);
        if (!is_in_number(token.p[0]))
            continue;
        (void)snprintf(text, sizeof(text), "%.*s", VIEW_ARG(token));
        *magnitude = fabs(strtod(text, nullptr));
        if (*magnitude >= 0x1p53 && *magnitude <= 0x1p64)
            return token;
    }
    return VIEW("");
}

static int compare_doubles(const void *a, const void *b)
{
    double x = *(const double *)a, y = *(const double *)b;

    return (x > y) - (x < y);
}

struct view jq_find_computed_large_integer(struct view input, struct view results)
{
    struct buffer given = { 0 };
    double        wanted, magnitude;
    struct view   found = take_large_number(&results, &wanted);
    size_t        count = 0;

    for (; found.len > 0 && take_large_number(&input, &magnitude).len > 0; count++)
        buffer_append(&given, &magnitude, sizeof(magnitude));
    if (count > 0)
        qsort(given.data, count, sizeof(double), compare_doubles);
    while (count > 0 && found.len > 0 && bsearch(&wanted, given.data, count, sizeof(double), compare_doubles))
        found = take_large_number(&results, &wanted);
    buffer_fini(&given);
    return found;
}
