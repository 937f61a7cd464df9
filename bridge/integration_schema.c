/* integration_schema.c - what editors need to know: the settings of each connector type, and the functions of rules. */
#include "bridge/bridge.h"
#include "bridge/delivery/conduit.h"
#include "bridge/sql/sql_parts.h"
#include "conf/json_schema.h"

/* The arguments of action_republish.c that a fallback action needs. */
#define FALLBACK_ARGS(F)                                                               \
    F(STRING, topic, "", NULL, "Topic for the refused record; may have placeholders.") \
    F(STRING, payload, "${payload}", NULL, "Payload; ${.} is the whole record.")       \
    F(STRING, qos, "${qos}", NULL, "0, 1, 2 or a placeholder.")                        \
    F(STRING, retain, "${retain}", NULL, "true, false or a placeholder.")
CONF_SECTION(fallback_args, FALLBACK_ARGS)

static json_t *fallback_list_schema(const struct conf *conf)
{
    json_t *args = conf_json_schema(fallback_args_schema(), conf);

    (void)json_object_set_new(args, "title", json_string("Republish"));
    return json_pack("{s:s, s:s, s:{s:s, s:{s:{s:s}, s:o}}}", "type", "array", "x-kind", "list", "items", "type", "object",
                     "properties", "kind", "const", "republish", "args", args);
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
    } else {
        (void)json_object_set(properties, "parameters", specific);
    }
    if (part != BRIDGE_ACTIONS)
        (void)json_object_del(properties, "fallback_actions");
    else
        (void)json_object_set_new(json_object_get(properties, "fallback_actions"), "x-fields",
                                  fallback_list_schema(conf));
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
