/* api_schemas.c - the schema registry: shown and changed. */
#include "broker/admin/api/api.h"
#include "broker/admin/settings/settings.h"

static json_t *schema_row(const struct conf_registered_schema *s)
{
    return json_pack("{s:s, s:s, s:s, s:s}", "name", s->name, "type", conf_schema_type_word(s->type), "source", s->source,
                     "description", s->description);
}

static const struct conf_registered_schema *schema_of(const struct conf *conf, struct view name)
{
    for (size_t i = 0; i < conf->schema_registry.schemas_count; i++)
        if (view_eq_str(name, conf->schema_registry.schemas[i].name))
            return &conf->schema_registry.schemas[i];
    return NULL;
}

static const struct conf_registered_schema *schema_asked(struct call *c)
{
    const struct conf_registered_schema *s = schema_of(c->conf, c->path[0]);

    if (!s)
        reply_error(c, 404, "NOT_FOUND", "Schema not found");
    return s;
}

void api_schemas(struct call *c)
{
    json_t *all = json_array();

    for (size_t i = 0; i < c->conf->schema_registry.schemas_count; i++)
        (void)json_array_append_new(all, schema_row(&c->conf->schema_registry.schemas[i]));
    reply_json(c, 200, all);
}

void api_schema(struct call *c)
{
    const struct conf_registered_schema *s = schema_asked(c);

    if (s)
        reply_json(c, 200, schema_row(s));
}

/* ---- on main ---- */

/* False after an answer. */
static bool write_schema(struct call *c, struct view name, bool remove)
{
    const struct view place[] = { VIEW("schema_registry"), VIEW("schemas"), name };
    json_t           *sent = remove ? NULL : json_copy(c->body);

    (void)json_object_del(sent, "name");
    return settings_set(c, place, ARRAY_LEN(place), sent);
}

static void add(struct call *c)
{
    struct view name = view_of(call_string(c, "name", ""));

    if (name.len == 0)
        reply_error(c, 400, "BAD_REQUEST", "A schema needs a name");
    else if (schema_of(c->conf, name))
        reply_error(c, 400, "ALREADY_EXISTS", "Schema already exists");
    else if (write_schema(c, name, false))
        reply_json(c, 201, schema_row(schema_of(c->conf, name)));
}

static void change(struct call *c)
{
    if (schema_asked(c) && write_schema(c, c->path[0], false))
        reply_json(c, 200, schema_row(schema_of(c->conf, c->path[0])));
}

static void remove_one(struct call *c)
{
    if (schema_asked(c) && write_schema(c, c->path[0], true))
        reply_nothing(c);
}

void api_schemas_add(struct call *c) { settings_change(c, add); }
void api_schema_change(struct call *c) { settings_update(c, api_schema, change); }
void api_schema_delete(struct call *c) { settings_change(c, remove_one); }

/* ---- registries of others: by name, as the configuration has them ---- */

static json_t *registries(const struct call *c)
{
    const struct view place[] = { VIEW("schema_registry"), VIEW("external") };
    json_t           *found = settings_shown(c, place, ARRAY_LEN(place));

    return found ? found : json_object();
}

/* NULL: there is none of this name. With its name in it. */
static json_t *registry_row(const struct call *c, const char *name)
{
    json_t *all = registries(c), *row = json_incref(json_object_get(all, name));

    if (row)
        (void)json_object_set_new(row, "name", json_string(name));
    json_decref(all);
    return row;
}

static json_t *registry_asked(struct call *c)
{
    json_t *row = registry_row(c, c->path[0].p);

    if (!row)
        reply_error(c, 404, "NOT_FOUND", "External registry not found");
    return row;
}

void api_registries(struct call *c)
{
    reply_json(c, 200, registries(c));
}

void api_registry(struct call *c)
{
    json_t *row = registry_asked(c);

    if (row)
        reply_json(c, 200, row);
}

/* False after an answer. */
static bool write_registry(struct call *c, const char *name, bool remove)
{
    const struct view place[] = { VIEW("schema_registry"), VIEW("external"), view_of(name) };
    json_t           *sent = remove ? NULL : json_deep_copy(c->body), *before = settings_kept(c, place, ARRAY_LEN(place));

    (void)json_object_del(sent, "name");
    if (sent)
        settings_restore_secrets(sent, before);
    json_decref(before);
    return settings_set(c, place, ARRAY_LEN(place), sent);
}

static void add_registry(struct call *c)
{
    const char *name = call_string(c, "name", "");
    json_t     *there = registry_row(c, name);

    if (!*name)
        reply_error(c, 400, "BAD_REQUEST", "A registry needs a name");
    else if (there)
        reply_error(c, 400, "ALREADY_EXISTS", "External registry already exists");
    else if (write_registry(c, name, false))
        reply_json(c, 201, registry_row(c, name));
    json_decref(there);
}

static void change_registry(struct call *c)
{
    json_t *there = registry_asked(c);

    if (there && write_registry(c, c->path[0].p, false))
        reply_json(c, 200, registry_row(c, c->path[0].p));
    json_decref(there);
}

static void remove_registry(struct call *c)
{
    json_t *there = registry_asked(c);

    if (there && write_registry(c, c->path[0].p, true))
        reply_nothing(c);
    json_decref(there);
}

void api_registries_add(struct call *c) { settings_change(c, add_registry); }
void api_registry_change(struct call *c) { settings_update(c, api_registry, change_registry); }
void api_registry_delete(struct call *c) { settings_change(c, remove_registry); }
