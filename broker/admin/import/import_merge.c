/* import_merge.c - see import_merge.h. */
#include "broker/admin/import/import_merge.h"

#include <stdio.h>
#include <stdlib.h>

#include "broker/admin/settings/settings.h"
#include "conf/settings/changes/entries.h"
#include "conf/settings/conf.h"
#include "conf/settings/features/role_order.h"
#include "conf/settings/hocon/edit.h"

/* One place in the three trees. */
struct place {
    const char              *path;
    struct conf_value       *imported;
    struct conf_value       *stored;    /* in cluster.hocon, or NULL */
    struct conf_value       *in_force;  /* in all files, or NULL */
    bool                     is_chosen; /* it lies in an entry that is imported */
};

static uint64_t digest_of(const char *path, const struct conf_value *v)
{
    json_t  *json = settings_json(v, false);
    char    *sorted = json ? json_dumps(json, JSON_COMPACT | JSON_SORT_KEYS | JSON_ENCODE_ANY) : NULL;
    struct buffer text = { 0 };
    uint64_t digest;

    if (sorted)
        buffer_append_view(&text, view_of(sorted));
    else if (v) /* it has text that is not UTF-8, or a huge number */
        conf_value_print(v, &text, false);
    digest = v ? import_digest(DIGEST_SETTING, view_of(path), buffer_view(&text)) : 0;
    buffer_fini(&text);
    free(sorted);
    json_decref(json);
    return digest;
}

/* `result` is what the place would hold afterwards. */
static bool takes_value(const struct import_merge *m, const struct place *at, const struct conf_value *result)
{
    struct import_candidate c = { .digest = digest_of(at->path, at->imported),
                                  .present_digest = digest_of(at->path, at->stored),
                                  .present_yields = m->file_is_newer };
    uint64_t                result_digest = digest_of(at->path, result);

    if (at->is_chosen || result_digest == c.present_digest)
        return at->is_chosen;
    if (!import_verdict_stores(import_history_judge(&m->plan->history, &c, m->plan->request->overwrite))) {
        import_plan_note_kept(m->plan, view_of(at->path), "settings");
        return false;
    }
    (void)json_object_set_new_nocheck(m->digests, at->path,
                                      json_pack("[I, I]", (json_int_t)c.digest, (json_int_t)result_digest));
    return true;
}

/* ---- chains ---- */

/* Appends the elements that only the cluster has. */
static void append_own_elements(const struct import_merge *m, const char *path, struct conf_value *chosen,
                                const struct conf_value *present)
{
    char name[CONF_PATH_BYTES];

    for (uint32_t i = 0; i < conf_chain_length(present); i++) {
        if (conf_chain_find(chosen, present, i))
            continue;
        conf_value_append(m->arena, chosen, present->items[i]);
        conf_chain_name_entry(path, present->items[i], name);
        import_plan_note_difference(m->plan, view_of(name),
                                    "the file does not have this entry; it stays, behind the imported ones");
    }
}

/* The first entry that matches decides, so one that moved back could lose its effect. */
static struct conf_value *keep_access_order(const struct import_merge *m, const char *path,
                                            const struct conf_value *chosen, const struct conf_value *present)
{
    struct conf_value *all = conf_chain_in_present_order(m->arena, chosen, present);
    char               name[CONF_PATH_BYTES];

    for (uint32_t i = 0, next = 0; i < all->count; i++) {
        conf_chain_name_entry(path, all->items[i], name);
        if (!conf_chain_find(chosen, all, i))
            import_plan_note_difference(m->plan, view_of(name),
                                        "the file does not have this entry; it keeps its place");
        else if (chosen->items[next++] != all->items[i])
            import_plan_note_difference(m->plan, view_of(name),
                                        "the file has another order; this entry keeps its place");
    }
    return all;
}

/* A list replaces the one below it, so the result has the cluster's own elements, too. */
static struct conf_value *merge_chain(const struct import_merge *m, const struct place *at)
{
    bool               is_stored = at->stored && at->stored->type == CONF_V_ARRAY;
    struct conf_value *present = is_stored ? at->stored : at->in_force;
    struct conf_value *chosen = conf_value_new(m->arena, CONF_V_ARRAY, at->imported->file, at->imported->line);
    bool               changes = m->plan->request->overwrite || (!present && at->imported->count == 0);
    char               name[CONF_PATH_BYTES];

    if (present)
        present = conf_value_as_array(m->arena, present);
    for (uint32_t i = 0; i < at->imported->count; i++) {
        struct conf_value *item = at->imported->items[i], *own = conf_chain_find(present, at->imported, i);
        struct place       element = { name, item, is_stored ? own : NULL, own, at->is_chosen };
        bool               is_taken;

        conf_chain_name_entry(at->path, item, name);
        is_taken = takes_value(m, &element, item);
        changes |= is_taken;
        if (is_taken || own)
            conf_value_append(m->arena, chosen, is_taken ? item : own);
    }
    if (!changes)
        return NULL;
    if (is_stored && !m->file_is_newer && !m->plan->request->overwrite)
        return conf_chain_in_present_order(m->arena, chosen, present);
    if (strcmp(at->path, "authorization.sources") == 0 || strstr(at->path, "authentication"))
        return keep_access_order(m, at->path, chosen, present);
    append_own_elements(m, at->path, chosen, present);
    return chosen;
}

/* ---- the tree ---- */

static struct conf_value *merge_place(const struct import_merge *m, struct place at);

static struct conf_value *merge_members(const struct import_merge *m, const struct place *at)
{
    struct conf_value *chosen = conf_value_new(m->arena, CONF_V_OBJECT, at->imported->file, at->imported->line);
    char               path[CONF_PATH_BYTES];

    for (uint32_t i = 0; i < at->imported->count; i++) {
        const char        *key = at->imported->keys[i];
        struct conf_value *member;

        (void)snprintf(path, sizeof(path), "%.300s%s%.290s", at->path, *at->path ? "." : "", key);
        member = merge_place(m, (struct place){ path, at->imported->items[i], conf_member(at->stored, key),
                                                conf_member(at->in_force, key), at->is_chosen });
        if (member)
            conf_value_put(m->arena, chosen, view_of(key), member);
    }
    return chosen->count > 0 ? chosen : NULL;
}

static struct conf_value *merge_place(const struct import_merge *m, struct place at)
{
    bool has_members = conf_is_object(at.imported) && at.imported->count > 0;

    if (at.imported->type == CONF_V_ARRAY && conf_path_is_chain(at.path))
        return merge_chain(m, &at);
    if (m->plan->request->overwrite && conf_path_is_entry(at.path))
        return takes_value(m, &at, at.imported) ? at.imported : NULL;
    if (!at.is_chosen && (!has_members || conf_path_is_entry(at.path))) {
        if (!takes_value(m, &at, conf_value_merge(m->arena, at.stored, at.imported)))
            return NULL;
        at.is_chosen = true;
    }
    return has_members ? merge_members(m, &at) : at.imported;
}

/* `names` is the order of the file, and may be NULL. */
static void note_other_role_order(const struct import_merge *m, const struct conf_value *names)
{
    const struct conf_authorization *own = &m->plan->conf->authorization;
    size_t                           last = 0;

    for (uint32_t i = 0; names && i < names->count; i++) {
        for (size_t at = 0; at < own->roles_count; at++) {
            if (strcmp(own->roles[at].name, names->items[i]->text) != 0)
                continue;
            if (at < last) {
                import_plan_note_difference(m->plan, VIEW("authorization.roles"),
                                            "the file has another order; the present roles keep their places");
                return;
            }
            last = at;
        }
    }
}

struct conf_value *import_merge_settings(const struct import_merge *m, struct conf_value *imported,
                                         struct conf_value *stored)
{
    struct conf_value *role_order = role_order_of(m->arena, imported), *chosen;

    assert(conf_is_object(imported));
    imported = role_order_put(m->arena, imported, NULL);
    chosen = merge_members(m, &(struct place){ "", imported, stored, conf_without(m->arena, m->plan->conf->_tree, ""), false });
    if (!m->plan->request->overwrite)
        note_other_role_order(m, role_order);
    return m->plan->request->overwrite || conf_value_at(chosen, "authorization.roles")
               ? role_order_put(m->arena, chosen, role_order)
               : chosen;
}
