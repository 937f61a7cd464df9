/* integration_schema.c - what editors need to know: the settings of each connector type, and the functions of rules. */
#include "bridge/bridge.h"
#include "bridge/delivery/conduit.h"
#include "bridge/sql/sql_parts.h"
#include "conf/settings/output/json_schema.h"
#include "conf/settings/place.h"

/* clang-format off */
#define FALLBACK(F) \
    F(STRING, kind, "reference", IS(.one_of = "reference republish"), "reference: another action gets the record. republish: it is published.") \
    F(STRING, type, "", IS(.when = "kind=reference", .required = true), "Type of that action.") \
    F(STRING, name, "", IS(.when = "kind=reference", .required = true), "Name of that action.") \
    F(RAW, args, NULL, IS(.when = "kind=republish", .required = true), "As for the republish action of a rule.")
CONF_SECTION(fallback_action, FALLBACK)
CONF_RAW_FIELDS(conduit_common, fallback_actions[], fallback_action)
CONF_RAW_FIELDS(fallback_action, args, conf_republish)
/* clang-format on */

static struct conf_entry_rows rows_of_entry(const char *root, struct view type_name)
{
    const struct connector_type *type = connector_type_find(type_name);
    struct conf_entry_rows       rows = { .common = conduit_common_schema() };
    conf_schema_fn              *parameters;

    if (!type)
        return rows;
    parameters = strcmp(root, conduit_roots[CONDUIT_ACTION]) == 0 ? type->action : type->source;
    if (strcmp(root, conduit_roots[CONDUIT_CONNECTOR]) == 0)
        rows.own = type->server();
    else if (parameters)
        rows.parameters = parameters();
    return rows;
}

__attribute__((constructor)) static void register_entry_rows(void)
{
    conf_set_entry_rows(rows_of_entry);
}

/* `own` is the type's table for this part: the server's settings for a connector, else the parameters. */
static json_t *part_schema(enum bridge_part part, const struct conf_schema *own, const struct conf *conf)
{
    json_t *schema = conf_json_schema(conduit_common_schema(), conf);
    json_t *properties = json_object_get(schema, "properties");
    json_t *specific = conf_json_schema(own, conf);
    json_t *options = conf_json_schema(conduit_options_schema(), conf);

    (void)json_object_set(options, "description",
                          json_object_get(json_object_get(properties, "resource_opts"), "description"));
    (void)json_object_del(properties, "resource_opts");
    if (part == BRIDGE_CONNECTORS) {
        (void)json_object_del(properties, "connector");
        (void)json_object_del(properties, "parameters");
        (void)json_object_update(properties, json_object_get(specific, "properties"));
        (void)json_object_set(schema, "required", json_object_get(specific, "required"));
        (void)json_object_set(schema, "allOf", json_object_get(specific, "allOf"));
    } else {
        (void)json_object_set(properties, "parameters", specific);
    }
    if (part != BRIDGE_ACTIONS)
        (void)json_object_del(properties, "fallback_actions");
    else
        (void)json_object_set_new(json_object_get(json_object_get(properties, "fallback_actions"), "x-fields"),
                                  "x-new-item", json_pack("{s:s}", "kind", "republish"));
    (void)json_object_set_new(properties, "resource_opts", options);
    json_decref(specific);
    return schema;
}

json_t *bridge_part_schemas(enum bridge_part part, const struct conf *conf)
{
    json_t *by_type = json_object();

    for (size_t i = 0; connector_types[i]; i++) {
        const struct connector_type *type = connector_types[i];
        conf_schema_fn *const        tables[] = { type->server, type->action, type->source };
        json_t                      *schema;

        if (!tables[part])
            continue;
        schema = part_schema(part, tables[part](), conf);
        (void)json_object_set_new(schema, "title", json_string(type->title));
        (void)json_object_set_new(by_type, type->name, schema);
    }
    return by_type;
}

json_t *bridge_rule_functions(void)
{
    json_t                *names = json_array();
    const struct function *table;

    for (size_t i = 0; (table = sql_function_table(i)); i++) {
        for (const struct function *f = table; f->name; f++) {
            if (sql_function_find(view_of(f->name)) == f) /* a later table may repeat a name */
                (void)json_array_append_new(names, json_string(f->name));
        }
    }
    return names;
}
