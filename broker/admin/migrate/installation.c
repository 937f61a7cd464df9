/* installation.c - see installation.h. */
#include "broker/admin/migrate/installation.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/admin/migrate/differences.h"
#include "broker/admin/migrate/needed_settings.h"
#include "broker/admin/migrate/rule_differences.h"
#include "broker/admin/migrate/weak_durability.h"
#include "broker/admin/settings/dry_run.h"
#include "broker/admin/settings/obstacles.h"
#include "broker/lib/base/arena.h"
#include "broker/lib/base/buffer.h"
#include "conf/settings/compat/old_forms.h"
#include "conf/settings/conf.h"
#include "conf/settings/hocon/hocon.h"
#include "conf/settings/layers.h"
#include "conf/settings/load.h"
#include "conf/settings/nanomq/nanomq.h"
#include "conf/settings/schema.h"

enum section { ERRORS, WORKS, DIFFERS, BRIDGED, MISSING, CLOSED, TO_ADD, VARIABLES, WRITTEN, SECTIONS };

static const char *const headings[SECTIONS] = {
    [ERRORS] = "Must be corrected before the start",
    [WORKS] = "Works as it is",
    [DIFFERS] = "Behaves differently",
    [BRIDGED] = "While a bridge joins the brokers",
    [MISSING] = "Missing",
    [TO_ADD] = "Settings to add",
    [CLOSED] = "Left closed",
    [VARIABLES] = "Set these variables, and start the broker again",
    [WRITTEN] = "Added to the file; start the broker again",
};

struct survey {
    struct arena       arena;
    const char        *dir; /* of EMQX; NULL: the settings are those that a start reads */
    struct conf_source source;
    const char        *overrides[NEEDED_SETTINGS_MAX];
    char               version[32]; /* EMQX's; "": not known */
    struct conf_report report;
    struct buffer      lines[SECTIONS];
};

/* ---- finding the files ---- */

/* NULL: it is not there. */
static const char *existing(struct survey *s, const char *dir, const char *name)
{
    struct view path = arena_printf(&s->arena, "%s/%s%c", dir, name, '\0');

    return access(path.p, R_OK) == 0 ? path.p : NULL;
}

static void read_version(struct survey *s)
{
    const char *path = existing(s, s->dir, "releases/emqx_vars");
    FILE       *file = path ? fopen(path, "re") : NULL;
    char        line[256];

    while (file && fgets(line, sizeof(line), file) && sscanf(line, "REL_VSN=\"%31[0-9.]", s->version) != 1) {}
    if (file)
        (void)fclose(file);
}

/* ---- the settings ---- */

static void add_issue(struct survey *s, const struct conf_issue *issue)
{
    enum section   to = issue->severity == CONF_ERROR            ? ERRORS
                        : strstr(issue->message, "unknown")      ? MISSING
                        : strstr(issue->message, "not used yet") ? MISSING
                                                                 : DIFFERS;
    struct buffer *out = &s->lines[to];

    buffer_printf(out, "  %s%s%s", issue->key, *issue->key ? ": " : "", issue->message);
    if (issue->line)
        buffer_printf(out, " (%s:%u)", issue->file, issue->line);
    buffer_printf(out, "\n");
}

static bool has_issue(const struct survey *s, struct view path)
{
    size_t len = path.len;

    for (size_t i = 0; i < s->report.count; i++) {
        const char *key = s->report.items[i].key;

        if (strncmp(key, path.p, len) == 0 && (key[len] == '\0' || key[len] == '.' || key[len] == '['))
            return true;
    }
    return false;
}

/* Lists the keys below `v` that are accepted and do nothing. Containers whose members have names of their own are `levels` deep.
 * Returns how many there are. The parser bounds the depth. */
static size_t list_idle_keys(struct survey *s, const struct conf_schema *schema, unsigned levels,
                             const struct conf_value *v, struct view path)
{
    size_t found = 0;

    for (uint32_t i = 0; v->type == CONF_V_OBJECT && i < v->count; i++) {
        const struct conf_row *row = levels ? NULL : conf_schema_find(schema, view_of(v->keys[i]));
        struct view            key = arena_printf(&s->arena, "%.*s%s%s", VIEW_ARG(path), path.len ? "." : "", v->keys[i]);
        size_t                 idle = 0;

        if (levels) {
            idle = list_idle_keys(s, schema, levels - 1, v->items[i], key);
        } else if (row && row->text && strncmp(row->text, "No effect", 9) == 0) {
            if (!has_issue(s, key))
                buffer_printf(&s->lines[DIFFERS], "  %.*s: %s\n", VIEW_ARG(key), row->text);
            idle = 1;
        } else if (row && row->sub && row->kind != CONF_KIND_LIST) {
            idle = list_idle_keys(s, row->sub(), row->kind == CONF_KIND_LISTENERS ? 2 : row->kind == CONF_KIND_MAP,
                                  v->items[i], key);
        }
        if (path.len == 0 && row && !idle && !has_issue(s, key))
            buffer_printf(&s->lines[WORKS], "  %s\n", v->keys[i]);
        found += idle;
    }
    return found;
}

/* The rest of the report assumes that the settings have been added. */
static void assume(struct survey *s, const struct needed_settings *n)
{
    s->source.overrides = s->overrides;
    for (const struct needed_setting *item = n->items; item < n->items + n->count; item++) {
        if (!item->is_left_closed && s->source.nanomq)
            nanomq_set_option(s->source.nanomq, item->key, item->value);
        else if (!item->is_left_closed)
            s->overrides[s->source.override_count++] =
                arena_printf(&s->arena, "%s=%s%c", item->key, item->value, '\0').p;
    }
}

static void advise_on_folder(struct survey *s, const struct conf_value *tree)
{
    struct needed_settings n = { .arena = &s->arena, .source = &s->source };

    if (conf_value_at(tree, "node.data_dir"))
        buffer_printf(&s->lines[TO_ADD],
                      "  # EMQX still uses its folder.\n  node.data_dir = \"/var/lib/mainspring\"\n");
    if (!conf_value_at(tree, "compat") && s->version[0] != '6')
        buffer_printf(&s->lines[TO_ADD], "  # The defaults of EMQX 5; leave it out for EMQX 6.\n  compat = \"5.8\"\n");
    (void)needed_settings_find(&n);
    needed_settings_print(&n, false, &s->lines[TO_ADD], nullptr);
    assume(s, &n);
}

/* In an image, a changed file would go with the container. */
static void add_needed_settings(struct survey *s, const char *file, const char *open)
{
    struct needed_settings n = { .arena = &s->arena, .source = &s->source, .open = open };

    (void)needed_settings_find(&n);
    needed_settings_print(&n, true, &s->lines[VARIABLES], &s->lines[CLOSED]);
    if (buffer_len(&s->lines[VARIABLES]) > 0 && file && !obstacles_runs_in_image() && needed_settings_write(&n, file)) {
        buffer_clear(&s->lines[VARIABLES]);
        needed_settings_print(&n, false, &s->lines[WRITTEN], nullptr);
    } else {
        assume(s, &n);
    }
}

/* These end with the move, so they are not issues of a setting. */
static void list_bridge_differences(struct survey *s, const struct conf_value *tree)
{
    struct conf_report found;

    conf_report_init(&found);
    migrate_find_bridge_differences(tree, &found);
    for (size_t i = 0; i < found.count; i++) {
        const char *key = found.items[i].key, *rule = strstr(key, "rules.");

        buffer_printf(&s->lines[BRIDGED], "  %s: %s\n", rule ? rule : key, found.items[i].message);
    }
    conf_report_fini(&found);
}

static void survey_settings(struct survey *s)
{
    char                    *cluster_file = conf_find_cluster_file(&s->source);
    struct conf_value       *tree;
    struct conf_report       ignored; /* loading reports the same again */
    struct conf             *conf = NULL;
    struct hocon             h;

    conf_report_init(&ignored);
    hocon_init(&h, &ignored);
    tree = s->source.nanomq ? nullptr : conf_layers_read(&h, &s->source, cluster_file, LAYER_ALL);
    if (tree && s->dir)
        advise_on_folder(s, tree);
    if (conf_load(&s->source, &conf, &s->report) == ST_OK) {
        conf->node.ignore_mnesia |= s->dir != nullptr; /* the folder is the one that EMQX still uses */
        dry_run(conf, &s->report);
    }
    conf_unref(conf);
    if (tree) {
        const struct conf_value *upgraded = conf_upgrade(&h.arena, tree);

        migrate_find_differences(upgraded, &s->report);
        if (s->dir)
            list_bridge_differences(s, upgraded);
        migrate_find_weak_durability(upgraded, &s->report);
    }
    for (size_t i = 0; i < s->report.count; i++)
        add_issue(s, &s->report.items[i]);
    if (tree)
        (void)list_idle_keys(s, conf_schema_root(), 0, tree, VIEW(""));
    if (!cluster_file && s->dir)
        buffer_printf(&s->lines[MISSING],
                      "  configs/cluster.hocon was not found, so changes made in the dashboard are not "
                      "covered; name EMQX's data folder with --data\n");
    hocon_fini(&h);
    conf_report_fini(&ignored);
    free(cluster_file);
}

static void add_general_notes(struct survey *s)
{
    if (s->source.data_dir && existing(s, s->source.data_dir, "configs/cluster-override.conf"))
        buffer_printf(&s->lines[MISSING],
                      "  configs/cluster-override.conf of EMQX 5.0 is not read; include it in the main file\n");
    buffer_printf(&s->lines[DIFFERS],
                  "  Outgoing TLS verifies the server. For a self-signed one, set ssl.cacertfile.\n"
                  "  Persistent sessions and their messages are stored on disk. Give the node its own data folder.\n");
    if (!s->dir)
        buffer_printf(&s->lines[DIFFERS], "  Defaults are those of EMQX 6. For those of EMQX 5, set compat = \"5.8\".\n"
                                          "  Without dashboard.default_password, the first password of admin is not "
                                          "public; the start names its file.\n");
    buffer_printf(&s->lines[MISSING],
                  "  Users, access rules, API keys, bans and retained messages are not in these files. The steps of\n"
                  "  `mainspring migrate --help` bring them and the sessions over; `mainspring ctl data import` reads "
                  "an export.\n");
}

static int print_survey(struct survey *s, const char *file, FILE *to)
{
    (void)fprintf(to, "%s%s%s: %s\n", s->source.nanomq ? "NanoMQ" : "EMQX", s->version[0] ? " " : "", s->version,
                  file ? file : "no main file");
    for (int i = 0; i < SECTIONS; i++) {
        if (buffer_len(&s->lines[i]) > 0)
            (void)fprintf(to, "\n%s:\n%.*s", headings[i], VIEW_ARG(buffer_view(&s->lines[i])));
    }
    (void)fprintf(to, "\nThe steps of the switch are in docs/deploy/%s.md.\n", s->source.nanomq ? "edge" : "from-emqx");
    return s->report.errors > 0;
}

/* `open` is NULL for a folder. */
static int run_survey(struct survey *s, const char *open, FILE *to)
{
    const char *file = s->source.nanomq ? nanomq_file(s->source.nanomq) : s->source.file;

    if (s->source.file && access(s->source.file, R_OK) != 0) {
        (void)fprintf(to, "Error: cannot read %s: %s\n", s->source.file, strerror(errno));
        return 1;
    }
    if (s->source.file && conf_file_is_of_emqx_4(s->source.file)) {
        (void)fprintf(to, "%s: %s\n", s->source.file, CONF_EMQX_4_ADVICE);
        return 1;
    }
    if (open)
        add_needed_settings(s, file, open);
    survey_settings(s);
    if (!s->source.nanomq)
        add_general_notes(s);
    else
        obstacles_note_missing_shell("  ", &s->lines[MISSING]);
    return print_survey(s, file, to);
}

static void survey_fini(struct survey *s)
{
    for (int i = 0; i < SECTIONS; i++)
        buffer_fini(&s->lines[i]);
    conf_report_fini(&s->report);
    arena_fini(&s->arena);
}

int migrate_settings(const struct conf_source *source, const char *open, FILE *to)
{
    struct survey s = { .source = *source };
    int           code;

    assert(source->override_count == 0);
    arena_init(&s.arena);
    conf_report_init(&s.report);
    code = run_survey(&s, open, to);
    survey_fini(&s);
    return code;
}

static int report_on(const char *dir, const char *data_dir, FILE *to)
{
    struct survey s = { .dir = dir, .source.environment = obstacles_runs_in_image() ? environ : nullptr };
    int           code = 1;

    arena_init(&s.arena);
    conf_report_init(&s.report);
    s.source.file = existing(&s, dir, "etc/emqx.conf");
    if (!s.source.file)
        s.source.file = existing(&s, dir, "emqx.conf");
    s.source.data_dir = data_dir ? data_dir : existing(&s, dir, "data");
    read_version(&s);
    if (s.source.file || (s.source.data_dir && existing(&s, s.source.data_dir, "configs/cluster.hocon")))
        code = run_survey(&s, nullptr, to);
    else
        (void)fprintf(to,
                      "Error: %s has no readable etc/emqx.conf, emqx.conf or data/configs/cluster.hocon. To read "
                      "variables, leave out the folder.\n",
                      dir);
    survey_fini(&s);
    return code;
}

int migrate_report(const char *dir, const char *data_dir, FILE *to)
{
    char *root = realpath(dir, NULL), *data = data_dir ? realpath(data_dir, NULL) : NULL;
    int   code = 1;

    if (data_dir && !data)
        (void)fprintf(to, "Error: there is no folder %s\n", data_dir);
    else if (!root || chdir(root) != 0) /* EMQX's relative paths start there */
        (void)fprintf(to, "Error: there is no folder %s\n", dir);
    else
        code = report_on(root, data, to);
    free(root);
    free(data);
    return code;
}
