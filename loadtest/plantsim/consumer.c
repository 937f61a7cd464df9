/*
 * consumer.c - receives the whole site in a persistent MQTT 5 session, and sends the commands.
 *
 * It uses Paho because libmosquitto stores a QoS 2 PUBLISH twice when the broker repeats it after a reconnect, which
 * would count against the broker. The callbacks run on Paho's threads.
 */
#include <MQTTAsync.h>
#include <limits.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "loadtest/plantsim/run.h"

#define RECONNECT_MS 500
#define ONE_DAY_S    86400

enum consumer_state { CONSUMER_OFFLINE, CONSUMER_CONNECTING, CONSUMER_ONLINE };

struct command {
    struct command      *next;
    struct consumer     *consumer;
    const struct stream *stream;
    uint64_t             seq;
};

struct consumer {
    struct run     *run;
    MQTTAsync       client;
    char            uris[MAX_ADDRESSES][300];
    atomic_size_t   uri_index;
    atomic_uint     state;
    atomic_bool     is_ready, has_reported;
    uint64_t        connect_at_ms;
    struct command *commands; /* all that were sent; Paho may call back for one until it is destroyed */
    struct buffer   payload;
};

static int on_message(void *context, char *topic, int topic_len UNUSED, MQTTAsync_message *m)
{
    struct consumer *c = context;
    uint64_t         seq;

    if (ledger_note_received(&c->run->ledger, topic, m->qos, m->payload, (size_t)m->payloadlen, &seq))
        c->run->progress++;
    MQTTAsync_freeMessage(&m);
    MQTTAsync_free(topic);
    return 1;
}

static void on_lost(void *context, char *cause UNUSED) /* NOLINT(readability-non-const-parameter): Paho's type */
{
    ((struct consumer *)context)->state = CONSUMER_OFFLINE;
}

static void on_subscribe_failed(void *context, MQTTAsync_failureData5 *failure)
{
    struct consumer *c = context;

    if (failure->reasonCode < MQTTREASONCODE_UNSPECIFIED_ERROR)
        return; /* the connection was lost, and the next one subscribes again */
    (void)plantsim_error(CONSUMER_NAME ": the broker refused the subscription: %s",
                         MQTTReasonCode_toString(failure->reasonCode));
    c->run->has_failed = true;
}

static void on_subscribed(void *context, MQTTAsync_successData5 *success UNUSED)
{
    ((struct consumer *)context)->is_ready = true;
}

static void on_connected(void *context, MQTTAsync_successData5 *success)
{
    struct consumer          *c = context;
    MQTTAsync_responseOptions how = MQTTAsync_responseOptions_initializer;
    char                      filter[64];

    c->has_reported = false;
    c->state = CONSUMER_ONLINE;
    if (c->is_ready && success->alt.connect.sessionPresent)
        return;
    if (c->is_ready)
        (void)plantsim_error(CONSUMER_NAME ": the broker has lost the persistent session");
    how.context = c;
    how.onSuccess5 = on_subscribed;
    how.onFailure5 = on_subscribe_failed;
    how.subscribeOptions.noLocal = 1;        /* not its own commands */
    how.subscribeOptions.retainHandling = 2; /* nor what earlier runs retained */
    (void)snprintf(filter, sizeof(filter), "renata/%s/#", c->run->options->site);
    (void)MQTTAsync_subscribe(c->client, filter, 2, &how);
}

static void on_connect_failed(void *context, MQTTAsync_failureData5 *failure)
{
    struct consumer *c = context;
    const char      *reason =
        failure->code >= MQTTREASONCODE_UNSPECIFIED_ERROR ? MQTTReasonCode_toString(failure->code) : failure->message;

    if (!atomic_exchange(&c->has_reported, true))
        (void)plantsim_error(CONSUMER_NAME ": %s: %s", c->uris[c->uri_index], reason ? reason : "cannot connect");
    c->uri_index = (c->uri_index + 1) % c->run->options->consumer_count;
    c->state = CONSUMER_OFFLINE;
}

static void add_integer(MQTTProperties *properties, enum MQTTPropertyCodes code, unsigned value)
{
    (void)MQTTProperties_add(properties, &(MQTTProperty){ .identifier = code, .value.integer4 = value });
}

static void connect_consumer(struct consumer *c)
{
    const struct plantsim_options *o = c->run->options;
    MQTTAsync_connectOptions       how = MQTTAsync_connectOptions_initializer5;
    MQTTAsync_SSLOptions           tls = MQTTAsync_SSLOptions_initializer;
    MQTTProperties                 properties = MQTTProperties_initializer;
    char                           ca[PATH_MAX], certificate[PATH_MAX], key[PATH_MAX], *uri = c->uris[c->uri_index];

    if (o->consumers[0].is_tls) {
        run_certificate_path(c->run, "ca", "pem", ca, sizeof(ca));
        tls.trustStore = ca;
        tls.verify = 1;
        how.ssl = &tls;
    }
    if (o->consumers[0].is_tls && o->certs) {
        run_certificate_path(c->run, CONSUMER_NAME, "pem", certificate, sizeof(certificate));
        run_certificate_path(c->run, CONSUMER_NAME, "key", key, sizeof(key));
        tls.keyStore = certificate;
        tls.privateKey = key;
    }
    add_integer(&properties, MQTTPROPERTY_CODE_SESSION_EXPIRY_INTERVAL, ONE_DAY_S);
    how.connectProperties = &properties;
    how.cleanstart = c->run->ledger.boot == 1 && !c->is_ready; /* a later boot collects what an earlier one is owed */
    how.keepAliveInterval = 30;
    how.connectTimeout = 10;
    how.serverURIs = &uri;
    how.serverURIcount = 1;
    how.username = o->username;
    how.password = o->username ? o->password : NULL;
    how.context = c;
    how.onSuccess5 = on_connected;
    how.onFailure5 = on_connect_failed;
    c->state = CONSUMER_CONNECTING;
    c->connect_at_ms = clock_monotonic_ms() + RECONNECT_MS;
    if (MQTTAsync_connect(c->client, &how) != MQTTASYNC_SUCCESS)
        c->state = CONSUMER_OFFLINE;
    MQTTProperties_free(&properties);
}

static void note_outcome(const struct command *command, bool is_acked)
{
    ledger_note(&command->consumer->run->ledger, is_acked ? LEDGER_ACKED : LEDGER_REFUSED, command->stream,
                command->seq, clock_unix_us(), NULL, 0);
}

static void on_command_acked(void *context, MQTTAsync_successData5 *success UNUSED) { note_outcome(context, true); }

static void on_command_failed(void *context, MQTTAsync_failureData5 *failure)
{
    if (failure->reasonCode >= MQTTREASONCODE_UNSPECIFIED_ERROR)
        note_outcome(context, false);
}

static void send_command(struct consumer *c, struct stream *s)
{
    MQTTAsync_responseOptions how = MQTTAsync_responseOptions_initializer;
    struct command           *command = mem_alloc(sizeof(*command));
    struct view               payload;

    *command = (struct command){ c->commands, c, s, s->seq };
    c->commands = command;
    payload_write(&c->payload, s, &c->run->context, 0);
    payload = buffer_view(&c->payload);
    ledger_note(&c->run->ledger, LEDGER_OFFERED, s, s->seq++, clock_unix_us(), payload.p, payload.len);
    how.context = command;
    how.onSuccess5 = on_command_acked;
    how.onFailure5 = on_command_failed;
    add_integer(&how.properties, MQTTPROPERTY_CODE_MESSAGE_EXPIRY_INTERVAL, COMMAND_EXPIRY_S);
    (void)MQTTAsync_send(c->client, s->topic, (int)payload.len, payload.p, s->qos, 0,
                         &how); /* else never acknowledged */
    MQTTProperties_free(&how.properties);
}

void consumer_poll(struct consumer *c)
{
    struct run *r = c->run;

    if (c->state == CONSUMER_OFFLINE && clock_monotonic_ms() >= c->connect_at_ms)
        connect_consumer(c);
    if (r->phase != RUN_PUBLISHING || r->options->is_fill)
        return;
    for (size_t i = 0; i < r->plant->device_count; i++) {
        struct stream *s = &r->plant->devices[i].command;

        for (; s->due_us < min_u64(run_plant_time_us(r), r->end_us); stream_advance(s)) {
            if (c->state == CONSUMER_ONLINE)
                send_command(c, s);
            else
                ledger_note(&r->ledger, LEDGER_MISSED, s, s->seq, clock_unix_us(), NULL, 0);
        }
    }
}

bool consumer_is_ready(const struct consumer *c) { return c->is_ready; }

struct consumer *consumer_new(struct run *r)
{
    MQTTAsync_createOptions how = MQTTAsync_createOptions_initializer5;
    struct consumer        *c = mem_zalloc(sizeof(*c));
    char                    id[64];
    int                     error;

    c->run = r;
    for (size_t i = 0; i < r->options->consumer_count; i++) {
        const struct address *a = &r->options->consumers[i];
        bool                  is_ipv6 = strchr(a->host, ':') != NULL;

        (void)snprintf(c->uris[i], sizeof(c->uris[i]), "%s://%s%s%s:%d", a->is_tls ? "ssl" : "tcp", is_ipv6 ? "[" : "",
                       a->host, is_ipv6 ? "]" : "", a->port);
    }
    (void)snprintf(id, sizeof(id), "%s-" CONSUMER_NAME, r->options->site);
    error = MQTTAsync_createWithOptions(&c->client, c->uris[0], id, MQTTCLIENT_PERSISTENCE_NONE, NULL, &how);
    if (error != MQTTASYNC_SUCCESS) {
        (void)plantsim_error(CONSUMER_NAME ": %s: %s", c->uris[0], MQTTAsync_strerror(error));
        free(c);
        return NULL;
    }
    (void)MQTTAsync_setCallbacks(c->client, c, on_lost, on_message, NULL);
    return c;
}

static void on_disconnected(void *context, MQTTAsync_successData5 *success UNUSED) { on_lost(context, NULL); }

void consumer_free(struct consumer *c)
{
    MQTTAsync_disconnectOptions how = MQTTAsync_disconnectOptions_initializer5;

    if (!c)
        return;
    how.context = c;
    how.onSuccess5 = on_disconnected;
    how.timeout = 1000;
    if (c->state == CONSUMER_ONLINE && MQTTAsync_disconnect(c->client, &how) == MQTTASYNC_SUCCESS)
        for (uint64_t until_ms = clock_monotonic_ms() + 2000;
             c->state == CONSUMER_ONLINE && clock_monotonic_ms() < until_ms;)
            (void)usleep(1000);
    MQTTAsync_destroy(&c->client);
    while (c->commands) {
        struct command *command = c->commands;

        c->commands = command->next;
        free(command);
    }
    buffer_fini(&c->payload);
    free(c);
}
