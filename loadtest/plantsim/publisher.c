/*
 * publisher.c - a device's connection, on libmosquitto and on a thread of its own.
 *
 *               MQTT    TLS        in flight   while the broker is away
 *   S7-1500     3.1.1   1.2        1           misses its values
 *   QuantumX    5       1.2, 1.3   20          misses its values
 *   Moxa        3.1.1   1.2, 1.3   20          stores them, and replays 500 a second with their old time stamps
 *
 * All reconnect after a fixed second, without jitter, as PLCs do.
 */
#include <errno.h>
#include <limits.h>
#include <mosquitto.h>
#include <mqtt_protocol.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "loadtest/plantsim/run.h"

#define WINDOW           20
#define RECONNECT_MS     1000
#define MAX_WAIT_MS      50
#define MAX_LAG_US       (2 * SECOND_US) /* a device without a buffer drops a value that is this late */
#define REPLAY_PERIOD_US 2000
#define FILL_LEAD_US     (5 * SECOND_US) /* --fill: how far a device may be ahead of the slowest */

struct in_flight {
    int                  mid;
    const struct stream *stream;
    uint64_t             seq;
};

struct publisher {
    struct run       *run;
    struct device    *device;
    pthread_t         thread;
    bool              is_started;
    SSL_CTX          *tls;
    struct mosquitto *client;
    bool              is_session_reset; /* what an earlier run left in the broker is gone */
    bool              has_socket, is_connected;
    uint64_t          connect_at_ms, replay_at_us;
    char              problem[256], reported[256];
    struct in_flight  window[WINDOW];
    size_t            in_flight;
    struct buffer     payload;
    struct buffer     unanswered; /* sequence numbers of commands */
    atomic_bool       is_ready, is_done;
    atomic_ullong     next_due_us;
};

static bool is_clean(const struct publisher *p) { return !p->device->is_persistent || !p->is_session_reset; }

static void note_problem(struct publisher *p, const char *text)
{
    if (!p->problem[0])
        (void)snprintf(p->problem, sizeof(p->problem), "%s", text);
}

static void on_log(struct mosquitto *client UNUSED, void *context, int level, const char *text)
{
    if (level == MOSQ_LOG_ERR)
        note_problem(context, text);
}

static void on_connect(struct mosquitto *client, void *context, int code)
{
    struct publisher *p = context;
    struct stream    *state = device_stream(p->device, CLASS_STATE);

    if (code != 0) {
        note_problem(p, code < 0x80 ? mosquitto_connack_string(code) : mosquitto_reason_string(code));
        return;
    }
    p->is_connected = true;
    p->problem[0] = p->reported[0] = '\0';
    if (p->device->is_persistent && !p->is_session_reset)
        return;
    if (state)
        state->due_us = p->run->phase == RUN_CONNECTING ? 0 : run_plant_time_us(p->run);
    if (device_stream(p->device, CLASS_ANSWER))
        (void)mosquitto_subscribe(client, NULL, p->device->command.topic, 2);
    else
        p->is_ready = true;
}

static void on_subscribe(struct mosquitto *client UNUSED, void *context, int mid UNUSED, int count, const int *granted)
{
    struct publisher *p = context;

    if (count == 1 && granted[0] == 2) {
        p->is_ready = true;
        return;
    }
    (void)plantsim_error("%s: the broker did not grant QoS 2 for %s", p->device->id, p->device->command.topic);
    p->run->has_failed = true;
}

static void on_publish(struct mosquitto *client UNUSED, void *context, int mid, int code,
                       const mosquitto_property *properties UNUSED)
{
    struct publisher *p = context;

    for (size_t i = 0; i < p->in_flight; i++) {
        if (p->window[i].mid != mid)
            continue;
        ledger_note(&p->run->ledger, code < 0x80 ? LEDGER_ACKED : LEDGER_REFUSED, p->window[i].stream, p->window[i].seq,
                    clock_unix_us(), NULL, 0);
        p->window[i] = p->window[--p->in_flight];
        p->run->progress++;
        return;
    }
}

static void on_message(struct mosquitto *client UNUSED, void *context, const struct mosquitto_message *m)
{
    struct publisher *p = context;
    uint64_t          seq;

    p->is_done = false;
    if (ledger_note_received(&p->run->ledger, m->topic, m->qos, m->payload, (size_t)m->payloadlen, &seq))
        buffer_append(&p->unanswered, &seq, sizeof(seq));
    p->run->progress++;
}

static void create_client(struct publisher *p)
{
    static const char              will[] = "{\"v\":1,\"state\":\"offline\"}";
    const struct plantsim_options *o = p->run->options;
    const struct stream           *state = device_stream(p->device, CLASS_STATE);
    char                           id[64];

    (void)snprintf(id, sizeof(id), "%s-%s", o->site, p->device->id);
    p->client = mosquitto_new(id, is_clean(p), p);
    if (!p->client)
        abort(); /* out of memory */
    (void)mosquitto_int_option(p->client, MOSQ_OPT_PROTOCOL_VERSION,
                               p->device->type == DEVICE_QUANTUMX ? MQTT_PROTOCOL_V5 : MQTT_PROTOCOL_V311);
    (void)mosquitto_int_option(p->client, MOSQ_OPT_TCP_NODELAY, 1);
    if (p->tls) {
        (void)mosquitto_int_option(p->client, MOSQ_OPT_SSL_CTX_WITH_DEFAULTS, 0);
        (void)mosquitto_void_option(p->client, MOSQ_OPT_SSL_CTX, p->tls);
    }
    if (o->username)
        (void)mosquitto_username_pw_set(p->client, o->username, o->password);
    if (state)
        (void)mosquitto_will_set(p->client, state->topic, sizeof(will) - 1, will, 1, true);
    mosquitto_log_callback_set(p->client, on_log);
    mosquitto_connect_callback_set(p->client, on_connect);
    mosquitto_subscribe_callback_set(p->client, on_subscribe);
    mosquitto_publish_v5_callback_set(p->client, on_publish);
    mosquitto_message_callback_set(p->client, on_message);
}

/* libmosquitto would send its unacknowledged messages again, which only a persistent session may do. */
static void discard_client(struct publisher *p)
{
    if (p->is_connected)
        (void)mosquitto_disconnect(p->client);
    mosquitto_destroy(p->client);
    p->client = NULL;
    p->in_flight = 0;
    p->has_socket = p->is_connected = false;
}

static void handle_failure(struct publisher *p, int error)
{
    const struct address *a = &p->run->options->broker;
    bool                  had_socket = p->has_socket;

    note_problem(p, error == MOSQ_ERR_ERRNO ? strerror(errno) : mosquitto_strerror(error));
    if (strcmp(p->problem, p->reported) != 0)
        (void)plantsim_error("%s: %s port %d: %s", p->device->id, a->host, a->port, p->problem);
    memcpy(p->reported, p->problem, sizeof(p->reported));
    p->problem[0] = '\0';
    p->has_socket = p->is_connected = false;
    p->connect_at_ms = clock_monotonic_ms() + RECONNECT_MS;
    if (had_socket && is_clean(p))
        discard_client(p);
}

static void connect_client(struct publisher *p)
{
    const struct address *a = &p->run->options->broker;
    mosquitto_property   *properties = NULL;
    int                   error;

    if (!p->client)
        create_client(p);
    if (p->device->type == DEVICE_QUANTUMX && !is_clean(p))
        (void)mosquitto_property_add_int32(&properties, MQTT_PROP_SESSION_EXPIRY_INTERVAL, 3600);
    error = mosquitto_connect_bind_v5(p->client, a->host, a->port, p->device->type == DEVICE_S7 ? 30 : 60, NULL,
                                      properties);
    if (error == MOSQ_ERR_SUCCESS)
        p->has_socket = true;
    else
        handle_failure(p, error);
    mosquitto_property_free_all(&properties);
}

static bool can_send(const struct publisher *p)
{
    bool is_one_at_a_time = p->device->type == DEVICE_S7 && !p->run->options->is_fill;

    return p->is_connected && p->in_flight < (is_one_at_a_time ? 1 : WINDOW);
}

static void send_due(struct publisher *p, struct stream *s, uint64_t answers)
{
    struct run *r = p->run;
    uint64_t    due_unix_us = r->options->is_fill ? clock_unix_us() : r->context.start_unix_us + s->due_us;
    struct view payload;
    int         mid = 0, error;

    payload_write(&p->payload, s, &r->context, answers);
    payload = buffer_view(&p->payload);
    ledger_note(&r->ledger, LEDGER_OFFERED, s, s->seq, due_unix_us, payload.p, payload.len);
    error = mosquitto_publish(p->client, &mid, s->topic, (int)payload.len, payload.p, s->qos,
                              s->class == CLASS_STATE || s->class == CLASS_HART);
    if (error == MOSQ_ERR_OVERSIZE_PACKET || error == MOSQ_ERR_QOS_NOT_SUPPORTED)
        ledger_note(&r->ledger, LEDGER_REFUSED, s, s->seq, clock_unix_us(), NULL, 0);
    else if (s->qos > 0) /* after a network error libmosquitto keeps it, and the loop meets that error */
        p->window[p->in_flight++] = (struct in_flight){ mid, s, s->seq };
    s->seq++;
    stream_advance(s);
}

static void miss_due(struct publisher *p, struct stream *s)
{
    payload_write(&p->payload, s, &p->run->context, 0); /* the signals move on all the same */
    ledger_note(&p->run->ledger, LEDGER_MISSED, s, s->seq, p->run->context.start_unix_us + s->due_us, NULL, 0);
    stream_advance(s);
}

static void answer_commands(struct publisher *p)
{
    struct stream *s = device_stream(p->device, CLASS_ANSWER);
    uint64_t       seq;

    while (s && buffer_len(&p->unanswered) > 0 && can_send(p)) {
        memcpy(&seq, buffer_view(&p->unanswered).p, sizeof(seq));
        buffer_consume(&p->unanswered, sizeof(seq));
        s->due_us = run_plant_time_us(p->run);
        send_due(p, s, seq);
    }
}

/* The plant time up to which messages are due. */
static uint64_t horizon_us(const struct run *r)
{
    uint64_t slowest_us = NEVER_US - FILL_LEAD_US;

    if (!r->options->is_fill)
        return run_plant_time_us(r);
    for (size_t i = 0; i < r->plant->device_count; i++)
        slowest_us = min_u64(slowest_us, r->publishers[i]->next_due_us);
    return slowest_us + FILL_LEAD_US;
}

/* Returns the milliseconds until more is due. */
static int publish_due(struct publisher *p)
{
    bool           is_fill = p->run->options->is_fill, stores = is_fill || p->device->type == DEVICE_MOXA;
    uint64_t       now_us = horizon_us(p->run);
    struct stream *s;

    while ((s = device_next_stream(p->device)) && s->due_us < p->run->end_us) {
        uint64_t send_at_us = max_u64(s->due_us, p->replay_at_us);

        p->next_due_us = s->due_us;
        if (send_at_us > now_us)
            return is_fill ? 2 : (int)min_u64((send_at_us - now_us + 999) / 1000, MAX_WAIT_MS);
        if (!stores && s->class != CLASS_STATE && (!p->is_connected || now_us - s->due_us > MAX_LAG_US)) {
            miss_due(p, s);
            continue;
        }
        if (!can_send(p))
            return MAX_WAIT_MS;
        send_due(p, s, 0);
        if (stores && !is_fill)
            p->replay_at_us = now_us + REPLAY_PERIOD_US;
    }
    p->next_due_us = NEVER_US;
    return MAX_WAIT_MS;
}

static void serve_connection(struct publisher *p, int wait_ms)
{
    int error;

    if (!p->has_socket && clock_monotonic_ms() >= p->connect_at_ms)
        connect_client(p);
    if (!p->has_socket) {
        (void)usleep((useconds_t)wait_ms * 1000);
        return;
    }
    error = mosquitto_loop(p->client, wait_ms, 1);
    if (error != MOSQ_ERR_SUCCESS) {
        handle_failure(p, error);
    } else if (p->is_connected && p->device->is_persistent && !p->is_session_reset) {
        discard_client(p);
        p->is_session_reset = true;
    }
}

static void *publisher_main(void *context)
{
    struct publisher *p = context;
    unsigned          phase;

    while ((phase = p->run->phase) != RUN_OVER) {
        int wait_ms = MAX_WAIT_MS;

        if (phase != RUN_CONNECTING) {
            answer_commands(p);
            if (phase == RUN_PUBLISHING)
                wait_ms = publish_due(p);
            p->is_done = p->in_flight == 0 && buffer_len(&p->unanswered) == 0 &&
                         (phase == RUN_DRAINING || p->next_due_us == NEVER_US);
        }
        serve_connection(p, wait_ms);
    }
    discard_client(p);
    return NULL;
}

static bool load_tls(struct publisher *p)
{
    const char *host = p->run->options->broker.host;
    char        path[PATH_MAX];
    bool        is_loaded;

    p->tls = SSL_CTX_new(TLS_client_method());
    run_certificate_path(p->run, "ca", "pem", path, sizeof(path));
    is_loaded = p->tls && SSL_CTX_load_verify_file(p->tls, path) == 1;
    if (is_loaded && p->run->options->certs) {
        run_certificate_path(p->run, p->device->id, "pem", path, sizeof(path));
        is_loaded = SSL_CTX_use_certificate_chain_file(p->tls, path) == 1;
    }
    if (is_loaded && p->run->options->certs) {
        run_certificate_path(p->run, p->device->id, "key", path, sizeof(path));
        is_loaded = SSL_CTX_use_PrivateKey_file(p->tls, path, SSL_FILETYPE_PEM) == 1;
    }
    if (!is_loaded)
        return plantsim_error("cannot load %s: %s", path,
                              access(path, R_OK) != 0 ? strerror(errno) : ERR_error_string(ERR_get_error(), NULL));
    SSL_CTX_set_verify(p->tls, SSL_VERIFY_PEER, NULL);
    if (p->device->type == DEVICE_S7)
        (void)SSL_CTX_set_max_proto_version(p->tls, TLS1_2_VERSION);
    return X509_VERIFY_PARAM_set1_ip_asc(SSL_CTX_get0_param(p->tls), host) == 1 ||
           X509_VERIFY_PARAM_set1_host(SSL_CTX_get0_param(p->tls), host, 0) == 1;
}

struct publisher *publisher_new(struct run *r, struct device *d)
{
    struct publisher *p = mem_zalloc(sizeof(*p));

    p->run = r;
    p->device = d;
    if (r->options->broker.is_tls && !load_tls(p)) {
        publisher_free(p);
        return NULL;
    }
    return p;
}

void publisher_start(struct publisher *p)
{
    int error = pthread_create(&p->thread, NULL, publisher_main, p);

    p->is_started = error == 0;
    if (error) {
        (void)plantsim_error("cannot start a thread: %s", strerror(error));
        p->run->has_failed = true;
    }
}

void publisher_join(struct publisher *p)
{
    if (p && p->is_started)
        (void)pthread_join(p->thread, NULL);
}

void publisher_free(struct publisher *p)
{
    if (!p)
        return;
    SSL_CTX_free(p->tls);
    buffer_fini(&p->payload);
    buffer_fini(&p->unanswered);
    free(p);
}

bool publisher_is_ready(const struct publisher *p) { return p->is_ready; }
bool publisher_is_done(const struct publisher *p) { return p->is_done; }
