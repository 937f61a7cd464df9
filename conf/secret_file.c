/* secret_file.c - see secret_file.h. */
#include "conf/secret_file.h"

#include <ctype.h>
#include <stdlib.h>

#include "broker/lib/base/text_file.h"
#include "conf/secret_reference.h"
#include "conf/walk.h"

#define PREFIX "file://"

enum { SECRET_MAX_KIB = 64 };

static bool read_file(const struct conf *c, struct conf_arena *a, char **secret, struct buffer *why)
{
    struct text_file f;
    char            *path;
    enum status      st;

    path = conf_expand_path(c, *secret + strlen(PREFIX));
    st = text_file_open(&f, path);
    if (st == ST_OK && f.rest.len > (size_t)SECRET_MAX_KIB * KIB)
        st = text_file_fail(&f, "the file is larger than %d KiB", SECRET_MAX_KIB);
    while (st == ST_OK && f.rest.len > 0 && isspace((unsigned char)f.rest.p[f.rest.len - 1]))
        f.rest.len--;
    if (st == ST_OK)
        *secret = conf_arena_text(a, f.rest);
    else
        buffer_printf(why, "%s: %s", path, f.error);
    text_file_close(&f);
    free(path);
    return st == ST_OK;
}

bool conf_secret_read(const struct conf *c, struct conf_arena *a, const struct conf_row *row, char **field,
                      struct buffer *why)
{
    if (row->kind == CONF_KIND_SECRET && view_starts_with(view_of(*field), VIEW(PREFIX)))
        return read_file(c, a, field, why);
    return conf_secret_reference_read(c, a, row, field, why);
}

struct secret_walk {
    struct conf        *conf;
    struct conf_arena  *arena;
    struct conf_report *report;
};

static bool read_row(void *arg, const char *key, const struct conf_row *row, const void *field)
{
    const struct secret_walk *w = arg;
    struct buffer             why;

    if (!field)
        return true;
    buffer_init(&why);
    if (!conf_secret_read(w->conf, w->arena, row, (char **)(uintptr_t)field, &why))
        conf_report_at(w->report, w->conf, CONF_ERROR, key, "cannot read the secret from %.*s",
                       VIEW_ARG(buffer_view(&why)));
    buffer_fini(&why);
    return true;
}

void conf_secret_files_read(struct conf *c, struct conf_arena *a, struct conf_report *r)
{
    conf_walk(c, read_row, &(struct secret_walk){ c, a, r });
}
