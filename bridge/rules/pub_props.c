/* pub_props.c - see pub_props.h. */
#include "bridge/rules/pub_props.h"

#include "bridge/sql/sql_parts.h"
#include "broker/lib/mqtt/property_text.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/lib/mqtt/utf8.h"

static bool is_bytes(const struct value *v)
{
    return v && v->type == VALUE_STRING && v->string.len <= UINT16_MAX;
}

static bool is_text(const struct value *v)
{
    return is_bytes(v) && utf8_valid(v->string, false);
}

static bool is_number_up_to(const struct value *v, int64_t most)
{
    return v->type == VALUE_INT && v->number >= 0 && v->number <= most;
}

static bool put_pair(const struct value *key, const struct value *value, struct buffer *out)
{
    if (!is_text(key) || !is_text(value))
        return false;
    props_put_pair(out, key->string, value->string);
    return true;
}

static bool is_in_pairs(const struct value *pairs, const struct member *m)
{
    for (size_t i = 0; pairs && pairs->type == VALUE_LIST && i < pairs->count; i++) {
        const struct value *key = pairs->items[i].type == VALUE_MAP ? map_find(&pairs->items[i], VIEW("key")) : NULL;

        if (key && is_bytes(key) && view_eq(key->string, m->key))
            return true;
    }
    return false;
}

/* The pairs keep order and repeated names [MQTT-3.3.2-18]. The map may have names that the rule added. */
static bool put_user_properties(const struct value *props, struct buffer *out)
{
    const struct value *pairs = map_find(props, VIEW("User-Property-Pairs"));
    const struct value *map = map_find(props, VIEW("User-Property"));
    size_t              pair_count = pairs && pairs->type == VALUE_LIST ? pairs->count : 0;

    for (size_t i = 0; i < pair_count; i++) {
        const struct value *pair = &pairs->items[i];

        if (pair->type != VALUE_MAP || !put_pair(map_find(pair, VIEW("key")), map_find(pair, VIEW("value")), out))
            return false;
    }
    for (size_t i = 0; map && map->type == VALUE_MAP && i < map->count; i++) {
        struct value key = value_string(map->members[i].key);

        if (!is_in_pairs(pairs, &map->members[i]) && !put_pair(&key, &map->members[i].value, out))
            return false;
    }
    return true;
}

static bool put_property(enum property_id id, const struct value *v, struct buffer *out, int64_t *expiry_s)
{
    switch (id) {
    case PROP_MESSAGE_EXPIRY:
        *expiry_s = is_number_up_to(v, UINT32_MAX) ? v->number : -1;
        return *expiry_s >= 0;
    case PROP_PAYLOAD_FORMAT:
        if (!is_number_up_to(v, 1))
            return false;
        props_put_u8(out, id, (uint8_t)v->number);
        return true;
    case PROP_CONTENT_TYPE:
    case PROP_RESPONSE_TOPIC:
    case PROP_CORRELATION_DATA:
        if (!(id == PROP_CORRELATION_DATA ? is_bytes(v) : is_text(v)) ||
            (id == PROP_RESPONSE_TOPIC && topic_has_wildcard(v->string)))
            return false;
        props_put_view(out, id, v->string);
        return true;
    default: return true;    /* aliases and subscription identifiers belong to one connection */
    }
}

bool pub_props_encode(const struct value *selected, struct buffer *out, int64_t *expiry_s)
{
    const struct value *props = selected->type == VALUE_MAP ? map_find(selected, VIEW("pub_props")) : NULL;

    *expiry_s = -1;
    if (!props || props->type != VALUE_MAP)
        return true;
    for (size_t i = 0; i < props->count; i++) {
        if (!put_property(property_by_name(props->members[i].key), &props->members[i].value, out, expiry_s))
            return false;
    }
    return put_user_properties(props, out);
}
