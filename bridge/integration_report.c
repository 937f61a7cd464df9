/* integration_report.c - connectors, actions and sources as the REST API shows them. */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/bridge.h"
#include "bridge/connectors/mqtt_defaults.h"
#include "bridge/integration.h"
#include "bridge/queue/replication.h"
#include "broker/core/broker.h"
#include "broker/lib/base/os/store_clock.h"

static json_t *as_written(const struct conf_value *v)
{
    struct buffer text;
    json_t       *j;

    buffer_init(&text);
    conf_value_print(v, &text, true);
    j = json_loadb(buffer_view(&text).p, buffer_len(&text), JSON_DECODE_ANY, NULL);
    buffer_fini(&text);
    return json_is_object(j) ? j : json_object();
}

/* All settings with what is in force. */
static json_t *settings_of(struct conduit *l)
{
    json_t *o = conf_section_as_json(conduit_common_schema(), &l->common), *server;

    (void)json_object_set_new(o, "resource_opts", conf_section_as_json(conduit_options_schema(), &l->options));
    if (l->role == CONDUIT_CONNECTOR) {
        server = conf_section_as_json(l->type->server(), &l->server);
        (void)json_object_update(o, server);
        json_decref(server);
        if (mqtt_connector_has_default_session(&l->place))
            (void)json_object_set_new(o, "clean_start", json_false());
        (void)json_object_del(o, "connector");
        (void)json_object_del(o, "parameters");
    } else {
        conf_schema_fn *parameters = l->role == CONDUIT_ACTION ? l->type->action : l->type->source;

        (void)json_object_set_new(o, "parameters", conf_section_as_json(parameters(), &l->parameters));
    }
    if (l->role != CONDUIT_ACTION)
        (void)json_object_del(o, "fallback_actions");
    return o;
}

static void put_status(json_t *o, const struct integration_entry *e, const char *node)
{
    char        reason[300] = "";
    const char *status = "disconnected";
    json_t     *why;

    if (e->link)
        status = conduit_state_word(conduit_status(e->link, reason, sizeof(reason)));
    else
        (void)snprintf(reason, sizeof(reason), "%s", e->wrong ? e->wrong : "disabled");
    why = json_string(reason);
    (void)json_object_set_new(o, "status", json_string(status));
    (void)json_object_set(o, "status_reason", why);
    (void)json_object_set_new(o, "node_status", json_pack("[{s:s, s:s, s:o}]", "node", node, "status", status,
                                                          "status_reason", why));
}

/* Names of what uses a connector. */
struct users {
    const struct integration_entry *connector;
    json_t                         *names;
};

static void add_user(void *arg, const struct integration_entry *e)
{
    const struct users      *u = arg;
    const struct conf_value *connector = conf_value_get(e->value, VIEW("connector"));

    if (strcmp(e->link ? e->link->type->name : e->type, u->connector->type) == 0 && conf_value_is_scalar(connector) &&
        strcmp(connector->text, u->connector->name) == 0)
        (void)json_array_append_new(u->names, json_string(e->name));
}

static json_t *users_of(const struct integration_entry *connector, enum conduit_role role)
{
    struct users u = { connector, json_array() };

    integration_each(role, add_user, &u);
    return u.names;
}

/* Kept beside the settings by who made it over the API. */
static void put_time(json_t *o, const struct conf_value *v, const char *name)
{
    const struct conf_value *ms = conf_value_get(v, view_of(name));

    (void)json_object_set_new(o, name, json_integer(conf_value_is_scalar(ms) ? strtoll(ms->text, NULL, 10) : 0));
}

struct listing {
    const char *node;
    json_t     *list;
};

static void add_part(void *arg, const struct integration_entry *e)
{
    struct listing *l = arg;
    json_t         *o = e->link ? settings_of(e->link) : as_written(e->value);

    (void)json_object_set_new(o, "type", json_string(e->type));
    (void)json_object_set_new(o, "name", json_string(e->name));
    (void)json_object_set_new(o, "enable", json_boolean(e->enable));
    put_time(o, e->value, "created_at");
    put_time(o, e->value, "last_modified_at");
    put_status(o, e, l->node);
    if (e->role == CONDUIT_CONNECTOR) {
        (void)json_object_set_new(o, "actions", users_of(e, CONDUIT_ACTION));
        (void)json_object_set_new(o, "sources", users_of(e, CONDUIT_SOURCE));
    }
    (void)json_array_append_new(l->list, o);
}

json_t *bridge_parts(const struct broker *b, enum bridge_part part, struct view id)
{
    struct listing                  l = { b->node_name, json_array() };
    const struct integration_entry *e = id.p ? integration_find((enum conduit_role)part, id) : NULL;

    if (e)
        add_part(&l, e);
    else if (!id.p)
        integration_each((enum conduit_role)part, add_part, &l);
    return l.list;
}

static json_t *rows_of(conf_schema_fn *schema)
{
    const struct conf_schema *s = schema ? schema() : NULL;
    json_t                   *list = json_array();

    for (size_t i = 0; s && i < s->count; i++) {
        json_t *row = json_pack("{s:s, s:s}", "name", s->rows[i].name, "text", s->rows[i].text);

        if (s->rows[i].dflt)
            (void)json_object_set_new(row, "default", json_string(s->rows[i].dflt));
        (void)json_array_append_new(list, row);
    }
    return list;
}

json_t *bridge_part_types(enum bridge_part part)
{
    json_t *list = json_array();

    for (size_t i = 0; connector_types[i]; i++) {
        const struct connector_type *t = connector_types[i];
        conf_schema_fn              *settings = part == BRIDGE_CONNECTORS ? t->server
                                                : part == BRIDGE_ACTIONS  ? t->action
                                                                          : t->source;

        if (settings)
            (void)json_array_append_new(list, json_pack("{s:s, s:s, s:o}", "type", t->name, "title", t->title, "settings",
                                                        rows_of(settings)));
    }
    return list;
}

/* ---- counters ---- */

/* "dropped_queue_full" is dropped.queue_full, as EMQX has it. */
static void put_counter(json_t *o, const char *name, uint64_t value)
{
    char  dotted[40];
    char *mark;

    (void)snprintf(dotted, sizeof(dotted), "%s", name);
    mark = strncmp(dotted, "dropped_", 8) == 0 || strncmp(dotted, "retried_", 8) == 0 ? dotted + 7 : NULL;
    if (strncmp(dotted, "aggregated_upload_", 18) == 0)
        mark = dotted + 17;
    if (mark)
        *mark = '.';
    (void)json_object_set_new(o, dotted, json_integer((json_int_t)value));
}

uint64_t bridge_action_backlog_ms(struct view id)
{
    struct sink *s = sink_find(id);
    uint64_t     now_ms = store_clock_ms();
    uint64_t     oldest_ms = s && s->queue ? sink_backlog(s).oldest_ms : 0;

    return oldest_ms > 0 ? now_ms - min_u64(now_ms, oldest_ms) : 0;
}

uint64_t bridge_action_delivered_ms(struct view id)
{
    struct sink *s = sink_find(id);

    return s ? atomic_load_explicit(&s->delivered_ms, memory_order_relaxed) : 0;
}

json_t *bridge_action_metrics(struct view id)
{
    struct sink        *s = sink_find(id);
    struct sink_backlog backlog;
    json_t             *o;

    if (!s || !s->queue)
        return NULL;
    backlog = sink_backlog(s);
    o = json_object();
#define COUNTER(name) put_counter(o, #name, atomic_load_explicit(&s->name, memory_order_relaxed));
    SINK_COUNTERS(COUNTER)
#undef COUNTER
    put_counter(o, "inflight", atomic_load(&s->inflight));
    put_counter(o, "queuing", backlog.waiting);
    put_counter(o, "queuing_unreplicated", backlog.unreplicated);
    put_counter(o, "queuing_bytes", backlog.bytes);
    put_counter(o, "failed_records", backlog.failed);
    (void)json_object_set_new(o, "rate", json_real(atomic_load(&s->pace.now)));
    (void)json_object_set_new(o, "rate_max", json_real(atomic_load(&s->pace.most)));
    (void)json_object_set_new(o, "rate_last5m", json_real(atomic_load(&s->pace.last5m)));
    return o;
}

json_t *bridge_source_metrics(struct view id, bool reset)
{
    const struct integration_entry *e = integration_find(CONDUIT_SOURCE, id);
    json_int_t                      received = 0;

    if (e && e->link)
        received = (json_int_t)(reset ? atomic_exchange(&e->link->received, 0) : atomic_load(&e->link->received));
    return e ? json_pack("{s:I, s:I}", "received", received, "matched", received) : NULL;
}
