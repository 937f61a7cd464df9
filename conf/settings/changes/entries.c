/* entries.c - see entries.h. */
#include "conf/settings/changes/entries.h"

#include <fnmatch.h>
#include <stdlib.h>

#include "broker/lib/base/file.h"
#include "conf/settings/conf.h"
#include "conf/settings/hocon/edit.h"

static const char *const entry_patterns[] = {
    "listeners.*.*",         "connectors.*.*",      "actions.*.*",
    "sources.*.*",           "rule_engine.rules.*", "rule_engine.lookup_tables.*",
    "schema_registry.*.*",   "devices.*",           "federation.links.*",
    "authorization.roles.*", "dashboard.sso.*",     "device_templates.*",
    "streams.declared.*",    "mq.declared.*",       NULL,
};

static const char *const chain_patterns[] = {
    "authentication",
    "listeners.*.authentication",
    "authorization.sources",
    "exhook.servers",
    "schema_validation.validations",
    "message_transformation.transformations",
    "ai.providers",
    "ai.completion_profiles",
    "auto_subscribe.topics",
    "topic_metrics",
    NULL,
};

static bool matches_any(const char *const *patterns, const char *path)
{
    while (*patterns && fnmatch(*patterns, path, 0) != 0)
        patterns++;
    return *patterns != NULL;
}

bool conf_path_is_entry(const char *path)
{
    return matches_any(entry_patterns, path);
}

bool conf_path_is_chain(const char *path)
{
    return matches_any(chain_patterns, path);
}

/* ---- chains ---- */

uint32_t conf_chain_length(const struct conf_value *chain)
{
    return chain && chain->type == CONF_V_ARRAY ? chain->count : 0;
}

void conf_chain_name_entry(const char *path, const struct conf_value *entry, char name[static CONF_PATH_BYTES])
{
    static const char *const keys[] = { "mechanism", "backend", "type", "topic" };
    const char              *own_name = conf_member_text(entry, "name"), *separator = "";

    (void)snprintf(name, CONF_PATH_BYTES, "%.300s.%.290s", path, own_name ? own_name : "");
    for (size_t i = 0; !own_name && i < ARRAY_LEN(keys); i++) {
        const char *text = conf_member_text(entry, keys[i]);
        size_t      len = strlen(name);

        if (!text && strcmp(keys[i], "mechanism") == 0 && conf_member(entry, "backend"))
            text = "password_based";
        if (!text || strcmp(text, "none") == 0) /* the default of `backend` */
            continue;
        (void)snprintf(name + len, CONF_PATH_BYTES - len, "%s%s", separator, text);
        separator = ":";
    }
}

static bool has_name(const struct conf_value *entry, const char *wanted)
{
    char name[CONF_PATH_BYTES];

    conf_chain_name_entry("", entry, name);
    return strcmp(name, wanted) == 0;
}

struct conf_value *conf_chain_find(const struct conf_value *chain, const struct conf_value *other, uint32_t i)
{
    char     name[CONF_PATH_BYTES];
    uint32_t namesakes = 0;

    assert(i < other->count);
    conf_chain_name_entry("", other->items[i], name);
    for (uint32_t k = 0; k < i; k++)
        namesakes += has_name(other->items[k], name);
    for (uint32_t k = 0; k < conf_chain_length(chain); k++) {
        if (!has_name(chain->items[k], name))
            continue;
        if (namesakes == 0)
            return chain->items[k];
        namesakes--;
    }
    return NULL;
}

struct conf_value *conf_chain_in_present_order(struct conf_arena *a, const struct conf_value *given,
                                               const struct conf_value *present)
{
    struct conf_value *all = conf_value_new(a, CONF_V_ARRAY, given->file, given->line);
    uint32_t           next = 0;

    for (uint32_t i = 0; i < conf_chain_length(present); i++) {
        struct conf_value *same = conf_chain_find(given, present, i);
        uint32_t           position = 0;

        while (same && given->items[position] != same)
            position++;
        for (; next < position; next++) {
            if (!conf_chain_find(present, given, next))
                conf_value_append(a, all, given->items[next]);
        }
        conf_value_append(a, all, same ? same : present->items[i]);
    }
    for (; next < given->count; next++) {
        if (!conf_chain_find(present, given, next))
            conf_value_append(a, all, given->items[next]);
    }
    return all;
}

/* ---- merging ---- */

struct merge {
    struct conf_arena *arena;
    const struct conf *running;
    struct buffer     *notes;
};

/* Inline rules would hide a newly given path. */
static struct conf_value *merge_entry(struct conf_arena *a, struct conf_value *present, struct conf_value *given)
{
    return conf_value_merge(a, conf_member(given, "path") ? conf_with(a, present, "rules", NULL) : present, given);
}

/* While no source is written, acl.conf is the source, if it exists. */
static struct conf_value *implied_sources(const struct merge *m)
{
    struct conf_value *chain = conf_value_new(m->arena, CONF_V_ARRAY, "", 0);
    char              *path = conf_expand_path(m->running, "${EMQX_ETC_DIR}/acl.conf");

    if (file_exists(path))
        conf_value_append(m->arena, chain, conf_with_text(m->arena, NULL, "type", "file"));
    free(path);
    return chain;
}

/* A request that names every entry also sets their order. The implied acl.conf goes last, because its final rule usually
 * matches everything. */
static struct conf_value *merge_chain(const struct merge *m, const char *path, const struct conf_value *given,
                                      struct conf_value *present)
{
    struct conf_value *merged = conf_value_new(m->arena, CONF_V_ARRAY, given->file, given->line);
    bool               is_implied = !present && strcmp(path, "authorization.sources") == 0, keeps_order = false;
    char               name[CONF_PATH_BYTES];

    present = is_implied ? implied_sources(m) : conf_value_as_array(m->arena, present);
    for (uint32_t i = 0; i < given->count; i++)
        conf_value_append(m->arena, merged, merge_entry(m->arena, conf_chain_find(present, given, i), given->items[i]));
    for (uint32_t i = 0; i < conf_chain_length(present); i++) {
        if (conf_chain_find(given, present, i))
            continue;
        if (is_implied)
            conf_value_append(m->arena, merged, present->items[i]);
        else
            keeps_order = true;
        conf_chain_name_entry(path, present->items[i], name);
        if (m->notes)
            buffer_printf(m->notes, "Note: %s stays, because a merge removes nothing.\n", name);
    }
    return keeps_order ? conf_chain_in_present_order(m->arena, merged, present) : merged;
}

static void join_path(const char *path, const char *key, char out[static CONF_PATH_BYTES])
{
    (void)snprintf(out, CONF_PATH_BYTES, "%.300s%s%.290s", path, *path ? "." : "", key);
}

static struct conf_value *merge_chains_at(const struct merge *m, const char *path, struct conf_value *given,
                                          struct conf_value *stored, struct conf_value *in_force)
{
    struct conf_value *result = given;
    char               below[CONF_PATH_BYTES];

    if (given->type == CONF_V_ARRAY && conf_path_is_chain(path))
        return merge_chain(m, path, given, stored && stored->type == CONF_V_ARRAY ? stored : in_force);
    for (uint32_t i = 0; conf_is_object(given) && i < given->count; i++) {
        const char *key = given->keys[i];

        join_path(path, key, below);
        result =
            conf_with(m->arena, result, key,
                      merge_chains_at(m, below, given->items[i], conf_member(stored, key), conf_member(in_force, key)));
    }
    return result;
}

struct conf_value *conf_merge_chains(struct conf_arena *a, struct conf_value *request, struct conf_value *stored,
                                     const struct conf *running, struct buffer *notes)
{
    return merge_chains_at(&(struct merge){ a, running, notes }, "", request, stored, running->_tree);
}

/* ---- replacing ---- */

static struct conf_value *replace_entries_at(struct conf_arena *a, const char *path, struct conf_value *stored,
                                             struct conf_value *given)
{
    struct conf_value *result;
    char               below[CONF_PATH_BYTES];

    if (!given || !conf_is_object(stored))
        return stored;
    if (conf_path_is_entry(path))
        return given;
    result = conf_value_new(a, CONF_V_OBJECT, stored->file, stored->line);
    for (uint32_t i = 0; i < stored->count; i++) {
        join_path(path, stored->keys[i], below);
        conf_value_put(a, result, view_of(stored->keys[i]),
                       replace_entries_at(a, below, stored->items[i], conf_member(given, stored->keys[i])));
    }
    return result;
}

struct conf_value *conf_replace_entries(struct conf_arena *a, struct conf_value *stored, struct conf_value *request)
{
    return replace_entries_at(a, "", stored, request);
}
