/*
 * syntax.c - HOCON as NanoMQ reads it.
 *
 * It differs from the dialect of hocon.h: a newline separates array elements, an unquoted value may hold any character
 * but , { } [ ] and a quote, and there are no substitutions. Triple quotes are read as in hocon.h, for the SQL of rules.
 */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/text_file.h"
#include "conf/settings/hocon/hocon_lex.h"
#include "conf/settings/nanomq/reader.h"

enum { INCLUDES_MAX = 64, INCLUDE_DEPTH_MAX = 10, ARENA_MAX = 64 * 1024 * 1024 };

struct parser {
    struct reader *reader;
    const char    *file;
    struct view    left;
    uint32_t       line;
    unsigned       depth, include_depth;
    unsigned      *includes;    /* of all files together */
};

static bool parse_text(struct parser *p, struct conf_value *into);
static bool parse_members(struct parser *p, struct conf_value *object, uint32_t opened_on);
static struct conf_value *parse_value(struct parser *p);

static bool syntax_error(const struct parser *p, uint32_t line, const char *why)
{
    conf_report_add(p->reader->report, CONF_ERROR, p->file, line, NULL, "%s", why);
    return false;
}

bool nanomq_read_file(struct reader *r, const char *path, const struct conf_value *from, struct view *text)
{
    struct text_file f;
    enum status      st = text_file_open(&f, path);

    if (st == ST_OK && f.rest.len > NANOMQ_FILE_BYTES_MAX)
        st = text_file_fail(&f, "it is larger than 4 MiB");
    if (st == ST_OK) {
        char *copy = conf_arena_text(r->arena, f.rest);
        bool  has_line_feeds = strchr(copy, '\n') != NULL;

        for (char *end = copy; !has_line_feeds && (end = strchr(end, '\r'));) /* its lines end with CR alone */
            *end = '\n';
        *text = view_of(copy);
    } else if (access(path, R_OK) != 0 && errno == EACCES) {
        conf_report_add(r->report, CONF_ERROR, from ? from->file : path, from ? from->line : 0, NULL,
                        "cannot read %s: %s; the broker runs as user %u: chown %u %s", path, f.error,
                        (unsigned)geteuid(), (unsigned)geteuid(), path);
    } else {
        conf_report_add(r->report, CONF_ERROR, from ? from->file : path, from ? from->line : 0, NULL,
                        "cannot read %s: %s", path, f.error);
    }
    text_file_close(&f);
    return st == ST_OK;
}

/* ---- tokens ---- */

static char next_char(const struct parser *p)
{
    return p->left.len ? p->left.p[0] : '\0';
}

static bool is_one_of(char c, const char *set)
{
    return c != '\0' && strchr(set, c) != NULL;
}

static bool accept(struct parser *p, const char *set)
{
    if (!is_one_of(next_char(p), set))
        return false;
    p->left = view_skip(p->left, 1);
    return true;
}

static void skip_line(struct parser *p)
{
    while (p->left.len && !is_one_of(next_char(p), "\r\n"))
        p->left = view_skip(p->left, 1);
}

static void skip_blanks(struct parser *p, bool commas)
{
    for (;;) {
        if (next_char(p) == '#' || view_starts_with(p->left, VIEW("//")))
            skip_line(p);
        else if (view_starts_with(p->left, VIEW("\r\n")))
            p->left = view_skip(p->left, 1);
        else if (view_starts_with(p->left, VIEW("\xC2\xA0")))    /* a no-break space, from a web page */
            p->left = view_skip(p->left, 2);
        else if (accept(p, "\r\n"))
            p->line++;
        else if (!accept(p, commas ? " \t\f," : " \t\f"))
            return;
    }
}

static const char *decode_string(struct parser *p, const struct hocon_token *t)
{
    struct buffer text;
    const char   *why, *result;

    buffer_init(&text);
    why = t->type == HOCON_BAD ? t->error : hocon_decode(t, &text);
    if (!why && text_find_bad_line(buffer_view(&text)))
        why = "a string is not UTF-8";
    result = why ? NULL : conf_arena_text(p->reader->arena, buffer_view(&text));
    buffer_fini(&text);
    if (why)
        (void)syntax_error(p, t->line, why);
    return result;
}

static const char *parse_triple_quoted(struct parser *p)
{
    struct hocon_lexer lexer = { p->left, p->line };
    struct hocon_token t = hocon_next(&lexer);

    p->left = lexer.left;
    p->line = lexer.line;
    return decode_string(p, &t);
}

static const char *parse_quoted(struct parser *p)
{
    struct hocon_token t = { .type = HOCON_STRING, .line = p->line };
    size_t             n = 1;

    while (n < p->left.len && !is_one_of(p->left.p[n], "\"\r\n"))
        n += p->left.p[n] == '\\' && n + 1 < p->left.len && !is_one_of(p->left.p[n + 1], "\r\n") ? 2 : 1;
    if (n >= p->left.len || p->left.p[n] != '"') {
        (void)syntax_error(p, p->line, "a string is not closed on its line");
        return NULL;
    }
    t.text = (struct view){ p->left.p + 1, n - 1 };
    p->left = view_skip(p->left, n + 1);
    return decode_string(p, &t);
}

static struct view parse_bare(struct parser *p, const char *ends)
{
    struct view word = { p->left.p, 0 };

    while (word.len < p->left.len && word.p[word.len] && !is_one_of(word.p[word.len], ends) &&
           !view_starts_with(view_skip(p->left, word.len), VIEW("\xC2\xA0")))
        word.len++;
    p->left = view_skip(p->left, word.len);
    return word;
}

static bool is_number(struct view v)
{
    size_t digits = 0, dots = 0;

    for (size_t i = v.len && v.p[0] == '-'; i < v.len; i++) {
        if (v.p[i] >= '0' && v.p[i] <= '9')
            digits++;
        else if (v.p[i] != '.' || digits == 0 || i + 1 == v.len || dots++)
            return false;
    }
    v = view_skip(v, v.len && v.p[0] == '-');
    return digits > 0 && !(v.len > 1 && v.p[0] == '0' && v.p[1] != '.');    /* 007 stays text */
}

struct conf_value *nanomq_word(struct reader *r, struct view text, const char *file, uint32_t line)
{
    struct conf_value *v = conf_value_string(r->arena, conf_arena_text(r->arena, text), file, line);

    if (view_eq(text, VIEW("true")) || view_eq(text, VIEW("false")))
        v->type = CONF_V_BOOL;
    else if (is_number(text))
        v->type = CONF_V_NUMBER;
    return v;
}

/* ---- values ---- */

static struct conf_value *parse_array(struct parser *p)
{
    struct conf_value *array = conf_value_new(p->reader->arena, CONF_V_ARRAY, p->file, p->line);

    for (skip_blanks(p, true); !accept(p, "]"); skip_blanks(p, true)) {
        struct conf_value *item;

        if (p->left.len == 0 || next_char(p) == '}') {
            (void)syntax_error(p, array->line, "this [ is not closed");
            return NULL;
        }
        item = parse_value(p);
        if (!item)
            return NULL;
        conf_value_append(p->reader->arena, array, item);
    }
    return array;
}

static struct conf_value *parse_scalar(struct parser *p)
{
    const char *text;
    struct view word;

    if (next_char(p) == '"') {
        text = view_starts_with(p->left, VIEW("\"\"\"")) ? parse_triple_quoted(p) : parse_quoted(p);
        return text ? conf_value_string(p->reader->arena, text, p->file, p->line) : NULL;
    }
    word = parse_bare(p, " \t\r\n,{}[]\"#");
    if (view_eq(word, VIEW("null"))) {
        struct conf_value *null = nanomq_word(p->reader, word, p->file, p->line);

        null->type = CONF_V_NULL;
        return null;
    }
    if (word.len > 0 && !view_starts_with(word, VIEW("\xE2\x80")))
        return nanomq_word(p->reader, word, p->file, p->line);
    (void)syntax_error(p, p->line, word.len ? "a value begins with a typographic quote" : "a value is missing");
    return NULL;
}

static struct conf_value *parse_value(struct parser *p)
{
    struct conf_value *v = NULL;

    if (++p->depth > NANOMQ_DEPTH_MAX || p->reader->arena->bytes > ARENA_MAX) {
        (void)syntax_error(p, p->line, "the file is nested too deeply, or has too many values");
    } else if (accept(p, "[")) {
        v = parse_array(p);
    } else if (accept(p, "{")) {
        v = conf_value_new(p->reader->arena, CONF_V_OBJECT, p->file, p->line);
        v = parse_members(p, v, p->line) ? v : NULL;
    } else {
        v = parse_scalar(p);
    }
    p->depth--;
    return v;
}

/* NanoMQ looks in the working directory. Where the file is not there, it is looked for beside the including file. */
static bool parse_include(struct parser *p, struct conf_value *object)
{
    const char       *path = parse_quoted(p), *slash = strrchr(p->file, '/');
    struct conf_value here = { .file = p->file, .line = p->line };
    struct parser     inner = *p;

    if (!path)
        return false;
    if (++inner.include_depth > INCLUDE_DEPTH_MAX || ++*p->includes > INCLUDES_MAX)
        return syntax_error(p, p->line, "includes are nested more than 10 deep, or are more than 64");
    if (*path != '/' && slash && access(path, F_OK) != 0)
        path = reader_printf(p->reader, "%.*s/%s", (int)(slash - p->file), p->file, path);
    inner.file = path;
    inner.line = 1;
    return nanomq_read_file(p->reader, path, &here, &inner.left) && parse_text(&inner, object);
}

static bool parse_key(struct parser *p, struct view *names, unsigned *count)
{
    do {
        if (*count + p->depth >= NANOMQ_DEPTH_MAX)
            return syntax_error(p, p->line, "the file is nested too deeply");
        if (next_char(p) == '"') {
            names[*count] = view_of(parse_quoted(p));
            if (!names[*count].p)
                return false;
        } else {
            names[*count] = parse_bare(p, " \t\r\n.=:,{}[]\"#");
            if (names[*count].len == 0)
                return syntax_error(p, p->line, next_char(p) == '}' ? "this } closes nothing" : "a key is missing");
        }
        ++*count;
    } while (accept(p, "."));
    return true;
}

static bool parse_member(struct parser *p, struct conf_value *object)
{
    struct view        names[NANOMQ_DEPTH_MAX];
    unsigned           count = 0;
    uint32_t           line = p->line;
    struct conf_value *v;

    if (!parse_key(p, names, &count))
        return false;
    skip_blanks(p, false);
    if (count == 1 && view_eq(names[0], VIEW("include")) && next_char(p) == '"')
        return parse_include(p, object);
    if (next_char(p) != '{' && !accept(p, "=:"))
        return syntax_error(p, line, "a key must be followed by =, : or {; put a value with spaces in quotes");
    skip_blanks(p, false);
    if (p->line != line && !is_one_of(next_char(p), "{["))
        return syntax_error(p, line, "a value is missing");
    p->depth += count - 1;
    v = parse_value(p);
    p->depth -= count - 1;
    if (v && v->type != CONF_V_NULL)
        conf_value_put_path(p->reader->arena, object, names, count, v);
    return v != NULL;
}

/* opened_on: the line of the {; 0: the members end with the file. */
static bool parse_members(struct parser *p, struct conf_value *object, uint32_t opened_on)
{
    for (skip_blanks(p, true); p->left.len > 0; skip_blanks(p, true)) {
        if (opened_on && accept(p, "}"))
            return true;
        if (!parse_member(p, object))
            return false;
    }
    return !opened_on || syntax_error(p, opened_on, "this { is not closed");
}

static bool parse_text(struct parser *p, struct conf_value *into)
{
    skip_blanks(p, false);
    if (accept(p, "{") && !parse_members(p, into, p->line))
        return false;
    return parse_members(p, into, 0);
}

bool nanomq_parse(struct reader *r, const char *file, struct view text, struct conf_value *into)
{
    unsigned      includes = 0;
    struct parser p = { .reader = r, .file = file, .left = text, .line = 1, .includes = &includes };

    return parse_text(&p, into);
}
