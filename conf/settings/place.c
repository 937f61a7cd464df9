/* place.c - see place.h. */
#include "conf/settings/place.h"

#include <ctype.h>
#include <stdlib.h>
#include <strings.h>

#include "conf/settings/section.h"
#include "conf/settings/types/type.h"

/* Written before main(). */
static struct {
    conf_entry_rows_fn    *entry_rows;
    const struct conf_row *named[128]; /* secrets and files, one for each name */
    size_t                 named_count;
} registry;

void conf_set_entry_rows(conf_entry_rows_fn *fn)
{
    registry.entry_rows = fn;
}

/* ---- by name alone ---- */

static size_t position_of_name(struct view name)
{
    size_t i = 0;

    while (i < registry.named_count &&
           (strlen(registry.named[i]->name) != name.len || strncasecmp(registry.named[i]->name, name.p, name.len) != 0))
        i++;
    return i;
}

const struct conf_row *conf_row_named(struct view name)
{
    size_t i = position_of_name(name);

    return i < registry.named_count ? registry.named[i] : nullptr;
}

void conf_add_named_rows(const struct conf_schema *s)
{
    for (const struct conf_row *row = s->rows; row < s->rows + s->count; row++) {
        size_t i;

        if (row->sub)
            conf_add_named_rows(row->sub());
        if (conf_row_secrecy(row) == CONF_SHOWN && row->type.file == CONF_NO_FILE)
            continue;
        i = position_of_name(view_of(row->name));
        if (i == ARRAY_LEN(registry.named))
            abort();
        if (i == registry.named_count)
            registry.named[registry.named_count++] = row;
        else if (conf_row_secrecy(row) > conf_row_secrecy(registry.named[i]))
            registry.named[i] = row;
    }
}

__attribute__((constructor)) static void add_named_rows_of_root(void)
{
    conf_add_named_rows(conf_schema_root());
}

/* ---- by path ---- */

/* `s` may be nullptr. */
static const struct conf_row *find_row_or_alias(const struct conf_schema *s, struct view name)
{
    const struct conf_row *row = s ? conf_schema_find(s, name) : nullptr;

    for (size_t i = 0; s && !row && i < s->count; i++) {
        if (s->rows[i].kind == CONF_KIND_ALIAS && view_eq_str(name, s->rows[i].name))
            row = conf_schema_find(s, view_of(s->rows[i].dflt));
    }
    return row;
}

static struct conf_place enter_row(const struct conf_place *at, const struct conf_schema *owner,
                                   const struct conf_row *row)
{
    struct conf_place p = { .row = row, .secrecy = conf_row_secrecy(row) };
    bool              is_list;

    p.is_per_node = row->type.scope == CONF_AS_SECTION ? at->is_per_node : row->type.scope == CONF_PER_NODE;
    if (row->kind == CONF_KIND_LISTENERS || row->type.is_by_type)
        p._names = 2;
    else if (row->kind == CONF_KIND_MAP || row->type.is_by_name)
        p._names = 1;
    if (row->sub)
        p._below.own = row->sub();
    else if (at->_below.parameters && strcmp(row->name, "parameters") == 0)
        p._below.own = at->_below.parameters;
    else if (row->kind == CONF_KIND_RAW)
        p._below.own = conf_raw_fields_of(owner, row, &is_list);
    return p;
}

/* A section belongs here. Its name hides only a single value that was written in its place. */
static struct conf_place enter_chosen_name(const struct conf_place *at, struct view name)
{
    struct conf_place p = { .is_per_node = at->is_per_node, ._names = (uint8_t)(at->_names - 1), ._below = at->_below };

    if (conf_secrecy_of_name(CONF_SHOWN, name) >= CONF_SECRET)
        p.secrecy = CONF_SECRET;
    if (at->row && at->row->type.is_by_type && registry.entry_rows)
        p._below = registry.entry_rows(at->row->name, name);
    return p;
}

static bool is_position(struct view name)
{
    for (size_t i = 0; i < name.len; i++) {
        if (!isdigit((unsigned char)name.p[i]))
            return false;
    }
    return name.len > 0;
}

struct conf_place conf_place_below(const struct conf_place *at, struct view name)
{
    const struct conf_schema *const sections[] = { at->_below.own, at->_below.common };

    if (at->_names > 0)
        return enter_chosen_name(at, name);
    if (at->row && is_position(name))
        return *at;
    for (size_t i = 0; i < ARRAY_LEN(sections); i++) {
        const struct conf_row *row = find_row_or_alias(sections[i], name);

        if (row)
            return enter_row(at, sections[i], row);
    }
    return (struct conf_place){ .is_per_node = at->is_per_node, .secrecy = conf_secrecy_of_name(at->secrecy, name) };
}

struct conf_place conf_place_along(const struct conf_place *from, const char *path)
{
    struct conf_place p = *from;

    while (*path) {
        const char *quote = *path == '"' ? strchr(path + 1, '"') : nullptr;
        struct view name = quote ? (struct view){ path + 1, (size_t)(quote - path) - 1 }
                                 : (struct view){ path, strcspn(path, ".") };

        p = conf_place_below(&p, name);
        path = quote ? quote + 1 : path + name.len;
        path += *path == '.';
    }
    return p;
}

struct conf_place conf_place_of(const char *path)
{
    return conf_place_along(&(struct conf_place){ ._below.own = conf_schema_root() }, path);
}

struct conf_place conf_place_of_row(const struct conf_row *row)
{
    if (conf_schema_find(conf_schema_root(), view_of(row->name)) == row)
        return conf_place_of(row->name);
    return (struct conf_place){ .row = row, .secrecy = conf_row_secrecy(row) };
}
