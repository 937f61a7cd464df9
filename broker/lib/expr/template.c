/* template.c - a template is a list of pieces, each either text or a name. */
#include "broker/lib/expr/template.h"

#include <ctype.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/json_escape.h"
#include "broker/lib/base/text/unicode.h"
#include "broker/lib/base/text/url.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/expr/json_text.h"

/* Where a placeholder stands in a JSON template. */
enum json_place : uint8_t { PLACE_NONE, PLACE_IN_STRING, PLACE_WHOLE_VALUE, PLACE_IN_NUMBER };

struct piece {
    struct view     written;    /* as it stands in the text */
    struct view     name;       /* .p is NULL for text */
    enum json_place place;
};

struct text_template {
    struct view  text;
    size_t       count;
    size_t       names;
    bool         is_json;
    struct piece pieces[];
};

static bool is_name_char(char c)
{
    return isalnum((unsigned char)c) || c == '_' || c == '-' || c == '.';
}

/* Length of the placeholder at the front of v, 0 when there is none. "${$}" has the name "$". */
static size_t placeholder_length(struct view v, struct view *name)
{
    size_t i = 2;

    if (v.len < 4 || v.p[0] != '$' || v.p[1] != '{')
        return 0;
    if (v.p[2] == '$')
        i = 3;
    else
        while (i < v.len && is_name_char(v.p[i]))
            i++;
    if (i == 2 || i >= v.len || v.p[i] != '}')
        return 0;
    *name = (struct view){ v.p + 2, i - 2 };
    if (name->p[0] == '.' && name->len > 1)
        *name = view_skip(*name, 1);
    return i + 1;
}

/* The next piece of the text from `at` on; its end. */
static size_t next_piece(struct view text, size_t at, struct piece *out)
{
    struct view rest = view_skip(text, at);
    struct view name;
    size_t      len = placeholder_length(rest, &name);

    if (len) {
        bool dollar = view_eq(name, VIEW("$"));

        *out = (struct piece){ .written = { rest.p, len }, .name = name };
        if (dollar)
            *out = (struct piece){ .written = name };
        return at + len;
    }
    for (len = 1; len < rest.len; len++)
        if (rest.p[len] == '$' && placeholder_length(view_skip(rest, len), &name))
            break;
    *out = (struct piece){ .written = { rest.p, len } };
    return at + len;
}

static bool put_digit(UNUSED void *arg, UNUSED struct view name, struct buffer *out)
{
    buffer_append_view(out, VIEW("1"));
    return true;
}

static bool is_json_document(const struct text_template *t)
{
    struct view   text = text_trim(t->text);
    struct buffer example = { 0 };
    json_t       *parsed = nullptr;
    bool          is_json;

    if (t->names == 0 || (text.p[0] != '{' && text.p[0] != '['))
        return false;
    if (template_render(t, put_digit, nullptr, TEMPLATE_FAIL, &example))
        parsed = json_text_read(buffer_view(&example), 0, nullptr);
    is_json = parsed != nullptr;
    json_decref(parsed);
    buffer_fini(&example);
    return is_json;
}

/* Of a placeholder outside strings, which has pieces on both sides. Only "0.${digits}" and the like are not. */
static bool is_whole_value(const struct piece *p)
{
    struct view before = p[-1].written;

    return !p[-1].name.p && !p[1].name.p && strchr("[,: \t\r\n", before.p[before.len - 1]) &&
           strchr(",]} \t\r\n", p[1].written.p[0]);
}

/* No piece ends inside an escape such as \", because the template would not have parsed. */
static void mark_places(struct text_template *t)
{
    bool in_string = false;

    for (struct piece *p = t->pieces; p < t->pieces + t->count; p++) {
        if (p->name.p)
            p->place = in_string ? PLACE_IN_STRING : is_whole_value(p) ? PLACE_WHOLE_VALUE : PLACE_IN_NUMBER;
        for (size_t i = 0; !p->name.p && i < p->written.len; i++) {
            in_string ^= p->written.p[i] == '"';
            i += p->written.p[i] == '\\';
        }
    }
}

struct text_template *template_new(struct view text)
{
    struct text_template *t;
    struct piece     piece;
    size_t           count = 0;

    for (size_t at = 0; at < text.len; count++)
        at = next_piece(text, at, &piece);
    t = mem_alloc(sizeof(*t) + count * sizeof(t->pieces[0]));
    t->text = (struct view){ mem_strndup(text), text.len };
    t->count = count;
    t->names = 0;
    for (size_t at = 0, i = 0; at < text.len; i++) {
        at = next_piece(t->text, at, &t->pieces[i]);
        t->names += t->pieces[i].name.p != NULL;
    }
    t->is_json = is_json_document(t);
    if (t->is_json)
        mark_places(t);
    return t;
}

void template_free(struct text_template *t)
{
    if (!t)
        return;
    free((void *)(uintptr_t)t->text.p);
    free(t);
}

struct view template_text(const struct text_template *t)
{
    return t->text;
}

size_t template_name_count(const struct text_template *t)
{
    return t->names;
}

static const struct piece *find_placeholder(const struct text_template *t, size_t i)
{
    assert(i < t->names);
    for (const struct piece *p = t->pieces;; p++)
        if (p->name.p && i-- == 0)
            return p;
}

struct view template_name(const struct text_template *t, size_t i)
{
    return find_placeholder(t, i)->name;
}

bool template_is_json(const struct text_template *t)
{
    return t->is_json;
}

bool template_name_is_quoted(const struct text_template *t, size_t i)
{
    return find_placeholder(t, i)->place == PLACE_IN_STRING;
}

bool template_render(const struct text_template *t, placeholder_fn *lookup, void *arg, enum template_missing missing,
                     struct buffer *out)
{
    size_t before = buffer_len(out);

    for (size_t i = 0; i < t->count; i++) {
        const struct piece *p = &t->pieces[i];

        if (!p->name.p) {
            buffer_append_view(out, p->written);
            continue;
        }
        if (lookup(arg, p->name, out))
            continue;
        if (missing == TEMPLATE_FAIL) {
            out->end = out->start + before;
            return false;
        }
        if (missing == TEMPLATE_KEEP)
            buffer_append_view(out, p->written);
    }
    return true;
}

/* jansson overlooks a NUL after a number. */
static bool is_one_json_value(struct view text)
{
    json_t *parsed = view_find(text, '\0') == text.len ? json_text_read(text, JSON_DECODE_ANY, nullptr) : nullptr;
    bool    is_one = parsed != nullptr;

    json_decref(parsed);
    return is_one;
}

static bool is_part_of_number(struct view text)
{
    for (size_t i = 0; i < text.len; i++) {
        if (!text.p[i] || !strchr("+-.0123456789eE", text.p[i]))
            return false;
    }
    return true;
}

/* Replaces the value that `out` has from offset `at` on. PLACE_NONE stands for a form. */
static enum status escape_value(struct buffer *out, size_t at, enum json_place place)
{
    struct view   value = view_skip(buffer_view(out), at), quote = place == PLACE_WHOLE_VALUE ? VIEW("\"") : VIEW("");
    struct buffer escaped = { 0 };

    if (place == PLACE_IN_NUMBER)
        return is_part_of_number(value) ? ST_OK : ST_UNSUPPORTED;
    if (place == PLACE_WHOLE_VALUE && is_one_json_value(value))
        return ST_OK;
    if (place != PLACE_NONE && !unicode_is_valid(value))
        return ST_INVALID;
    if (place != PLACE_NONE)
        json_escape(value, false, &escaped);
    else
        http_escape(value, &escaped);
    out->end = out->start + at;
    buffer_append_view(out, quote);
    buffer_append_view(out, buffer_view(&escaped));
    buffer_append_view(out, quote);
    buffer_fini(&escaped);
    return ST_OK;
}

enum status template_render_escaped(const struct text_template *t, placeholder_fn *lookup, void *arg,
                                    enum template_escape escape, struct buffer *out)
{
    size_t      before = buffer_len(out);
    bool        is_form = escape == TEMPLATE_ESCAPE_FORM && !t->is_json && t->count > 1;
    bool        is_escaped = is_form || (t->is_json && escape != TEMPLATE_ESCAPE_NONE);
    enum status st = ST_OK;

    for (const struct piece *p = t->pieces; st == ST_OK && p < t->pieces + t->count; p++) {
        size_t at = buffer_len(out);

        if (!p->name.p)
            buffer_append_view(out, p->written);
        else if (!lookup(arg, p->name, out))
            st = ST_NOT_FOUND;
        else if (is_escaped)
            st = escape_value(out, at, p->place);
    }
    if (st != ST_OK)
        out->end = out->start + before;
    return st;
}

bool template_has_name(const char *names, struct view name)
{
    while (*names) {
        struct view known = { names, strcspn(names, " ") }, prefix = { names, known.len - 1 };

        if (known.p[prefix.len] == '*' ? name.len > prefix.len && view_starts_with(name, prefix) : view_eq(name, known))
            return true;
        names += known.len + (names[known.len] == ' ');
    }
    return false;
}

static void describe_unknown(struct view placeholder, const char *names, struct buffer *why)
{
    size_t len = 2;

    while (len < min_size(placeholder.len, 60) && (is_name_char(placeholder.p[len]) || placeholder.p[len] == ' '))
        len++;
    len += len < placeholder.len && placeholder.p[len] == '}';
    buffer_printf(why, "%.*s is not a known placeholder; the names are ", (int)len, placeholder.p);
    for (; *names; names++)
        buffer_append_view(why, *names == ' ' ? VIEW(", ") : *names == '*' ? VIEW("NAME") : (struct view){ names, 1 });
}

bool template_check_names(struct view text, const char *names, struct buffer *why)
{
    while ((text = view_skip(text, view_find(text, '$'))).len > 0) {
        struct view name = VIEW_NONE;
        size_t      len = placeholder_length(text, &name);
        bool        is_known = len > 0 && (view_eq_str(name, "$") || template_has_name(names, name));

        /* The name of an attribute may have characters that others have not. */
        if (len == 0 && view_starts_with(text, VIEW("${")) && view_find(text, '}') < text.len)
            is_known = template_has_name(names, (struct view){ text.p + 2, view_find(text, '}') - 2 });
        if (!is_known && view_starts_with(text, VIEW("${"))) {
            if (why)
                describe_unknown(text, names, why);
            return false;
        }
        text = view_skip(text, max_size(len, 1));
    }
    return true;
}
