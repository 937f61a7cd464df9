/* apply.c - walks the rows of a section over an object of the file. */
#include "conf/settings/apply.h"

#include "conf/settings/checks/ignored.h"
#include "conf/settings/checks/unknown.h"
#include "conf/settings/convert.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/section.h"
#include "conf/settings/types/type.h"
#include "conf/settings/walk.h"

/* ---- where we are ---- */

static size_t enter(struct conf_apply *a, const char *name)
{
    return conf_key_append(&a->path, name);
}

static void leave(struct conf_apply *a, size_t mark)
{
    a->path.end = a->path.start + mark;
}

static const char *path_text(struct conf_apply *a)
{
    *buffer_reserve(&a->path, 1) = '\0';
    return a->path.data + a->path.start;
}

static void complain(struct conf_apply *a, enum conf_severity severity, const struct conf_value *at,
                     const char *message)
{
    if (severity == CONF_ERROR && a->in_free_form)
        severity = CONF_INVALID;
    if (!a->quiet)
        conf_report_add(a->report, severity, at ? at->file : NULL, at ? at->line : 0, path_text(a), "%s", message);
}

void conf_apply_init(struct conf_apply *a, struct conf_arena *arena, struct conf_report *report)
{
    *a = (struct conf_apply){ .arena = arena, .report = report, .listener = -1 };
    buffer_init(&a->path);
}

void conf_apply_fini(struct conf_apply *a)
{
    buffer_fini(&a->path);
}

/* ---- finding a row's value ---- */

const char *conf_default_of(const struct conf_apply *a, const struct conf_schema *s, const struct conf_row *row)
{
    const char *dflt = row->dflt;

    for (size_t i = 0; i < s->count; i++) {
        const struct conf_row *other = &s->rows[i];

        if ((other->kind == CONF_KIND_COMPAT && a->compat == CONF_COMPAT_5_8) ||
            (other->kind == CONF_KIND_LEGACY && a->profile == CONF_PROFILE_LEGACY))
            if (strcmp(other->name, row->name) == 0)
                dflt = other->dflt;
    }
    return dflt;
}

static const struct conf_value *value_of(const struct conf_schema *s, const struct conf_row *row,
                                         const struct conf_value *object)
{
    const struct conf_value *v = conf_value_get(object, view_of(row->name));

    for (size_t i = 0; i < s->count && !v; i++)
        if (s->rows[i].kind == CONF_KIND_ALIAS && strcmp(s->rows[i].dflt, row->name) == 0)
            v = conf_value_get(object, view_of(s->rows[i].name));
    return v && v->type != CONF_V_NULL ? v : NULL;
}

/* The text of a row that is a scalar, or its default; "" where it has neither. */
static const char *text_of(const struct conf_apply *a, const struct conf_schema *s, struct view name,
                           const struct conf_value *object)
{
    const struct conf_row   *row = conf_schema_find(s, name);
    const struct conf_value *v = row ? value_of(s, row, object) : NULL;
    const char              *text = conf_value_is_scalar(v) ? v->text : row ? conf_default_of(a, s, row) : NULL;

    return text ? text : "";
}

/* ---- types ---- */

static bool is_empty(const struct conf_value *v)
{
    return !v || (conf_value_is_scalar(v) ? !*v->text : v->count == 0);
}

static void complain_with(struct conf_apply *a, enum conf_severity severity, const struct conf_value *at,
                          struct buffer *message)
{
    buffer_append(message, "", 1);
    complain(a, severity, at, buffer_view(message).p);
    buffer_fini(message);
}

static void note_wrong_guard(struct conf_apply *a, const struct conf_row *row)
{
    if (row->type.is_guard && !a->closing_key)
        a->closing_key = conf_arena_text(a->arena, view_of(path_text(a)));
}

static void check_text(struct conf_apply *a, const struct conf_row *row, const struct conf_value *at, const char *text)
{
    struct buffer why = { 0 };

    if (conf_type_accepts(row, text, &why))
        return;
    if (row->type.keeps_unknown) {
        buffer_printf(&why, ". It is sent as text");
        complain_with(a, CONF_WARNING, at, &why);
        return;
    }
    note_wrong_guard(a, row);
    complain_with(a, CONF_INVALID, at, &why);
}

static void check_texts(struct conf_apply *a, const struct conf_row *row, const struct conf_value *v)
{
    if (conf_value_is_scalar(v))
        check_text(a, row, v, v->text);
    for (uint32_t i = 0; i < v->count; i++)
        check_texts(a, row, v->items[i]);
}

static void check_keys(struct conf_apply *a, const char *keys, const struct conf_value *v)
{
    if (v->type != CONF_V_OBJECT && !is_empty(v))
        complain(a, CONF_INVALID, v, "should be an object {...}");
    for (uint32_t i = 0; v->type == CONF_V_OBJECT && i < v->count; i++) {
        struct buffer message = { 0 };
        size_t        mark;

        if (conf_words_include(keys, view_of(v->keys[i])))
            continue;
        mark = enter(a, v->keys[i]);
        buffer_printf(&message, "unknown key; the keys are %s", keys);
        complain_with(a, CONF_WARNING, v->items[i], &message);
        leave(a, mark);
    }
}

static void check_raw_section(struct conf_apply *a, const struct conf_row *row, const struct conf_schema *fields,
                              const struct conf_value *v)
{
    bool was_in_free_form = a->in_free_form;

    a->in_free_form = true;
    if (v->type == CONF_V_OBJECT && (v->count > 0 || row->type.required))
        conf_apply_section(a, fields, v, conf_arena_alloc(a->arena, fields->size));
    else if (conf_value_is_scalar(v) && row->type.one_of)
        check_text(a, row, v, v->text);
    else if (!row->type.has_other_forms && !is_empty(v))
        complain(a, CONF_INVALID, v, "should be an object {...}");
    a->in_free_form = was_in_free_form;
}

static void check_raw(struct conf_apply *a, const struct conf_schema *s, const struct conf_row *row,
                      const struct conf_value *v)
{
    bool                      is_list = false;
    const struct conf_schema *fields = row->type.is_by_name ? NULL : conf_raw_fields_of(s, row, &is_list);

    if (row->type.is_collection && conf_value_is_scalar(v) && !is_empty(v)) {
        note_wrong_guard(a, row);
        complain(a, CONF_INVALID, v, "should be an object {...} or an array [...]");
        return;
    }
    if (row->type.keys)
        check_keys(a, row->type.keys, v);
    else if (!fields && (row->type.one_of || row->type.placeholders || row->type.syntax))
        check_texts(a, row, v);
    else if (fields && !is_list)
        check_raw_section(a, row, fields, v);
    else if (fields && v->type != CONF_V_ARRAY && !row->type.has_other_forms && !is_empty(v))
        complain(a, CONF_INVALID, v, "should be an array [{...}, ...]");
    for (uint32_t i = 0; is_list && v->type == CONF_V_ARRAY && i < v->count; i++) {
        char   name[24];
        size_t mark;

        (void)snprintf(name, sizeof(name), "%u", i + 1);
        mark = enter(a, name);
        check_raw_section(a, row, fields, v->items[i]);
        leave(a, mark);
    }
}

/* Whether the row belongs to the alternative that its union's selector names. A value of another one gets a warning. */
static bool is_selected(struct conf_apply *a, const struct conf_schema *s, const struct conf_row *row,
                        const struct conf_value *object, const struct conf_value *v)
{
    const char            *values;
    struct view            name = conf_type_selector(&row->type, &values);
    const struct conf_row *selector = conf_schema_find(s, name);
    const char            *text = text_of(a, s, name, object);
    struct view            meaning = conf_type_meaning(&selector->type, text);
    struct buffer          message = { 0 };

    if (conf_words_include(values, meaning.len > 0 ? meaning : view_of(text)))
        return true;
    if (is_empty(v) || a->is_disabled || row->type.has_other_forms ||
        (conf_value_is_scalar(v) && row->dflt && strcmp(v->text, row->dflt) == 0))
        return false;
    buffer_printf(&message, "has no effect here: %s is a key of %s", row->name, values);
    complain_with(a, CONF_WARNING, v, &message);
    return false;
}

static void check_alternatives(struct conf_apply *a, const struct conf_schema *s, const struct conf_row *row,
                               const struct conf_value *object, const struct conf_value *v)
{
    for (const struct conf_row *other = s->rows; other < row; other++) {
        struct buffer message = { 0 };

        if (!other->type.alternative || strcmp(other->type.alternative, row->type.alternative) != 0 ||
            is_empty(value_of(s, other, object)))
            continue;
        buffer_printf(&message, "cannot be combined with %s; set one of them", other->name);
        complain_with(a, CONF_INVALID, v, &message);
    }
}

/* The same row is a text for LDAP and an object for MongoDB. */
static void check_filter(struct conf_apply *a, const struct conf_schema *s, const struct conf_row *row,
                         const struct conf_value *object, const struct conf_value *v)
{
    const char     *values;
    bool            is_ldap = strcmp(text_of(a, s, conf_type_selector(&row->type, &values), object), "ldap") == 0;
    struct conf_row narrowed = *row;

    if (is_ldap ? !conf_value_is_scalar(v) : v->type != CONF_V_OBJECT) {
        note_wrong_guard(a, row);
        complain(a, CONF_INVALID, v,
                 is_ldap ? "should be a text such as (uid=${username})"
                         : "should be an object such as { username = \"${username}\" }");
        return;
    }
    if (!is_ldap)
        narrowed.type.syntax = CONF_ANY_TEXT;
    check_texts(a, &narrowed, v);
}

/* `field` is what apply_row() has made of `v`. */
static void check_type(struct conf_apply *a, const struct conf_schema *s, const struct conf_row *row,
                       const struct conf_value *object, const struct conf_value *v, const void *field)
{
    const struct conf_strings *strings = field;

    if (row->type.when && !is_selected(a, s, row, object, v))
        return;
    if (row->type.required && !a->is_disabled && is_empty(v))
        complain(a, CONF_INVALID, v ? v : object, "is required");
    if (!v)
        return;
    if (row->type.alternative && !is_empty(v))
        check_alternatives(a, s, row, object, v);
    if (row->type.syntax == CONF_LDAP_FILTER)
        check_filter(a, s, row, object, v);
    else if (row->kind == CONF_KIND_RAW)
        check_raw(a, s, row, *(const struct conf_value *const *)field);
    else if (row->kind != CONF_KIND_STRINGS && conf_value_is_scalar(v))
        check_text(a, row, v, v->text);
    for (size_t i = 0; row->kind == CONF_KIND_STRINGS && i < strings->count; i++)
        check_text(a, row, v, strings->items[i]);
}

static void take_evident_meaning(struct conf_apply *a, const struct conf_row *row, char **text)
{
    struct view meaning = conf_type_meaning(&row->type, *text);

    if (meaning.len > 0)
        *text = conf_arena_text(a->arena, meaning);
}

/* ---- rows ---- */

static bool is_unused(const struct conf_row *row)
{
    return conf_row_has_no_effect(row) || view_starts_with(view_of(row->text), VIEW("Accepted"));
}

static void apply_scalar(struct conf_apply *a, const struct conf_schema *s, const struct conf_row *row,
                         const struct conf_value *v, void *field)
{
    struct buffer     why;
    struct conf_value dflt = { .type = CONF_V_STRING, .file = "", .text = conf_default_of(a, s, row) };
    bool              ok;

    if (!v && !dflt.text)
        return;    /* RAW without a value stays NULL */
    buffer_init(&why);
    ok = conf_convert(row, a->arena, v ? v : &dflt, field, &why);
    if (!ok) {
        *buffer_reserve(&why, 1) = '\0';
        complain(a, a->forgives_unused && is_unused(row) ? CONF_INVALID : CONF_ERROR, v, why.data + why.start);
        if (v)    /* the struct is complete all the same */
            apply_scalar(a, s, row, NULL, field);
    } else if (v && !a->quiet && conf_value_is_ignored(a, s, row, v, field)) {
        complain(a, CONF_WARNING, v, row->text);
    } else if (conf_value_is_scalar(v) && !is_unused(row) && conf_explain_missing_unit(row, view_of(v->text), &why)) {
        *buffer_reserve(&why, 1) = '\0'; /* EMQX's own files give seconds as bare numbers, so those get only a notice */
        complain(a, row->kind == CONF_KIND_DURATION ? CONF_WARNING : CONF_NOTICE, v, buffer_view(&why).p);
    }
    if (ok && v && row->kind == CONF_KIND_STRING)
        take_evident_meaning(a, row, field);
    for (size_t i = 0; ok && v && row->kind == CONF_KIND_STRINGS && i < ((struct conf_strings *)field)->count; i++)
        take_evident_meaning(a, row, &((struct conf_strings *)field)->items[i]);
    buffer_fini(&why);
}

static void apply_child(struct conf_apply *a, const struct conf_row *row, const struct conf_value *v, void *field)
{
    if (v && v->type != CONF_V_OBJECT) {
        complain(a, CONF_ERROR, v, "should be an object {...}");
        v = NULL;
    }
    conf_apply_section(a, row->sub(), v, field);
}

static void apply_element(struct conf_apply *a, const struct conf_row *row, const struct conf_value *v, void *element)
{
    const char *outer_key = a->closing_key;

    a->closing_key = NULL;
    apply_child(a, row, v, element);
    if (a->closing_key) {
        struct conf_closed_entry *closed = conf_arena_alloc(a->arena, sizeof(*closed));

        *closed = (struct conf_closed_entry){ a->closed, element, a->closing_key };
        a->closed = closed;
    }
    a->closing_key = outer_key;
}

static void *new_elements(struct conf_apply *a, const struct conf_row *row, size_t count)
{
    return conf_arena_alloc(a->arena, max_size(count, 1) * row->sub()->size);
}

static void set_key(struct conf_apply *a, const struct conf_schema *s, void *element, const char *key)
{
    for (size_t i = 0; i < s->count; i++)
        if (s->rows[i].kind == CONF_KIND_KEY)
            *(char **)(void *)((char *)element + s->rows[i].offset) = conf_arena_text(a->arena, view_of(key));
}

static void store_elements(const struct conf_row *row, void *out, void *elements, size_t count)
{
    memcpy((char *)out + row->offset, &elements, sizeof(elements));
    memcpy((char *)out + row->count_offset, &count, sizeof(count));
}

/* An authenticator of a type that Mainspring lacks has keys of its own, which the rows would misread. */
static const struct conf_value *without_foreign_keys(struct conf_apply *a, const struct conf_value *element)
{
    const char *backend = conf_member_text(element, "backend");

    if (!backend || strcmp(backend, "kerberos") != 0)
        return element;
    return conf_only(a->arena, element, "mechanism backend enable");
}

static void apply_list(struct conf_apply *a, const struct conf_row *row, const struct conf_value *v, void *out)
{
    const struct conf_value *list = conf_value_as_array(a->arena, (struct conf_value *)(uintptr_t)v);
    size_t                   count = list && list->type == CONF_V_ARRAY ? list->count : 0;
    char                    *elements = new_elements(a, row, count);

    if (list && list->type != CONF_V_ARRAY)
        complain(a, CONF_ERROR, list, "should be an array [{...}, ...]");
    for (size_t i = 0; i < count; i++) {
        char   name[24];
        size_t mark;

        (void)snprintf(name, sizeof(name), "%zu", i + 1);
        mark = enter(a, name);
        apply_element(a, row, without_foreign_keys(a, list->items[i]), elements + i * row->sub()->size);
        leave(a, mark);
    }
    store_elements(row, out, elements, count);
}

static void apply_map(struct conf_apply *a, const struct conf_row *row, const struct conf_value *v, void *out)
{
    size_t count = v && v->type == CONF_V_OBJECT ? v->count : 0;
    char  *elements = new_elements(a, row, count);

    if (v && v->type != CONF_V_OBJECT)
        complain(a, CONF_ERROR, v, "should be an object {name {...}, ...}");
    for (size_t i = 0; i < count; i++) {
        char  *element = elements + i * row->sub()->size;
        size_t mark = enter(a, v->keys[i]);

        set_key(a, row->sub(), element, v->keys[i]);
        apply_element(a, row, v->items[i], element);
        leave(a, mark);
    }
    store_elements(row, out, elements, count);
}

/* ---- listeners ---- */

static bool is_deleted(const struct conf_value *v)
{
    return conf_value_is_scalar(v) && strcmp(v->text, "marked_for_deletion") == 0;
}

/* Without a login, the certificate is the only proof, so either half of its check implies the other. */
static void complete_certificate_check(struct conf_listener *l, const struct conf_value *options)
{
    struct conf_ssl_options *o = &l->ssl_options;

    if (l->enable_authn != CONF_AUTHN_OFF)
        return;
    if (o->fail_if_no_peer_cert)
        o->verify = CONF_VERIFY_PEER;
    if (o->verify == CONF_VERIFY_PEER && !conf_member_text(options, "fail_if_no_peer_cert"))
        o->fail_if_no_peer_cert = true;
}

static void apply_listener(struct conf_apply *a, enum conf_listener_type type, const char *name,
                           const struct conf_value *v, struct conf_listener *l)
{
    static const uint16_t ports[CONF_LISTENER_TYPES] = { 1883, 8883, 8083, 8084 };
    size_t                mark = enter(a, name);

    if (v && v->type != CONF_V_OBJECT) {
        complain(a, CONF_ERROR, v, "should be an object {...}");
        v = NULL;
    }
    a->listener = (int)type;
    l->type = type;
    l->name = conf_arena_text(a->arena, view_of(name));
    conf_apply_section(a, conf_schema_listener(), v, l);
    complete_certificate_check(l, conf_value_get(v, VIEW("ssl_options")));
    if (!conf_value_get(v, VIEW("bind")))
        l->bind = (struct conf_addr){ "", ports[type] };
    a->listener = -1;
    leave(a, mark);
}

static size_t apply_listeners_of(struct conf_apply *a, enum conf_listener_type type, const struct conf_value *all,
                                 struct conf_listener *out)
{
    const struct conf_value *v = conf_value_get(all, view_of(conf_listener_type_name(type)));
    const struct conf_value *dflt = conf_value_get(v, VIEW("default"));
    size_t                   mark = enter(a, conf_listener_type_name(type));
    size_t                   count = 0;

    if (v && v->type != CONF_V_OBJECT)
        complain(a, CONF_ERROR, v, "should be an object {name {...}, ...}");
    if (!is_deleted(dflt))
        apply_listener(a, type, "default", dflt, &out[count++]);
    for (uint32_t i = 0; v && v->type == CONF_V_OBJECT && i < v->count; i++)
        if (strcmp(v->keys[i], "default") != 0 && !is_deleted(v->items[i]))
            apply_listener(a, type, v->keys[i], v->items[i], &out[count++]);
    leave(a, mark);
    return count;
}

static void apply_listeners(struct conf_apply *a, const struct conf_row *row, const struct conf_value *v, void *out)
{
    size_t                room = CONF_LISTENER_TYPES, count = 0;
    struct conf_listener *listeners;

    for (uint32_t i = 0; v && i < v->count; i++)
        room += v->items[i]->count;
    listeners = new_elements(a, row, room);
    if (v && v->type != CONF_V_OBJECT)
        complain(a, CONF_ERROR, v, "should be an object {tcp {...}, ssl {...}, ws {...}, wss {...}}");
    for (enum conf_listener_type t = 0; t < CONF_LISTENER_TYPES; t++)
        count += apply_listeners_of(a, t, v, listeners + count);
    for (uint32_t i = 0; v && v->type == CONF_V_OBJECT && i < v->count; i++) {
        size_t mark = enter(a, v->keys[i]);

        if (strcmp(v->keys[i], "quic") == 0)
            conf_report_missing_feature(a->report, "listeners.quic", v->items[i]);
        else if (strcmp(v->keys[i], "tcp") != 0 && strcmp(v->keys[i], "ssl") != 0 && strcmp(v->keys[i], "ws") != 0 &&
                 strcmp(v->keys[i], "wss") != 0)
            complain(a, CONF_WARNING, v->items[i], "unknown type of listener; there are tcp, ssl, ws and wss");
        leave(a, mark);
    }
    store_elements(row, out, listeners, count);
}

/* ---- sections ---- */

static void apply_row(struct conf_apply *a, const struct conf_schema *s, const struct conf_row *row,
                      const struct conf_value *v, void *out)
{
    switch (row->kind) {
    case CONF_KIND_CHILD: apply_child(a, row, v, (char *)out + row->offset); break;
    case CONF_KIND_LIST: apply_list(a, row, v, out); break;
    case CONF_KIND_MAP:
        if (row->sub() != conf_schema_zone())
            apply_map(a, row, v, out);
        break;
    case CONF_KIND_LISTENERS: apply_listeners(a, row, v, out); break;
    default: apply_scalar(a, s, row, v, (char *)out + row->offset); break;
    }
}

/* Whoever names a certificate, or wants the server verified, does not mean to send passwords in the clear. */
static void complete_client_tls(struct conf_tls_client *tls, const struct conf_value *object)
{
    const struct conf_schema *s = conf_schema_tls_client();
    bool verifies = tls->verify == CONF_VERIFY_PEER && value_of(s, conf_schema_find(s, VIEW("verify")), object);

    if (!value_of(s, conf_schema_find(s, VIEW("enable")), object))
        tls->enable = verifies || *tls->cacertfile || *tls->certfile || !is_empty(tls->managed_certs);
}

void conf_apply_section(struct conf_apply *a, const struct conf_schema *s, const struct conf_value *object, void *out)
{
    bool was_disabled = a->is_disabled;

    a->is_disabled |= conf_words_include("false off", view_of(text_of(a, s, VIEW("enable"), object)));
    for (size_t i = 0; i < s->count; i++) {
        const struct conf_row   *row = &s->rows[i];
        const struct conf_value *v;
        size_t                   mark;

        if (!conf_row_is_setting(row))
            continue;
        mark = enter(a, row->name);
        v = value_of(s, row, object);
        if (a->listener >= 0 && !conf_listener_has_row((enum conf_listener_type)a->listener, row)) {
            if (v)
                complain(a, CONF_WARNING, v, "listeners of this type have no such options");
            v = NULL;
        }
        apply_row(a, s, row, v, out);
        if (a->checks_types && !a->quiet)
            check_type(a, s, row, object, v, (char *)out + row->offset);
        leave(a, mark);
    }
    a->is_disabled = was_disabled;
    if (s == conf_schema_tls_client())
        complete_client_tls(out, object);
    for (uint32_t i = 0; object && i < object->count && !a->quiet && !a->skips_unknown; i++)
        conf_unknown_check(a->report, s, path_text(a), object->keys[i], object->items[i]);
}

/* ---- zones ---- */

static void apply_zone(struct conf_apply *a, struct conf_value *root, struct conf_value *own, const char *name,
                       struct conf_zone *z)
{
    const struct conf_schema *s = conf_schema_zone();

    /* Once as written, to complain about it; then merged, silently. */
    if (own)
        conf_apply_section(a, s, own, conf_arena_alloc(a->arena, s->size));
    a->quiet = true;
    set_key(a, s, z, name);
    for (size_t i = 0; i < s->count; i++) {
        const struct conf_row *row = &s->rows[i];
        struct conf_value     *v;

        if (row->kind != CONF_KIND_CHILD)
            continue;
        v = conf_value_merge(a->arena, conf_value_get(root, view_of(row->name)),
                             conf_value_get(own, view_of(row->name)));
        apply_child(a, row, v, (char *)z + row->offset);
    }
    a->quiet = false;
}

void conf_apply_zones(struct conf_apply *a, struct conf_value *root, struct conf *c)
{
    struct conf_value *zones = conf_value_get(root, VIEW("zones"));
    size_t             room = 1 + (zones && zones->type == CONF_V_OBJECT ? zones->count : 0);
    size_t             outer = enter(a, "zones");

    if (zones && zones->type != CONF_V_OBJECT)
        complain(a, CONF_ERROR, zones, "should be an object {name {...}, ...}");
    c->zones = conf_arena_alloc(a->arena, room * sizeof(*c->zones));
    for (size_t i = 0; i < room; i++) {
        const char        *name = i ? zones->keys[i - 1] : "default";
        struct conf_value *own = i ? zones->items[i - 1] : conf_value_get(zones, VIEW("default"));
        size_t             mark;

        if (i && strcmp(name, "default") == 0)
            continue;
        mark = enter(a, name);
        if (own && own->type != CONF_V_OBJECT) {
            complain(a, CONF_ERROR, own, "should be an object {...}");
            own = NULL;
        }
        apply_zone(a, root, own, name, &c->zones[c->zones_count++]);
        leave(a, mark);
    }
    leave(a, outer);
}
