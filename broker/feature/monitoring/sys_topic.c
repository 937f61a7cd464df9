/*
 * sys_topic.c - what the broker says of itself, under $SYS/brokers.
 *
 *   $SYS/brokers                                names of the nodes             retained, sys_msg_interval
 *   $SYS/brokers/<node>/version sysdescr                                       retained, sys_msg_interval
 *                      /stats/<name> /metrics/<name>   a number each           sys_msg_interval
 *                      /uptime /datetime                                       sys_heartbeat_interval
 *                      /clients/<clientid>/connected ...      JSON             as it happens
 *
 * Nothing is built for an event that nobody subscribed to.
 *
 * Threads    periods: worker 0. Events: the client's worker.
 */
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/utsname.h>
#include <time.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/routing/admission.h"
#include "broker/core/routing/publish.h"
#include "broker/core/routing/topic_index.h"
#include "broker/core/stats.h"
#include "broker/core/worker.h"
#include "broker/feature/feature.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/version.h"
#include "broker/lib/mqtt/topic_path.h"

#define RETAINED_S 3600u    /* a node that is gone is forgotten */

static uint64_t next_round_ms;
static uint64_t next_heartbeat_ms;

/* ---- publishing ---- */

static void say(struct worker *w, struct view topic, struct view payload, bool retain)
{
    (void)publish_parts(w, &(struct message_parts){
                               .topic = topic,
                               .payload = payload,
                               .flags = (uint8_t)(MESSAGE_SYS | (retain ? MESSAGE_RETAIN | MESSAGE_EXPIRES : 0)),
                               .expiry_s = retain ? RETAINED_S : 0,
                               .now_ms = w->now_ms,
                           });
}

/* "stats/" and "connections.count" is $SYS/brokers/<node>/stats/connections/count. */
static void say_of_node(struct worker *w, const char *branch, const char *name, struct view payload, bool retain)
{
    char   topic[512];
    int    n = snprintf(topic, sizeof(topic), "$SYS/brokers/%s/%s", w->broker->node_name, branch);
    size_t at = n < 0 ? sizeof(topic) : (size_t)n;

    for (; *name && at < sizeof(topic); name++)
        topic[at++] = *name == '.' ? '/' : *name;
    if (at < sizeof(topic))
        say(w, (struct view){ topic, at }, payload, retain);
}

static void say_number(struct worker *w, const char *branch, const char *name, long long value)
{
    char text[24];
    int  n = snprintf(text, sizeof(text), "%lld", value);

    say_of_node(w, branch, name, (struct view){ text, (size_t)n }, false);
}

/* ---- periods ---- */

static void say_stats(struct worker *w)
{
    char name[64];

    for (size_t i = 0; i < stats_count(); i++) {
        struct stat_value v = stats_get(i);

        (void)snprintf(name, sizeof(name), "%s.count", v.name);
        say_number(w, "stats/", name, v.count);
        (void)snprintf(name, sizeof(name), "%s.max", v.name);
        say_number(w, "stats/", name, v.max);
    }
}

static void say_metrics(struct worker *w)
{
    for (unsigned i = 0; i < METRIC_COUNT; i++) {
        if (!metric_table[i].gauge)
            say_number(w, "metrics/", metric_table[i].name, metric_get((enum metric)i));
    }
}

static void round_of_messages(struct worker *w)
{
    struct utsname host;
    char           text[256] = "Mainspring";

    if (uname(&host) == 0)
        (void)snprintf(text, sizeof(text), "Mainspring on %s %s", host.sysname, host.machine);
    say(w, VIEW("$SYS/brokers"), view_of(w->broker->node_name), true);
    say_of_node(w, "version", "", view_of(broker_version), true);
    say_of_node(w, "sysdescr", "", view_of(text), true);
    say_stats(w);
    say_metrics(w);
}

/* RFC 3339 in local time. */
static size_t local_time(char *out, size_t size)
{
    uint64_t  ms = clock_unix_ms();
    time_t    s = (time_t)(ms / 1000);
    struct tm tm;
    char      date[32];
    char      zone[8];
    int       n;

    (void)localtime_r(&s, &tm);
    (void)strftime(date, sizeof(date), "%Y-%m-%dT%H:%M:%S", &tm);
    (void)strftime(zone, sizeof(zone), "%z", &tm);    /* +0100 */
    n = snprintf(out, size, "%s.%03u%.3s:%s", date, (unsigned)(ms % 1000), zone, zone + 3);
    return n < 0 ? 0 : min_size((size_t)n, size - 1);
}

static void heartbeat(struct worker *w)
{
    char text[64];

    say_number(w, "uptime", "", (long long)(w->now_ms - w->broker->started_ms));
    say_of_node(w, "datetime", "", (struct view){ text, local_time(text, sizeof(text)) }, false);
}

/* True when the time has come; sets the next. */
static bool due(uint64_t *next_ms, uint64_t interval_ms, uint64_t now_ms)
{
    if (interval_ms == 0 || interval_ms == CONF_INFINITY || now_ms < *next_ms)
        return false;
    *next_ms = now_ms + interval_ms;
    return true;
}

static void on_tick(struct worker *w)
{
    const struct conf_sys_topics *conf = &w->conf->sys_topics;

    if (w->index != 0 || w->stopping)
        return;
    stats_sample();
    if (due(&next_round_ms, conf->sys_msg_interval, w->now_ms))
        round_of_messages(w);
    if (due(&next_heartbeat_ms, conf->sys_heartbeat_interval, w->now_ms))
        heartbeat(w);
}

/* A shorter interval counts from now. */
static void begin_again(struct worker *w, void *arg)
{
    (void)w;
    (void)arg;
    next_round_ms = next_heartbeat_ms = 0;
}

static void on_conf_changed(struct broker *b, const struct conf *before, const struct conf *after)
{
    if (before->sys_topics.sys_msg_interval != after->sys_topics.sys_msg_interval ||
        before->sys_topics.sys_heartbeat_interval != after->sys_topics.sys_heartbeat_interval)
        worker_call(b->workers[0], begin_again, NULL);
}

/* ---- events ---- */

/* The topic of an event in the arena, or nothing when nobody would get it. A rewrite rule can give it other subscribers. */
static struct view event_topic(struct worker *w, struct view client_id, const char *event)
{
    struct view topic = VIEW_NONE;

    if (client_id.len < TOPIC_MAX_BYTES / 2)
        topic = admit_escape_topic(&w->arena, arena_printf(&w->arena, "$SYS/brokers/%s/clients/%.*s/%s",
                                                           w->broker->node_name, VIEW_ARG(client_id), event));
    if (topic.len == 0 || (w->conf->rewrite_count == 0 &&
                           topic_match(w->broker->index, w->uncached, topic, hash_view(topic))->count == 0))
        return VIEW_NONE;
    return topic;
}

static json_t *text(struct view v)
{
    json_t *j = json_stringn(v.p ? v.p : "", v.len);

    return j ? j : json_null();    /* lax mode lets strings in that are not UTF-8 */
}

static void put(json_t *o, const char *key, json_t *value)
{
    (void)json_object_set_new(o, key, value);
}

static void put_ms(json_t *o, const char *key, uint64_t ms)
{
    put(o, key, json_integer((json_int_t)ms));
}

static json_t *who(const struct client_info *ci)
{
    json_t *o = json_object();

    put(o, "clientid", text(ci->client_id));
    put(o, "username", ci->has_username ? text(client_info_shown_name(ci)) : json_null());
    put(o, "protocol", json_string("mqtt"));
    put_ms(o, "ts", clock_unix_ms());
    return o;
}

static json_t *who_and_where(const struct client_info *ci)
{
    json_t *o = who(ci);
    json_t *attrs = json_object();
    char    host[INET6_ADDRSTRLEN];

    put(o, "ipaddress", text((struct view){ host, client_info_peer_host(ci, host, sizeof(host)) }));
    put(o, "sockport", json_integer(ci->local_port));
    put(o, "proto_name", json_string(ci->version == MQTT_3_1 ? "MQIsdp" : "MQTT"));
    put(o, "proto_ver", json_integer(ci->version));
    put_ms(o, "connected_at", client_info_connected_ms(ci));
    for (const struct client_attr *a = client_info_attrs(ci); a; a = a->next)
        (void)json_object_setn_new(attrs, a->name.p, a->name.len, text(a->value));
    put(o, "client_attrs", attrs);
    return o;
}

/* "Session-Expiry-Interval": 60, ... as EMQX writes them; secrets and User Properties' doubles left out. */
static json_t *properties(struct view raw)
{
    json_t         *o = json_object();
    json_t         *user = json_object();
    struct property p;

    put(o, "User-Property", user);
    while (props_next(&raw, &p)) {
        const struct property_info *info = &property_table[p.id];
        char                        name[48];
        size_t                      n = 0;

        for (; info->name[n] && n + 1 < sizeof(name); n++)
            name[n] = info->name[n] == ' ' ? '-' : info->name[n];
        name[n] = '\0';
        if (info->type == PROP_PAIR) {
            (void)json_object_setn_new(user, p.value.p, p.value.len, text(p.second));
        } else if (info->type == PROP_STRING) {
            put(o, name, text(p.value));
        } else if (info->type != PROP_BINARY) {
            put(o, name, json_integer(p.number));
        }
    }
    return o;
}

/* Takes over the object. */
static void say_json(struct worker *w, struct view topic, json_t *o)
{
    char *payload = json_dumps(o, JSON_COMPACT);

    if (payload)
        say(w, topic, view_of(payload), false);
    free(payload);
    json_decref(o);
}

static void on_connected(struct connection *c)
{
    const struct connect *p = connect_packet(c);
    struct session       *s = c->session;
    struct view           topic;
    json_t               *o;

    if (!c->worker->conf->sys_topics.sys_event_messages.client_connected)
        return;
    topic = event_topic(c->worker, c->client->client_id, "connected");
    if (topic.len == 0)
        return;
    o = who_and_where(c->client);
    put(o, "clean_start", json_boolean(p->clean_start));
    put_ms(o, "expiry_interval", (uint64_t)s->expiry_s * 1000);
    put(o, "keepalive", json_integer(c->keep_alive_s));
    put(o, "receive_maximum", json_integer(s->send_quota));
    put(o, "conn_props", p->version == MQTT_5_0 ? properties(p->props.raw) : json_object());
    say_json(c->worker, topic, o);
}

static void on_disconnected(struct connection *c, struct session *s, const char *reason)
{
    const struct disconnect *p = disconnect_packet(c);
    struct view              topic;
    json_t                  *o;

    (void)s;
    if (!c->worker->conf->sys_topics.sys_event_messages.client_disconnected)
        return;
    topic = event_topic(c->worker, c->client->client_id, "disconnected");
    if (topic.len == 0)
        return;
    o = who_and_where(c->client);
    put(o, "reason", json_string(reason ? reason : "unknown"));
    put(o, "disconn_props", properties(p ? p->props.raw : VIEW_NONE));
    put_ms(o, "disconnected_at", clock_unix_ms());
    say_json(c->worker, topic, o);
}

static void on_subscribed(struct session *s, const struct topic_filter *f, const struct sub_options *o, bool is_new)
{
    struct view topic;
    json_t     *event;
    json_t     *options;

    if (!s->worker->conf->sys_topics.sys_event_messages.client_subscribed || !s->connection)
        return;
    topic = event_topic(s->worker, session_client_id(s), "subscribed");
    if (topic.len == 0)
        return;
    event = who(s->connection->client);
    options = json_object();
    put(options, "qos", json_integer(o->qos));
    put(options, "nl", json_integer(o->no_local));
    put(options, "rap", json_integer(o->retain_as_published));
    put(options, "rh", json_integer(o->retain_handling));
    put(options, "is_new", json_boolean(is_new));
    put(options, "sub_props", properties(s->worker->packet_props));
    if (o->id)
        put(options, "subid", json_integer(o->id));
    put(event, "topic", text(f->full));
    put(event, "subopts", options);
    say_json(s->worker, topic, event);
}

static void on_unsubscribed(struct session *s, struct view filter)
{
    struct view topic;
    json_t     *event;

    if (!s->worker->conf->sys_topics.sys_event_messages.client_unsubscribed || !s->connection)
        return;
    topic = event_topic(s->worker, session_client_id(s), "unsubscribed");
    if (topic.len == 0)
        return;
    event = who(s->connection->client);
    put(event, "topic", text(filter));
    say_json(s->worker, topic, event);
}

void sys_topic_start(struct broker *b)
{
    (void)b;
    hook_add_worker_tick(on_tick);
    hook_add_conf_changed(on_conf_changed);
    hook_add_client_connected(on_connected);
    hook_add_client_disconnected(on_disconnected);
    hook_add_session_subscribed(on_subscribed);
    hook_add_session_unsubscribed(on_unsubscribed);
}

void sys_topic_stop(struct broker *b)
{
    (void)b;
}
