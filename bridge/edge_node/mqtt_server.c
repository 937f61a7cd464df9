/* mqtt_server.c - see mqtt_server.h. */
#include "bridge/edge_node/mqtt_server.h"

#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/mqtt_link.h"
#include "bridge/edge_node/commands.h"
#include "bridge/edge_node/reporter.h"
#include "bridge/edge_node/settings.h"
#include "broker/core/broker.h"
#include "broker/core/durable/feed/retained_reader.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"

enum {
    PACKETS_PER_POLL = 100,
    PUBLISH_HEADER_MAX = 10,
    HOST_WILL_MS = 15000, /* the will of a failed node's client has come by then */
    HOST_DEATH_MS = 120000, /* a server notices a silent host by then, if its keep alive is at most 80 s */
    SECOND_SLACK = 2,       /* ages are differences of whole seconds */
};

struct edge_server {
    const struct connector_place *place;
    struct mqtt_link             *link; /* NULL: this broker */
    struct tls_files              tls;
    struct buffer                 death_topic, death, state_topic;
    bool                          is_subscribed;

    /* Only on this broker. */
    bool     has_polled;
    bool     watches_host;
    uint64_t host_site;   /* of reporter_find_client() */
    uint64_t will_due_ms; /* an absent host is awaited until then */
    uint64_t state_ms;    /* when its STATE was first seen */
};

/* A STATE that is older than the last one does not count [tck-id-message-flow-edge-node-birth-publish-phid-wait-timestamp]
 * [tck-id-operational-behavior-edge-node-termination-host-offline-timestamp]. */
static void read_state(struct view payload, struct host_state *host)
{
    json_t       *state = payload.len <= KIB ? json_text_read(payload, 0, NULL) : NULL;
    const json_t *online = json_object_get(state, "online"), *timestamp = json_object_get(state, "timestamp");

    if (!json_is_boolean(online) || !json_is_integer(timestamp))
        log_limited(LOG_WARN, NULL, "sparkplug_state_invalid reason=\"it must be JSON with online and timestamp\"");
    else if (json_integer_value(timestamp) >= host->timestamp)
        *host = (struct host_state){ .is_online = json_is_true(online), .timestamp = json_integer_value(timestamp) };
    else if (json_is_true(online))
        log_limited(
            LOG_WARN, NULL,
            "sparkplug_state_invalid reason=\"its timestamp is older than the last one, %lld; check the host's clock\"",
            (long long)host->timestamp);
    json_decref(state);
}

/* ---- this broker ---- */

struct local_messages {
    struct cursor messages;
    char         *error;
};

static void publish_on_worker(UNUSED struct worker *w, void *messages)
{
    struct local_messages *l = messages;

    while (cursor_left(&l->messages) > 0 && !*l->error) {
        struct device_message m = { .topic = read_le_view(&l->messages, 2) };

        m.payload = read_le_view(&l->messages, 4);
        if (!service_publish(&m, VIEW_NONE))
            (void)snprintf(l->error, EDGE_ERROR_SIZE, "the broker's limits or topic policy refuse %zu bytes on %.*s",
                           m.payload.len, VIEW_ARG(m.topic));
    }
}

/* At QoS 0 like the births, which would overtake a death that goes through the log. Only a will must have QoS 1. */
void edge_server_publish_local_death(const struct connector_place *p, struct view death)
{
    struct buffer topic = { 0 }, message = { 0 };
    char          error[EDGE_ERROR_SIZE] = "";

    edge_topic(p->conf, "NDEATH", NULL, &topic);
    put_le_view(&message, buffer_view(&topic), 2);
    put_le_view(&message, death, 4);
    reporter_call_and_wait(publish_on_worker, &(struct local_messages){ cursor_of(buffer_view(&message)), error });
    buffer_fini(&topic);
    buffer_fini(&message);
}

struct retained_state {
    struct view     topic;
    struct message *message;
    bool            may_be_on_disk;
};

static void seek_on_worker(UNUSED struct worker *w, void *state)
{
    struct retained_state *s = state;

    hook_retained_sought(s->topic, &s->message);
    if (!s->message)
        hook_retained_may_be_on_disk(s->topic, &s->may_be_on_disk);
}

/* For a host whose connection cannot be watched. */
static void assume_host_served(struct host_state *host)
{
    host->served_ms = clock_monotonic_ms() - min_u64(clock_monotonic_ms(), HOST_DEATH_MS);
}

/* A packet is a sign of life only on the connection that has sent the STATE, and while no message waits for it. */
static void note_sign_of_life(const struct edge_server *s, struct client_sighting seen, uint64_t asked_ms,
                              struct host_state *host)
{
    if (seen.presence == CLIENT_READY && ((uint64_t)seen.connected_s + SECOND_SLACK) * 1000 >= asked_ms - s->state_ms)
        host->served_ms = asked_ms - min_u64(asked_ms, ((uint64_t)seen.silent_s + SECOND_SLACK) * 1000);
}

/* The STATE outlives a host's connection to a failed node, until its will comes. If none comes, the STATE's sender was not the
 * host's own connection, but for example a link, and only the STATE counts. */
static void watch_host(struct edge_server *s, const struct message *state, struct host_state *host)
{
    struct view            username, client_id = message_sender(state, &username);
    uint64_t               asked_ms = clock_monotonic_ms();
    struct client_sighting seen;

    if (!s->watches_host || client_id.len == 0) {
        assume_host_served(host);
        return;
    }
    seen = reporter_find_client(client_id, &s->host_site);
    note_sign_of_life(s, seen, asked_ms, host);
    if (seen.presence != CLIENT_ABSENT) {
        s->will_due_ms = clock_monotonic_ms() + HOST_WILL_MS;
        host->is_unready = seen.presence == CLIENT_SLOW;
    } else {
        host->is_unready = s->watches_host = clock_monotonic_ms() < s->will_due_ms;
    }
}

/* Every node has the retained STATE, wherever the host is connected. */
static void poll_retained_state(struct edge_server *s, struct host_state *host)
{
    struct retained_state found = { .topic = buffer_view(&s->state_topic) };
    struct host_state     before = *host;

    reporter_call_and_wait(seek_on_worker, &found);
    if (found.may_be_on_disk) {
        struct retained_read *read = retained_read_new(service.broker->durable, found.topic, 0);

        while (!found.message && !retained_read_has_ended(read) && retained_read_wait(read))
            found.message = retained_read_take(read);
        retained_read_free(read);
    }
    if (found.message)
        read_state(message_payload(found.message), host);
    if (!before.is_online || host->timestamp != before.timestamp) {
        s->watches_host = true;
        s->host_site = 0;
        s->state_ms = clock_monotonic_ms();
        /* The first STATE may be from before a failure. */
        s->will_due_ms = s->has_polled ? 0 : clock_monotonic_ms() + HOST_WILL_MS;
    }
    s->has_polled = true;
    host->is_unready = false;
    if (found.message && host->is_online)
        watch_host(s, found.message, host);
    message_unref(found.message);
}

/* ---- a connector's broker ---- */

static bool succeeded(const struct edge_server *s, enum status st, char *error)
{
    if (st != ST_OK)
        mqtt_link_explain(s->link, st, error, EDGE_ERROR_SIZE);
    return st == ST_OK;
}

/* At QoS 1 [tck-id-message-flow-edge-node-ncmd-subscribe] [tck-id-message-flow-device-dcmd-subscribe]. */
static enum status subscribe(const struct edge_server *s)
{
    struct buffer node = { 0 }, devices = { 0 }, packet = { 0 };
    enum status   st;

    edge_topic(s->place->conf, "NCMD", NULL, &node);
    edge_topic(s->place->conf, "DCMD", "+", &devices);
    encode_subscribe(&packet, mqtt_link_limits(s->link)->version, mqtt_link_take_id(s->link, 0),
                     (struct subscription_request[]){ { .filter = buffer_view(&node), .qos = 1 },
                                                      { .filter = buffer_view(&devices), .qos = 1 },
                                                      { .filter = buffer_view(&s->state_topic), .qos = 1 } },
                     buffer_len(&s->state_topic) > 0 ? 3 : 2, VIEW(""));
    st = mqtt_link_write(s->link, &packet);
    buffer_fini(&node);
    buffer_fini(&devices);
    buffer_fini(&packet);
    return st;
}

/* A clean session [tck-id-principles-persistence-clean-session-311], with NDEATH as its will [tck-id-payloads-ndeath-will-message].
 * All nodes use one client ID, so the server ends the session of a failed node when the next one connects. */
static bool connect_link(struct edge_server *s, unsigned attempt, char *error)
{
    const struct edge_settings *settings = s->place->parameters;
    char                        default_id[600];
    struct mqtt_link_options    o = { .self.name = s->place->id,
                                      .login = { .server = s->place->server,
                                                 .tls = &s->tls,
                                                 .client_id = *settings->clientid ? settings->clientid : default_id,
                                                 .clean = true,
                                                 .timeout_ms = s->place->timeout_ms,
                                                 .first_server = attempt,
                                                 .will_topic = buffer_view(&s->death_topic),
                                                 .will_payload = buffer_view(&s->death) } };

    (void)snprintf(default_id, sizeof(default_id), "%s:%s", settings->group, settings->node);
    tls_files_init(&s->tls, &o.login.server->ssl, (struct conf *)(uintptr_t)s->place->conf);
    s->link = mqtt_link_open(&o, error, EDGE_ERROR_SIZE);
    return s->link && succeeded(s, subscribe(s), error);
}

struct remote_command {
    const char    *connector;
    struct publish message;
};

static void receive_on_worker(struct worker *w, void *command)
{
    const struct remote_command *c = command;
    struct publish_request       r = { .origin = ORIGIN_LINK, .link = c->connector };

    edge_command_receive(w, &r, c->message.topic, c->message.payload, c->message.qos, c->message.retain);
}

static enum status handle_packet(struct edge_server *s, const struct frame *f, struct view body,
                                 struct host_state *host)
{
    uint8_t               version = mqtt_link_limits(s->link)->version;
    struct remote_command c = { .connector = edge_setting(s->place->conf, "connector") };
    struct suback         granted;

    if (f->type == PACKET_SUBACK && decode_suback(body, version, &granted) == RC_SUCCESS) {
        for (size_t i = 0; i < granted.codes.len; i++) {
            if ((uint8_t)granted.codes.p[i] >= RC_UNSPECIFIED_ERROR)
                return ST_DENIED;
        }
        s->is_subscribed = true;
        return ST_OK;
    }
    if (f->type != PACKET_PUBLISH ||
        decode_publish_from_server(body, f->flags, version, false, &c.message) != RC_SUCCESS)
        return ST_CORRUPT;
    if (view_eq(c.message.topic,
                buffer_view(&s->state_topic))) /* [tck-id-message-flow-edge-node-birth-publish-phid-wait-id] */
        read_state(c.message.payload, host);
    else
        reporter_call_and_wait(receive_on_worker, &c);
    return ST_OK;
}

/* It stops at a change of the host's state, so that the session sees each one. */
static bool poll_link(struct edge_server *s, struct host_state *host, char *error)
{
    enum status  st = mqtt_link_keep_alive(s->link);
    bool         was_online = host->is_online;
    struct frame f;
    struct view  body;

    for (unsigned i = 0; i < PACKETS_PER_POLL && st == ST_OK && host->is_online == was_online; i++) {
        st = mqtt_link_read(s->link, &f, &body);
        st = st == ST_OK ? handle_packet(s, &f, body, host) : st;
    }
    return succeeded(s, st == ST_OK || st == ST_AGAIN ? mqtt_link_settle(s->link) : st, error);
}

/* A PINGRESP shows that the server has read what came before it. */
static bool publish_on_link(const struct edge_server *s, struct cursor messages, char *error)
{
    const struct mqtt_limits *limits = mqtt_link_limits(s->link);
    struct buffer             packets = { 0 };
    bool                      ok = true;

    while (ok && cursor_left(&messages) > 0) {
        struct publish m = { .topic = read_le_view(&messages, 2) };

        m.payload = read_le_view(&messages, 4);
        ok = PUBLISH_HEADER_MAX + m.topic.len + m.payload.len <= limits->max_packet_bytes;
        if (ok)
            encode_publish(&packets, limits->version, &m, VIEW(""));
        else
            (void)snprintf(error, EDGE_ERROR_SIZE, "%zu bytes on %.*s exceed the other broker's Maximum Packet Size",
                           m.payload.len, VIEW_ARG(m.topic));
    }
    ok = ok && succeeded(s, mqtt_link_write(s->link, &packets), error) && succeeded(s, mqtt_link_ping(s->link), error);
    buffer_fini(&packets);
    return ok;
}

/* [tck-id-operational-behavior-edge-node-intentional-disconnect-ndeath] */
static void close_link(struct edge_server *s)
{
    uint8_t        version = mqtt_link_limits(s->link)->version;
    struct buffer  packets = { 0 };
    struct publish death = { .topic = buffer_view(&s->death_topic), .payload = buffer_view(&s->death), .qos = 1, .packet_id = mqtt_link_take_id(s->link, 1) };

    encode_publish(&packets, version, &death, VIEW(""));
    if (version == MQTT_5_0) /* [tck-id-payloads-ndeath-will-message-publisher-disconnect-mqtt50] */
        encode_disconnect(&packets, version, RC_DISCONNECT_WITH_WILL, VIEW(""));
    (void)!mqtt_link_write(s->link, &packets);
    mqtt_link_close(s->link, true);
    buffer_fini(&packets);
}

/* ---- either ---- */

bool edge_server_listens(const struct connector_place *p, char *error)
{
    const struct mqtt_server *server = p->server;
    struct tls_files          tls;
    bool                      listens;

    if (!*edge_setting(p->conf, "connector"))
        return true;
    tls_files_init(&tls, &server->ssl, (struct conf *)(uintptr_t)p->conf);
    listens = mqtt_server_listens(server, &tls, error, EDGE_ERROR_SIZE);
    tls_files_fini(&tls);
    return listens;
}

struct edge_server *edge_server_open(const struct connector_place *p, struct view death, unsigned attempt, char *error)
{
    struct edge_server *s = mem_zalloc(sizeof(*s));

    s->place = p;
    s->is_subscribed = !*edge_setting(p->conf, "connector");
    buffer_append_view(&s->death, death);
    edge_topic(p->conf, "NDEATH", NULL, &s->death_topic);
    if (*edge_setting(p->conf, "primary_host"))
        buffer_printf(&s->state_topic, "spBv1.0/STATE/%s", edge_setting(p->conf, "primary_host"));
    if (s->is_subscribed || connect_link(s, attempt, error))
        return s;
    edge_server_close(s);
    return NULL;
}

void edge_server_close(struct edge_server *s)
{
    if (!s)
        return;
    if (s->link)
        close_link(s);
    else if (s->is_subscribed)
        edge_server_publish_local_death(s->place, buffer_view(&s->death));
    tls_files_fini(&s->tls);
    buffer_fini(&s->death_topic);
    buffer_fini(&s->death);
    buffer_fini(&s->state_topic);
    free(s);
}

bool edge_server_poll(struct edge_server *s, bool *is_subscribed, struct host_state *host, char *error)
{
    bool ok = !s->link || poll_link(s, host, error);

    if (s->link)
        assume_host_served(host);
    else if (buffer_len(&s->state_topic) > 0)
        poll_retained_state(s, host);
    *is_subscribed = s->is_subscribed;
    return ok;
}

/* At QoS 0, and not retained: [tck-id-topics-nbirth-mqtt] [tck-id-topics-dbirth-mqtt] [tck-id-topics-ddata-mqtt]
 * [tck-id-topics-ddeath-mqtt]. */
bool edge_server_publish(struct edge_server *s, struct view messages, char *error)
{
    *error = '\0';
    if (s->link)
        return publish_on_link(s, cursor_of(messages), error);
    reporter_call_and_wait(publish_on_worker, &(struct local_messages){ cursor_of(messages), error });
    return !*error;
}
