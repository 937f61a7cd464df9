/* layers.c - see layers.h. */
#include "bridge/fleet/layers.h"

#include <stdlib.h>

#include "bridge/fleet/placeholders.h"
#include "bridge/fleet/token.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/features/managed.h"

enum { VARIABLES_MAX = 64, VALUE_MAX = 256 };

/* ---- the stack ---- */

static bool has_plain_file_names(json_t *files)
{
    const char *name;
    json_t     *content;

    json_object_foreach(files, name, content) {
        if (!fleet_name_is_plain(name) || !json_is_string(content))
            return false;
    }
    return true;
}

json_t *fleet_layer_new(const struct fleet_release *r, struct view content)
{
    json_t *parsed = fleet_parse(content), *layer = NULL;
    json_t *packed = r->format == FLEET_PACKED ? json_object_get(parsed, FLEET_PACKED_KEY) : NULL;
    json_t *settings = r->format == FLEET_PACKED ? json_object_get(packed, "settings") : parsed;

    if (json_is_object(settings) && has_plain_file_names(json_object_get(packed, "files")))
        layer = json_pack("{s:s, s:s, s:s, s:s*, s:i, s:O, s:O*}", "digest", r->digest.text, "target", fleet_release_target(r).text, "version", r->version, "opens", r->opens[0] ? r->opens : NULL,
                          "format", (int)r->format, "settings", settings, "files", json_object_get(packed, "files"));
    json_decref(parsed);
    return layer;
}

static bool is_whole(const json_t *layer)
{
    return fleet_number(layer, "format") == FLEET_WHOLE;
}

json_t *fleet_layers_find(const json_t *stack, const char *target)
{
    for (size_t i = 0; i < json_array_size(stack); i++) {
        if (fleet_text_is(json_array_get(stack, i), "target", target))
            return json_array_get(stack, i);
    }
    return NULL;
}

/* "all", "label:" and "site:" are in the order of the alphabet. */
static void insert_layer(json_t *stack, json_t *layer)
{
    size_t at = 0;

    while (at < json_array_size(stack) &&
           strcmp(json_text_at(json_array_get(stack, at), "target"), json_text_at(layer, "target")) < 0)
        at++;
    (void)json_array_insert(stack, at, layer);
}

void fleet_layers_put(json_t *stack, json_t *layer)
{
    json_t *replaced = json_array();

    for (size_t i = json_array_size(stack); i-- > 0;) {
        json_t *old = json_array_get(stack, i);

        if (fleet_text_is(old, "target", json_text_at(layer, "target")) || (is_whole(old) && is_whole(layer))) {
            (void)json_object_del(old, "replaced");
            (void)json_array_append(replaced, old);
            (void)json_array_remove(stack, i);
        }
    }
    (void)json_object_set_new(layer, "replaced", replaced);
    insert_layer(stack, layer);
    json_decref(layer);
}

bool fleet_layers_revert(json_t *stack, const char *target)
{
    json_t *layer = fleet_layers_find(stack, target), *replaced = json_incref(json_object_get(layer, "replaced"));
    bool    is_known = replaced != NULL;

    for (size_t i = 0; is_known && i < json_array_size(stack); i++) {
        if (json_array_get(stack, i) == layer) {
            (void)json_array_remove(stack, i);
            break;
        }
    }
    for (size_t i = 0; i < json_array_size(replaced); i++) {
        if (!fleet_layers_find(stack, json_text_at(json_array_get(replaced, i), "target")))
            insert_layer(stack, json_array_get(replaced, i));
    }
    json_decref(replaced);
    return is_known;
}

size_t fleet_layers_drop(json_t *stack, const json_t *labels, bool spares_whole)
{
    size_t before = json_array_size(stack);

    for (size_t i = before; i-- > 0;) {
        const json_t *layer = json_array_get(stack, i);
        const char   *target = json_text_at(layer, "target");

        if (view_starts_with(view_of(target), VIEW("label:")) && !fleet_list_has(labels, target + strlen("label:")) &&
            !(spares_whole && is_whole(layer)))
            (void)json_array_remove(stack, i);
    }
    return before - json_array_size(stack);
}

const char *fleet_layers_version(const json_t *stack)
{
    const char *highest = "";

    for (size_t i = 0; i < json_array_size(stack); i++) {
        if (fleet_version_compare(json_text_at(json_array_get(stack, i), "version"), highest) > 0)
            highest = json_text_at(json_array_get(stack, i), "version");
    }
    return highest;
}

/* ---- placeholders ---- */

static bool is_valid_value(const json_t *value)
{
    const char *text = json_string_value(value);

    for (size_t i = 0; i < json_string_length(value); i++) {
        if ((uint8_t)text[i] < ' ' || strchr("\"\\$", text[i]))
            return false;
    }
    return text && json_string_length(value) <= VALUE_MAX;
}

bool fleet_variables_check(const json_t *variables, char reason[static FLEET_REASON_SIZE])
{
    const char *name;
    json_t     *value;

    if (json_object_size(variables) > VARIABLES_MAX)
        return fleet_fail(reason, "a site has at most %d variables", VARIABLES_MAX);
    json_object_foreach((json_t *)(uintptr_t)variables, name, value) {
        if (!fleet_name_is_plain(name))
            return fleet_fail(reason, "a variable's name has up to 64 letters, digits, '.', '_' and '-'");
        if (!is_valid_value(value))
            return fleet_fail(
                reason, "the variable %s must be a text of at most %d bytes, without \", \\, $ and control characters",
                name, VALUE_MAX);
    }
    return true;
}

struct fleet_label fleet_carried_name(const char *name, const json_t *content)
{
    struct fleet_label file;

    (void)snprintf(file.text, sizeof(file.text), "%.16s-%.64s",
                   pki_hash((struct view){ json_string_value(content), json_string_length(content) }).text, name);
    return file;
}

static bool has_text(json_t *value, const char *text)
{
    const char *key;
    json_t     *member;

    json_object_foreach(value, key, member) {
        if (has_text(member, text))
            return true;
    }
    for (size_t i = 0; i < json_array_size(value); i++) {
        if (has_text(json_array_get(value, i), text))
            return true;
    }
    return json_is_string(value) && strstr(json_string_value(value), text);
}

static bool names_file(const json_t *layer, const char *name)
{
    char placeholder[80];

    (void)snprintf(placeholder, sizeof(placeholder), "${bundle.%.64s}", name);
    return has_text(json_object_get(layer, "settings"), placeholder);
}

/* A layer's own file comes first. A file that its layer does not name can only be meant for another layer: it serves those that
 * lack one, and replaces that of an earlier layer if no other names it. */
static const json_t *file_for_layer(const json_t *stack, size_t index, const char *name)
{
    const json_t *own = NULL, *supplied = NULL, *last = NULL;
    size_t        user_count = 0;

    for (size_t i = 0; i < json_array_size(stack); i++) {
        const json_t *layer = json_array_get(stack, i), *file = json_object_get(json_object_get(layer, "files"), name);
        bool          is_user = names_file(layer, name);

        user_count += is_user;
        last = file ? file : last;
        if (file && i == index)
            own = supplied = file;
        else if (file && !is_user)
            supplied = file;
    }
    if (own && user_count > 1)
        return own;
    return supplied ? supplied : last;
}

/* { name: path } for the layer at `index`. */
static json_t *paths_of_files(const json_t *stack, size_t index)
{
    json_t     *paths = json_object(), *content;
    const char *name;

    for (size_t i = 0; i < json_array_size(stack); i++) {
        json_object_foreach(json_object_get(json_array_get(stack, i), "files"), name, content) {
            (void)json_object_set_new(paths, name,
                                      json_sprintf("${MAINSPRING_DATA_DIR}/" CONF_FLEET_FOLDER "/" FLEET_CARRIED_FOLDER "/%s",
                                                   fleet_carried_name(name, file_for_layer(stack, index, name)).text));
        }
    }
    return paths;
}

/* A copy of the stack whose settings have the site's name, which may be a part of a file's name. NULL: see the reason. */
static json_t *stack_for_site(const json_t *stack, const char *site, char reason[static FLEET_REASON_SIZE])
{
    json_t *copy = json_array();

    for (size_t i = 0; copy && i < json_array_size(stack); i++) {
        struct buffer raw = { 0 }, text = { 0 };
        json_t       *layer = json_copy(json_array_get(stack, i));

        (void)json_array_append_new(copy, layer);
        fleet_print(&raw, json_object_get(layer, "settings"));
        fleet_put_for_site(&text, buffer_view(&raw), site);
        if (json_object_set_new(layer, "settings", fleet_parse(buffer_view(&text))) != 0) {
            (void)fleet_fail(reason, "with the site's name, the bundle for %s has a key twice",
                             json_text_at(layer, "target"));
            json_decref(copy);
            copy = NULL;
        }
        buffer_fini(&raw);
        buffer_fini(&text);
    }
    return copy;
}

static json_t *expand_layer(const json_t *stack, size_t index, const json_t *variables,
                            char reason[static FLEET_REASON_SIZE])
{
    const json_t *layer = json_array_get(stack, index);
    json_t       *paths, *settings;

    if (fleet_number(layer, "format") != FLEET_PACKED)
        return json_deep_copy(json_object_get(layer, "settings"));
    if (!fleet_variables_check(variables, reason))
        return NULL;
    paths = paths_of_files(stack, index);
    settings = fleet_placeholders_expand(json_object_get(layer, "settings"), variables, paths, reason);
    json_decref(paths);
    return settings;
}

/* ---- merging ---- */

/* The item that a key such as the 1 of authentication.1.enable names, as in every settings file. */
static json_t *numbered_item(const json_t *list, const char *key)
{
    return strspn(key, "0123456789") == strlen(key) ? json_array_get(list, strtoul(key, NULL, 10) - 1) : NULL;
}

static void merge_into(json_t *base, json_t *over)
{
    const char *key;
    json_t     *value;

    json_object_foreach(over, key, value) {
        json_t *under = json_is_array(base) ? numbered_item(base, key) : json_object_get(base, key);

        if (json_is_object(value) && (json_is_object(under) || json_is_array(under)))
            merge_into(under, value);
        else if (json_is_object(base))
            (void)json_object_set(base, key, value);
        else if (under)
            (void)json_array_set(base, strtoul(key, NULL, 10) - 1, value);
        else
            (void)json_array_append(base, value);
    }
}

json_t *fleet_layers_compose(const json_t *stack, const char *site, const json_t *variables,
                             char reason[static FLEET_REASON_SIZE])
{
    json_t *named = stack_for_site(stack, site, reason), *merged = named ? json_object() : NULL;

    for (size_t i = 0; merged && i < json_array_size(stack); i++) {
        json_t *settings = expand_layer(named, i, variables, reason);

        merge_into(merged, settings);
        if (!settings) {
            json_decref(merged);
            merged = NULL;
        }
        json_decref(settings);
    }
    json_decref(named);
    return merged;
}

const json_t *fleet_setting_at(const json_t *settings, const char *key)
{
    for (size_t len; *key; key += len + (key[len] == '.')) {
        len = strcspn(key, ".");
        settings = json_object_getn(settings, key, len);
    }
    return settings;
}
