/* preview.c - see preview.h. */
#include "bridge/fleet/cloud/preview.h"

#include <stdlib.h>

#include "bridge/fleet/cloud/release_files.h"
#include "bridge/fleet/cloud/waves.h"
#include "bridge/fleet/layers.h"
#include "bridge/fleet/secrets.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/features/managed.h"
#include "conf/settings/secrets/secret.h"

enum { CHANGES_MAX = 500, VALUE_MAX = 200 };

/* ---- differences ---- */

/* Adds { "a.1.b": value } for each single value. An empty list is one. */
static void flatten(json_t *value, struct buffer *key, json_t *flat)
{
    size_t      len = buffer_len(key);
    const char *name;
    json_t     *member;

    json_object_foreach(value, name, member) {
        buffer_printf(key, "%s%s", len ? "." : "", name);
        flatten(member, key, flat);
        key->end = key->start + len;
    }
    for (size_t i = 0; i < json_array_size(value); i++) {
        buffer_printf(key, ".%zu", i + 1);
        flatten(json_array_get(value, i), key, flat);
        key->end = key->start + len;
    }
    if (len > 0 && !json_is_object(value) && json_array_size(value) == 0)
        (void)json_object_setn(flat, buffer_view(key).p, len, value);
}

static json_t *single_values(json_t *settings)
{
    struct buffer key = { 0 };
    json_t       *flat = json_object();

    flatten(settings, &key, flat);
    buffer_fini(&key);
    return flat;
}

static json_t *show_value(const char *key, const json_t *value)
{
    char *printed =
        value && !json_is_string(value) ? json_dumps(value, JSON_ENCODE_ANY | JSON_REAL_PRECISION(15)) : NULL;
    const char *text = printed ? printed : json_string_value(value);
    bool        is_hidden = text && (fleet_is_secret(key, text) || view_starts_with(view_of(text), VIEW(FLEET_SEALED_PREFIX)));
    json_t     *shown = text ? fleet_string(view_of(is_hidden ? CONF_HIDDEN : text), VALUE_MAX) : NULL;

    free(printed);
    return shown;
}

static void add_change(json_t *changes, const char *key, const json_t *before, const json_t *after)
{
    if (!json_equal(before, after))
        (void)json_array_append_new(changes, json_pack("{s:s, s:o*, s:o*}", "key", key, "before", show_value(key, before), "after", show_value(key, after)));
}

json_t *fleet_settings_changes(json_t *before, json_t *after)
{
    json_t     *old = single_values(before), *new = single_values(after), *changes = json_array(), *value;
    const char *key;

    json_object_foreach(old, key, value) {
        add_change(changes, key, value, json_object_get(new, key));
    }
    json_object_foreach(new, key, value) {
        if (!json_object_get(old, key))
            add_change(changes, key, NULL, value);
    }
    json_decref(old);
    json_decref(new);
    return changes;
}

/* ---- consent ---- */

static void need(json_t *needs, const char *option, const char *given, const char *kind, const char *name)
{
    char word[200];

    (void)snprintf(word, sizeof(word), "%s%s%s", kind, *name ? ":" : "", name);
    if (!fleet_consent_names(given, word))
        (void)json_array_append_new(needs, json_sprintf("%s %s", option, word));
}

/* For the members of `all` that have another `bind` than those of `others`, or with `by_bind` false, that `others` lacks. */
static void need_for_listeners(json_t *needs, const char *option, const char *given, json_t *all, json_t *others,
                               bool by_bind)
{
    const char *type, *name;
    json_t     *of_type, *listener;

    json_object_foreach(json_object_get(all, "listeners"), type, of_type) {
        json_object_foreach(of_type, name, listener) {
            json_t *bind = json_object_get(listener, "bind");
            json_t *other = json_object_get(
                json_object_get(json_object_get(json_object_get(others, "listeners"), type), name), "bind");

            if (bind && (by_bind ? !json_equal(bind, other) : !other))
                need(needs, option, given, type, name);
        }
    }
}

static size_t count_sources(const json_t *settings)
{
    return json_array_size(json_object_get(json_object_get(settings, "authorization"), "sources"));
}

static bool reads_device(const json_t *settings, const char *name)
{
    const json_t *device = json_object_get(json_object_get(settings, "devices"), name);
    const json_t *shared =
        json_object_get(json_object_get(settings, "device_templates"), json_text_at(device, "template"));

    return json_is_object(device) &&
           !json_is_false(json_object_get(json_object_get(device, "enable") ? device : shared, "enable"));
}

json_t *fleet_settings_missing_consent(json_t *before, json_t *after, const struct fleet_release *r)
{
    json_t     *needs = json_array(), *device;
    const char *name;

    if (json_array_size(json_object_get(before, "authentication")) > 0 &&
        json_array_size(json_object_get(after, "authentication")) == 0)
        need(needs, "--opens", r->opens, "authentication", "");
    if (count_sources(after) < count_sources(before))
        need(needs, "--opens", r->opens, "authorization", "");
    if (r->format != FLEET_WHOLE)
        need_for_listeners(needs, "--opens", r->opens, after, before, true);
    need_for_listeners(needs, "--closes", r->closes, before, after, false);
    json_object_foreach(json_object_get(before, "devices"), name, device) {
        if (reads_device(before, name) && !reads_device(after, name))
            need(needs, "--closes", r->closes, "device", name);
    }
    return needs;
}

/* ---- sites ---- */

/* A copy that shares the settings with `cache`. NULL: the content is gone. */
static json_t *read_layer(const struct fleet_rollout *r, json_t *cache)
{
    struct buffer content = { 0 };

    if (!json_object_get(cache, r->release.digest.text) && fleet_file_read_all(&r->release, &content))
        (void)json_object_set_new(cache, r->release.digest.text, fleet_layer_new(&r->release, buffer_view(&content)));
    buffer_fini(&content);
    return json_copy(json_object_get(cache, r->release.digest.text));
}

bool fleet_rollout_has_guard(const struct fleet_rollout *r)
{
    json_t     *cache = json_object(), *layer = read_layer(r, cache);
    json_t     *values = single_values(json_object_get(layer, "settings")), *value;
    const char *key;
    bool        has_one = false;

    json_object_foreach(values, key, value) {
        has_one |= conf_guard_prefix(key) > 0;
    }
    json_decref(values);
    json_decref(layer);
    json_decref(cache);
    return has_one;
}

bool fleet_site_gets_guards(const char *site, const json_t *labels)
{
    struct fleet_snapshot s = fleet_snapshot_take();
    bool                  gets_one = false;

    for (const struct fleet_rollout *r = s.rollouts; r < s.rollouts + s.rollout_count && !gets_one; r++) {
        bool may_be_offered = fleet_rollout_is_running(r) || fleet_number(r->row, "deleted_ms") > 0;

        gets_one = may_be_offered && r->release.kind == FLEET_BUNDLE &&
                   fleet_release_is_for(&r->release, site, labels) && fleet_rollout_has_guard(r);
    }
    fleet_snapshot_fini(&s);
    return gets_one;
}

/* Writes `problem` if it is incomplete. */
static json_t *stack_in_force(const struct fleet_snapshot *s, const struct fleet_site *site, json_t *cache,
                              char problem[static FLEET_REASON_SIZE])
{
    json_t *stack = json_array();

    for (size_t i = 0; i < json_array_size(site->layers); i++) {
        const json_t               *named = json_array_get(site->layers, i);
        const struct fleet_rollout *r = fleet_snapshot_rollout_of(s, named);
        json_t                     *layer = r ? read_layer(r, cache) : NULL;

        if (layer)
            (void)json_array_append_new(stack, layer);
        else
            (void)fleet_fail(problem,
                             "the rollout of the site's bundle %s@%s has been deleted, so its settings are not shown",
                             json_text_at(named, "target"), json_text_at(named, "version"));
    }
    return stack;
}

static json_t *preview_site(const struct fleet_snapshot *s, const struct fleet_rollout *r,
                            const struct fleet_site *site, json_t *cache)
{
    const json_t *variables = json_object_get(site->record, "variables");
    char          problem[FLEET_REASON_SIZE] = "";
    json_t       *stack = stack_in_force(s, site, cache, problem), *layer = read_layer(r, cache);
    json_t       *before = fleet_layers_compose(stack, site->peer->name, variables, problem), *after, *changes, *row;

    if (layer)
        fleet_layers_put(stack, layer);
    after = fleet_layers_compose(stack, site->peer->name, variables, problem);
    changes = after ? fleet_settings_changes(before, after) : json_array();
    if (json_array_size(changes) > CHANGES_MAX)
        (void)fleet_fail(problem, "only the first %d of %zu changes are shown", CHANGES_MAX, json_array_size(changes));
    while (json_array_size(changes) > CHANGES_MAX)
        (void)json_array_remove(changes, json_array_size(changes) - 1);
    row = json_pack("{s:s, s:o, s:o, s:o}", "name", site->peer->name, "changes", changes, "needs",
                    after ? fleet_settings_missing_consent(before, after, &r->release) : json_array(), "problem",
                    fleet_string(view_of(problem), SIZE_MAX));
    json_decref(stack);
    json_decref(before);
    json_decref(after);
    return row;
}

json_t *fleet_preview(const struct fleet_snapshot *s, const struct fleet_rollout *r)
{
    json_t *sites = json_array(), *cache = json_object();

    for (size_t i = s->site_count; r->release.kind == FLEET_BUNDLE && i-- > 0;) {
        if (fleet_rollout_includes(r, &s->sites[i]) && strcmp(fleet_rollout_stage(r, &s->sites[i]), "superseded") != 0)
            (void)json_array_append_new(sites, preview_site(s, r, &s->sites[i], cache));
    }
    json_decref(cache);
    return sites;
}
