/* functions_text.c - functions of expressions on text: letters, searching, lists, regular expressions. */
#include <ctype.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/expr/expression.h"
#include "broker/lib/expr/letter_case.h"

#define ANY 255

/* ---- letters ---- */

static bool change_case(struct eval *e, const struct call *c, enum letter_case to, struct value *out)
{
    struct view s;
    char        changed[256];

    if (!string_argument(e, c, 0, &s))
        return false;
    text_begin(e);
    while (s.len) {
        size_t len = 0;

        while (s.len && len + LETTER_BYTES_MAX <= sizeof(changed))
            len += letter_change_case(&s, to, changed + len);
        if (!text_add(e, (struct view){ changed, len }))
            return false;
    }
    return text_keep(e, out);
}

FN(lower) { return change_case(e, c, LETTER_LOWER, out); }
FN(upper) { return change_case(e, c, LETTER_UPPER, out); }

struct byte_set {
    bool has[256];
};

static struct byte_set byte_set_of(struct view bytes)
{
    struct byte_set set = { 0 };

    for (size_t i = 0; i < bytes.len; i++)
        set.has[(unsigned char)bytes.p[i]] = true;
    return set;
}

enum { TRIM_LEFT = 1, TRIM_RIGHT = 2 };

static bool trim(struct eval *e, const struct call *c, int sides, struct value *out)
{
    struct view     s;
    struct view     bytes = VIEW(" \t\r\n\v\f");
    struct byte_set set;

    if (!string_argument(e, c, 0, &s) || (c->count > 1 && !string_argument(e, c, 1, &bytes)))
        return false;
    set = byte_set_of(bytes);
    while ((sides & TRIM_LEFT) && s.len && set.has[(unsigned char)s.p[0]])
        s = view_skip(s, 1);
    while ((sides & TRIM_RIGHT) && s.len && set.has[(unsigned char)s.p[s.len - 1]])
        s.len--;
    return give_string(s, out);
}

FN(trim) { return trim(e, c, TRIM_LEFT | TRIM_RIGHT, out); }
FN(ltrim) { return trim(e, c, TRIM_LEFT, out); }
FN(rtrim) { return trim(e, c, TRIM_RIGHT, out); }

/* ---- code points ---- */

/* Bytes of the code point at the front; a broken sequence is taken as it comes. */
static size_t point_size(struct view s)
{
    size_t n = 1;

    while (n < s.len && ((unsigned char)s.p[n] & 0xc0) == 0x80)
        n++;
    return n;
}

static size_t point_count(struct view s)
{
    size_t n = 0;

    for (; s.len; s = view_skip(s, point_size(s)))
        n++;
    return n;
}

/* The bytes of the first n code points, or all. */
static size_t points_size(struct view s, int64_t n)
{
    struct view rest = s;

    for (; n > 0 && rest.len; n--)
        rest = view_skip(rest, point_size(rest));
    return s.len - rest.len;
}

FN(strlen)
{
    struct view s;

    return string_argument(e, c, 0, &s) && give_int((int64_t)point_count(s), out);
}

FN(reverse)
{
    struct view s;
    char       *p;

    if (!string_argument(e, c, 0, &s) || !(p = new_string(e, s.len, out)))
        return false;
    for (p += s.len; s.len; s = view_skip(s, point_size(s))) {
        p -= point_size(s);
        memcpy(p, s.p, point_size(s));
    }
    return true;
}

FN(substr)
{
    struct view s;
    int64_t     start;
    int64_t     len = INT64_MAX;

    if (!string_argument(e, c, 0, &s) || !int_argument(e, c, 1, &start) ||
        (c->count > 2 && !int_argument(e, c, 2, &len)))
        return false;
    if (start < 0 || len < 0)
        return eval_wrong(e, "zero or more");
    s = view_skip(s, points_size(s, start));
    s.len = points_size(s, len);
    return give_string(s, out);
}

FN(pad)
{
    struct view s;
    struct view side;
    struct view fill = VIEW(" ");
    int64_t     width;
    int64_t     missing;
    int64_t     left = 0;

    if (!string_argument(e, c, 0, &s) || !int_argument(e, c, 1, &width) || !option_argument(e, c, 2, &side) ||
        (c->count > 3 && !string_argument(e, c, 3, &fill)))
        return false;
    missing = width > 0 ? width - (int64_t)point_count(s) : 0;
    if (missing < 0)
        missing = 0;
    if (view_eq(side, VIEW("leading")))
        left = missing;
    else if (view_eq(side, VIEW("both")))
        left = missing / 2;
    else if (side.len && !view_eq(side, VIEW("trailing")))
        return eval_wrong(e, "'leading', 'trailing' or 'both'");
    if (fill.len == 0)
        return eval_wrong(e, "a character");
    text_begin(e);
    for (int64_t i = 0; i < missing; i++)
        if ((i == left && !text_add(e, s)) || !text_add(e, fill))
            return false;
    if (left == missing && !text_add(e, s))
        return false;
    return text_keep(e, out);
}

FN(ascii)
{
    struct view s;

    if (!string_argument(e, c, 0, &s))
        return false;
    return s.len ? give_int((unsigned char)s.p[0], out) : eval_wrong(e, "a character");
}

/* ---- searching and replacing ---- */

/* Position of `part` in s, s.len + 1 when it is not there. */
static size_t find_part(struct view s, struct view part)
{
    const char *hit = part.len <= s.len ? memmem(s.p, s.len, part.p, part.len) : NULL;

    return hit ? (size_t)(hit - s.p) : s.len + 1;
}

static char *reversed(struct view v)
{
    char *copy = mem_alloc(v.len + 1);

    for (size_t i = 0; i < v.len; i++)
        copy[i] = v.p[v.len - 1 - i];
    return copy;
}

/* The first from behind: memmem() takes no longer for texts that nearly match everywhere. */
static size_t find_last_part(struct view s, struct view part)
{
    char  *back = reversed(s);
    char  *back_part = reversed(part);
    size_t at = find_part((struct view){ back, s.len }, (struct view){ back_part, part.len });

    free(back);
    free(back_part);
    return at <= s.len ? s.len - at - part.len : at;
}

FN(find)
{
    struct view s;
    struct view part;
    struct view from;
    size_t      at;

    if (!string_argument(e, c, 0, &s) || !string_argument(e, c, 1, &part) || !option_argument(e, c, 2, &from))
        return false;
    at = view_eq(from, VIEW("trailing")) ? find_last_part(s, part) : find_part(s, part);
    return give_string(at <= s.len ? view_skip(s, at) : VIEW(""), out);
}

FN(rm_prefix)
{
    struct view s;
    struct view prefix;

    if (!string_argument(e, c, 0, &s) || !string_argument(e, c, 1, &prefix))
        return false;
    return give_string(view_starts_with(s, prefix) ? view_skip(s, prefix.len) : s, out);
}

FN(replace)
{
    struct view s;
    struct view part;
    struct view by;
    struct view which;
    size_t      at;

    if (!string_argument(e, c, 0, &s) || !string_argument(e, c, 1, &part) || !string_argument(e, c, 2, &by) ||
        !option_argument(e, c, 3, &which))
        return false;
    if (part.len == 0)
        return give_string(s, out);
    text_begin(e);
    while ((at = view_eq(which, VIEW("trailing")) ? find_last_part(s, part) : find_part(s, part)) <= s.len) {
        if (!text_add(e, (struct view){ s.p, at }) || !text_add(e, by))
            return false;
        s = view_skip(s, at + part.len);
        if (which.len && !view_eq(which, VIEW("all")))
            break;
    }
    return text_add(e, s) && text_keep(e, out);
}

FN(unescape)
{
    static const char from[] = "\\ntrbfv'\"?a";
    static const char to[] = "\\\n\t\r\b\f\v'\"?\a";
    struct view       s;

    if (!string_argument(e, c, 0, &s))
        return false;
    text_begin(e);
    for (size_t i = 0; i < s.len; i++) {
        struct view byte = { s.p + i, 1 };
        const char *known = s.p[i] == '\\' && i + 1 < s.len && s.p[i + 1] ? strchr(from, s.p[i + 1]) : NULL;
        char        hex[3] = { 0 };

        if (known) {
            byte.p = to + (known - from);
            i++;
        } else if (s.p[i] == '\\') {    /* \x41 */
            if (i + 3 >= s.len || s.p[i + 1] != 'x' || !isxdigit((unsigned char)s.p[i + 2]) ||
                !isxdigit((unsigned char)s.p[i + 3]))
                return eval_wrong(e, "a known escape");
            memcpy(hex, s.p + i + 2, 2);
            hex[0] = (char)strtoul(hex, NULL, 16);
            byte.p = hex;
            i += 3;
        }
        if (!text_add(e, byte))
            return false;
    }
    return text_keep(e, out);
}

/* ---- lists ---- */

/* Grows by doubling; the items stay where they are until the next push. */
static bool list_push(struct eval *e, struct value *list, struct view item)
{
    if ((list->count & (list->count - 1)) == 0) {
        size_t        capacity = list->count ? 2 * list->count : 1;
        struct value *items = eval_alloc(e, capacity * sizeof(*items));

        if (!items)
            return false;
        if (list->count)
            memcpy(items, list->items, list->count * sizeof(*items));
        list->items = items;
    }
    list->items[list->count++] = value_string(item);
    return true;
}

FN(tokens)
{
    struct view     s;
    struct view     separators;
    struct view     option;
    struct byte_set set;
    size_t          start = 0;

    if (!string_argument(e, c, 0, &s) || !string_argument(e, c, 1, &separators) || !option_argument(e, c, 2, &option))
        return false;
    set = byte_set_of(separators);
    *out = (struct value){ .type = VALUE_LIST };
    for (size_t i = 0; i <= s.len; i++) {
        bool crlf = option.len && i < s.len && (s.p[i] == '\r' || s.p[i] == '\n');

        if (i < s.len && !crlf && !set.has[(unsigned char)s.p[i]])
            continue;
        if (i > start && !list_push(e, out, (struct view){ s.p + start, i - start }))
            return false;
        start = i + 1;
    }
    return true;
}

/* At every separator, or once, at the first or the last. */
static bool split(struct eval *e, struct view s, struct view separator, bool once, bool last, bool keep_empty,
                  struct value *out)
{
    *out = (struct value){ .type = VALUE_LIST };
    for (;;) {
        size_t      at = last ? find_last_part(s, separator) : find_part(s, separator);
        bool        end = separator.len == 0 || at > s.len || (once && out->count > 0);
        struct view piece = { s.p, end ? s.len : at };

        if ((piece.len || keep_empty) && !list_push(e, out, piece))
            return false;
        if (end)
            return true;
        s = view_skip(s, at + separator.len);
        if (once) {
            if (s.len || keep_empty)
                return list_push(e, out, s);
            return true;
        }
    }
}

FN(split)
{
    struct view s;
    struct view separator;
    struct view option;
    bool        leading;
    bool        trailing;
    bool        keep_empty;

    if (!string_argument(e, c, 0, &s) || !string_argument(e, c, 1, &separator) || !option_argument(e, c, 2, &option))
        return false;
    leading = view_starts_with(option, VIEW("leading"));
    trailing = view_starts_with(option, VIEW("trailing"));
    keep_empty = view_eq(option, VIEW("notrim")) || view_eq(option, VIEW("leading_notrim")) ||
                 view_eq(option, VIEW("trailing_notrim")) || (e->is_strict && text_trim(separator).len > 0);
    return split(e, s, separator, leading || trailing, trailing, keep_empty, out);
}

FN(nth)
{
    const struct value *list;
    int64_t             n;

    if (!int_argument(e, c, 0, &n) || !list_argument(e, c, 1, &list))
        return false;
    if (n < 1)
        return eval_wrong(e, "one or more");
    *out = (uint64_t)n <= list->count ? list->items[n - 1] : value_string(VIEW(""));
    return true;
}

static bool join(struct eval *e, struct view separator, const struct value *items, size_t count, struct value *out)
{
    text_begin(e);
    for (size_t i = 0; i < count; i++) {
        if (items[i].type == VALUE_UNDEFINED && e->missing == MISSING_AS_NOTHING)
            return eval_fail(e, "a variable has no value");
        if ((i && !text_add(e, separator)) || !text_add_value(e, &items[i]))
            return false;
    }
    return text_keep(e, out);
}

FN(concat)
{
    if (c->count == 1 && c->args[0].type == VALUE_LIST)
        return join(e, VIEW(""), c->args[0].items, c->args[0].count, out);
    return join(e, VIEW(""), c->args, c->count, out);
}

FN(join_to_string)
{
    struct view         separator = VIEW(", ");
    const struct value *list;

    if (c->count > 1 && !string_argument(e, c, 0, &separator))
        return false;
    return list_argument(e, c, c->count - 1, &list) && join(e, separator, list->items, list->count, out);
}

FN(topic_join)
{
    struct view         parent;
    struct view         word;
    const struct value *list;

    if (c->count == 1)
        return list_argument(e, c, 0, &list) && join(e, VIEW("/"), list->items, list->count, out);
    if (!string_argument(e, c, 0, &parent) || !string_argument(e, c, 1, &word))
        return false;
    if (parent.len == 0)
        return eval_wrong(e, "a topic");
    text_begin(e);
    return text_add(e, parent) && (parent.p[parent.len - 1] == '/' || text_add(e, VIEW("/"))) && text_add(e, word) &&
           text_keep(e, out);
}

FN(topic_split)
{
    struct view s;

    return string_argument(e, c, 0, &s) && split(e, s, VIEW("/"), false, false, true, out);
}

/* ---- regular expressions ---- */

/* The constant one of the call, or a new one from argument 1, to be freed by the caller. */
static bool regex_argument(struct eval *e, const struct call *c, const struct regex **out, struct regex **made)
{
    struct view pattern;
    char        why[160];

    *made = NULL;
    *out = c->regex;
    if (*out)
        return true;
    if (!string_argument(e, c, 1, &pattern))
        return false;
    if (pattern.len > 4096 || regex_compile(pattern, why, sizeof(why), made) != ST_OK)
        return eval_wrong(e, "a regular expression");
    *out = *made;
    return true;
}

static bool too_hard(struct eval *e)
{
    return eval_fail(e, "a regular expression took too much effort");
}

FN(regex_match)
{
    struct view         s;
    const struct regex *r;
    struct regex       *made;
    enum regex_result   result;

    if (!string_argument(e, c, 0, &s) || !regex_argument(e, c, &r, &made))
        return false;
    result = regex_search(r, s, 0, NULL);
    regex_free(made);
    return result == REGEX_TOO_HARD ? too_hard(e) : give_bool(result == REGEX_MATCH, out);
}

FN(regex_replace)
{
    struct view         s;
    struct view         by;
    const struct regex *r;
    struct regex       *made;
    enum regex_result   result;

    if (!string_argument(e, c, 0, &s) || !string_argument(e, c, 2, &by) || !regex_argument(e, c, &r, &made))
        return false;
    text_begin(e);
    result = regex_replace_all(r, s, by, &e->text);
    regex_free(made);
    return result == REGEX_TOO_HARD ? too_hard(e) : text_keep(e, out);
}

/* The captured groups as a list; empty when nothing matches. */
FN(regex_extract)
{
    struct view         s;
    const struct regex *r;
    struct regex       *made;
    struct regex_groups g;
    enum regex_result   result;

    if (!string_argument(e, c, 0, &s) || !regex_argument(e, c, &r, &made))
        return false;
    result = regex_search(r, s, 0, &g);
    regex_free(made);
    if (result == REGEX_TOO_HARD)
        return too_hard(e);
    *out = (struct value){ .type = VALUE_LIST };
    for (unsigned i = 1; result == REGEX_MATCH && i < g.count; i++)
        if (!list_push(e, out, g.group[i].p ? g.group[i] : VIEW("")))
            return false;
    return true;
}

/* clang-format off: one row a line, sorted by name */
const struct function text_functions[] = {
    /* name            min  max  lazy   regex  function */
    { "ascii",           1,   1, false, 0, fn_ascii },
    { "concat",          1, ANY, false, 0, fn_concat },
    { "find",            2,   3, false, 0, fn_find },
    { "join_to_string",  1,   2, false, 0, fn_join_to_string },
    { "lower",           1,   1, false, 0, fn_lower },
    { "ltrim",           1,   2, false, 0, fn_ltrim },
    { "nth",             2,   2, false, 0, fn_nth },
    { "pad",             2,   4, false, 0, fn_pad },
    { "regex_extract",   2,   2, false, 2, fn_regex_extract },
    { "regex_match",     2,   2, false, 2, fn_regex_match },
    { "regex_replace",   3,   3, false, 2, fn_regex_replace },
    { "replace",         3,   4, false, 0, fn_replace },
    { "reverse",         1,   1, false, 0, fn_reverse },
    { "rm_prefix",       2,   2, false, 0, fn_rm_prefix },
    { "rtrim",           1,   2, false, 0, fn_rtrim },
    { "split",           2,   3, false, 0, fn_split },
    { "strlen",          1,   1, false, 0, fn_strlen },
    { "substr",          2,   3, false, 0, fn_substr },
    { "tokens",          2,   3, false, 0, fn_tokens },
    { "topic_join",      1,   2, false, 0, fn_topic_join },
    { "topic_split",     1,   1, false, 0, fn_topic_split },
    { "trim",            1,   2, false, 0, fn_trim },
    { "unescape",        1,   1, false, 0, fn_unescape },
    { "upper",           1,   1, false, 0, fn_upper },
    { NULL, 0, 0, false, 0, NULL },
};
/* clang-format on */
