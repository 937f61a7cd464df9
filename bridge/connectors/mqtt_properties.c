/* mqtt_properties.c - see mqtt_properties.h. */
#include "bridge/connectors/mqtt_properties.h"

#include "broker/lib/mqtt/property_text.h"

static void put_user_properties(const struct conf_value *pairs, struct buffer *out)
{
    for (size_t i = 0; pairs && pairs->type == CONF_V_OBJECT && i < pairs->count; i++) {
        if (conf_value_is_scalar(pairs->items[i]) && strlen(pairs->keys[i]) <= UINT16_MAX &&
            strlen(pairs->items[i]->text) <= UINT16_MAX)
            props_put_pair(out, view_of(pairs->keys[i]), view_of(pairs->items[i]->text));
    }
}

void mqtt_properties_of_setting(const struct conf_value *object, unsigned where, struct buffer *out)
{
    for (size_t i = 0; object && object->type == CONF_V_OBJECT && i < object->count; i++) {
        enum property_id id = property_by_name(view_of(object->keys[i]));

        /* The link does not resolve topic aliases, and decides the session expiry itself. */
        if (id == PROP_TOPIC_ALIAS_MAXIMUM || id == PROP_SESSION_EXPIRY || !conf_value_is_scalar(object->items[i]))
            continue;
        if (property_table[id].in & 1u << where)
            (void)!props_put_text(out, id, object->items[i]->text);
    }
    put_user_properties(conf_value_get(object, VIEW("user_properties")), out);
}
