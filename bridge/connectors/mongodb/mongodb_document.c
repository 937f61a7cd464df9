/*
 * mongodb_document.c - see mongodb_document.h.
 *
 * MongoDB's Extended JSON is not interpreted: { "$date": ... } in a payload stays an object.
 */
#include "bridge/connectors/mongodb/mongodb_document.h"

#include <openssl/sha.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/text/json_escape.h"
#include "broker/lib/base/text/unicode.h"
#include "broker/lib/expr/integer.h"

enum { DEPTH_MAX = 100, DECIMAL_DIGITS_MAX = 34 };

static const char too_large[] = "the document is larger than 16 MiB";

/* ---- values ---- */

/* What the SQL function mongo_date() gives. */
static bool read_date(struct view text, int64_t *unix_ms)
{
    char        copy[] = "ISODate(1970-01-01T00:00:00.000Z)", again[sizeof(copy)];
    struct tm   parts = { 0 };
    const char *rest;
    time_t      seconds;

    if (text.len != sizeof(copy) - 1 || !view_starts_with(text, VIEW("ISODate(")))
        return false;
    memcpy(copy, text.p, text.len);
    rest = strptime(copy, "ISODate(%Y-%m-%dT%H:%M:%S.", &parts);
    if (!rest || strspn(rest, "0123456789") != 3 || strcmp(rest + 3, "Z)") != 0)
        return false;
    seconds = timegm(&parts);    /* turns 31 February into a day of March, which the comparison notices */
    if (strftime(again, sizeof(again), "ISODate(%Y-%m-%dT%H:%M:%S.", &parts) == 0 ||
        !view_starts_with(text, view_of(again)))
        return false;
    *unix_ms = (int64_t)seconds * 1000 + strtol(rest, NULL, 10);
    return true;
}

static bool append_text(bson_t *to, struct view key, struct view text)
{
    int64_t unix_ms;

    if (text.len > MONGODB_DOCUMENT_BYTES_MAX)
        return false;
    if (read_date(text, &unix_ms))
        return bson_append_date_time(to, key.p, (int)key.len, unix_ms);
    if (unicode_is_valid(text))
        return bson_append_utf8(to, key.p, (int)key.len, text.len ? text.p : "", (int)text.len);
    return bson_append_binary(to, key.p, (int)key.len, BSON_SUBTYPE_BINARY, (const uint8_t *)text.p,
                              (uint32_t)text.len);
}

static bool append_long_integer(bson_t *to, struct view key, struct view digits)
{
    bson_decimal128_t decimal;

    if (digits.len - (digits.p[0] == '-') <= DECIMAL_DIGITS_MAX &&
        bson_decimal128_from_string_w_len(digits.p, (int)digits.len, &decimal))
        return bson_append_decimal128(to, key.p, (int)key.len, &decimal);
    return append_text(to, key, digits);
}

static bool append_scalar(bson_t *to, struct view key, const struct value *v)
{
    if (value_is_long(v))
        return append_long_integer(to, key, value_digits(v));
    switch (v->type) {
    case VALUE_BOOL:   return bson_append_bool(to, key.p, (int)key.len, v->truth);
    case VALUE_FLOAT:  return bson_append_double(to, key.p, (int)key.len, v->real);
    case VALUE_STRING: return append_text(to, key, v->string);
    case VALUE_INT:
        return v->number == (int32_t)v->number ? bson_append_int32(to, key.p, (int)key.len, (int32_t)v->number)
                                               : bson_append_int64(to, key.p, (int)key.len, v->number);
    default: return bson_append_null(to, key.p, (int)key.len);
    }
}

static const char *append_members(bson_t *to, const struct value *v, unsigned depth);

/* These return NULL, or why the document cannot be stored. */
static const char *append_value(bson_t *to, struct view key, const struct value *v, unsigned depth)
{
    bool        is_list = v->type == VALUE_LIST;
    bson_t      inner;
    const char *problem;

    if (key.len == 0)
        key = VIEW("");
    if (!unicode_is_valid(key) || memchr(key.p, '\0', key.len))
        return "the name of a field is not UTF-8, or contains NUL";
    if (!is_list && v->type != VALUE_MAP)
        return append_scalar(to, key, v) ? NULL : too_large;
    if (depth == DEPTH_MAX)
        return "the document has more than 100 levels";
    if (!(is_list ? bson_append_array_begin : bson_append_document_begin)(to, key.p, (int)key.len, &inner))
        return too_large;
    problem = append_members(&inner, v, depth + 1);
    (void)(is_list ? bson_append_array_end : bson_append_document_end)(to, &inner);
    return problem;
}

static const char *append_members(bson_t *to, const struct value *v, unsigned depth)
{
    const char *problem = NULL;

    for (size_t i = 0; !problem && i < v->count; i++) {
        char index[24];

        if (v->type == VALUE_MAP) {
            problem = append_value(to, v->members[i].key, &v->members[i].value, depth);
        } else {
            (void)snprintf(index, sizeof(index), "%zu", i);
            problem = append_value(to, view_of(index), &v->items[i], depth);
        }
        if (to->len > MONGODB_DOCUMENT_BYTES_MAX)
            problem = too_large;
    }
    return problem;
}

/* ---- the template ---- */

struct parser {
    struct eval eval;
    char        error[8];
};

static void parser_begin(struct parser *p)
{
    eval_begin(&p->eval, p->error, sizeof(p->error));
    p->eval.allowed = SIZE_MAX / 2;    /* it takes a multiple of the text's size at most */
}

static bool is_json(struct view text)
{
    struct parser p;
    struct value  v;
    bool          is;

    parser_begin(&p);
    is = json_read(&p.eval, text, &v) == ST_OK;
    eval_end(&p.eval);
    return is;
}

struct rendering {
    struct batch               *batch;
    const struct delivery_item *item;
    const struct text_template *template;
    size_t                      next;       /* placeholders are rendered in order */
};

/* A value is part of one string or is one JSON value, so it cannot add a field beside itself. */
static bool put_value(void *arg, UNUSED struct view name, struct buffer *out)
{
    struct rendering *r = arg;
    struct eval      *e = r->batch->eval;
    bool              in_string = template_name_is_quoted(r->template, r->next);
    struct value      v;
    struct view       text;

    if (!delivery_value(r->batch, r->item, r->template, r->next++, &v))
        v = value_string(in_string && !e->is_strict ? VIEW("undefined") : VIEW("null"));
    text_begin(e);
    if (v.type != VALUE_STRING && !text_add_json(e, &v))
        return false;
    text = v.type == VALUE_STRING ? v.string : buffer_view(&e->text);
    if (in_string) {    /* in both dialects, and also bytes that are not UTF-8, which are stored as binary */
        json_escape(text, false, out);
    } else if (v.type != VALUE_STRING || is_json(text)) {
        buffer_append_view(out, text);
    } else {
        buffer_append_view(out, VIEW("\""));
        json_escape(text, false, out);
        buffer_append_view(out, VIEW("\""));
    }
    return true;
}

static bool put_example(UNUSED void *arg, UNUSED struct view name, struct buffer *out)
{
    buffer_append_view(out, VIEW("1"));
    return true;
}

bool mongodb_template_is_valid(struct view text)
{
    struct text_template *t = template_new(text);
    struct buffer         example = { 0 };
    struct parser         p;
    struct value          v;
    bool                  is_valid;

    parser_begin(&p);
    is_valid = template_render(t, put_example, NULL, TEMPLATE_FAIL, &example) &&
               json_read(&p.eval, buffer_view(&example), &v) == ST_OK &&
               (v.type == VALUE_MAP || (v.type == VALUE_INT && v.number == 1 && template_name_count(t) == 1));
    eval_end(&p.eval);
    buffer_fini(&example);
    template_free(t);
    return is_valid;
}

/* ---- the document ---- */

/*
 * An ObjectId of the record's identity, "NODE:ACTION:TIME:N":
 *
 *      32 bits: seconds | 10 bits: milliseconds | 54 bits: N plus a hash of the rest
 *
 * It sorts by time like any other, and two records of one queue never share it.
 */
static void append_record_id(const struct connector_place *p, const struct delivery_item *item, bson_t *to)
{
    char          identity[1024], *last;
    unsigned char hash[SHA256_DIGEST_LENGTH];
    uint64_t      time_ms, low;
    uint32_t      seconds;
    bson_oid_t    id;

    delivery_identity(p, item, identity, sizeof(identity));
    last = strrchr(identity, ':');
    *last = '\0';
    time_ms = strtoull(strrchr(identity, ':') + 1, NULL, 10);
    (void)SHA256((const unsigned char *)identity, strlen(identity), hash);
    memcpy(&low, hash, sizeof(low));
    low = (BSON_UINT64_FROM_BE(low) + strtoull(last + 1, NULL, 10)) & ((UINT64_C(1) << 54) - 1);
    low = BSON_UINT64_TO_BE((time_ms % 1000) << 54 | low);
    seconds = BSON_UINT32_TO_BE((uint32_t)(time_ms / 1000));
    memcpy(id.bytes, &seconds, sizeof(seconds));
    memcpy(id.bytes + sizeof(seconds), &low, sizeof(low));
    (void)BSON_APPEND_OID(to, "_id", &id);
}

static bool has_id(const struct value *map)
{
    for (size_t i = 0; i < map->count; i++) {
        if (view_eq_str(map->members[i].key, "_id"))
            return true;
    }
    return false;
}

bool mongodb_document_of(const struct connector_place *p, struct batch *d, struct delivery_item *item,
                         const struct text_template *template, bson_t *out, bool *has_record_id)
{
    struct rendering rendering = { .batch = d, .item = item, .template = template };
    struct buffer    text = { 0 };
    struct parser    parser;
    struct value     v = item->selected;
    const char      *problem = NULL;

    parser_begin(&parser);
    if (template && !template_render(template, put_value, &rendering, TEMPLATE_FAIL, &text))
        problem = "a value is too large";
    else if ((template && json_read(&parser.eval, buffer_view(&text), &v) != ST_OK) || v.type != VALUE_MAP)
        problem = "the document is no JSON object";
    *has_record_id = !problem && !has_id(&v);
    if (*has_record_id)
        append_record_id(p, item, out);
    if (!problem)
        problem = append_members(out, &v, 1);
    if (problem)
        delivery_judge(d, item, DELIVERY_REFUSED, "%s", problem);
    eval_end(&parser.eval);
    buffer_fini(&text);
    return !problem && delivery_is_rendered(d, item);
}
