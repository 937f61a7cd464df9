/*
 * import_settings.c - which settings of an archive's cluster.hocon this node takes.
 *
 * A listener, connector, action, source, rule or schema of EMQX that the node cannot use is left out and reported. Any other setting that
 * it cannot use refuses the import, so that a node never runs with a part of an access policy unless the operator
 * asks for that (import_selection.h).
 */
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "broker/admin/admin.h"
#include "broker/admin/import/import_listeners.h"
#include "broker/admin/import/import_merge.h"
#include "broker/admin/import/import_plan.h"
#include "broker/admin/import/import_selection.h"
#include "broker/admin/migrate/differences.h"
#include "broker/admin/migrate/weak_durability.h"
#include "broker/admin/settings/change_effects.h"
#include "broker/admin/settings/settings.h"
#include "broker/admin/settings/shared_settings.h"
#include "broker/core/broker.h"
#include "broker/store/node_state.h"
#include "conf/settings/changes/stored_files.h"
#include "conf/settings/compat/old_forms.h"
#include "conf/settings/features/bundles.h"
#include "conf/settings/features/exporter_choice.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/hocon/hocon.h"
#include "conf/settings/hocon/write.h"
#include "conf/settings/schema.h"

#define ROOTS_OF_A_NODE "node rpc cluster"
#define ROOTS_OF_ENTRIES "listeners connectors actions sources rule_engine schema_registry"

struct trial {
    struct import_plan     *plan;
    struct view             text;    /* the archive's cluster.hocon */
    struct hocon            hocon;
    struct conf_value      *tree;
    json_t                 *digests; /* import_merge.h */
    struct settings_preview preview;
    enum status             status;
};

/* Of `dashboard`, only the ways to log in are the same for all nodes. */
static void select_sign_on(struct trial *t)
{
    struct conf_value *all = conf_member(t->tree, "dashboard"), *kept = NULL;
    uint32_t           count = 0;

    for (uint32_t i = 0; conf_is_object(all) && i < all->count; i++) {
        if (!conf_key_is_listed("sso default_mfa", all->keys[i]))
            continue;
        kept = kept ? kept : conf_value_new(&t->hocon.arena, CONF_V_OBJECT, all->file, all->line);
        conf_value_put(&t->hocon.arena, kept, view_of(all->keys[i]), all->items[i]);
        count++;
    }
    if (all && (!kept || count < all->count))
        import_plan_leave_out(
            t->plan, VIEW("dashboard"),
            "but for sso and default_mfa, these settings belong in the configuration file of each node");
    t->tree = conf_with(&t->hocon.arena, t->tree, "dashboard", kept);
}

static void select_roots(struct trial *t)
{
    const struct conf_value *all = t->tree;

    for (uint32_t i = 0; i < all->count; i++) {
        struct view name = view_of(all->keys[i]);

        if (conf_key_is_listed(ROOTS_OF_A_NODE, all->keys[i]))
            import_plan_leave_out(t->plan, name, "these settings belong in the configuration file of each node");
        else if (conf_root_is_later(name) || !conf_schema_find(conf_schema_root(), name))
            import_plan_leave_out(t->plan, name, "Mainspring does not have the feature that these settings configure");
        else if (view_eq_str(name, "file_transfer") &&
                 conf_exporter_wants_s3(conf_value_at(all->items[i], "storage.local.exporter.s3")))
            import_plan_leave_out(t->plan, name, "Mainspring cannot export files to S3");
        else
            continue;
        t->tree = conf_with(&t->hocon.arena, t->tree, all->keys[i], NULL);
    }
}

/* Takes the entry that the error at `key` is about out of the tree. False: it is about something else. */
static bool leave_out_entry(struct trial *t, const char *key, const char *why)
{
    char root[64], type[128], name[256], entry[512];

    if (sscanf(key, "%63[^.].%127[^.].\"%255[^\"]", root, type, name) != 3 &&
        sscanf(key, "%63[^.].%127[^.].%255[^.]", root, type, name) != 3)
        return false;
    if (!conf_key_is_listed(ROOTS_OF_ENTRIES, root) ||
        !conf_member(conf_member(conf_member(t->tree, root), type), name))
        return false;
    (void)snprintf(entry, sizeof(entry), "%s.%s.%s", root, type, name);
    if (strncmp(key + strlen(entry), ".authentication", strlen(".authentication")) == 0)
        return false;
    t->tree = conf_with_entry(&t->hocon.arena, t->tree, root, type, name, NULL);
    (void)json_object_del(t->digests, entry);
    import_plan_leave_out(t->plan, view_of(entry), why);
    return true;
}

/* Unlike Mainspring's exports, those of EMQX have no certificate bundles. */
static void leave_out_listener_without_bundle(void *trial, const struct bundle_use *use)
{
    if (use->is_listener && use->is_enabled && !conf_bundle_exists(use->name))
        (void)leave_out_entry(trial, use->key,
                              "its certificate bundle does not exist here; copy certs2, and import again");
}

static struct conf_change change_of(const struct import_plan *p)
{
    return (struct conf_change){ .text = buffer_view(&p->settings), .pass_over = true, .is_import = true, .by_entry = p->request->overwrite };
}

static void try_on_main(void *arg)
{
    struct trial *t = arg;
    struct conf_change change;

    buffer_clear(&t->plan->settings);
    conf_value_write(t->tree, &t->plan->settings);
    settings_preview_fini(&t->preview);
    change = change_of(t->plan);
    t->status = stored_files_unpack(file_join(t->plan->broker->data_dir, "configs").text, t->text);
    if (t->status == ST_OK) /* a change that sweeps these copies also ends the import */
        t->status = settings_preview(t->plan->admin, &change, &t->preview);
}

static enum status find_usable_part(struct trial *t)
{
    const char *key;
    json_t     *why;
    bool        has_shrunk = true;

    while (has_shrunk) {
        if (!admin_on_main(t->plan->admin, try_on_main, t))
            return ST_CLOSED;
        has_shrunk = false;
        json_object_foreach(t->preview.errors, key, why)
            has_shrunk |= t->plan->format->has_emqx_settings && leave_out_entry(t, key, json_string_value(why));
    }
    return t->status;
}

/* Notes the errors of the last trial, and takes their settings out of the tree. False: there was no new one. */
static bool set_errors_aside(struct trial *t, json_t *names, struct buffer *reasons)
{
    size_t        known = json_object_size(names);
    struct buffer name;
    const char   *key;
    json_t       *why;

    buffer_init(&name);
    json_object_foreach(t->preview.errors, key, why) {
        const char *below = import_name_of_setting(t->tree, key, json_string_value(why), &name);

        if (!json_object_getn(names, buffer_view(&name).p, buffer_len(&name)))
            buffer_printf(reasons, "; %.*s%s: %s", VIEW_ARG(buffer_view(&name)), below, json_string_value(why));
        (void)json_object_setn_new_nocheck(names, buffer_view(&name).p, buffer_len(&name), json_false());
        buffer_clear(&name);
    }
    buffer_fini(&name);
    json_decref(t->plan->skipped); /* the plan is refused, and the operator's names have been applied */
    t->plan->skipped = json_copy(names);
    t->tree = import_without_skipped(t->plan, &t->hocon.arena, t->tree);
    return json_object_size(names) > known;
}

/* One error can hide others, so the trial goes on without it. The options come first: the REST API shortens a long message. */
static void explain_refusal(struct trial *t)
{
    struct buffer *error = &t->plan->error, reasons;
    json_t        *names = json_object(), *value;
    const char    *name, *separator = "";

    buffer_init(&reasons);
    while (set_errors_aside(t, names, &reasons) && find_usable_part(t) == ST_INVALID) {}
    buffer_printf(error, "this node cannot use some settings; to import the rest, use --tables-only, or --leave-out ");
    json_object_foreach(names, name, value) {
        buffer_printf(error, "%s%s", separator, name);
        separator = ",";
    }
    buffer_printf(error, " (REST: tables_only=true, or leave_out)%.*s", VIEW_ARG(buffer_view(&reasons)));
    json_decref(names);
    buffer_fini(&reasons);
}

static void note_differences(struct trial *t)
{
    struct conf_report found;

    conf_report_init(&found);
    if (t->plan->format->has_emqx_settings)
        migrate_find_differences(t->tree, &found);
    migrate_find_weak_durability(t->tree, &found);
    for (size_t i = 0; i < found.count; i++) {
        if (!json_object_get(t->preview.passed_over, found.items[i].key))
            import_plan_note_difference(t->plan, view_of(found.items[i].key), found.items[i].message);
    }
    conf_report_fini(&found);
}

static void note_effects(struct trial *t)
{
    json_t *sentences = json_array();

    change_effects(t->plan->conf, t->preview.conf, false, sentences);
    for (size_t i = 0; i < json_array_size(sentences); i++)
        import_plan_note_difference(t->plan, VIEW("settings"), json_string_value(json_array_get(sentences, i)));
    json_decref(sentences);
}

static struct conf_value *unless_scalar(struct conf_arena *a, struct conf_value *v)
{
    (void)a;
    return conf_value_is_scalar(v) ? NULL : v;
}

/* A stored value that the configuration file hides raises an alarm. That is wanted only for settings of access. */
static void drop_passed_over(struct trial *t)
{
    const char *key;
    json_t     *why;

    json_object_foreach(t->preview.passed_over, key, why) {
        if (!strstr(key, "auth") && !strstr(key, "ssl"))
            t->tree = conf_edit_at(&t->hocon.arena, t->tree, key, unless_scalar);
    }
    buffer_clear(&t->plan->settings);
    conf_value_write(t->tree, &t->plan->settings);
}

static void adopt_preview(struct trial *t)
{
    const char *key;
    json_t     *why, *digests;

    json_object_foreach(t->digests, key, digests) {
        for (size_t i = 0; i < json_array_size(digests); i++)
            import_history_add(&t->plan->history, (uint64_t)json_integer_value(json_array_get(digests, i)));
    }
    json_object_foreach(t->preview.passed_over, key, why)
        import_plan_leave_out(t->plan, view_of(key), json_string_value(why));
    (void)json_object_update(t->plan->changed_settings, t->preview.changed);
    note_differences(t);
    if (t->plan->request->dry_run)
        note_effects(t);
    if (t->plan->format->has_emqx_settings)
        drop_passed_over(t);
    conf_unref(t->plan->conf);
    t->plan->conf = conf_ref(t->preview.conf);
}

/* NULL: the text has errors, which are in the report of `h`. */
static struct conf_value *parse_settings(struct hocon *h, struct view text)
{
    struct conf_value *tree =
        hocon_add_text(h, IMPORT_SETTINGS_FILE, text.len ? text : VIEW("")) == ST_OK ? hocon_resolve(h) : NULL;

    return tree ? conf_upgrade(&h->arena, tree) : NULL;
}

static void explain_syntax_error(struct import_plan *p, const struct conf_report *report)
{
    buffer_printf(&p->error, "cluster.hocon cannot be read");
    if (report->count > 0)
        buffer_printf(&p->error, ": line %u: %s", report->items[0].line, report->items[0].message);
    buffer_printf(&p->error, "; to import the rest, use --tables-only (REST: tables_only=true)");
}

static bool is_newer_than_settings(const struct import_plan *p)
{
    char       *path = settings_file(p->broker);
    struct stat file;
    bool        is_newer = stat(path, &file) == 0 && (uint64_t)file.st_mtime < p->history.exported_ms / 1000;

    free(path);
    return is_newer;
}

static enum status plan_tree(struct trial *t, struct conf_value *stored)
{
    struct import_plan *p = t->plan;
    struct import_merge merge = { p, &t->hocon.arena, is_newer_than_settings(p), t->digests };
    enum status         st;

    t->tree = import_without_skipped(p, &t->hocon.arena, t->tree);
    if (p->format->has_emqx_settings) {
        select_roots(t);
        select_sign_on(t);
        t->tree = migrate_without_default_ttl(&t->hocon.arena, t->tree);
    }
    t->tree = import_merge_settings(&merge, t->tree, stored);
    if (!t->tree)
        return ST_OK;
    if (p->format->has_emqx_settings)
        conf_each_bundle_use(t->tree, leave_out_listener_without_bundle, t);
    st = find_usable_part(t);
    if (st != ST_OK && json_object_size(t->preview.errors) > 0)
        explain_refusal(t);
    if (st == ST_OK)
        st = import_check_listeners(p, t->preview.conf);
    if (st == ST_OK)
        adopt_preview(t);
    return st;
}

enum status import_plan_settings(struct import_plan *p, struct view cluster_hocon)
{
    struct trial       t = { .plan = p, .text = cluster_hocon };
    struct conf_report report;
    struct hocon       stored;
    enum status        st;

    if (import_skips(p, VIEW(IMPORT_SETTINGS_FILE)))
        return ST_OK;
    conf_report_init(&report);
    hocon_init(&t.hocon, &report);
    hocon_init(&stored, &report);
    t.digests = json_object();
    t.tree = parse_settings(&t.hocon, cluster_hocon);
    st = t.tree ? shared_settings_text(p->broker, &p->settings_before) : ST_INVALID;
    if (st == ST_OK)
        st = plan_tree(&t, parse_settings(&stored, buffer_view(&p->settings_before)));
    else if (!t.tree)
        explain_syntax_error(p, &report);
    settings_preview_fini(&t.preview);
    json_decref(t.digests);
    hocon_fini(&stored);
    hocon_fini(&t.hocon);
    conf_report_fini(&report);
    return st;
}

/* ---- storing ---- */

struct application {
    struct import_plan *plan;
    json_t             *errors;
    enum status         status;
};

/* The planned text has whole lists, which would undo a change that was made since the planning. */
static void apply_on_main(void *arg)
{
    struct application *a = arg;
    struct conf_change  change = change_of(a->plan);
    struct buffer       now = { 0 };

    shared_settings_follow();
    a->status = shared_settings_text(a->plan->broker, &now);
    if (a->status == ST_OK && !view_eq(buffer_view(&now), buffer_view(&a->plan->settings_before))) {
        (void)json_object_set_new(a->errors, IMPORT_SETTINGS_FILE,
                                  json_string("it changed during the import, so try again"));
        a->status = ST_AGAIN;
    }
    if (a->status == ST_OK)
        a->status = settings_apply(a->plan->admin, &change, a->errors);
    buffer_fini(&now);
}

enum status import_store_settings(struct import_plan *p)
{
    struct application a = { p, json_object(), ST_OK };
    const char        *key;
    json_t            *why;

    if (buffer_len(&p->settings) > 0 && !admin_on_main(p->admin, apply_on_main, &a))
        a.status = ST_CLOSED;
    if (a.status != ST_OK)
        buffer_printf(&p->error, "the settings could not be stored (%s)", status_text(a.status));
    json_object_foreach(a.errors, key, why)
        buffer_printf(&p->error, "; %s: %s", key, json_string_value(why));
    json_decref(a.errors);
    return a.status;
}
