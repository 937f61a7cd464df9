/* node_files.c - see node_files.h. */
#include "broker/admin/access/node_files.h"

#include "conf/settings/place.h"
#include "conf/settings/secrets/secret_reference.h"

/* The key may be dotted, as in "ssl.keyfile". Without a row, it counts as a file if it names one in any section. */
static enum conf_file file_at(const struct conf_place *at, const char *key)
{
    const char            *dot = strrchr(key, '.');
    const struct conf_row *row = at->row ? at->row : conf_row_named(view_of(dot ? dot + 1 : key));

    return row ? row->type.file : CONF_NO_FILE;
}

static bool names_file(enum conf_file file, const char *text)
{
    bool is_public = file == CONF_FILE_CA || file == CONF_FILE_PUBLIC;
    bool is_pem = (file == CONF_FILE_CHAIN || file == CONF_FILE_KEY) && strstr(text, "-----BEGIN ");

    if (view_starts_with(view_of(text), VIEW("file://")) || conf_is_secret_reference(text))
        return true;
    return file != CONF_NO_FILE && !is_public && !is_pem && *text && strcmp(text, CONF_HIDDEN) != 0;
}

static bool has_setting(const struct conf_value *v, const char *key, const char *text)
{
    for (uint32_t i = 0; v && i < v->count; i++) {
        const struct conf_value *item = v->items[i];

        if (conf_value_is_scalar(item)
                ? v->type == CONF_V_OBJECT && strcmp(v->keys[i], key) == 0 && strcmp(item->text, text) == 0
                : has_setting(item, key, text))
            return true;
    }
    return false;
}

static bool is_in_use(const struct conf *conf, const char *key, const char *text)
{
    static const char *const roots[] = { "connectors", "actions", "sources",          "authentication", "authorization",
                                         "ai",         "devices", "device_templates", "schema_registry" };

    if (strcmp(key, "bootstrap_file") == 0 && strcmp(text, "${EMQX_ETC_DIR}/auth-built-in-db-bootstrap.csv") == 0)
        return true; /* a default that the API shows */
    for (size_t i = 0; i < ARRAY_LEN(roots); i++) {
        if (has_setting(conf_value_at(conf->_tree, roots[i]), key, text))
            return true;
    }
    return false;
}

static const char *find_file(const struct conf *conf, const struct conf_place *at, const char *key, json_t *value)
{
    const char *text = json_string_value(value), *inner_key, *found = NULL;
    json_t     *inner;

    if (text)
        return names_file(file_at(at, key), text) && !is_in_use(conf, key, text) ? key : NULL;
    for (size_t i = 0; !found && i < json_array_size(value); i++)
        found = find_file(conf, at, key, json_array_get(value, i));
    json_object_foreach(value, inner_key, inner) {
        struct conf_place below = conf_place_along(at, inner_key);
        bool              is_sample = strcmp(inner_key, "context") == 0 && !*key; /* the event of a rule test */

        if (!found && !is_sample)
            found = find_file(conf, &below, inner_key, inner);
    }
    return found;
}

const char *node_files_named_in(const struct conf *conf, const char *route_path, json_t *body)
{
    struct view       route = view_of(route_path);
    struct conf_place at = {};

    if (view_starts_with(route, VIEW("/publish")))
        return NULL;
    /* `path` is a file only here; elsewhere it is part of a URL. */
    if (view_starts_with(route, VIEW("/authorization/")))
        at = conf_place_of(view_starts_with(route, VIEW("/authorization/sources")) ? "authorization.sources"
                                                                                   : "authorization");
    return find_file(conf, &at, "", body);
}
