/* managed.c - see managed.h. */
#include "conf/settings/features/managed.h"

#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/mem.h"
#include "conf/settings/apply.h"
#include "conf/settings/checks/unknown.h"
#include "conf/settings/compat/old_forms.h"
#include "conf/settings/compat/renamed_keys.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/layers.h"
#include "conf/settings/load.h"
#include "conf/settings/nanomq/nanomq.h"

#define CONF_BUNDLE_KEYS_HINT "; a bundle has the keys of mainspring.conf, also for a gateway that runs a nanomq.conf"

static atomic_bool uses_trial;

void conf_managed_use_trial(bool is_on)
{
    atomic_store(&uses_trial, is_on);
}

bool conf_managed_uses_trial(void)
{
    return atomic_load(&uses_trial);
}

static const char *data_dir_of(const struct conf_source *src, const struct conf_value *local)
{
    const struct conf_value *v = conf_value_at(local, "node.data_dir");

    if (src->data_dir && *src->data_dir)
        return src->data_dir;
    return conf_value_is_scalar(v) && *v->text ? v->text : "./data";
}

char *conf_find_data_dir(const struct conf_source *src)
{
    struct conf_report scratch;
    struct hocon       h;
    char              *dir;

    conf_report_init(&scratch);
    hocon_init(&h, &scratch);
    dir = mem_strdup(data_dir_of(src, src->data_dir ? NULL : conf_layers_read(&h, src, NULL, LAYER_ALL)));
    hocon_fini(&h);
    conf_report_fini(&scratch);
    return dir;
}

/* ---- reading ---- */

/* These say who the gateway is, and what the cloud may do there. */
static void refuse_local_keys(const struct conf_value *bundle, struct conf_report *report)
{
    static const char *const keys[] = { "node",
                                        "cluster",
                                        "federation.gateway.link",
                                        "federation.gateway.allow_commands",
                                        "federation.gateway.updates",
                                        "federation.gateway.cluster_bundles" };

    for (size_t i = 0; i < ARRAY_LEN(keys); i++) {
        const struct conf_value *v = conf_value_at(bundle, keys[i]);

        if (v)
            conf_report_add(report, CONF_ERROR, v->file, v->line, keys[i],
                            "can be set only at the gateway, not by a bundle");
    }
}

/* The file's own tree, in h's arena. NULL: it does not exist, or see the report. */
static struct conf_value *read_alone(struct hocon *h, const char *data_dir, const char *name)
{
    struct buffer      path = { 0 };
    struct conf_value *tree = NULL;

    buffer_printf(&path, "%s/" CONF_FLEET_FOLDER "/%s%c", data_dir, name, '\0');
    h->root = conf_value_new(&h->arena, CONF_V_OBJECT, "", 0);
    if (access(buffer_view(&path).p, F_OK) == 0 && hocon_add_file(h, buffer_view(&path).p, true) == ST_OK)
        tree = hocon_resolve(h);
    buffer_fini(&path);
    return tree;
}

bool conf_managed_file_is_intact(const char *data_dir, const char *name)
{
    struct conf_report scratch;
    struct hocon       h;
    struct conf_value *tree;
    bool               is_intact;

    conf_report_init(&scratch);
    hocon_init(&h, &scratch);
    tree = read_alone(&h, data_dir, name);
    is_intact = tree && scratch.errors == 0;
    hocon_fini(&h);
    conf_report_fini(&scratch);
    return is_intact;
}

static struct conf_value *read_bundle(struct hocon *h, const struct conf_source *src, const char *data_dir)
{
    bool               is_trial = atomic_load(&uses_trial) || conf_layers_variable(src, "BUNDLE_TRIAL");
    struct conf_value *bundle = is_trial ? read_alone(h, data_dir, CONF_TRIAL_FILE) : NULL;

    bundle = bundle ? bundle : read_alone(h, data_dir, CONF_BUNDLE_FILE);
    refuse_local_keys(bundle, h->report);
    return bundle;
}

/* What is missing may be in the gateway's own file, and a value with ${site} or ${site.VARIABLE} is not final. */
static bool is_wrong_anywhere(const struct conf_value *bundle, const struct conf_issue *issue)
{
    const struct conf_value *v = conf_value_at(bundle, issue->key);

    return issue->severity >= CONF_ERROR && conf_value_is_scalar(v) && !strstr(v->text, "${site");
}

static void check_values(struct conf_arena *arena, struct conf_value *bundle, struct conf_report *report)
{
    struct conf_report all;
    struct conf_apply  a;

    conf_report_init(&all);
    bundle = conf_upgrade(arena, conf_copy_renamed_keys(arena, bundle, &all));
    conf_apply_init(&a, arena, &all);
    a.checks_types = true;
    conf_apply_section(&a, conf_schema_root(), bundle, conf_arena_alloc(arena, sizeof(struct conf)));
    conf_apply_fini(&a);
    for (const struct conf_issue *i = all.items; i < all.items + all.count; i++) {
        if (conf_issue_is_unknown_key(i) || is_wrong_anywhere(bundle, i))
            conf_report_add(report, CONF_ERROR, i->file, i->line, i->key, "%s%s", i->message,
                            conf_issue_is_unknown_key(i) && !strchr(i->key, '.') ? CONF_BUNDLE_KEYS_HINT : "");
    }
    conf_report_fini(&all);
}

const struct conf_issue *conf_trial_unknown_key(const struct conf_report *report)
{
    for (const struct conf_issue *i = report->items; i < report->items + report->count; i++) {
        if (strstr(i->file, "/" CONF_FLEET_FOLDER "/" CONF_TRIAL_FILE) && conf_issue_is_unknown_key(i))
            return i;
    }
    return NULL;
}

bool conf_bundle_read(const char *path, struct buffer *json, struct conf_report *report)
{
    struct hocon       h;
    struct conf_value *tree;

    hocon_init(&h, report);
    tree = hocon_add_file(&h, path, true) == ST_OK ? hocon_resolve(&h) : NULL;
    refuse_local_keys(tree, report);
    if (tree && report->errors == 0)
        conf_value_print(tree, json, false);
    if (tree && report->errors == 0)
        check_values(&h.arena, tree, report);
    hocon_fini(&h);
    return tree && report->errors == 0;
}

/* ---- laying them under the local settings ---- */

/* The translation of a nanomq.conf states NanoMQ's defaults as settings. They have its file, but no line. */
static bool is_implied(const struct conf_source *src, const struct conf_value *v)
{
    const char *file = src->nanomq ? nanomq_file(src->nanomq) : NULL;
    bool        is = src->nanomq && v->line == 0 && strcmp(v->file, file ? file : "") == 0;

    for (uint32_t i = 0; is && !conf_value_is_scalar(v) && i < v->count; i++)
        is = is_implied(src, v->items[i]);
    return is;
}

/* `local` without the implied values that `managed` sets. */
static struct conf_value *without_implied(struct conf_arena *a, const struct conf_source *src, struct conf_value *local,
                                          const struct conf_value *managed)
{
    if (!local || !conf_is_object(local) || !conf_is_object(managed))
        return local && is_implied(src, local) ? NULL : local;
    for (uint32_t i = 0; i < managed->count; i++) {
        struct conf_value *member = conf_member(local, managed->keys[i]);

        if (member)
            local = conf_with(a, local, managed->keys[i], without_implied(a, src, member, managed->items[i]));
    }
    return local;
}

struct conf_value *conf_managed_add(struct hocon *h, const struct conf_source *src, struct conf_value *local)
{
    const char        *data_dir = data_dir_of(src, local);
    size_t             errors = h->report->errors;
    struct conf_value *link = read_alone(h, data_dir, CONF_LINK_FILE);
    struct conf_value *managed = conf_value_merge(&h->arena, link, read_bundle(h, src, data_dir));

    if (h->report->errors != errors)
        return NULL;
    return managed ? conf_value_merge(&h->arena, managed, without_implied(&h->arena, src, local, managed)) : local;
}

static struct conf_value *copy_without_link(struct conf_arena *a, const struct conf_value *v)
{
    struct conf_value *copy = conf_value_new(a, v->type, conf_arena_text(a, view_of(v->file)), v->line);

    if (v->text)
        copy->text = conf_arena_text(a, view_of(v->text));
    for (uint32_t i = 0; i < v->count; i++) {
        const struct conf_value *item = v->items[i];

        if (!conf_is_object(v))
            conf_value_append(a, copy, copy_without_link(a, item));
        else if (conf_is_object(item) || !strstr(item->file, "/" CONF_FLEET_FOLDER "/" CONF_LINK_FILE))
            conf_value_put(a, copy, view_of(v->keys[i]), copy_without_link(a, item));
    }
    return copy;
}

struct conf_value *conf_managed_renew_link(struct hocon *h, const struct conf_source *src,
                                           const struct conf_value *running)
{
    return conf_managed_add(h, src, copy_without_link(&h->arena, running));
}

/* A name in a map may contain dots. */
static bool section_has_guard(const struct conf_schema *section, const char *key, const char **end)
{
    size_t                 len = strcspn(key, ".");
    const struct conf_row *row = conf_schema_find(section, (struct view){ key, len });

    *end = key + len;
    if (row && strstr(row->text, "Controls access."))
        return true;
    if (!row || !row->sub || !key[len])
        return false;
    if (row->kind == CONF_KIND_CHILD)
        return section_has_guard(row->sub(), key + len + 1, end);
    for (const char *dot = strchr(key + len + 1, '.'); dot; dot = strchr(dot + 1, '.')) {
        if (section_has_guard(row->sub(), dot + 1, end))
            return true;
    }
    return false;
}

size_t conf_guard_prefix(const char *key)
{
    const char *end;

    return section_has_guard(conf_schema_root(), key, &end) ? (size_t)(end - key) : 0;
}

static void list_overridden(const struct conf_value *bundle, const struct conf_value *local, struct buffer *key,
                            json_t *list)
{
    size_t len = buffer_len(key);

    if (!local)
        return;
    if (!conf_is_object(bundle) || !conf_is_object(local)) {
        bool is_same = conf_value_is_scalar(bundle) && conf_value_is_scalar(local)
                           ? strcmp(bundle->text, local->text) == 0
                           : conf_value_is_same(bundle, local);

        if (!is_same)
            (void)json_array_append_new(list, json_pack("{s:s%, s:o}", "key", buffer_view(key).p, len, "where",
                                                        local->line ? json_sprintf("%s:%u", local->file, local->line)
                                                                    : json_string(local->file)));
        return;
    }
    for (uint32_t i = 0; i < bundle->count; i++) {
        buffer_printf(key, "%s%s", len ? "." : "", bundle->keys[i]);
        list_overridden(bundle->items[i], conf_member(local, bundle->keys[i]), key, list);
        key->end = key->start + len;
    }
}

json_t *conf_managed_overridden(const struct conf_source *src)
{
    char              *cluster_file = conf_find_cluster_file(src);
    json_t            *list = json_array();
    struct buffer      key = { 0 };
    struct conf_report scratch;
    struct hocon       h;
    struct conf_value *local, *bundle;

    conf_report_init(&scratch);
    hocon_init(&h, &scratch);
    local = conf_layers_read(&h, src, cluster_file, LAYER_ALL);
    bundle = local ? read_bundle(&h, src, data_dir_of(src, local)) : NULL;
    if (bundle)
        list_overridden(bundle, without_implied(&h.arena, src, local, bundle), &key, list);
    hocon_fini(&h);
    conf_report_fini(&scratch);
    buffer_fini(&key);
    free(cluster_file);
    return list;
}
