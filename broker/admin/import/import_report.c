/* import_report.c - see import_report.h. */
#include "broker/admin/import/import_report.h"

#include "broker/admin/routing/route.h"
#include "broker/lib/base/log.h"
#include "broker/lib/expr/json_text.h"

static void print_notes(json_t *notes, const char *title, struct buffer *out)
{
    const char *reason;
    json_t     *note, *example;
    size_t      i;

    if (json_object_size(notes) > 0)
        buffer_printf(out, "%s:\n", title);
    json_object_foreach(notes, reason, note) {
        json_t   *examples = json_object_get(note, "examples");
        long long more = json_integer_at(note, "count") - (long long)json_array_size(examples);

        buffer_printf(out, "  %s:\n", reason);
        json_array_foreach(examples, i, example)
            buffer_printf(out, "    %s\n", json_string_value(example));
        if (more > 0)
            buffer_printf(out, "    and %lld more\n", more);
    }
}

/* The notes of what was added and lets somebody log in. A deletion leaves no trace, so some of it may have been revoked. */
static json_t *added_logins(const struct import_plan *p)
{
    static const enum import_kind kinds[] = { IMPORT_USERS, IMPORT_DASHBOARD_USERS, IMPORT_API_KEYS, IMPORT_PSKS };
    json_t                       *logins = json_object();

    for (size_t i = 0; i < ARRAY_LEN(kinds); i++) {
        json_t *note = json_object_get(json_object_get(p->notes, "added"), import_kind_name(kinds[i]));

        if (note)
            (void)json_object_set(logins, import_kind_name(kinds[i]), note);
    }
    return logins;
}

static void print_report(const struct import_plan *p, json_t *counts, struct buffer *out)
{
    const char *key;
    json_t     *v, *logins = added_logins(p);
    bool        has_only_sessions = strcmp(p->format->name, "sessions") == 0;

    buffer_append_view(out, buffer_view(&p->summary));
    json_object_foreach(counts, key, v) {
        if (has_only_sessions && strcmp(key, import_kind_name(IMPORT_SESSIONS)) != 0)
            continue;
        buffer_printf(out, "%s: %lld added, %lld changed, %lld unchanged", key, json_integer_at(v, "added"),
                      json_integer_at(v, "changed"), json_integer_at(v, "unchanged"));
        if (json_integer_at(v, "kept") > 0)
            buffer_printf(out, ", %lld kept", json_integer_at(v, "kept"));
        buffer_printf(out, "\n");
    }
    if (!has_only_sessions)
        buffer_printf(out, "settings: %zu changed\n", json_object_size(p->changed_settings));
    json_object_foreach(p->changed_settings, key, v)
        buffer_printf(out, "  %s = %s\n", key, json_is_string(v) ? json_string_value(v) : "(removed)");
    if (p->request->dry_run)
        print_notes(json_object_get(p->notes, "added"), "Added", out);
    else
        print_notes(logins, "Warning: these can log in now; delete those that were revoked after the export", out);
    json_decref(logins);
    print_notes(json_object_get(p->notes, "replaced"), "Replaced", out);
    print_notes(json_object_get(p->notes, "kept"),
                "Not imported, because it was changed or deleted here (--overwrite imports it)", out);
    print_notes(json_object_get(p->notes, "changed"), "Imported with a difference", out);
    print_notes(json_object_get(p->notes, "left_out"), "Left out", out);
    if (p->request->dry_run)
        buffer_printf(out, "Dry run: nothing was imported.\n");
    else if (buffer_len(&p->summary) == 0)
        buffer_printf(out, "Data has been imported successfully.\n");
}

static json_t *counts_by_kind(const struct import_plan *p)
{
    json_t *counts = json_object();

    for (enum import_kind kind = 0; kind < IMPORT_KINDS; kind++) {
        const size_t *n = p->counts[kind];

        if (kind >= IMPORT_SESSIONS && n[IMPORT_ADDED] + n[IMPORT_CHANGED] + n[IMPORT_UNCHANGED] + n[IMPORT_KEPT] == 0)
            continue;
        (void)json_object_set_new(counts, import_kind_name(kind),
                                  json_pack("{s:I, s:I, s:I, s:I}", "added", (json_int_t)n[IMPORT_ADDED], "changed",
                                            (json_int_t)n[IMPORT_CHANGED], "unchanged", (json_int_t)n[IMPORT_UNCHANGED],
                                            "kept", (json_int_t)n[IMPORT_KEPT]));
    }
    return counts;
}

json_t *import_report(const struct import_plan *p)
{
    json_t       *counts = counts_by_kind(p), *report;
    struct buffer text = { 0 };

    print_report(p, counts, &text);
    report = json_pack("{s:b, s:s, s:o*, s:o, s:O, s:o}", "dry_run", (int)p->request->dry_run, "format", p->format->name,
                       "version", json_string(p->version), "counts", counts, "settings", p->changed_settings, "text",
                       json_text(buffer_view(&text)));
    (void)json_object_update(report, p->notes);
    buffer_fini(&text);
    return report;
}

static void log_notes(const struct import_plan *p, const char *effect)
{
    const char *reason;
    json_t     *note;

    json_object_foreach(json_object_get(p->notes, effect), reason, note) {
        struct view first = json_string_view(json_array_get(json_object_get(note, "examples"), 0));

        if (p->format->has_emqx_settings)
            log_warn(NULL, "emqx_import_incomplete effect=%s count=%lld first=\"%.*s\" reason=\"%s\"", effect,
                     json_integer_at(note, "count"), VIEW_ARG(first), reason);
        else
            log_warn(NULL, "import_incomplete effect=%s count=%lld first=\"%.*s\" reason=\"%s\"", effect,
                     json_integer_at(note, "count"), VIEW_ARG(first), reason);
    }
}

void import_report_log(const struct import_plan *p)
{
    json_t     *logins = added_logins(p), *note;
    const char *kind;

    json_object_foreach(logins, kind, note)
        log_warn(NULL, "import_added_logins kind=%s count=%lld", kind, json_integer_at(note, "count"));
    json_decref(logins);
    log_notes(p, "left_out");
    log_notes(p, "changed");
    log_notes(p, "kept");
}
