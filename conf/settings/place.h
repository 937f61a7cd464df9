#pragma once
/*
 * place.h - finds the row of a path, and with it what the setting is: a file, a secret, or one node's own.
 *
 *      struct conf_place p = conf_place_of("devices.press.tags_file");
 *      conf_place_file(&p) == CONF_FILE_TAGS && !p.is_per_node
 *
 * It knows conf/schema, the sections of CONF_RAW_FIELDS, and the entries of conf_set_entry_rows(). A name that the user chose has
 * no meaning. Only a key without a row is judged by its spelling, and only to hide it (secrets/secret.h).
 *
 * Ownership  a place points only to static rows, and may be copied. All zero is a place in a tree whose path is unknown.
 * Threads    conf_set_entry_rows: before main(). The rest: any.
 */
#include "conf/settings/schema.h"

/* The rows of connectors.TYPE.NAME, actions.TYPE.NAME or sources.TYPE.NAME. Each may be nullptr. */
struct conf_entry_rows {
    const struct conf_schema *own, *common;
    const struct conf_schema *parameters; /* inside the key `parameters` */
};

struct conf_place {
    const struct conf_row *row;         /* nullptr: an unknown key, free-form content, or a name that the user chose */
    bool                   is_per_node; /* nodes may differ in the value; of a file, in its content */
    enum conf_secrecy      secrecy;

    uint8_t                _names; /* so many types and names come before _below applies */
    struct conf_entry_rows _below;
};

/* `path` is dotted, and a name with a dot is in quotes. "" is the root. The items of a list have the place of the list, so a
 * position such as the 1 in "authorization.sources.1.path" may be left out. */
struct conf_place conf_place_of(const char *path);
/* The same from another place than the root. */
struct conf_place conf_place_along(const struct conf_place *from, const char *path);
/* One step, for the walk of a tree. */
struct conf_place conf_place_below(const struct conf_place *at, struct view name);
/* For a caller that has only the row. The content of a free-form row below the root is taken as keys without rows. */
struct conf_place conf_place_of_row(const struct conf_row *row);

static inline enum conf_file conf_place_file(const struct conf_place *at)
{
    return at->row ? at->row->type.file : CONF_NO_FILE;
}

/* For a key whose section is unknown: a row of any section that has this name, in any case, and is a secret or else a file. */
const struct conf_row *conf_row_named(struct view name);

/* Appends `v` as JSON without its secrets. */
void conf_place_show(const struct conf_place *at, const struct conf_value *v, struct buffer *out);
/* Hides the secrets inside an object or array, in place. */
void conf_place_hide_json(const struct conf_place *at, struct json_t *tree);

/* For the module that knows the connector types. `root` is "connectors", "actions" or "sources". */
typedef struct conf_entry_rows conf_entry_rows_fn(const char *root, struct view type);
void conf_set_entry_rows(conf_entry_rows_fn *fn);
