/* message_filter.c - see message_filter.h. Conditions are read anew for each message: few subscriptions have any. */
#include "broker/lib/mqtt/message_filter.h"

#include <stdlib.h>

#include "broker/lib/mqtt/property.h"

enum { NUMBER_MAX = 63 };

enum comparison { EQUAL, LESS, LESS_OR_EQUAL, GREATER, GREATER_OR_EQUAL };

struct condition {
    struct view     key;
    enum comparison is;
    struct view     value;
};

struct view message_filter_split(struct view *filter)
{
    size_t      mark = view_find(*filter, '?');
    struct view conditions = VIEW_NONE;

    if (mark < filter->len)
        conditions = view_skip(*filter, mark + 1);
    filter->len = mark;
    return conditions;
}

/* Takes the next one off *rest. False: it has no key, or no comparison. */
static bool next_condition(struct view *rest, struct condition *out)
{
    struct view one = { rest->p, view_find(*rest, '&') };
    size_t      at = 0;
    bool        or_equal;

    *rest = one.len < rest->len ? view_skip(*rest, one.len + 1) : VIEW_NONE;
    while (at < one.len && one.p[at] != '=' && one.p[at] != '<' && one.p[at] != '>')
        at++;
    if (at == 0 || at == one.len)
        return false;
    out->key = (struct view){ one.p, at };
    or_equal = one.p[at] != '=' && at + 1 < one.len && one.p[at + 1] == '=';
    if (one.p[at] == '=')
        out->is = EQUAL;
    else if (one.p[at] == '<')
        out->is = or_equal ? LESS_OR_EQUAL : LESS;
    else
        out->is = or_equal ? GREATER_OR_EQUAL : GREATER;
    out->value = view_skip(one, at + (or_equal ? 2 : 1));
    return true;
}

/* Digits, sign, point and exponent; what strtod() knows besides is text here. */
static bool read_number(struct view v, double *out)
{
    char  text[NUMBER_MAX + 1];
    char *end;

    if (v.len == 0 || v.len > NUMBER_MAX)
        return false;
    memcpy(text, v.p, v.len);
    text[v.len] = '\0';
    if (strspn(text, "0123456789+-.eE") != v.len)
        return false;
    *out = strtod(text, &end);
    return end == text + v.len;
}

static bool holds(const struct condition *c, struct view value)
{
    double a, b;

    if (c->is == EQUAL)
        return view_eq(value, c->value);
    if (!read_number(value, &a) || !read_number(c->value, &b))
        return false;
    switch (c->is) {
    case LESS:          return a < b;
    case LESS_OR_EQUAL: return a <= b;
    case GREATER:       return a > b;
    default:            return a >= b;
    }
}

bool message_filter_valid(struct view conditions)
{
    struct condition c;
    double           number;

    do {
        if (!next_condition(&conditions, &c) || (c.is != EQUAL && !read_number(c.value, &number)))
            return false;
    } while (conditions.p);
    return true;
}

static bool has_property(const struct condition *c, struct view props)
{
    struct property p;

    while (props_next(&props, &p)) {
        if (p.id == PROP_USER_PROPERTY && view_eq(p.value, c->key) && holds(c, p.second))
            return true;
    }
    return false;
}

bool message_filter_passes(struct view conditions, struct view props)
{
    struct condition c;

    while (conditions.len > 0) {
        if (!next_condition(&conditions, &c) || !has_property(&c, props))
            return false;
    }
    return true;
}
