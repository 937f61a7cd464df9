/* mqtt_two_way.c - see mqtt_two_way.h. */
#include "bridge/connectors/mqtt_two_way.h"

#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/mqtt_filters.h"
#include "bridge/delivery/conduit.h"
#include "bridge/queue/sending_node.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/placement.h"

#define ECHO_MARK "mainspring-bridge"

enum { MARK_SIZE = 17 };

static bool uses_connector(const struct conf_value *entry, const char *connector)
{
    return strcmp(mqtt_setting_text(entry, "connector", ""), connector) == 0;
}

bool mqtt_two_way_has_source(const struct conf_value *source, const char *connector)
{
    struct mqtt_filters filters;
    bool                has_no_local = false;

    if (!uses_connector(source, connector) || !conduit_entry_is_enabled(source))
        return false;
    mqtt_filters_read(&filters, conf_value_get(source, VIEW("parameters")));
    for (size_t i = 0; i < filters.count; i++)
        has_no_local |= filters.items[i].no_local;
    mqtt_filters_fini(&filters);
    return has_no_local;
}

/* By the alphabet, on which all nodes agree. NULL: no entry fits. */
static const char *first_name(const struct conf_value *entries, const char *connector,
                              bool (*fits)(const struct conf_value *entry, const char *connector))
{
    const char *first = NULL;

    for (size_t i = 0; entries && entries->type == CONF_V_OBJECT && i < entries->count; i++) {
        if ((!first || strcmp(entries->keys[i], first) < 0) && fits(entries->items[i], connector))
            first = entries->keys[i];
    }
    return first;
}

static void find_owner(struct mqtt_two_way *t)
{
    if (sending_node_cluster_id())
        (void)snprintf(t->cluster, sizeof(t->cluster), "%016llx", (unsigned long long)sending_node_cluster_id());
    t->term = sending_node_term(t->action_id);
}

void mqtt_two_way_read(struct mqtt_two_way *t, const struct conf *conf, const struct connector_place *p,
                       const char *connector)
{
    const struct mqtt_server *s = p->server;
    struct view               type = { p->id, strcspn(p->id, ":") };
    const struct conf_value  *sources = conf_value_get(conf->sources, type);
    const char               *source = first_name(sources, connector, mqtt_two_way_has_source);
    const char               *action = first_name(conf_value_get(conf->actions, type), connector, uses_connector);
    bool                      can_suppress = strcmp(s->proto_ver, "v5") == 0 || s->bridge_mode;

    *t = (struct mqtt_two_way){ 0 };
    if (!source || !action || !can_suppress)
        return;
    if (p->is_source && !mqtt_two_way_has_source(conf_value_get(sources, view_of(p->id + type.len + 1)), connector))
        return;
    t->source = mem_strdup(source);
    if (asprintf(&t->action_id, "%.*s:%s", VIEW_ARG(type), action) < 0)
        abort();
    find_owner(t);
}

void mqtt_two_way_of_source(struct mqtt_two_way *t, const struct connector_place *source)
{
    assert(source->is_source && !t->source);
    t->source = mem_strdup(strchr(source->id, ':') + 1);
    t->action_id = mem_strdup(source->id);
    find_owner(t);
}

void mqtt_two_way_fini(struct mqtt_two_way *t)
{
    free(t->source);
    free(t->action_id);
}

bool mqtt_two_way_has_moved(const struct mqtt_two_way *t)
{
    return t->source && sending_node_term(t->action_id) != t->term;
}

bool mqtt_two_way_equals(const struct mqtt_two_way *a, const struct mqtt_two_way *b)
{
    return a->term == b->term && view_eq(view_of(a->source), view_of(b->source));
}

/* It depends on the message, because an application may copy the properties of a request into its response. */
static struct view mark_of(const struct mqtt_two_way *t, const struct publish *m, char text[MARK_SIZE])
{
    const struct view parts[] = { view_of(t->cluster), view_of(t->source), m->topic, m->payload };
    uint64_t          hash = 0;

    for (size_t i = 0; i < ARRAY_LEN(parts); i++)
        hash = 31 * hash + stable_hash(parts[i]);
    (void)snprintf(text, MARK_SIZE, "%016llx", (unsigned long long)hash);
    return view_of(text);
}

void mqtt_two_way_mark(const struct mqtt_two_way *t, const struct publish *m, struct buffer *props)
{
    char text[MARK_SIZE];

    if (t->source && t->term == 0)
        props_put_pair(props, VIEW(ECHO_MARK), mark_of(t, m, text));
}

static bool has_in_properties(const struct publish *m, struct view text)
{
    return m->props.raw.len > 0 && memmem(m->props.raw.p, m->props.raw.len, text.p, text.len) != NULL;
}

bool mqtt_two_way_is_echo(const struct mqtt_two_way *t, const struct publish *m)
{
    char text[MARK_SIZE];

    return t->cluster[0] && has_in_properties(m, VIEW(ECHO_MARK)) && has_in_properties(m, mark_of(t, m, text));
}
