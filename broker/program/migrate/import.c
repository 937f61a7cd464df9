/* import.c - imports an export of EMQX, and checks that it had what was asked for. Releases of EMQX differ in what they export. */
#include "broker/admin/migrate/emqx_archive.h"
#include "broker/program/migrate/steps.h"

#define USE_ARCHIVE "Run `emqx ctl data export`, and name its file with --archive."

enum { RETAINED_SAMPLES = 100 };

/* Returns the path of --archive, or else of the export that `request` describes. Its file does not stay on EMQX. */
static const char *fetch_export(struct move *m, const char *request)
{
    const char *remote, *local, *failure;
    json_t     *file;

    if (m->archive)
        return m->archive;
    file = move_request(m, EMQX, "POST", "/data/export", json_loads(request, 0, NULL));
    if (m->failure)
        return "";
    remote = move_text(m, "/data/files/%s?node=%s", move_escape(m, json_text_at(file, "filename")),
                       move_escape(m, json_text_at(file, "node")));
    (void)move_get(m, EMQX, remote);
    local = move_write_temporary(m, buffer_view(&m->answer));
    failure = move_take_failure(m);
    if (failure)
        move_print(m, USE_ARCHIVE);
    (void)move_try(m, EMQX, "DELETE", remote);
    if (failure)
        m->failure = failure;
    return local;
}

/* The files of an archive: { name: true }. NULL: it is no archive of EMQX, or the importer will say what is wrong. */
static json_t *list_archive(struct move *m, const char *path)
{
    struct emqx_archive archive;
    struct buffer       why = { 0 };
    json_t             *names = NULL;

    if (emqx_archive_read(path, &archive, &why) == ST_OK)
        names = move_own(m, json_object());
    for (size_t i = 0; names && i < archive.count; i++)
        (void)json_object_set_new(names, archive.files[i].name, json_true());
    emqx_archive_fini(&archive);
    buffer_fini(&why);
    return names;
}

/* The step `bridge` compares the other tables. An API key cannot list these two. */
static void check_tables(struct move *m, const json_t *files)
{
    if (files && !json_object_get(files, "mnesia/emqx_app"))
        move_obstacle(m, "The export lacks the API keys, so scripts would get 401. " USE_ARCHIVE);
    if (files && !json_object_get(files, "mnesia/emqx_admin"))
        move_obstacle(m, "The export lacks the dashboard users, so admin would keep its first password. " USE_ARCHIVE);
}

void move_import(struct move *m)
{
    const char *path = fetch_export(m, "{\"table_sets\": [\"api_keys\", \"banned\", \"builtin_authn\", "
                                       "\"builtin_authz\", \"dashboard_users\", \"psk\"]}");

    check_tables(m, list_archive(m, path));
    if (!move_may_go_on(m))
        return;
    move_import_file(m, path, "--leave-out",
                     move_text(m, "rule_engine,sources," EMQX_RETAINED_FILE "%s%s", m->leave_out ? "," : "",
                               m->leave_out ? m->leave_out : ""));
    move_print(m, "The step `bridge` brings the retained messages, and the step `rules` the rules and sources.");
    move_print_rule_differences(m);
}

/* EMQX before 5.8.2 exports all tables whatever is asked for, also those that the step `import` was told to leave out. */
void move_import_retained(struct move *m)
{
    const char *path = fetch_export(m, "{\"root_keys\": [], \"table_sets\": [\"builtin_retainer\"]}");
    const char *left_out = "cluster.hocon", *name;
    json_t     *files = list_archive(m, path), *value;

    json_object_foreach(files, name, value) {
        if (view_starts_with(view_of(name), VIEW("mnesia/")) && strcmp(name, EMQX_RETAINED_FILE) != 0)
            left_out = move_text(m, "%s,%s", left_out, name);
    }
    move_import_file(m, path, "--leave-out", left_out);
}

json_t *move_sample_retained(struct move *m)
{
    if (json_is_false(json_at(move_settings(m, EMQX), "retainer.enable")))
        return NULL;
    return json_at(move_get(m, EMQX, move_text(m, "/mqtt/retainer/messages?limit=%d", RETAINED_SAMPLES)), "data");
}

/* EMQX is asked last, because a message may have been cleared since the sample. */
void move_check_retained(struct move *m, const json_t *sample)
{
    for (size_t i = 0; i < json_array_size(sample); i++) {
        const char *topic = json_text_at(json_array_get(sample, i), "topic");
        const char *path = move_text(m, "/mqtt/retainer/message/%s", move_escape(m, topic));

        if (*topic != '$' && !move_try(m, MAINSPRING, "GET", path) && move_try(m, EMQX, "GET", path)) {
            move_obstacle(m,
                          "Retained messages such as %s have not arrived. EMQX before 5.7.1 may not export them. "
                          "Upgrade EMQX, or publish them again.",
                          topic);
            return;
        }
    }
}
