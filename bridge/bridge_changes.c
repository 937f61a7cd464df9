/* bridge_changes.c - the connectors and actions that a release runs differently from the one before. See bridge.h. */
#include <stdio.h>

#include "bridge/bridge.h"
#include "bridge/connectors/mqtt_settings.h"
#include "bridge/connectors/mqtt_two_way.h"
#include "bridge/delivery/conduit.h"

#define TWO_WAY "since release 0.5.0, the actions of a two-way bridge use the connection of its source"
#define NEW_CLIENT_ID ", which has a new client ID in a cluster; check the access rules of the other broker"

enum { KEY_MAX = 600 };

static uint32_t entry_count(const struct conf_value *entries)
{
    return entries && entries->type == CONF_V_OBJECT ? entries->count : 0;
}

static bool is_enabled_user(const struct conf_value *entry, const char *connector)
{
    const struct conf_value *name = conf_value_get(entry, VIEW("connector"));

    return conduit_entry_is_enabled(entry) && conf_value_is_scalar(name) && strcmp(name->text, connector) == 0;
}

static bool has_entry(const struct conf_value *entries, const char *connector,
                      bool (*fits)(const struct conf_value *entry, const char *connector))
{
    for (uint32_t i = 0; i < entry_count(entries); i++) {
        if (fits(entries->items[i], connector))
            return true;
    }
    return false;
}

/* NULL: none. */
static const char *change_of_connector(const struct conf *conf, struct view type, const char *name,
                                       const struct conf_value *connector)
{
    const struct conf_value *static_ids = conf_value_get(connector, VIEW("static_clientids"));
    bool is_two_way = has_entry(conf_value_get(conf->sources, type), name, mqtt_two_way_has_source) &&
                      has_entry(conf_value_get(conf->actions, type), name, is_enabled_user);

    if (!conduit_entry_is_enabled(connector))
        return "since release 0.5.0, a disabled connector stops its actions, sources, backups and file exports";
    if (!is_two_way || (static_ids && static_ids->count > 0))
        return NULL;
    if (mqtt_setting_flag(connector, "clean_start", false))
        return TWO_WAY "; with clean_start = true, a restart loses the messages that the other broker gets meanwhile";
    if (mqtt_setting_text(connector, "clean_start", NULL))
        return TWO_WAY NEW_CLIENT_ID;
    return TWO_WAY NEW_CLIENT_ID
        ". Since release 0.6.0, that broker also keeps the bridge's session, by default for a day";
}

static bool has_text(const struct conf_value *entry, const char *path, const char *text)
{
    const struct conf_value *value = conf_value_at(entry, path);

    return conf_value_is_scalar(value) && strcmp(value->text, text) == 0;
}

static void note_consumers(const struct conf *conf, const char *type, bridge_wrong_fn *note, void *arg)
{
    const struct conf_value *sources = conf_value_get(conf->sources, view_of(type));
    char                     key[KEY_MAX];

    for (uint32_t n = 0; n < entry_count(sources); n++) {
        (void)snprintf(key, sizeof(key), "sources.%s.%.400s", type, sources->keys[n]);
        if (!has_text(sources->items[n], "parameters.offset_reset_policy", "earliest"))
            note(arg, key,
                 "since release 0.6.0, a partition without an offset is read from its beginning if the group has "
                 "offsets for other partitions");
    }
}

static void note_rtu_devices(const struct conf_value *devices, bridge_wrong_fn *note, void *arg)
{
    char key[KEY_MAX];

    for (uint32_t n = 0; n < entry_count(devices); n++) {
        (void)snprintf(key, sizeof(key), "devices.%.400s", devices->keys[n]);
        if (conf_value_at(devices->items[n], "rtu") || has_text(devices->items[n], "framing", "rtu"))
            note(arg, key,
                 "since release 0.6.0, Modbus RTU does not compare values to find repeated frames; use Modbus TCP with "
                 "a converter that repeats frames");
    }
}

void bridge_each_change(const struct conf *conf, bridge_wrong_fn *note, void *arg)
{
    const struct conf_value *pagers = conf_value_get(conf->actions, VIEW("pagerduty"));
    char                     key[KEY_MAX];

    for (uint32_t t = 0; t < entry_count(conf->connectors); t++) {
        const struct conf_value *names = conf->connectors->items[t];
        const char              *type = conf->connectors->keys[t];

        for (uint32_t n = 0; n < entry_count(names); n++) {
            const char *change = change_of_connector(conf, view_of(type), names->keys[n], names->items[n]);

            (void)snprintf(key, sizeof(key), "connectors.%.100s.%.400s", type, names->keys[n]);
            if (change)
                note(arg, key, change);
        }
    }
    for (uint32_t n = 0; n < entry_count(pagers); n++) {
        (void)snprintf(key, sizeof(key), "actions.pagerduty.%.400s", pagers->keys[n]);
        if (!conf_value_at(pagers->items[n], "parameters.severity"))
            note(arg, key, "since release 0.5.0, an action without `severity` sends the severity of the alarm");
    }
    note_consumers(conf, "kafka_consumer", note, arg);
    note_consumers(conf, "azure_event_hub_consumer", note, arg);
    note_rtu_devices(conf->devices, note, arg);
}
