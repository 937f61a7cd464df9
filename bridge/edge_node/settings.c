/* settings.c - see settings.h. */
#include "bridge/edge_node/settings.h"

#include "broker/lib/mqtt/topic.h"
#include "broker/lib/mqtt/utf8.h"
#include "broker/store/node_state.h"
#include "conf/settings/secrets/secret_reference.h"

#define KEY "sparkplug.edge_node"

enum { ID_MAX = 256, DEFAULT_QUEUE_BYTES = 256 * MIB };

CONF_SECTION_SCHEMA(edge_settings, EDGE_SETTINGS)

const char *edge_setting(const struct conf *conf, const char *key)
{
    const struct conf_value *entry = conf->sparkplug.edge_node;

    return conduit_entry_is_enabled(entry) ? mqtt_setting_text(entry, key, "") : "";
}

void edge_topic(const struct conf *conf, const char *verb, const char *device, struct buffer *out)
{
    buffer_printf(out, "spBv1.0/%s/%s/%s", edge_setting(conf, "group"), verb, edge_setting(conf, "node"));
    if (device)
        buffer_printf(out, "/%s", device);
}

/* [tck-id-topic-structure-namespace-valid-group-id], and the same for edge nodes and devices. */
static bool check_id(const char *what, const char *id, struct buffer *why)
{
    if (*id && strlen(id) <= ID_MAX && !strpbrk(id, "/+#") && utf8_valid(view_of(id), true))
        return true;
    buffer_printf(why, "%s must be a Sparkplug ID: 1 to %d bytes of text without /, + or #; got \"%.60s\"", what,
                  ID_MAX, id);
    return false;
}

static const char *find_conflict(const struct conf *conf, const struct edge_settings *s)
{
    const struct conf_value *options = conf_value_get(conf->sparkplug.edge_node, VIEW("resource_opts"));
    const char              *overflow = mqtt_setting_text(options, "overflow", "drop_oldest");

    if (!view_starts_with(view_of(overflow), VIEW("drop_")))
        return "resource_opts.overflow must be drop_oldest or drop_new, because a device cannot be held back";
    if (node_state_expects_peers(conf->data_dir, conf) &&
        !(conf_keeps_sessions(conf) && mqtt_setting_flag(options, "replicated", true)))
        return "in a cluster it needs a replicated queue: leave durable sessions and resource_opts.replicated on";
    if (*s->primary_host && !*edge_setting(conf, "connector") && !conf->retainer.enable)
        return "primary_host needs retainer.enable, because STATE is a retained message";
    return NULL;
}

bool edge_settings_validate(const struct connector_place *p, struct buffer *why)
{
    const struct edge_settings *s = p->parameters;
    const struct conf_value    *devices = p->conf->devices;
    const char                 *conflict = find_conflict(p->conf, s);

    if (!check_id("group", s->group, why) || !check_id("node", s->node, why) ||
        (*s->primary_host && !check_id("primary_host", s->primary_host, why)))
        return false;
    for (uint32_t i = 0; devices && devices->type == CONF_V_OBJECT && i < devices->count; i++) {
        if (!check_id("the name of each device", devices->keys[i], why))
            return false;
    }
    if (conflict)
        buffer_append_view(why, view_of(conflict));
    return !conflict;
}

static bool has_matching_route(const struct conf_federation_topic *routes, size_t count, struct view topic)
{
    for (size_t i = 0; i < count; i++) {
        if (topic_matches(view_of(routes[i].topic), topic))
            return true;
    }
    return false;
}

/* A link has no will, and delivers its backlog as live data. A primary host whose STATE does not come over it is on this side. */
static void report_hosts_behind_links(const struct conf *conf, struct conf_report *report)
{
    const char   *host = edge_setting(conf, "primary_host");
    struct buffer birth = { 0 }, state = { 0 };

    edge_topic(conf, "NBIRTH", NULL, &birth);
    buffer_printf(&state, "spBv1.0/STATE/%s", host);
    for (size_t i = 0; i < conf->federation.links_count; i++) {
        const struct conf_federation_link *link = &conf->federation.links[i];

        if (has_matching_route(link->up, link->up_count, buffer_view(&birth)) &&
            (!*host || has_matching_route(link->down, link->down_count, buffer_view(&state))))
            conf_report_at(report, conf, CONF_INVALID, KEY,
                           "the federation link %s carries its topics, so a host there gets no death when the line "
                           "fails, and old readings as live; set connector to an MQTT connector for that broker, or "
                           "name a local primary_host",
                           link->name);
    }
    buffer_fini(&birth);
    buffer_fini(&state);
}

void edge_node_find_invalid(struct conf *conf, struct conf_report *report)
{
    const struct conf_value  *entry = conf->sparkplug.edge_node;
    const struct conf_schema *own[] = { edge_settings_schema(), conduit_common_schema() }, *options = conduit_options_schema();
    struct buffer             why = { 0 };

    if (!entry || !conduit_entry_is_enabled(entry))
        return;
    conf_section_inspect(own, ARRAY_LEN(own), conf, entry, KEY, true, report);
    conf_section_inspect(&options, 1, conf, conf_value_get(entry, VIEW("resource_opts")), KEY ".resource_opts", true,
                         report);
    if (!conf_has_unresolved_secret(conf->connectors))
        conduit_free(edge_node_new_conduit(conf, "", &why));
    if (buffer_len(&why) > 0)
        conf_report_at(report, conf, CONF_INVALID, KEY, "%.*s", VIEW_ARG(buffer_view(&why)));
    else if (!*edge_setting(conf, "connector"))
        report_hosts_behind_links(conf, report);
    buffer_fini(&why);
}

void edge_node_limit_queue(const struct conf *conf, struct conduit_options *o)
{
    static char              drop_oldest[] = "drop_oldest";
    const struct conf_value *options = conf_value_get(conf->sparkplug.edge_node, VIEW("resource_opts"));

    if (!conf_value_get(options, VIEW("max_buffer_bytes")))
        o->max_buffer_bytes = DEFAULT_QUEUE_BYTES;
    if (!view_starts_with(view_of(o->overflow), VIEW("drop_")))
        o->overflow = drop_oldest;
}
