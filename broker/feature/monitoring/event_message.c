/*
 * event_message.c - what happens to clients and messages, as messages: event_message.*
 *
 *   $events/client_connected     client_disconnected   client_subscribed   client_unsubscribed
 *          /message_delivered    message_acked         message_dropped
 *
 * and the same below $event/, as EMQX has it. The payload is JSON with the names that rules know.
 *
 * An event that nobody subscribes to is not built, and events about events and $SYS are not made. Deliveries are told in
 * the middle of a fan-out: what is published about them goes by letter.
 *
 * Threads    the worker on which it happens.
 */
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/routing/publish.h"
#include "broker/core/routing/topic_index.h"
#include "broker/core/worker.h"
#include "broker/feature/feature.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/message.h"

static const char *const prefixes[] = { "$events/", "$event/" };

/* ---- publishing ---- */

struct telling {
    char *payload;
    char  topics[ARRAY_LEN(prefixes)][48];    /* "": nobody subscribes */
};

static void publish_event(struct worker *w, void *arg)
{
    struct telling *t = arg;

    for (size_t i = 0; i < ARRAY_LEN(prefixes); i++) {
        if (*t->topics[i])
            (void)publish_parts(w, &(struct message_parts){ .topic = view_of(t->topics[i]),
                                                            .payload = view_of(t->payload),
                                                            .flags = MESSAGE_SYS,
                                                            .now_ms = w->now_ms });
    }
    free(t->payload);
    free(t);
}

static bool is_subscribed(struct worker *w, const char *topic)
{
    struct view v = view_of(topic);

    return topic_match(w->broker->index, w->uncached, v, hash_view(v))->count > 0;
}

/* NULL: nobody wants to hear of it. */
static struct telling *begin(struct worker *w, const char *event)
{
    struct telling *t = mem_zalloc(sizeof(*t));
    bool            wanted = false;

    for (size_t i = 0; i < ARRAY_LEN(prefixes); i++) {
        (void)snprintf(t->topics[i], sizeof(t->topics[i]), "%s%s", prefixes[i], event);
        if (is_subscribed(w, t->topics[i]))
            wanted = true;
        else
            t->topics[i][0] = '\0';
    }
    if (wanted)
        return t;
    free(t);
    return NULL;
}

/* Takes over both. */
static void finish(struct worker *w, struct telling *t, json_t *o)
{
    t->payload = json_dumps(o, JSON_COMPACT);
    json_decref(o);
    if (t->payload)
        worker_call(w, publish_event, t);
    else
        free(t);
}

/* ---- words ---- */

static void put(json_t *o, const char *key, json_t *value)
{
    (void)json_object_set_new(o, key, value);
}

/* An event about a client. */
static json_t *about(const struct client_info *ci)
{
    json_t *o = json_object();
    char    peer[80];

    put(o, "ts", json_integer((json_int_t)clock_unix_ms()));
    if (!ci)
        return o;
    put(o, "clientid", json_text(ci->client_id));
    put(o, "username", ci->has_username ? json_text(client_info_shown_name(ci)) : json_string("undefined"));
    put(o, "peerhost", json_text((struct view){ peer, client_info_peer_host(ci, peer, sizeof(peer)) }));
    put(o, "peername", json_text((struct view){ peer, client_info_peer(ci, peer, sizeof(peer)) }));
    return o;
}

static void put_message(json_t *o, const struct message *m, uint8_t qos)
{
    struct view from_username;
    struct view from = message_sender(m, &from_username);

    put(o, "topic", json_text(message_topic(m)));
    put(o, "qos", json_integer(qos));
    put(o, "payload", json_text(message_payload(m)));
    put(o, "flags", json_pack("{s:b}", "retain", (m->flags & MESSAGE_RETAIN) != 0));
    put(o, "publish_received_at", json_integer((json_int_t)message_published_unix_ms(m)));
    if (from.len) {
        put(o, "from_clientid", json_text(from));
        put(o, "from_username", from_username.len ? json_text(from_username) : json_string("undefined"));
    }
}

/* ---- clients ---- */

static void on_connected(struct connection *c)
{
    struct telling *t;
    json_t         *o;

    if (!c->worker->conf->event_message.client_connected || !(t = begin(c->worker, "client_connected")))
        return;
    o = about(c->client);
    put(o, "proto_ver", json_integer(c->client->version));
    put(o, "keepalive", json_integer(c->keep_alive_s));
    put(o, "clean_start", json_boolean(c->session->clean_start));
    put(o, "expiry_interval", json_integer(c->session->expiry_s));
    put(o, "connected_at", json_integer((json_int_t)client_info_connected_ms(c->client)));
    finish(c->worker, t, o);
}

static void on_disconnected(struct connection *c, struct session *s, const char *reason)
{
    struct telling *t;
    json_t         *o;

    (void)s;
    if (!c->worker->conf->event_message.client_disconnected || !(t = begin(c->worker, "client_disconnected")))
        return;
    o = about(c->client);
    put(o, "reason", json_string(reason ? reason : "unknown"));
    put(o, "connected_at", json_integer((json_int_t)client_info_connected_ms(c->client)));
    put(o, "disconnected_at", json_integer((json_int_t)clock_unix_ms()));
    finish(c->worker, t, o);
}

static void on_subscribed(struct session *s, const struct topic_filter *f, const struct sub_options *options,
                          bool is_new)
{
    struct telling *t;
    json_t         *o;

    (void)is_new;
    if (!s->worker->conf->event_message.client_subscribed || !s->connection ||
        !(t = begin(s->worker, "client_subscribed")))
        return;
    o = about(s->connection->client);
    put(o, "topic", json_text(f->full));
    put(o, "subopts", json_pack("{s:i, s:b, s:b, s:i}", "qos", (int)options->qos, "nl", (int)options->no_local, "rap",
                                (int)options->retain_as_published, "rh", (int)options->retain_handling));
    finish(s->worker, t, o);
}

static void on_unsubscribed(struct session *s, struct view filter)
{
    struct telling *t;
    json_t         *o;

    if (!s->worker->conf->event_message.client_unsubscribed || !s->connection ||
        !(t = begin(s->worker, "client_unsubscribed")))
        return;
    o = about(s->connection->client);
    put(o, "topic", json_text(filter));
    finish(s->worker, t, o);
}

/* ---- messages ---- */

/* `reason` NULL: none. */
static void tell_message(struct worker *w, const struct client_info *ci, const struct message *m, uint8_t qos,
                         const char *event, const char *reason)
{
    struct telling *t = m->flags & MESSAGE_SYS ? NULL : begin(w, event);
    json_t         *o;

    if (!t)
        return;
    o = about(ci);
    put_message(o, m, qos);
    if (!ci && strcmp(event, "message_dropped") == 0) {    /* it is about the publisher */
        (void)json_object_set(o, "clientid", json_object_get(o, "from_clientid"));
        (void)json_object_set(o, "username", json_object_get(o, "from_username"));
    }
    if (reason)
        put(o, "reason", json_string(reason));
    finish(w, t, o);
}

static void on_delivered(struct session *s, struct message *m, uint8_t qos)
{
    if (s->worker->conf->event_message.message_delivered)
        tell_message(s->worker, s->connection->client, m, qos, "message_delivered", NULL);
}

static void on_acked(struct session *s, const struct inflight_slot *slot)
{
    if (s->worker->conf->event_message.message_acked)
        tell_message(s->worker, s->connection ? s->connection->client : NULL, slot->message,
                     slot->state == INFLIGHT_QOS1_SENT ? 1 : 2, "message_acked", NULL);
}

static void publish_link_event(struct worker *w, const char *event, struct view peer, const struct message *m)
{
    struct telling *t = begin(w, event);
    json_t         *o;

    if (!t)
        return;
    o = about(NULL);
    put(o, "clientid", json_text(peer));
    put_message(o, m, m->qos);
    finish(w, t, o);
}

static void on_link_delivered(struct worker *w, struct view peer, struct message *m)
{
    if (w->conf->event_message.message_delivered)
        publish_link_event(w, "message_delivered", peer, m);
}

static void on_link_acked(struct worker *w, struct view peer, struct message *m)
{
    if (w->conf->event_message.message_acked)
        publish_link_event(w, "message_acked", peer, m);
}

static void on_dropped(struct worker *w, const struct client_info *ci, struct message *m, const char *reason)
{
    if (w->conf->event_message.message_dropped)
        tell_message(w, ci, m, m->qos, "message_dropped", reason);
}

static void on_delivery_dropped(struct session *s, struct message *m, const char *reason)
{
    if (s->worker->conf->event_message.message_dropped)
        tell_message(s->worker, s->connection ? s->connection->client : NULL, m, m->qos, "message_dropped", reason);
}

static void on_offline_delivery_dropped(struct worker *w, struct view client_id, struct view username,
                                        struct message *m, const char *reason)
{
    (void)client_id, (void)username;
    on_dropped(w, NULL, m, reason);
}

/* ---- life ---- */

static void follow(bool before, bool after, void (*watch)(bool on))
{
    if (before != after)
        watch(after);
}

static void configure(const struct conf_event_message *before, const struct conf_event_message *after)
{
    follow(before->message_delivered, after->message_delivered, hook_watch_message_delivered);
    follow(before->message_acked, after->message_acked, hook_watch_message_acked);
    follow(before->message_dropped, after->message_dropped, hook_watch_message_dropped);
    follow(before->message_dropped, after->message_dropped, hook_watch_delivery_dropped);
    follow(before->message_delivered, after->message_delivered, publish_name_senders);
    follow(before->message_acked, after->message_acked, publish_name_senders);
    follow(before->message_dropped, after->message_dropped, publish_name_senders);
}

static void on_conf_changed(struct broker *b, const struct conf *before, const struct conf *after)
{
    (void)b;
    configure(&before->event_message, &after->event_message);
}

void event_message_start(struct broker *b)
{
    static const struct conf_event_message nothing;

    hook_add_client_connected(on_connected);
    hook_add_client_disconnected(on_disconnected);
    hook_add_session_subscribed(on_subscribed);
    hook_add_session_unsubscribed(on_unsubscribed);
    hook_add_message_delivered(on_delivered);
    hook_add_message_acked(on_acked);
    hook_add_link_delivered(on_link_delivered);
    hook_add_link_acked(on_link_acked);
    hook_add_message_dropped(on_dropped);
    hook_add_delivery_dropped(on_delivery_dropped);
    hook_add_offline_delivery_dropped(on_offline_delivery_dropped);
    hook_add_conf_changed(on_conf_changed);
    configure(&nothing, &b->conf->event_message);
}

void event_message_stop(struct broker *b)
{
    (void)b;
}
