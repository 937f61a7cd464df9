/* import_selection.c - see import_selection.h. */
#include "broker/admin/import/import_selection.h"

#include <stdio.h>
#include <stdlib.h>

#include "broker/admin/migrate/emqx_archive.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/schema.h"

enum { NAME_BYTES = 512 };

void import_select(struct import_plan *p, struct view names)
{
    while (names.len > 0) {
        size_t len = view_find(names, ',');

        if (len > 0)
            (void)json_object_setn_new_nocheck(p->skipped, names.p, len, json_false());
        names = view_skip(names, len < names.len ? len + 1 : len);
    }
}

bool import_skips(struct import_plan *p, struct view name)
{
    if (!json_object_getn(p->skipped, name.p, name.len))
        return false;
    (void)json_object_setn_new_nocheck(p->skipped, name.p, name.len, json_true());
    import_plan_leave_out(p, name, "the operator asked to leave it out");
    return true;
}

enum status import_check_selection(struct import_plan *p)
{
    const char *name;
    json_t     *is_found;

    json_object_foreach(p->skipped, name, is_found) {
        if (json_is_true(is_found) || strcmp(name, IMPORT_SETTINGS_FILE) == 0 ||
            strcmp(name, EMQX_RETAINED_FILE) == 0 ||
            conf_schema_find(conf_schema_root(),
                             view_of(name))) /* no typing error, and a script need not know the file */
            continue;
        buffer_printf(&p->error,
                      "the archive has no setting or file \"%s\" to leave out, or it is in a part that is left out",
                      name);
        return ST_INVALID;
    }
    return ST_OK;
}

/* ---- settings ---- */

/* As in the REST API. False: the element has no ID. */
static bool name_by_id(const char *list, const struct conf_value *element, char name[static NAME_BYTES])
{
    const char *mechanism = conf_member_text(element, "mechanism"), *backend = conf_member_text(element, "backend");
    const char *id = mechanism ? mechanism : conf_member_text(element, "type");
    bool        has_backend = mechanism && backend;

    return id && snprintf(name, NAME_BYTES, "%s.%s%s%s", list, id, has_backend ? ":" : "", has_backend ? backend : "") <
                     NAME_BYTES;
}

static struct conf_value *without_skipped(struct import_plan *p, struct conf_arena *a, struct conf_value *v,
                                          const char *path);

/* NULL: `v` is left out. */
static struct conf_value *kept_under_name(struct import_plan *p, struct conf_arena *a, struct conf_value *v,
                                          const char *name)
{
    return !v || import_skips(p, view_of(name)) ? NULL : without_skipped(p, a, v, name);
}

static struct conf_value *kept_element(struct import_plan *p, struct conf_arena *a, const struct conf_value *list,
                                       uint32_t i, const char *path)
{
    struct conf_value *kept = list->items[i];
    const char        *backend = conf_member_text(kept, "backend");
    char               name[NAME_BYTES];

    if (name_by_id(path, kept, name))
        kept = kept_under_name(p, a, kept, name);
    if (backend && snprintf(name, sizeof(name), "%s.%s", path, backend) < NAME_BYTES)
        kept = kept_under_name(p, a, kept, name);
    if (snprintf(name, sizeof(name), "%s.%u", path, i + 1) < NAME_BYTES)
        kept = kept_under_name(p, a, kept, name);
    return kept;
}

static bool has_skipped_below(const struct import_plan *p, const char *path)
{
    size_t      len = strlen(path);
    const char *name;
    json_t     *is_found;

    json_object_foreach(p->skipped, name, is_found) {
        if (len == 0 || (strncmp(name, path, len) == 0 && name[len] == '.'))
            return true;
    }
    return false;
}

static struct conf_value *without_skipped(struct import_plan *p, struct conf_arena *a, struct conf_value *v,
                                          const char *path)
{
    struct conf_value *rest;
    char               name[NAME_BYTES];

    if ((v->type != CONF_V_ARRAY && !conf_is_object(v)) || !has_skipped_below(p, path))
        return v;
    rest = conf_value_new(a, v->type, v->file, v->line);
    for (uint32_t i = 0; i < v->count; i++) {
        struct conf_value *kept = v->items[i];

        if (v->type == CONF_V_ARRAY)
            kept = kept_element(p, a, v, i, path);
        else if (snprintf(name, sizeof(name), "%s%s%s", path, *path ? "." : "", v->keys[i]) < NAME_BYTES)
            kept = kept_under_name(p, a, kept, name);
        if (kept && v->type == CONF_V_ARRAY)
            conf_value_append(a, rest, kept);
        else if (kept)
            conf_value_put(a, rest, view_of(v->keys[i]), kept);
    }
    return rest;
}

struct conf_value *import_without_skipped(struct import_plan *p, struct conf_arena *a, struct conf_value *tree)
{
    return without_skipped(p, a, tree, "");
}

/* An error about an access source has the key of the list, and begins with the type. NULL: no element is meant. */
static const struct conf_value *refused_element(const struct conf_value *list, unsigned long number, const char *why)
{
    if (number >= 1 && number <= list->count)
        return list->items[number - 1];
    for (uint32_t i = 0; i < list->count; i++) {
        const char *type = conf_member_text(list->items[i], "type");

        if (type && strncmp(why, type, strlen(type)) == 0 && why[strlen(type)] == ':')
            return list->items[i];
    }
    return NULL;
}

/* An ID stays valid when other elements are left out; the number in `key` does not. */
const char *import_name_of_setting(const struct conf_value *tree, const char *key, const char *why, struct buffer *out)
{
    const struct conf_value *v = tree, *element;
    char                     part[NAME_BYTES], list[NAME_BYTES], name[NAME_BYTES];
    char                    *below;
    size_t                   at = 0;

    while (conf_is_object(v) && key[at]) {
        size_t len = strcspn(key + at, ".");

        (void)snprintf(part, sizeof(part), "%.*s", (int)len, key + at);
        (void)snprintf(list, sizeof(list), "%.*s", (int)(at + len), key);
        v = conf_member(v, part);
        at += len + (key[at + len] == '.');
    }
    if (!v || at == 0 || v->type != CONF_V_ARRAY) {
        buffer_append_view(out, view_of(key));
        return "";
    }
    element = refused_element(v, strtoul(key + at, &below, 10), why);
    if (element && name_by_id(list, element, name)) {
        buffer_append_view(out, view_of(name));
        return below;
    }
    buffer_append_view(out, view_of(list));
    return key + strlen(list);
}
