/* section.c - see section.h. */
#include "conf/settings/section.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "conf/settings/apply.h"
#include "conf/settings/checks/ignored.h"
#include "conf/settings/checks/report.h"
#include "conf/settings/convert.h"
#include "conf/settings/secrets/secret_file.h"

/* Reads secrets from their files, and refuses a TLS restriction that would not be enforced. */
static bool complete_rows(const struct conf_schema *s, const struct conf *snapshot, struct conf_arena *arena,
                          const char *owner, void *settings, struct buffer *why)
{
    const char   *unenforced = s == conf_schema_tls_client() ? conf_tls_unenforced_key(settings, owner) : NULL;
    struct buffer cause;
    bool          ok = !unenforced;

    if (unenforced)
        buffer_printf(why, "%sssl.%s: this TLS restriction cannot be enforced; remove the key to connect without it",
                      buffer_len(why) ? "; " : "", unenforced);
    buffer_init(&cause);
    for (size_t i = 0; i < s->count; i++) {
        char **field = (void *)((char *)settings + s->rows[i].offset);

        buffer_clear(&cause);
        if (s->rows[i].kind == CONF_KIND_CHILD)
            ok &= complete_rows(s->rows[i].sub(), snapshot, arena, s->name, field, why);
        if (conf_secret_read(snapshot, arena, &s->rows[i], field, &cause))
            continue;
        buffer_printf(why, "%s%s: %.*s", buffer_len(why) ? "; " : "", s->rows[i].name, VIEW_ARG(buffer_view(&cause)));
        ok = false;
    }
    buffer_fini(&cause);
    return ok;
}

/* The first schema that knows a key; the very first for a key that none knows. */
static size_t schema_of_key(const struct conf_schema *const *schemas, size_t count, const char *key)
{
    for (size_t i = 0; i < count; i++) {
        if (conf_schema_find(schemas[i], view_of(key)))
            return i;
    }
    return 0;
}

void conf_section_inspect(const struct conf_schema *const *schemas, size_t count, const struct conf *snapshot,
                          const struct conf_value *v, const char *path, bool is_enabled, struct conf_report *report)
{
    static const struct conf_value absent = { .type = CONF_V_OBJECT, .file = "" };
    struct conf_arena  arena;
    struct conf_report found;
    struct conf_apply  a;

    v = v ? v : &absent;
    if (v->type != CONF_V_OBJECT)
        return;
    conf_report_init(&found);
    conf_arena_init(&arena);
    conf_apply_init(&a, &arena, &found);
    a.profile = snapshot->profile;
    a.compat = snapshot->compat;
    a.forgives_unused = true;
    a.checks_types = true;
    a.is_disabled = !is_enabled;
    buffer_append_view(&a.path, view_of(path));
    for (size_t i = 0; i < count; i++) {
        struct conf_value *own = conf_value_new(&arena, CONF_V_OBJECT, v->file, v->line);

        for (uint32_t k = 0; k < v->count; k++) {
            if (schema_of_key(schemas, count, v->keys[k]) == i)
                conf_value_put(&arena, own, view_of(v->keys[k]), v->items[k]);
        }
        conf_apply_section(&a, schemas[i], own, conf_arena_alloc(&arena, schemas[i]->size));
    }
    for (size_t i = 0; i < found.count; i++) {
        const struct conf_issue *n = &found.items[i];

        if (n->severity == CONF_INVALID || (n->severity == CONF_WARNING && is_enabled))
            conf_report_add(report, n->severity, n->file, n->line, n->key, "%s", n->message);
    }
    conf_apply_fini(&a);
    conf_arena_fini(&arena);
    conf_report_fini(&found);
}

enum status conf_section_read(const struct conf_schema *s, const struct conf *snapshot, const struct conf_value *v,
                              struct conf_section *out, struct buffer *why)
{
    struct conf_section read = { ._arena = mem_zalloc(sizeof(struct conf_arena)) };
    struct conf_report  report;
    struct conf_apply   a;
    bool                ok;

    conf_report_init(&report);
    conf_arena_init(read._arena);
    conf_apply_init(&a, read._arena, &report);
    a.profile = snapshot->profile;
    a.compat = snapshot->compat;
    a.forgives_unused = true;
    a.skips_unknown = true;    /* conf_section_inspect() reports them */
    read.settings = conf_arena_alloc(read._arena, s->size);
    conf_apply_section(&a, s, v, read.settings);
    for (size_t i = 0; i < report.count; i++) {
        if (report.items[i].severity == CONF_ERROR)
            buffer_printf(why, "%s%s: %s", buffer_len(why) ? "; " : "", report.items[i].key, report.items[i].message);
    }
    ok = report.errors == 0 && complete_rows(s, snapshot, read._arena, "", read.settings, why);
    conf_apply_fini(&a);
    conf_report_fini(&report);
    if (!ok) {
        conf_section_free(&read);
        return ST_INVALID;
    }
    *out = read;
    return ST_OK;
}

void conf_section_free(struct conf_section *s)
{
    if (s->_arena)
        conf_arena_fini(s->_arena);
    free(s->_arena);
    *s = (struct conf_section){ 0 };
}
