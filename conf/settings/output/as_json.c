/* as_json.c - see as_json.h. */
#include "conf/settings/output/as_json.h"

#include <stdlib.h>

#include "conf/settings/convert.h"
#include "conf/settings/features/loopback_exception.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/place.h"
#include "conf/settings/section.h"
#include "conf/settings/walk.h"

/* Takes the next name off a dotted key; quotes around one that has dots itself are left out. */
static struct view next_name(struct view *key)
{
    bool        quoted = key->len > 0 && key->p[0] == '"';
    struct view rest = quoted ? view_skip(*key, 1) : *key;
    struct view name = { rest.p, view_find(rest, quoted ? '"' : '.') };
    size_t      past = name.len + (quoted && name.len < rest.len);

    rest = view_skip(rest, past);
    *key = rest.len > 0 ? view_skip(rest, 1) : rest;
    return name;
}

/* Elements of a list are named by their place, from 1. */
static json_t *member(json_t *container, struct view name)
{
    return json_is_array(container) ? json_array_get(container, (size_t)atoi(name.p) - 1)
                                    : json_object_getn(container, name.p, name.len);
}

/* Takes v over. */
static void put_at(json_t *root, struct view key, bool in_list, json_t *v)
{
    json_t *at = root;

    for (;;) {
        struct view name = next_name(&key);
        json_t     *below = member(at, name);

        if (key.len == 0) {
            if (json_is_array(at))
                (void)json_array_append_new(at, v);
            else
                (void)json_object_setn_new(at, name.p, name.len, v);
            return;
        }
        if (!below) {
            struct view last = key;

            (void)next_name(&last);
            below = in_list && last.len == 0 ? json_array() : json_object();
            (void)json_object_setn_new(at, name.p, name.len, below);
        }
        at = below;
    }
}

static json_t *as_text(const struct conf_row *row, const void *field)
{
    struct buffer text;
    json_t       *v;

    buffer_init(&text);
    conf_print(row, field, &text);
    v = json_stringn(buffer_view(&text).p, buffer_len(&text));
    buffer_fini(&text);
    return v ? v : json_string("");
}

static json_t *as_parsed(const struct conf_row *row, const struct conf_value *tree)
{
    struct conf_place at = conf_place_of_row(row);
    struct buffer     text;
    json_t           *v;

    if (!tree)
        return NULL;
    buffer_init(&text);
    conf_place_show(&at, tree, &text);
    v = json_loadb(buffer_view(&text).p, buffer_len(&text), JSON_DECODE_ANY, NULL);
    buffer_fini(&text);
    return v;
}

static json_t *as_list(const struct conf_strings *s)
{
    json_t *list = json_array();

    for (size_t i = 0; i < s->count; i++)
        (void)json_array_append_new(list, json_string(s->items[i]));
    return list;
}

/* Whether `text` is this duration or size with a unit, such as "300s" for "5m". */
static bool spells(const struct conf_row *row, const void *field, const char *text)
{
    struct conf_value v = { .type = CONF_V_STRING, .file = "", .text = text };
    struct buffer     why;
    uint64_t          n;
    bool              is_same;

    if (!text || !text[strspn(text, "0123456789")])
        return false;
    buffer_init(&why);
    is_same = conf_convert(row, NULL, &v, &n, &why) && n == *(const uint64_t *)field;
    buffer_fini(&why);
    return is_same;
}

static json_t *as_comma_separated(const struct conf_strings *s)
{
    struct buffer text;
    json_t       *v;

    buffer_init(&text);
    for (size_t i = 0; i < s->count; i++)
        buffer_printf(&text, "%s%s", i ? ", " : "", s->items[i]);
    v = json_stringn(s->count ? buffer_view(&text).p : "", buffer_len(&text));
    buffer_fini(&text);
    return v;
}

/* `written` may be NULL. */
static json_t *value_of(const struct conf_row *row, const void *field, const char *written)
{
    json_t *text;
    char   *end;
    long    n;

    switch (row->kind) {
    case CONF_KIND_BOOL: return json_boolean(*(const bool *)field);
    case CONF_KIND_NUMBER: return json_real(*(const double *)field);
    case CONF_KIND_STRINGS: /* EMQX has these two as one text */
        return conf_key_is_listed("check_origins supported_subprotocols", row->name) ? as_comma_separated(field)
                                                                                     : as_list(field);
    case CONF_KIND_DURATION:
    case CONF_KIND_DURATION_S:
    case CONF_KIND_BYTES:
        written = spells(row, field, written) ? written : spells(row, field, row->dflt) ? row->dflt : NULL;
        return written ? json_string(written) : as_text(row, field);
    case CONF_KIND_CHOICE:
        written = conf_word_of(row->words, *(const unsigned *)field);
        return conf_key_is_listed("true false", written) ? json_boolean(written[0] == 't') : as_text(row, field);
    case CONF_KIND_RAW: return as_parsed(row, *(const struct conf_value *const *)field);
    case CONF_KIND_UINT:    /* or a word: infinity, auto */
        text = as_text(row, field);
        n = strtol(json_string_value(text), &end, 10);
        if (*end || end == json_string_value(text))
            return text;
        json_decref(text);
        return json_integer(n);
    default: return as_text(row, field);
    }
}

struct rendering {
    const struct conf *conf;
    json_t            *root;
};

static bool put_setting(void *arg, const char *key, const struct conf_row *row, const void *field)
{
    const struct rendering  *r = arg;
    const struct conf_value *written = conf_value_at(r->conf->_tree, key);
    json_t                  *v;

    if (!written && conf_key_in_zone(key))
        written = conf_value_at(r->conf->_tree, conf_key_in_zone(key));
    v = field ? value_of(row, field, conf_value_is_scalar(written) ? written->text : NULL) : json_object();
    if (v)
        put_at(r->root, view_of(key), !field && row->kind == CONF_KIND_LIST, v);
    return true;
}

static json_t *section_as_json(const struct conf_schema *s, const char *settings)
{
    json_t *all = json_object();

    for (size_t i = 0; i < s->count; i++) {
        const struct conf_row *row = &s->rows[i];
        json_t                *v = NULL;

        if (row->kind == CONF_KIND_CHILD)
            v = section_as_json(row->sub(), settings + row->offset);
        else if (conf_row_is_setting(row))
            v = value_of(row, settings + row->offset, NULL);
        if (v)
            (void)json_object_set_new(all, row->name, v);
    }
    return all;
}

json_t *conf_section_as_json(const struct conf_schema *s, const struct conf_section *section)
{
    return section_as_json(s, section->settings);
}

json_t *conf_as_json(const struct conf *c)
{
    json_t *root = json_object();

    conf_walk(c, put_setting, &(struct rendering){ c, root });
    (void)json_object_set_new(json_object_get(root, "authorization"), CONF_LOOPBACK_EXCEPTION,
                              conf_loopback_exception(c));
    return root;
}

json_t *conf_root_when_empty(struct view name)
{
    const struct conf_schema *s = conf_schema_root();

    for (size_t i = 0; i < s->count; i++) {
        if (s->rows[i].kind == CONF_KIND_LATER || !view_eq_str(name, s->rows[i].name))
            continue;
        return s->rows[i].kind == CONF_KIND_LIST ? json_array() : json_object();
    }
    return NULL;
}
