/* json_text.c - text that jansson refuses is rewritten into a form that it takes, and read a second time. */
#include "broker/lib/expr/json_text.h"

#include <ctype.h>
#include <stdlib.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/file.h"

#define NUMBER_MARK  "\"\\u0000number:" /* how a kept number starts in JSON text */
#define NUMBER_BYTES "+-.0123456789eE"

enum { ESCAPE_LEN = 6 }; /* \uXXXX */

/* ---- strings ---- */

/* The code unit of the \uXXXX at the start of `text`, or -1. */
static long escaped_unit(struct view text)
{
    char hex[5] = "";

    if (text.len < ESCAPE_LEN || text.p[0] != '\\' || text.p[1] != 'u')
        return -1;
    for (size_t i = 0; i < 4; i++) {
        if (!isxdigit((unsigned char)text.p[2 + i]))
            return -1;
        hex[i] = text.p[2 + i];
    }
    return strtol(hex, NULL, 16);
}

/* The length of the string at the start of `text`, with both quotes. */
static size_t string_length(struct view text)
{
    size_t len = 1;

    while (len < text.len && text.p[len] != '"')
        len += text.p[len] == '\\' ? 2 : 1;
    return min_size(len + 1, text.len);
}

static bool starts_with_colon(struct view text)
{
    while (text.len > 0 && isspace((unsigned char)text.p[0]))
        text = view_skip(text, 1);
    return text.len > 0 && text.p[0] == ':';
}

static void rewrite_string(struct view string, bool is_key, struct buffer *out)
{
    while (string.len > 0) {
        long   unit = escaped_unit(string);
        size_t len = string.p[0] == '\\' ? min_size(2, string.len) : 1;
        bool   replace = unit == 0 && is_key;

        if (unit >= 0xd800 && unit <= 0xdfff) {
            long next = escaped_unit(view_skip(string, ESCAPE_LEN));

            replace = unit >= 0xdc00 || next < 0xdc00 || next > 0xdfff;
            len = 2 * (size_t)ESCAPE_LEN;
        }
        if (replace)
            len = ESCAPE_LEN;
        buffer_append_view(out, replace ? VIEW("\\ufffd") : (struct view){ string.p, len });
        string = view_skip(string, len);
    }
}

/* ---- numbers ---- */

static size_t number_length(struct view text)
{
    size_t len = 0;

    while (len < text.len && text.p[len] && strchr(NUMBER_BYTES, text.p[len]))
        len++;
    return len;
}

static bool is_number_out_of_range(struct view number)
{
    json_error_t error;
    json_t      *value = json_loadb(number.p, number.len, JSON_DECODE_ANY, &error);
    bool         refused = !value;

    json_decref(value);
    return refused && json_error_code(&error) == json_error_numeric_overflow && (size_t)error.position == number.len;
}

static void rewrite_number(struct view number, bool keep, struct buffer *out)
{
    bool quoted = is_number_out_of_range(number);

    if (quoted)
        buffer_append_view(out, keep ? VIEW(NUMBER_MARK) : VIEW("\""));
    buffer_append_view(out, number);
    if (quoted)
        buffer_append_view(out, VIEW("\""));
}

/* ---- documents ---- */

static void rewrite_document(struct view text, bool keep_numbers, struct buffer *out)
{
    while (text.len > 0) {
        size_t len = text.p[0] == '"' ? string_length(text) : number_length(text);
        bool   is_key = len > 0 && starts_with_colon(view_skip(text, len));

        if (text.p[0] == '"') {
            rewrite_string((struct view){ text.p, len }, is_key, out);
        } else if (len > 0 && !is_key) {
            rewrite_number((struct view){ text.p, len }, keep_numbers, out);
        } else {
            len = max_size(len, 1);
            buffer_append(out, text.p, len);
        }
        text = view_skip(text, len);
    }
}

json_t *json_text_read(struct view text, size_t flags, json_error_t *error)
{
    size_t        jansson_flags = (flags & ~JSON_TEXT_KEEP_NUMBERS) | JSON_ALLOW_NUL;
    json_t       *value = json_loadb(text.len ? text.p : "", text.len, jansson_flags, error);
    struct buffer rewritten;

    if (value || text.len == 0)
        return value;
    buffer_init(&rewritten);
    rewrite_document(text, flags & JSON_TEXT_KEEP_NUMBERS, &rewritten);
    if (!view_eq(buffer_view(&rewritten), text))
        value = json_loadb(buffer_view(&rewritten).p, buffer_len(&rewritten), jansson_flags, error);
    buffer_fini(&rewritten);
    return value;
}

/* The digits of a kept number; empty for any other string. `string` has its quotes. */
static struct view kept_number(struct view string)
{
    struct view digits;

    if (!view_starts_with(string, VIEW(NUMBER_MARK)))
        return VIEW_NONE;
    digits = view_skip(string, sizeof(NUMBER_MARK) - 1);
    digits.len--;
    return digits.len > 0 && number_length(digits) == digits.len && is_number_out_of_range(digits) ? digits : VIEW_NONE;
}

char *json_text_write(const json_t *value, size_t flags)
{
    char       *text = json_dumps(value, flags);
    char       *to = text;
    struct view rest;

    if (!text || !strstr(text, NUMBER_MARK))
        return text;
    for (rest = view_of(text); rest.len > 0;) {
        struct view piece = { rest.p, rest.p[0] == '"' ? string_length(rest) : view_find(rest, '"') };
        struct view digits = kept_number(piece);

        rest = view_skip(rest, piece.len);
        piece = digits.len > 0 ? digits : piece;
        memmove(to, piece.p, piece.len);
        to += piece.len;
    }
    *to = '\0';
    return text;
}

enum status json_text_save(const char *path, const json_t *value)
{
    char       *text = json_dumps(value, JSON_INDENT(1));
    enum status st = text ? file_replace(path, view_of(text), 0666) : ST_INVALID;

    free(text);
    return st;
}

json_t *json_text(struct view v)
{
    json_t *j = json_stringn(v.len ? v.p : "", v.len);

    return j ? j : json_string("");
}
