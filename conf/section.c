/* section.c - see section.h. */
#include "conf/section.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "conf/apply.h"
#include "conf/convert.h"

enum { SECRET_MAX = 64 * 1024 };

/* The secret in a file, to be freed; NULL: errno says why. */
static char *read_secret(const char *path)
{
    FILE  *f = fopen(path, "re");
    char  *text;
    size_t n;

    if (!f)
        return NULL;
    text = mem_alloc(SECRET_MAX);
    n = fread(text, 1, SECRET_MAX - 1, f);
    (void)fclose(f);
    while (n > 0 && (text[n - 1] == '\n' || text[n - 1] == '\r'))
        n--;
    text[n] = '\0';
    return text;
}

static bool fetch_secrets(const struct conf_schema *s, const struct conf *snapshot, struct conf_arena *arena,
                          void *settings, struct buffer *why)
{
    bool ok = true;

    for (size_t i = 0; i < s->count; i++) {
        char **field = (char **)((char *)settings + s->rows[i].offset);
        char  *path, *text;

        if (s->rows[i].kind == CONF_KIND_CHILD)
            ok &= fetch_secrets(s->rows[i].sub(), snapshot, arena, field, why);
        if (s->rows[i].kind != CONF_KIND_SECRET || strncmp(*field, "file://", 7) != 0)
            continue;
        path = conf_expand_path(snapshot, *field + 7);
        text = read_secret(path);
        if (text)
            *field = conf_arena_text(arena, view_of(text));
        else
            buffer_printf(why, "%s%s: %s: %s", buffer_len(why) ? "; " : "", s->rows[i].name, path, strerror(errno));
        ok &= text != NULL;
        free(text);
        free(path);
    }
    return ok;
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
    read.settings = conf_arena_alloc(read._arena, s->size);
    conf_apply_section(&a, s, v, read.settings);
    for (size_t i = 0; i < report.count; i++) {
        if (report.items[i].severity == CONF_ERROR)
            buffer_printf(why, "%s%s: %s", buffer_len(why) ? "; " : "", report.items[i].key, report.items[i].message);
    }
    ok = report.errors == 0 && fetch_secrets(s, snapshot, read._arena, read.settings, why);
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
