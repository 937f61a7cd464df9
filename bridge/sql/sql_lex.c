/* sql_lex.c - the text of a statement as tokens. */
#include <ctype.h>
#include <errno.h>
#include <stdlib.h>

#include "bridge/sql/sql_parts.h"

static const char *const keywords[] = {
    [KW_AND] = "and",       [KW_AS] = "as",     [KW_CASE] = "case", [KW_DO] = "do",         [KW_ELSE] = "else",
    [KW_ELSIF] = "elsif",   [KW_END] = "end",   [KW_FOREACH] = "foreach", [KW_FROM] = "from", [KW_IF] = "if",
    [KW_IN] = "in",         [KW_INCASE] = "incase", [KW_NOT] = "not", [KW_OR] = "or",       [KW_SELECT] = "select",
    [KW_THEN] = "then",     [KW_WHEN] = "when", [KW_WHERE] = "where",
};

struct lexer {
    struct view text;
    size_t      at;
};

static char peek(const struct lexer *l, size_t ahead)
{
    return l->at + ahead < l->text.len ? l->text.p[l->at + ahead] : '\0';
}

static bool is_digit(char c)
{
    return c >= '0' && c <= '9';
}

static bool is_name_char(char c)
{
    return isalnum((unsigned char)c) || c == '_' || c == '$' || c == '@' || c == '~';
}

static void skip_blanks_and_comments(struct lexer *l)
{
    for (;;) {
        while (peek(l, 0) == ' ' || (peek(l, 0) >= '\t' && peek(l, 0) <= '\r'))
            l->at++;
        if (peek(l, 0) != '-' || peek(l, 1) != '-')
            return;
        while (l->at < l->text.len && peek(l, 0) != '\n')
            l->at++;
    }
}

static enum keyword keyword_of(struct view name)
{
    for (size_t i = 1; i < ARRAY_LEN(keywords); i++)
        if (strlen(keywords[i]) == name.len && strncasecmp(keywords[i], name.p, name.len) == 0)
            return (enum keyword)i;
    return KW_NONE;
}

static void lex_name(struct lexer *l, bool after_dot, struct token *t)
{
    size_t start = l->at;

    while (is_name_char(peek(l, 0)))
        l->at++;
    t->type = TOKEN_NAME;
    t->text = (struct view){ l->text.p + start, l->at - start };
    if (after_dot)
        return;
    if (view_eq(t->text, VIEW("div"))) {
        t->type = TOKEN_SYMBOL;
        t->symbol = 'd';
        return;
    }
    t->keyword = keyword_of(t->text);
    if (t->keyword != KW_NONE)
        t->type = TOKEN_KEYWORD;
}

/* 'it''s': a doubled quote stands for one. */
static bool lex_quoted(struct lexer *l, char quote, struct token *t)
{
    size_t start = ++l->at;

    for (;; l->at++) {
        if (l->at >= l->text.len)
            return false;
        if (peek(l, 0) != quote)
            continue;
        if (quote == '\'' && peek(l, 1) == quote) {
            l->at++;
            continue;
        }
        break;
    }
    t->type = quote == '\'' ? TOKEN_STRING : TOKEN_NAME;
    t->quoted = true;
    t->text = (struct view){ l->text.p + start, l->at - start };
    l->at++;
    return true;
}

static void lex_number(struct lexer *l, bool after_dot, struct token *t)
{
    char   copy[400];
    size_t start = l->at, len;

    t->type = TOKEN_INT;
    while (is_digit(peek(l, 0)))
        l->at++;
    if (!after_dot && peek(l, 0) == '.' && is_digit(peek(l, 1))) {
        size_t sign;

        t->type = TOKEN_FLOAT;
        l->at++;
        while (is_digit(peek(l, 0)))
            l->at++;
        sign = peek(l, 1) == '+' || peek(l, 1) == '-';
        if ((peek(l, 0) == 'e' || peek(l, 0) == 'E') && is_digit(peek(l, 1 + sign))) {
            l->at += 1 + sign;
            while (is_digit(peek(l, 0)))
                l->at++;
        }
    }
    len = min_size(l->at - start, sizeof(copy) - 1);
    memcpy(copy, l->text.p + start, len);
    copy[len] = '\0';
    errno = 0;
    if (t->type == TOKEN_INT)
        t->number = strtoll(copy, NULL, 10);
    if (t->type == TOKEN_FLOAT || errno) {
        t->text = (struct view){ l->text.p + start, l->at - start };    /* an integer beyond 64 bits keeps its digits */
        t->type = TOKEN_FLOAT;
        t->real = strtod(copy, NULL);
    }
}

/* [m..n] without blanks. */
static bool lex_range(struct lexer *l, struct token *t)
{
    const char *p = l->text.p + l->at + 1, *end = l->text.p + l->text.len;
    int64_t     bounds[2];

    for (int i = 0; i < 2; i++) {
        bool    negative = p < end && *p == '-';
        int64_t n = 0;

        if (p < end && (*p == '-' || *p == '+'))
            p++;
        if (p >= end || !is_digit(*p))
            return false;
        for (; p < end && is_digit(*p); p++) {
            if (n > 1000000000000)
                return false;
            n = n * 10 + (*p - '0');
        }
        bounds[i] = negative ? -n : n;
        if (i == 0) {
            if (end - p < 2 || p[0] != '.' || p[1] != '.')
                return false;
            p += 2;
        }
    }
    if (p >= end || *p != ']')
        return false;
    *t = (struct token){ .type = TOKEN_RANGE, .at = t->at, .number = bounds[0], .to = bounds[1] };
    l->at = (size_t)(p + 1 - l->text.p);
    return true;
}

static bool lex_comparison(struct lexer *l, struct token *t)
{
    static const struct { char text[3]; enum comparison compare; } all[] = {
        { "=~", CMP_TOPIC }, { "!=", CMP_NE }, { "<>", CMP_NE }, { "<=", CMP_LE },
        { ">=", CMP_GE },    { "=", CMP_EQ },  { "<", CMP_LT },  { ">", CMP_GT },
    };

    for (size_t i = 0; i < ARRAY_LEN(all); i++) {
        if (peek(l, 0) != all[i].text[0] || (all[i].text[1] && peek(l, 1) != all[i].text[1]))
            continue;
        t->type = TOKEN_COMPARE;
        t->compare = all[i].compare;
        l->at += strlen(all[i].text);
        return true;
    }
    return false;
}

bool sql_next_token(struct view text, size_t at, bool after_dot, struct token *out, size_t *next, const char **why)
{
    struct lexer l = { text, at };
    char         c;

    skip_blanks_and_comments(&l);
    *out = (struct token){ .type = TOKEN_END, .at = l.at };
    c = peek(&l, 0);
    if (l.at >= text.len) {
        /* the end */
    } else if (is_digit(c)) {
        lex_number(&l, after_dot, out);
    } else if (is_name_char(c)) {
        lex_name(&l, after_dot, out);
    } else if (c == '\'' || c == '"') {
        if (!lex_quoted(&l, c, out)) {
            *why = "a quote that is not closed";
            return false;
        }
    } else if (c == '[' && lex_range(&l, out)) {
        /* taken */
    } else if (c && strchr("+-*/()[],.", c)) {
        out->type = TOKEN_SYMBOL;
        out->symbol = c;
        l.at++;
    } else if (!lex_comparison(&l, out)) {
        *why = "an unexpected character";
        return false;
    }
    *next = l.at;
    return true;
}
