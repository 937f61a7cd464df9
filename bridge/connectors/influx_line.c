/* influx_line.c - see influx_line.h. */
#include "bridge/connectors/influx_line.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/rules/point_identity.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/unicode.h"

enum field_kind {
    FIELD_TYPED,       /* one placeholder: the value's own type */
    FIELD_INTEGER,     /* one placeholder and the suffix i or u */
    FIELD_LITERAL,     /* a number or a boolean in line protocol */
    FIELD_STRING,      /* anything else */
};

struct pair {
    struct text_template *name, *value;
    enum field_kind       kind;
    char                  suffix;
};

struct pairs {
    struct pair *items;
    size_t       count;
};

struct line {
    struct text_template *measurement, *time;    /* time may be NULL */
    struct pairs          tags, fields;
};

struct influx_syntax {
    struct line *lines;
    size_t       count;
    char         unit;    /* the first letter of the precision */
};

/* ---- reading the syntax ---- */

/* Up to an `end` that is neither quoted nor escaped. */
static struct view take_part(struct view *rest, char end)
{
    struct view part = { rest->p, 0 };
    bool        quoted = false;

    for (; part.len < rest->len; part.len++) {
        char c = rest->p[part.len];

        if (c == '\\' && part.len + 1 < rest->len)
            part.len++;
        else if (c == '"')
            quoted = !quoted;
        else if (c == end && !quoted)
            break;
    }
    *rest = view_skip(*rest, min_size(part.len + 1, rest->len));
    return part;
}

static struct view trimmed(struct view v)
{
    while (v.len > 0 && isspace((unsigned char)v.p[0]))
        v = view_skip(v, 1);
    while (v.len > 0 && isspace((unsigned char)v.p[v.len - 1]))
        v.len--;
    return v;
}

/* Escapes are removed here, and added to the whole rendered text again. */
static struct text_template *unescaped_template(struct view text, const char *escapable)
{
    struct buffer         plain;
    struct text_template *t;

    buffer_init(&plain);
    for (size_t i = 0; i < text.len; i++) {
        i += text.p[i] == '\\' && i + 1 < text.len && strchr(escapable, text.p[i + 1]);
        buffer_append(&plain, &text.p[i], 1);
    }
    t = template_new(buffer_view(&plain));
    buffer_fini(&plain);
    return t;
}

static bool is_one_placeholder(struct view text)
{
    return view_starts_with(text, VIEW("${")) && view_find(text, '}') == text.len - 1;
}

static bool is_integer(struct view text)
{
    size_t i = text.len > 0 && text.p[0] == '-', first = i;

    while (i < text.len && isdigit((unsigned char)text.p[i]))
        i++;
    return i > first && i == text.len;
}

static bool is_literal(struct view text)
{
    static const char *const booleans[] = { "t", "T", "true", "True", "TRUE", "f", "F", "false", "False", "FALSE" };
    char                     last = text.p[text.len - 1];
    double                   number;

    for (size_t i = 0; i < ARRAY_LEN(booleans); i++)
        if (view_eq_str(text, booleans[i]))
            return true;
    return last == 'i' || last == 'u' ? is_integer((struct view){ text.p, text.len - 1 }) : text_is_number(text, &number);
}

static bool add_pair(struct pairs *pairs, struct view text, bool is_field)
{
    struct view name = take_part(&text, '=');
    struct pair p = { .kind = FIELD_STRING };
    bool        quoted;
    char        last;

    if (name.len == 0 || text.len == 0)
        return false;
    last = text.p[text.len - 1];
    quoted = is_field && text.len >= 2 && text.p[0] == '"' && last == '"';
    if (quoted) {
        text = (struct view){ text.p + 1, text.len - 2 };
    } else if (is_field && (last == 'i' || last == 'u') && is_one_placeholder((struct view){ text.p, text.len - 1 })) {
        p = (struct pair){ .kind = FIELD_INTEGER, .suffix = last };
        text.len--;
    } else if (is_field) {
        p.kind = is_one_placeholder(text) ? FIELD_TYPED : is_literal(text) ? FIELD_LITERAL : FIELD_STRING;
    }
    p.name = unescaped_template(name, ",= ");
    p.value = unescaped_template(text, quoted ? "\"\\" : ",= ");
    pairs->items = mem_realloc(pairs->items, (pairs->count + 1) * sizeof(*pairs->items));
    pairs->items[pairs->count++] = p;
    return true;
}

static bool read_line(struct line *l, struct view rest)
{
    struct view head = take_part(&rest, ' '), fields;
    bool        ok;

    rest = trimmed(rest);
    fields = take_part(&rest, ' ');
    rest = trimmed(rest);
    *l = (struct line){ .measurement = unescaped_template(take_part(&head, ','), ", ") };
    ok = fields.len > 0 && template_text(l->measurement).len > 0;
    while (ok && head.len > 0)
        ok = add_pair(&l->tags, take_part(&head, ','), false);
    while (ok && fields.len > 0)
        ok = add_pair(&l->fields, take_part(&fields, ','), true);
    l->time = rest.len > 0 ? template_new(rest) : NULL;
    return ok && view_find(rest, ' ') == rest.len;
}

struct influx_syntax *influx_syntax_new(const char *text, const char *precision, struct buffer *why)
{
    struct view           rest = view_of(text), unit = view_of(precision);
    struct influx_syntax *s;
    bool                  ok = true;

    if (!template_has_name("auto ns us ms s", unit)) {
        buffer_printf(why, "precision should be auto, ns, us, ms or s");
        return NULL;
    }
    s = mem_zalloc(sizeof(*s));
    s->unit = precision[0];
    while (ok && rest.len > 0) {
        struct view line = trimmed(take_part(&rest, '\n'));

        if (line.len == 0)
            continue;
        s->lines = mem_realloc(s->lines, (s->count + 1) * sizeof(*s->lines));
        ok = read_line(&s->lines[s->count++], line);
    }
    if (ok && s->count > 0)
        return s;
    buffer_printf(why, "each line of write_syntax should be MEASUREMENT[,TAG=VALUE...] FIELD=VALUE[,...] [TIME]");
    influx_syntax_free(s);
    return NULL;
}

static void free_pairs(struct pairs *pairs)
{
    for (size_t i = 0; i < pairs->count; i++) {
        template_free(pairs->items[i].name);
        template_free(pairs->items[i].value);
    }
    free(pairs->items);
}

void influx_syntax_free(struct influx_syntax *s)
{
    if (!s)
        return;
    for (size_t i = 0; i < s->count; i++) {
        template_free(s->lines[i].measurement);
        template_free(s->lines[i].time);
        free_pairs(&s->lines[i].tags);
        free_pairs(&s->lines[i].fields);
    }
    free(s->lines);
    free(s);
}

/* ---- writing a record ---- */

struct writer {
    struct batch         *batch;
    struct delivery_item *item;
    struct buffer        *out;
    struct buffer         name, value;    /* rendered */
    const char           *problem;        /* the first reason to refuse the record */
};

static void refuse_record(struct writer *w, const char *why)
{
    if (!w->problem)
        w->problem = why;
}

/* False: the template is one placeholder, and that has no value. Otherwise *v is the placeholder's value or the text. */
static bool render(struct writer *w, const struct text_template *t, struct buffer *text, struct value *v)
{
    buffer_clear(text);
    delivery_text(w->batch, w->item, t, text);
    *v = value_string(buffer_view(text));
    if (template_name_count(t) != 1 || !is_one_placeholder(template_text(t)))
        return true;
    return delivery_value(w->batch, w->item, t, 0, v) && v->type != VALUE_NULL;
}

static void put_escaped(struct writer *w, struct view text, const char *special)
{
    if (!unicode_is_valid(text))
        refuse_record(w, "a value is not UTF-8, which line protocol requires");
    for (size_t i = 0; i < text.len; i++) {
        if (text.p[i] && strchr(special, text.p[i]))
            buffer_append(w->out, "\\", 1);
        buffer_append(w->out, &text.p[i], 1);
    }
}

/* Outside string fields there is no escape for a line break, nor for a backslash that would itself escape what follows. */
static void put_identifier(struct writer *w, struct view text, const char *special)
{
    for (size_t i = 0; i < text.len; i++) {
        if (text.p[i] == '\n' || text.p[i] == '\0')
            refuse_record(w, "a measurement, tag or field name contains a line break or NUL");
        if (text.p[i] == '\\' && (i + 1 == text.len || strchr(",= \"", text.p[i + 1])))
            refuse_record(w, "a measurement, tag or field name has a backslash at its end or before a separator");
    }
    put_escaped(w, text, special);
}

/* False: the pair is left out. */
static bool put_name(struct writer *w, const struct pair *p, char before, bool may_be_empty, struct value *v)
{
    if (!render(w, p->name, &w->name, v) || buffer_len(&w->name) == 0 || !render(w, p->value, &w->value, v) ||
        (buffer_len(&w->value) == 0 && !may_be_empty))
        return false;
    buffer_append(w->out, &before, 1);
    put_identifier(w, buffer_view(&w->name), ",= ");
    buffer_append(w->out, "=", 1);
    return true;
}

/* A number without a suffix is stored as a 64-bit float. */
static bool float_loses_digits(struct view number)
{
    char digits[320], back[320];

    if (number.len <= 15 || !is_integer(number))
        return false;
    if (number.len >= sizeof(digits))
        return true;
    (void)snprintf(digits, sizeof(digits), "%.*s", VIEW_ARG(number));
    (void)snprintf(back, sizeof(back), "%.0f", strtod(digits, NULL));
    return strcmp(digits, back) != 0;
}

static void put_field_value(struct writer *w, const struct pair *p, const struct value *v)
{
    struct view text = buffer_view(&w->value);
    bool        is_text = v->type == VALUE_STRING || v->type == VALUE_LIST || v->type == VALUE_MAP;

    if (p->kind == FIELD_STRING || (p->kind == FIELD_TYPED && is_text)) {
        buffer_append_view(w->out, VIEW("\""));
        put_escaped(w, text, "\"\\");
        buffer_append_view(w->out, VIEW("\""));
        return;
    }
    if (p->kind == FIELD_INTEGER && !is_integer(text))
        refuse_record(w, "the value of a field with the suffix i or u is not an integer");
    if (p->kind == FIELD_TYPED && float_loses_digits(text))
        refuse_record(w, "an integer would lose digits in a float field; add the suffix i or quotes to write_syntax");
    buffer_append_view(w->out, text);
    buffer_append(w->out, &p->suffix, p->suffix != '\0');
}

static void put_milliseconds(struct writer *w, int64_t ms, char unit)
{
    buffer_printf(w->out, " %lld%s\n", (long long)(unit == 's' ? ms / 1000 : ms),
                  unit == 'n'   ? "000000"
                  : unit == 'u' ? "000"
                                : "");
}

static bool names_broker_time(const struct text_template *time)
{
    return template_name_count(time) == 1 && is_one_placeholder(template_text(time)) &&
           template_has_name("timestamp publish_received_at", template_name(time, 0));
}

/* With the precision auto. `ms` is empty if the line has no time. */
static void put_nanoseconds(struct writer *w, const struct text_template *time, struct view ms)
{
    struct point_time point = point_time_of(w->item->record, w->item->time_ms, w->item->n);

    if (ms.len == 0)
        buffer_printf(w->out, " %llu", (unsigned long long)point.time_ms);
    else
        buffer_printf(w->out, " %.*s", VIEW_ARG(ms));
    buffer_printf(w->out, "%06u\n",
                  ms.len == 0 || (names_broker_time(time) && !point.has_own_time) ? point.nanoseconds : 0);
}

/* ${timestamp} is in milliseconds, as in EMQX; any other value is in the action's precision already. */
static void put_time(struct writer *w, const struct text_template *time, char unit)
{
    struct value v;
    struct view  text;
    double       ms;

    if (!time || !render(w, time, &w->value, &v)) {
        if (unit == 'a')
            put_nanoseconds(w, time, VIEW(""));
        else
            put_milliseconds(w, (int64_t)w->item->time_ms, unit);
        return;
    }
    text = buffer_view(&w->value);
    if (!is_integer(text) || text.len > 20)
        refuse_record(w, "the time is not an integer of 64 bits");
    else if (unit == 'a')
        put_nanoseconds(w, time, text);
    else if (!view_eq(template_text(time), VIEW("${timestamp}")) && !view_eq(template_text(time), VIEW("${.timestamp}")))
        buffer_printf(w->out, " %.*s\n", VIEW_ARG(text));
    else if (text.len <= 15 && text_is_number(text, &ms))
        put_milliseconds(w, (int64_t)ms, unit);
    else
        refuse_record(w, "${timestamp} is too large to be in milliseconds");
}

static void put_line(struct writer *w, const struct line *l, char unit)
{
    struct value v;
    struct view  measurement;
    bool         has_field = false;

    (void)render(w, l->measurement, &w->name, &v);
    measurement = buffer_view(&w->name);
    if (measurement.len == 0 || measurement.p[0] == '#' || measurement.p[0] == '\t')
        refuse_record(w, "the measurement is empty, or begins with # or a tab");
    put_identifier(w, measurement, ", ");
    for (size_t i = 0; i < l->tags.count; i++)
        if (put_name(w, &l->tags.items[i], ',', false, &v))
            put_identifier(w, buffer_view(&w->value), ",= ");
    for (size_t i = 0; i < l->fields.count; i++) {
        if (!put_name(w, &l->fields.items[i], has_field ? ',' : ' ', true, &v))
            continue;
        put_field_value(w, &l->fields.items[i], &v);
        has_field = true;
    }
    if (!has_field)
        refuse_record(w, "no field has a value");
    put_time(w, l->time, unit);
}

void influx_put_lines(const struct influx_syntax *s, struct batch *d, struct delivery_item *item, struct buffer *out)
{
    struct writer w = { .batch = d, .item = item, .out = out };
    size_t        before = buffer_len(out);

    buffer_init(&w.name);
    buffer_init(&w.value);
    for (size_t i = 0; i < s->count; i++)
        put_line(&w, &s->lines[i], s->unit);
    buffer_fini(&w.name);
    buffer_fini(&w.value);
    if (w.problem)
        delivery_judge(d, item, DELIVERY_REFUSED, "%s", w.problem);
    if (w.problem || !delivery_is_rendered(d, item))
        out->end = out->start + before;
}
