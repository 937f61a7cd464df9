/*
 * hocon_lex.c - HOCON tokens as EMQX reads them.
 *
 * Newlines only separate; unquoted text is a word of letters, digits and a few
 * signs, everything else needs quotes. In quotes, a backslash before a
 * character that needs none stays, so that "\d+" is a regular expression.
 */
#include "conf/settings/hocon/hocon_lex.h"

#include "broker/lib/base/text/hex.h"
#include "broker/lib/base/text/unicode.h"

static bool is_word_char(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_' || c == '.' ||
           c == '@' || c == '%' || c == '-' || c == '|' || c == '+';
}

void hocon_lexer_init(struct hocon_lexer *l, struct view text)
{
    l->left = view_starts_with(text, VIEW("\xEF\xBB\xBF")) ? view_skip(text, 3) : text;
    l->line = 1;
}

/* ---- between tokens ---- */

static bool skip_blank(struct hocon_lexer *l, struct hocon_token *t)
{
    struct view v = l->left;

    if (v.p[0] == '\n') {
        l->line++;
        t->after_newline = true;
        l->left = view_skip(v, 1);
    } else if (v.p[0] == ' ' || (v.p[0] >= '\t' && v.p[0] <= '\r')) {
        l->left = view_skip(v, 1);
    } else if (view_starts_with(v, VIEW("\xC2\xA0"))) {    /* no-break space */
        l->left = view_skip(v, 2);
    } else if (v.p[0] == '#' || view_starts_with(v, VIEW("//"))) {
        l->left = view_skip(v, view_find(v, '\n'));
    } else {
        return false;
    }
    t->after_space = true;
    return true;
}

/* ---- tokens ---- */

static struct hocon_token bad(struct hocon_token t, const char *why)
{
    t.type = HOCON_BAD;
    t.error = why;
    return t;
}

static struct hocon_token lex_word(struct hocon_lexer *l, struct hocon_token t)
{
    size_t n = 0;

    while (n < l->left.len && is_word_char(l->left.p[n]))
        n++;
    t.type = HOCON_WORD;
    t.text = (struct view){ l->left.p, n };
    l->left = view_skip(l->left, n);
    return t;
}

static struct hocon_token lex_string(struct hocon_lexer *l, struct hocon_token t)
{
    struct view v = view_skip(l->left, 1);
    size_t      n = 0;

    while (n < v.len && v.p[n] != '"' && v.p[n] != '\n')
        n += v.p[n] == '\\' && n + 1 < v.len && v.p[n + 1] != '\n' ? 2 : 1;
    if (n >= v.len || v.p[n] != '"')
        return bad(t, "a string is not closed on its line");
    t.type = HOCON_STRING;
    t.text = (struct view){ v.p, n };
    l->left = view_skip(v, n + 1);
    return t;
}

static struct hocon_token lex_raw_string(struct hocon_lexer *l, struct hocon_token t)
{
    struct view v = view_skip(l->left, 3);
    size_t      n = 0;

    while (n + 3 <= v.len && memcmp(v.p + n, "\"\"\"", 3) != 0) {
        l->line += v.p[n] == '\n';
        n++;
    }
    if (n + 3 > v.len)
        return bad(t, "a string in triple quotes is not closed");
    if (n + 3 < v.len && v.p[n + 3] == '"')
        return bad(t,
                   "a fourth quote after a string in triple quotes; begin the string with ~ and end it with ~\"\"\"");
    t.type = HOCON_RAW_STRING;
    t.text = (struct view){ v.p, n };
    l->left = view_skip(v, n + 3);
    return t;
}

static struct hocon_token lex_ref(struct hocon_lexer *l, struct hocon_token t)
{
    struct view v = l->left;
    struct view path;
    size_t      end = view_find(v, '}');

    if (v.len < 2 || v.p[1] != '{')
        return bad(t, "a '$' outside quotes begins ${path}; put other text in quotes");
    if (end == v.len)
        return bad(t, "${ is not closed");
    path = (struct view){ v.p + 2, end - 2 };
    l->left = view_skip(v, end + 1);
    t.type = HOCON_REF;
    t.text = path;
    if (view_starts_with(path, VIEW("?")))
        path = view_skip(path, 1);
    if (path.len == 0)
        return bad(t, "${} without a path");
    for (size_t i = 0; i < path.len; i++)
        if (!is_word_char(path.p[i]))
            return bad(t, "the path in ${path} may hold letters, digits, '_', '-' and '.' only");
    return t;
}

struct hocon_token hocon_next(struct hocon_lexer *l)
{
    static const char    punctuation[] = "{}[],=:()";
    static const uint8_t types[] = { HOCON_OPEN_OBJECT, HOCON_CLOSE_OBJECT, HOCON_OPEN_ARRAY,
                                     HOCON_CLOSE_ARRAY, HOCON_COMMA,        HOCON_EQUALS,
                                     HOCON_EQUALS,      HOCON_OPEN_PAREN,   HOCON_CLOSE_PAREN };
    struct hocon_token   t = { HOCON_END, { "", 0 }, l->line, false, false, NULL };
    const char          *hit;

    while (l->left.len > 0 && skip_blank(l, &t))
        ;
    t.line = l->line;
    t.text = (struct view){ l->left.p, min_size(l->left.len, 1) };
    if (l->left.len == 0)
        return t;
    hit = l->left.p[0] ? strchr(punctuation, l->left.p[0]) : NULL;
    if (hit) {
        t.type = (enum hocon_token_type)types[hit - punctuation];
        l->left = view_skip(l->left, 1);
        return t;
    }
    if (view_starts_with(l->left, VIEW("\"\"\"")))
        return lex_raw_string(l, t);
    if (l->left.p[0] == '"')
        return lex_string(l, t);
    if (l->left.p[0] == '$')
        return lex_ref(l, t);
    if (is_word_char(l->left.p[0]))
        return lex_word(l, t);
    if (view_starts_with(l->left, VIEW("“")) || view_starts_with(l->left, VIEW("”")) ||
        view_starts_with(l->left, VIEW("„")))
        return bad(t, "this is a typographic quotation mark; write \" instead");
    return bad(t, "this character needs quotes around the text it is in");
}

/* ---- decoding ---- */

static bool hex4(struct view v, size_t at, uint32_t *out)
{
    uint32_t n = 0;

    if (at + 4 > v.len)
        return false;
    for (size_t i = at; i < at + 4; i++) {
        int digit = hex_digit_value(v.p[i]);

        if (digit < 0)
            return false;
        n = n * 16 + (uint32_t)digit;
    }
    *out = n;
    return true;
}

static void append_utf8(struct buffer *out, uint32_t c)
{
    buffer_commit(out, unicode_encode(c, buffer_reserve(out, UNICODE_BYTES_MAX)));
}

/* \uXXXX at v.p[*at], possibly the first half of a pair; moves *at behind it. */
static const char *decode_unicode(struct view v, size_t *at, struct buffer *out)
{
    uint32_t c, low;

    if (!hex4(v, *at + 2, &c))
        return "\\u needs four hexadecimal digits";
    *at += 6;
    if (c >= 0xD800 && c < 0xDC00) {
        if (*at + 6 > v.len || v.p[*at] != '\\' || v.p[*at + 1] != 'u' || !hex4(v, *at + 2, &low) || low < 0xDC00 ||
            low > 0xDFFF)
            return "\\u with half a surrogate pair";
        c = 0x10000 + ((c - 0xD800) << 10) + (low - 0xDC00);
        *at += 6;
    } else if (c == 0 || (c >= 0xDC00 && c < 0xE000)) {
        return "\\u with a character that text may not hold";
    }
    append_utf8(out, c);
    return NULL;
}

static const char *decode_string(struct view v, struct buffer *out)
{
    static const char from[] = "\"\\bfnrt/";
    static const char to[] = "\"\\\b\f\n\r\t/";

    for (size_t i = 0; i < v.len;) {
        const char *hit = v.p[i] == '\\' && i + 1 < v.len ? strchr(from, v.p[i + 1]) : NULL;

        if (hit && *hit) {
            buffer_append(out, &to[hit - from], 1);
            i += 2;
        } else if (v.p[i] == '\\' && i + 1 < v.len && v.p[i + 1] == 'u') {
            const char *why = decode_unicode(v, &i, out);

            if (why)
                return why;
        } else {
            buffer_append(out, &v.p[i++], 1);
        }
    }
    return NULL;
}

/* ---- triple quotes that begin with ~: the indentation all lines share is not part of the text ---- */

static size_t indent_of(struct view line)
{
    size_t n = 0;

    while (n < line.len && line.p[n] == ' ')
        n++;
    return n;
}

static struct view take_line(struct view *left)
{
    size_t      n = view_find(*left, '\n');
    struct view line = { left->p, n < left->len ? n + 1 : n };

    *left = view_skip(*left, line.len);
    return line;
}

static bool is_blank_line(struct view line)
{
    size_t n = indent_of(line);

    return n == line.len || line.p[n] == '\n' || line.p[n] == '\r';
}

static void decode_indented(struct view v, struct buffer *out)
{
    size_t shared = SIZE_MAX;

    for (struct view left = v; left.len > 0;) {
        struct view line = take_line(&left);

        if (!is_blank_line(line))
            shared = min_size(shared, indent_of(line));
    }
    while (v.len > 0) {
        struct view line = take_line(&v);

        buffer_append_view(out, view_skip(line, min_size(shared, indent_of(line))));
    }
}

static void decode_raw_string(struct view v, struct buffer *out)
{
    size_t begin = view_starts_with(v, VIEW("~\n")) ? 2 : view_starts_with(v, VIEW("~\r\n")) ? 3 : 0;

    if (!begin) {
        buffer_append_view(out, v);
        return;
    }
    if (v.len > begin && v.p[v.len - 1] == '~')
        v.len--;
    decode_indented(view_skip(v, begin), out);
}

const char *hocon_decode(const struct hocon_token *t, struct buffer *out)
{
    if (t->type == HOCON_STRING)
        return decode_string(t->text, out);
    if (t->type == HOCON_RAW_STRING)
        decode_raw_string(t->text, out);
    else
        buffer_append_view(out, t->text);
    return NULL;
}
