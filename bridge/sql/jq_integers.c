/* jq_integers.c - see jq_integers.h. */
#include "bridge/sql/jq_integers.h"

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

struct view jq_quote_large_integers(struct view json, struct buffer *out)
{
    struct view first = VIEW("");
    size_t      copied = 0;

    for (size_t at = 0; at < json.len;) {
        struct view token = first_token(view_skip(json, at));

        if (is_large_integer(token)) {
            buffer_append(out, json.p + copied, at - copied);
            buffer_printf(out, "\"%.*s\"", VIEW_ARG(token));
            copied = at + token.len;
            first = first.len ? first : token;
        }
        at += token.len;
    }
    if (first.len > 0)
        buffer_append_view(out, view_skip(json, copied));
    return first;
}
