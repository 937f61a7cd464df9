/* mqtt_settings.c - see mqtt_settings.h. */
#include "bridge/connectors/mqtt_settings.h"

#include <stdlib.h>

CONF_SECTION_SCHEMA(mqtt_server, MQTT_SERVER)
CONF_SECTION_SCHEMA(mqtt_action, MQTT_ACTION)
CONF_SECTION_SCHEMA(mqtt_source, MQTT_SOURCE)

const char *mqtt_setting_text(const struct conf_value *object, const char *name, const char *otherwise)
{
    const struct conf_value *v = conf_value_get(object, view_of(name));

    return conf_value_is_scalar(v) ? v->text : otherwise;
}

uint32_t mqtt_setting_number(const struct conf_value *object, const char *name, uint32_t otherwise)
{
    const char *text = mqtt_setting_text(object, name, NULL);

    return text ? (uint32_t)min_u64(strtoull(text, NULL, 10), UINT32_MAX) : otherwise;
}

bool mqtt_setting_flag(const struct conf_value *object, const char *name, bool otherwise)
{
    const char *text = mqtt_setting_text(object, name, NULL);

    return text ? strcmp(text, "true") == 0 || strcmp(text, "1") == 0 : otherwise;
}
