#pragma once
/* mqtt_properties.h - MQTT 5.0 properties for packets that the connector sends. Threads: any. */
#include "bridge/connectors/mqtt_settings.h"

/* Appends the properties that a setting names, such as { content_type = "text/plain", user_properties { a = b } }.
 * `where` is a packet type or PROPS_IN_WILL; properties that may not stand there are left out. */
void mqtt_properties_of_setting(const struct conf_value *object, unsigned where, struct buffer *out);
