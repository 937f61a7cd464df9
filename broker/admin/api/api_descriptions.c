/* api_descriptions.c - descriptions from which the dashboard builds its forms and completes SQL. */
#include "bridge/bridge.h"
#include "broker/admin/api/api.h"
#include "conf/json_schema.h"

void api_settings_schema(struct call *c)
{
    reply_json(c, 200,
               json_pack("{s:o, s:o, s:o, s:o}", "settings", conf_json_schema(conf_schema_root(), c->conf),
                         "connectors", bridge_part_schemas(BRIDGE_CONNECTORS, c->conf), "actions",
                         bridge_part_schemas(BRIDGE_ACTIONS, c->conf), "sources",
                         bridge_part_schemas(BRIDGE_SOURCES, c->conf)));
}

void api_rule_functions(struct call *c)
{
    reply_json(c, 200, bridge_rule_functions());
}
