/* mqtt_names.c - see mqtt_names.h. */
#include "bridge/connectors/mqtt_names.h"

#include <openssl/sha.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/mqtt_defaults.h"
#include "bridge/connectors/mqtt_filters.h"
#include "bridge/queue/sending_node.h"
#include "bridge/queue/sink.h"
#include "broker/core/broker.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/unicode.h"

enum { ID_MAX = 23, PREFIX_KEPT = 19, NAME_KEPT = 12 };

static const struct conf_value *ids_of_node(const struct conf_value *all, const char *name)
{
    for (size_t i = 0; all && all->type == CONF_V_ARRAY && i < all->count; i++) {
        const struct conf_value *ids = conf_value_get(all->items[i], VIEW("ids"));

        if (strcmp(mqtt_setting_text(all->items[i], "node", name), name) == 0 && ids && ids->type == CONF_V_ARRAY)
            return ids;
    }
    return NULL;
}

static struct view own_type(const struct connector_place *p)
{
    return (struct view){ p->id, strcspn(p->id, ":") };
}

static const char *own_name(const struct connector_place *p)
{
    return p->id + own_type(p).len + 1;
}

static const struct conf_value *entries_of(const struct conf *conf, struct view type, bool sources)
{
    const struct conf_value *all = conf_value_get(sources ? conf->sources : conf->actions, type);

    return all && all->type == CONF_V_OBJECT ? all : NULL;
}

static const struct conf_value *own_entry(const struct conf *conf, const struct connector_place *p)
{
    return conf_value_get(entries_of(conf, own_type(p), p->is_source), view_of(own_name(p)));
}

/* An action keeps its snapshot while other actions and sources come and go, so these are read from the one in force. */
static struct conf *current_conf(const struct connector_place *p, bool *is_probe)
{
    struct conf *conf = sinks_broker() ? broker_conf(sinks_broker()) : NULL;

    *is_probe = !conf || !own_entry(conf, p);
    if (!*is_probe)
        return conf;
    conf_unref(conf);
    return conf_ref((struct conf *)(uintptr_t)p->conf);
}

static void add_receiver(struct mqtt_names *n, struct mqtt_receiver receiver)
{
    n->receivers = mem_realloc(n->receivers, (n->receiver_count + 1) * sizeof(*n->receivers));
    n->receivers[n->receiver_count++] = receiver;
}

/* The actions of a connector, then its sources: each takes its turn. The second pass finds the sources with our ID. */
static void take_turns(struct mqtt_names *n, const char *connector, bool second_pass)
{
    const struct conf_value *own = own_entry(n->_conf, n->_place);
    size_t                   turn = 0;

    for (int sources = 0; sources < 2; sources++) {
        const struct conf_value *all = entries_of(n->_conf, own_type(n->_place), sources);

        for (size_t i = 0; all && i < all->count; i++) {
            const struct conf_value *v = all->items[i];

            if (strcmp(mqtt_setting_text(v, "connector", ""), connector) != 0)
                continue;
            if (v == own)
                n->_first = turn % n->_ids->count;
            else if (second_pass && sources && turn % n->_ids->count == n->_first &&
                     mqtt_setting_flag(v, "enable", true))
                add_receiver(n, (struct mqtt_receiver){ all->keys[i], conf_value_get(v, VIEW("parameters")) });
            turn++;
        }
    }
    n->_step = max_size(turn, 1);
}

/* NULL: nothing. */
static const char *problem_of_ids(const struct conf_value *ids)
{
    bool are_named = ids->count > 0;

    for (size_t i = 0; i < ids->count; i++) {
        struct view password = view_of(mqtt_setting_text(ids->items[i], "password", ""));

        if (view_starts_with(password, VIEW("file://")) || view_starts_with(password, VIEW("azurekv://")))
            return "a password in static_clientids cannot come from a file or a vault";
        are_named &= mqtt_static_id(ids->items[i]) != NULL;
    }
    return are_named ? NULL
                     : "ids of static_clientids should be a list of one or more strings, or objects with clientid";
}

/* A connection is shared only under the same settings. */
static char *key_prefix_of(const struct conf *conf, struct view type, const char *connector)
{
    const struct conf_value *settings = conf_value_get(conf_value_get(conf->connectors, type), view_of(connector));
    struct buffer            text;
    char                    *key;

    buffer_init(&text);
    buffer_printf(&text, "%s ", connector);
    if (settings)
        conf_value_print(settings, &text, false);
    key = mem_strndup(buffer_view(&text));
    buffer_fini(&text);
    return key;
}

static void join_two_way_bridge(struct mqtt_names *n, const char *connector)
{
    const struct conf_value *sources = entries_of(n->_conf, own_type(n->_place), true);

    n->key_prefix = key_prefix_of(n->_place->conf, own_type(n->_place), connector);
    n->count = 1;
    for (size_t i = 0; i < sources->count; i++) {
        const struct conf_value *v = sources->items[i];

        if (v != own_entry(n->_conf, n->_place) && mqtt_two_way_has_source(v, connector))
            add_receiver(n, (struct mqtt_receiver){ sources->keys[i], conf_value_get(v, VIEW("parameters")) });
    }
}

static bool is_event_grid(const struct connector_place *p)
{
    return view_eq_str(own_type(p), "azure_event_grid");
}

static bool has_default_session(const struct mqtt_names *n, const char *connector);

static void read_generated_names(struct mqtt_names *n, const char *connector)
{
    const struct connector_place *p = n->_place;

    n->count = p->parameters ? max_size(((const struct mqtt_server *)p->server)->pool_size, 1) : 1;
    if (!p->parameters)
        return;
    n->_conf = current_conf(p, &n->is_probe);
    if (!n->is_probe)
        mqtt_two_way_read(&n->two_way, n->_conf, p, connector);
    if (n->two_way.term)
        join_two_way_bridge(n, connector);
    else if (!n->is_probe && !n->two_way.source && is_event_grid(p) && has_default_session(n, connector))
        mqtt_two_way_of_source(&n->two_way, p);
    if (n->two_way.source && !n->two_way.term && p->is_source)
        n->count = 0;
}

static bool allows_default_session(const struct connector_place *p, const char *connector)
{
    const struct conf_value *written =
        conf_value_get(conf_value_get(p->conf->connectors, own_type(p)), view_of(connector));

    return (view_eq_str(own_type(p), "mqtt") || is_event_grid(p)) && !mqtt_setting_text(written, "clean_start", NULL);
}

/* In a cluster the other nodes take over a shared subscription. A session would hold its share of the messages until its node
 * returns, and lose them if the node is removed. */
static bool source_needs_session(const struct conf *conf, const struct conf_value *parameters)
{
    struct mqtt_filters filters;
    bool                is_taken_over = sinks_broker() && sending_node_cluster_id() != 0;

    mqtt_filters_read(&filters, parameters);
    for (size_t i = 0; i < filters.count; i++)
        is_taken_over &= view_starts_with(filters.items[i].filter, VIEW("$share/"));
    is_taken_over &= !filters.transparent;
    mqtt_filters_fini(&filters);
    return conf->profile == CONF_PROFILE_SECURE && !is_taken_over;
}

static bool has_default_session(const struct mqtt_names *n, const char *connector)
{
    bool is_needed = n->two_way.term != 0;

    for (size_t i = 0; i < n->receiver_count; i++)
        is_needed |= source_needs_session(n->_place->conf, n->receivers[i].parameters);
    return is_needed && allows_default_session(n->_place, connector);
}

bool mqtt_connector_has_default_session(const struct connector_place *connector)
{
    const struct mqtt_server *s = connector->server;    /* only for the type mqtt */
    const struct conf_value  *sources;
    struct conf              *conf;
    struct mqtt_two_way       two_way = { 0 };
    bool                      is_needed;

    if (!allows_default_session(connector, own_name(connector)))
        return false;
    conf = broker_conf(sinks_broker());
    if (!is_event_grid(connector))
        mqtt_two_way_read(&two_way, conf, connector, own_name(connector));
    is_needed = two_way.source && !ids_of_node(s->static_clientids, connector->node);
    sources = entries_of(conf, own_type(connector), true);
    for (size_t i = 0; sources && i < sources->count; i++)
        is_needed |= strcmp(mqtt_setting_text(sources->items[i], "connector", ""), own_name(connector)) == 0 &&
                     source_needs_session(conf, conf_value_get(sources->items[i], VIEW("parameters")));
    mqtt_two_way_fini(&two_way);
    conf_unref(conf);
    return is_needed;
}

bool mqtt_names_may_be_outdated(const struct mqtt_names *n)
{
    struct conf *conf;
    bool         is_removed, has_other_settings;

    if (n->_ids || !n->_conf)
        return false;
    conf = current_conf(n->_place, &is_removed);
    has_other_settings = conf != n->_conf || n->is_probe;
    conf_unref(conf);
    return !is_removed && (has_other_settings || mqtt_two_way_has_moved(&n->two_way));
}

bool mqtt_names_are_removed(const struct mqtt_names *n)
{
    bool is_removed;

    conf_unref(current_conf(n->_place, &is_removed));
    return is_removed;
}

bool mqtt_names_read(struct mqtt_names *n, const struct connector_place *place, char *error, size_t error_size)
{
    const struct mqtt_server *s = place->server;
    const struct conf_value  *own = own_entry(place->conf, place);
    const char               *connector = place->parameters ? mqtt_setting_text(own, "connector", "") : own_name(place);

    *n = (struct mqtt_names){ ._place = place, ._ids = ids_of_node(s->static_clientids, place->node) };
    if (place->is_source) {
        n->self = (struct mqtt_receiver){ own_name(place), conf_value_get(own, VIEW("parameters")) };
        add_receiver(n, n->self);
    }
    if (!n->_ids) {
        read_generated_names(n, connector);
        n->has_default_session = has_default_session(n, connector);
        return true;
    }
    if (problem_of_ids(n->_ids)) {
        (void)snprintf(error, error_size, "%s", problem_of_ids(n->_ids));
        return false;
    }
    n->key_prefix = key_prefix_of(place->conf, own_type(place), connector);
    if (!place->parameters)
        return true;
    n->_conf = current_conf(place, &n->is_probe);
    take_turns(n, connector, false);
    take_turns(n, connector, true);
    n->count = (n->_ids->count - n->_first + n->_step - 1) / n->_step;
    n->has_default_session = has_default_session(n, connector);
    return true;
}

void mqtt_names_fini(struct mqtt_names *n)
{
    conf_unref(n->_conf);
    free(n->receivers);
    free(n->key_prefix);
    mqtt_two_way_fini(&n->two_way);
}

/* Keeps the start, which access rules may match on. */
static char *shorten(const char *full, size_t kept)
{
    static const char digits[] = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
    unsigned char     hash[SHA256_DIGEST_LENGTH];
    char             *id = mem_zalloc(ID_MAX + 1);

    kept = unicode_cut(view_of(full), kept).len;
    (void)SHA256((const unsigned char *)full, strlen(full), hash);
    memcpy(id, full, kept);
    for (size_t i = kept; i < ID_MAX; i++)
        id[i] = digits[hash[i - kept] % (sizeof(digits) - 1)];
    return id;
}

char *mqtt_name(const struct mqtt_names *n, size_t i, char **full)
{
    const struct connector_place *p = n->_place;
    const char                   *prefix = ((const struct mqtt_server *)p->server)->clientid_prefix;
    const char                   *role = !p->parameters ? ":check" : p->is_source ? ":source" : "";
    const char                   *name = own_name(p), *node = p->node;
    char                          number[24] = "", *id = NULL;

    *full = NULL;
    if (n->_ids)
        return mem_strdup(mqtt_static_id(n->_ids->items[n->_first + i * n->_step]));
    if (n->two_way.term) {
        name = n->two_way.source;
        node = n->two_way.cluster[0] ? n->two_way.cluster : p->node;
        role = ":source";
    }
    if (n->has_default_session && is_event_grid(p) && *((const struct mqtt_server *)p->server)->username)
        node = ((const struct mqtt_server *)p->server)->username;
    if (i > 0)
        (void)snprintf(number, sizeof(number), ":%zu", i + 1);
    if (asprintf(&id, "%s%s%s:%s%s%s", prefix, *prefix ? ":" : "", name, node, role, number) < 0)
        abort();
    if (strlen(id) <= ID_MAX)
        return id;
    *full = id;
    return shorten(id, *prefix ? min_size(strlen(prefix) + 1, PREFIX_KEPT) : min_size(strlen(name) + 1, NAME_KEPT));
}

char *mqtt_name_outside_bridge(const struct mqtt_names *n, char **full)
{
    return mqtt_name(&(struct mqtt_names){ ._place = n->_place }, 0, full);
}
