/* kafka.c - see kafka.h. */
#include "bridge/connectors/kafka.h"

#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/pem.h"
#include "broker/lib/client/server.h"
#include "broker/lib/client/tls_as_pem.h"

CONF_SECTION_SCHEMA(kafka_server, KAFKA_SERVER)

#define AUTHENTICATION(F)                                              \
    F(STRING, mechanism, "plain", IS(.one_of = "plain scram_sha_256 scram_sha_512", .any_case = true), \
      "SASL mechanism.")                                                                               \
    F(STRING, username, "",       IS(.required = true), "User name.")                  \
    F(SECRET, password, "",       NULL, "Password.")
CONF_SECTION(kafka_authentication, AUTHENTICATION)
CONF_RAW_FIELDS(kafka_server, authentication, kafka_authentication)

/* clang-format off */
#define SOCKET(F) \
    F(BYTES, sndbuf, "1MB", NULL, "No effect.") \
    F(BYTES, recbuf, "1MB", NULL, "No effect.") \
    F(BOOL, nodelay, "true", NULL, "No effect.") \
    F(STRING, tcp_keepalive, "none", NULL, "No effect.")
CONF_SECTION(kafka_socket, SOCKET)
CONF_RAW_FIELDS(any, socket_opts, kafka_socket)
/* clang-format on */

enum {
    SESSION_TIMEOUT_MS = 10000,
    CERTIFICATE_CHECK_MS = 5000,
    HELD_REQUEST_MS = 60000,        /* Event Hubs may hold a request for so long */
    STALL_MARGIN_MS = 15000,
    SOCKET_TIMEOUT_MAX_MS = 300000, /* librdkafka's limit */
};

void kafka_set(struct kafka_settings *s, const char *name, const char *value)
{
    char why[160];

    if (rd_kafka_conf_set(s->conf, name, value, why, sizeof(why)) != RD_KAFKA_CONF_OK && !s->error[0])
        (void)snprintf(s->error, sizeof(s->error), "%s: %s", name, why);
}

void kafka_set_number(struct kafka_settings *s, const char *name, uint64_t value)
{
    char text[24];

    (void)snprintf(text, sizeof(text), "%llu", (unsigned long long)value);
    kafka_set(s, name, text);
}

/* librdkafka's name for the mechanism; NULL: this build does not have it. */
static const char *sasl_mechanism(const char *setting)
{
    static const char *const names[][2] = { { "plain", "PLAIN" },
                                            { "scram_sha_256", "SCRAM-SHA-256" },
                                            { "scram_sha_512", "SCRAM-SHA-512" } };

    for (size_t i = 0; i < ARRAY_LEN(names); i++)
        if (strcasecmp(setting, names[i][0]) == 0)
            return names[i][1];
    return NULL;
}

bool kafka_validate(const struct connector_place *p, struct buffer *why)
{
    const struct conf_value *login = ((const struct kafka_server *)p->server)->authentication;
    const struct conf_value *mechanism = conf_value_get(login, VIEW("mechanism"));
    const char              *wanted = NULL;

    if (conf_value_is_scalar(login) && strcmp(login->text, "none") != 0)
        wanted = login->text;
    else if (conf_value_is_scalar(mechanism) && !sasl_mechanism(mechanism->text))
        wanted = mechanism->text;
    else if (conf_value_get(login, VIEW("kerberos_principal")))
        wanted = "Kerberos";
    else if (login && login->type == CONF_V_OBJECT && !conf_value_get(login, VIEW("username")))
        wanted = "without a username";
    if (wanted)
        buffer_printf(
            why, "authentication %s is not supported; use none, or the mechanism plain, scram_sha_256 or scram_sha_512",
            wanted);
    return !wanted;
}

static void set_authentication(struct kafka_settings *s, const struct connector_place *p,
                               const struct kafka_server *server)
{
    const struct kafka_authentication *a;
    struct conf_section                section = { 0 };
    struct buffer                      why;

    buffer_init(&why);
    if (conf_section_read(kafka_authentication_schema(), p->conf, server->authentication, &section, &why) == ST_OK) {
        a = section.settings;
        kafka_set(s, "sasl.mechanisms", sasl_mechanism(a->mechanism));
        kafka_set(s, "sasl.username", a->username);
        kafka_set(s, "sasl.password", a->password);
    } else {
        (void)snprintf(s->error, sizeof(s->error), "%.*s", VIEW_ARG(buffer_view(&why)));
    }
    conf_section_free(&section);
    buffer_fini(&why);
}

void kafka_set_tls(struct kafka_settings *s, const struct http_tls *tls)
{
    struct http_tls pem = tls_as_pem(tls);

    s->tls = tls;
    kafka_set(s, "enable.ssl.certificate.verification", tls->verify ? "true" : "false");
    if (!tls->verify)
        kafka_set(s, "ssl.endpoint.identification.algorithm", "none");
    if (*pem.ca_file)
        kafka_set(s, "ssl.ca.location", pem.ca_file);
    if (*pem.cert_file)
        kafka_set(s, "ssl.certificate.location", pem.cert_file);
    if (*pem.key_file)
        kafka_set(s, "ssl.key.location", pem.key_file);
    if (*tls->key_password)
        kafka_set(s, "ssl.key.password", tls->key_password);
}

static X509 *load_accepted_certificate(const struct http_tls *tls)
{
    return tls && *tls->cert_file ? pem_take_first(pem_load_as_openssl(tls_as_pem(tls).cert_file, 1)) : NULL;
}

bool kafka_has_renewal(struct kafka_service *k, char *error, size_t error_size)
{
    X509 *accepted;
    bool  differs;

    if (!k->certificate || clock_monotonic_ms() < k->certificate_due_ms)
        return false;
    k->certificate_due_ms = clock_monotonic_ms() + CERTIFICATE_CHECK_MS;
    accepted = load_accepted_certificate(k->tls);
    differs = accepted && X509_cmp(accepted, k->certificate) != 0;
    if (differs)
        (void)snprintf(error, error_size, "reconnecting with the renewed certificate");
    X509_free(accepted);
    return differs;
}

struct plain_kafka {
    struct kafka_service service;
    struct tls_files     tls;
};

static void configure_kafka(struct kafka_service *k, struct kafka_settings *s)
{
    const struct kafka_server *server = k->place->server;
    bool                       asks = server->authentication && server->authentication->type == CONF_V_OBJECT,
         secure = server->ssl.enable || k->requires_tls;
    struct buffer hosts;

    buffer_init(&hosts);
    for (size_t i = 0; i < server->bootstrap_hosts.count; i++)
        buffer_printf(&hosts, "%s%s", i ? "," : "", server->bootstrap_hosts.items[i]);
    buffer_append(&hosts, "", 1);
    kafka_set(s, "bootstrap.servers", buffer_view(&hosts).p);
    buffer_fini(&hosts);
    kafka_set(s, "client.id", "mainspring");
    kafka_set(s, "security.protocol", asks ? (secure ? "sasl_ssl" : "sasl_plaintext") : secure ? "ssl" : "plaintext");
    kafka_set_number(s, "socket.connection.setup.timeout.ms", max_u64(server->connect_timeout, 1000));
    kafka_set_number(s, "reconnect.backoff.max.ms", 1000);
    if (asks)
        set_authentication(s, k->place, server);
    if (secure)
        kafka_set_tls(s, &CONTAINER_OF(k, struct plain_kafka, service)->tls.tls);
}

static bool explain_kafka(struct kafka_service *k, rd_kafka_resp_err_t e, char *error, size_t error_size)
{
    if (k->topic && kafka_is_missing_topic(e))
        (void)snprintf(error, error_size, "the topic %.80s does not exist: correct its name, or create it", k->topic);
    else if (k->topic && e == RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED)
        (void)snprintf(error, error_size, "the user needs the ACL %s on the topic %.80s: %s",
                       k->place->is_source ? "Read" : "Write", k->topic, rd_kafka_err2str(e));
    return false;
}

static void destroy_kafka(struct kafka_service *k)
{
    struct plain_kafka *plain = CONTAINER_OF(k, struct plain_kafka, service);

    tls_files_fini(&plain->tls);
    free(plain);
}

struct kafka_service *kafka_service_new(const struct connector_place *p)
{
    const struct kafka_server *server = p->server;
    struct plain_kafka        *plain = mem_zalloc(sizeof(*plain));

    plain->service =
        (struct kafka_service){ .place = p,
                                .answer_timeout_ms = server->connect_timeout + server->metadata_request_timeout,
                                .creates_topics = server->allow_auto_topic_creation,
                                .session_timeout_ms = SESSION_TIMEOUT_MS,
                                .configure = configure_kafka,
                                .explain = explain_kafka,
                                .destroy = destroy_kafka };
    tls_files_init(&plain->tls, &server->ssl, (struct conf *)(uintptr_t)p->conf);
    return &plain->service;
}

void kafka_service_free(struct kafka_service *k)
{
    kafka_line_free(k->line);
    X509_free(k->certificate);
    k->destroy(k);
}

bool kafka_attend(struct kafka_service *k, rd_kafka_t *client, char *error, size_t error_size)
{
    k->progress = kafka_line_review(k->line, k->is_waiting, clock_monotonic_ms());
    return !k->attend || k->attend(k, client, error, error_size);
}

bool kafka_describe(struct kafka_service *k, rd_kafka_resp_err_t e, char *error, size_t error_size)
{
    (void)snprintf(error, error_size, "%s",
                   e == RD_KAFKA_RESP_ERR__IN_PROGRESS ? "not acknowledged yet" : rd_kafka_err2str(e));
    return k->explain && k->explain(k, e, error, error_size);
}

static void on_log(const rd_kafka_t *client, int level, const char *facility, const char *text)
{
    struct kafka_service *k = client ? rd_kafka_opaque(client) : NULL;

    if (k && strcmp(facility, "FAIL") == 0)
        atomic_store(&k->has_lost_connection, true);
    if (k && (strstr(text, "Timed out ProduceRequest") || strstr(text, "Timed out FetchRequest")))
        atomic_store(&k->has_timed_out, true);
    if (k && k->note_failure && level <= 3 && strcmp(facility, "FAIL") == 0)
        k->note_failure(k, text);
    log_limited(level <= 3 ? LOG_WARN : LOG_DEBUG, NULL, "kafka_client facility=%s text=\"%s\"", facility, text);
}

static int open_socket(int domain, int type, int protocol, void *service)
{
    return kafka_line_open_socket(((struct kafka_service *)service)->line, domain, type, protocol);
}

static int close_socket(int fd, void *service)
{
    return kafka_line_close_socket(((struct kafka_service *)service)->line, fd);
}

static void watch_line(struct kafka_settings *s, struct kafka_service *k)
{
    uint64_t held_ms = max_u64(max_u64(k->place->timeout_ms, k->answer_timeout_ms), HELD_REQUEST_MS);

    if (!k->line)
        k->line = kafka_line_new(held_ms + STALL_MARGIN_MS);
    kafka_set_number(s, "socket.timeout.ms", SOCKET_TIMEOUT_MAX_MS);
    rd_kafka_conf_set_socket_cb(s->conf, open_socket);
    rd_kafka_conf_set_closesocket_cb(s->conf, close_socket);
}

rd_kafka_t *kafka_open(struct kafka_settings *s, rd_kafka_type_t type, struct kafka_service *k, char *error,
                       size_t error_size)
{
    rd_kafka_t *client = NULL;

    kafka_set(s, "allow.auto.create.topics", k->creates_topics ? "true" : "false");
    watch_line(s, k);
    k->configure(k, s);
    k->tls = s->tls;
    X509_free(k->certificate);
    k->certificate = load_accepted_certificate(k->tls);
    rd_kafka_conf_set_opaque(s->conf, k);
    rd_kafka_conf_set_log_cb(s->conf, on_log);
    if (s->error[0])
        (void)snprintf(error, error_size, "%s", s->error);
    else
        client = rd_kafka_new(type, s->conf, error, error_size);
    if (!client)
        rd_kafka_conf_destroy(s->conf);
    s->conf = NULL;
    if (!client || kafka_answers(client, k, error, error_size))
        return client;
    rd_kafka_destroy_flags(client, RD_KAFKA_DESTROY_F_NO_CONSUMER_CLOSE);
    return NULL;
}

/* The error that makes the answer's topics unusable. Among several, one that is forbidden says nothing about the others. */
static rd_kafka_resp_err_t topic_error(const struct kafka_service *k, const struct rd_kafka_metadata *m)
{
    rd_kafka_resp_err_t e = RD_KAFKA_RESP_ERR_NO_ERROR;

    if (!k->topic && k->place->parameters)
        return e;    /* the list need not have the topics that it will use */
    for (int i = 0; i < m->topic_cnt; i++) {
        e = m->topics[i].err;
        if (e != RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED &&
            !(k->topic && !k->creates_topics && kafka_is_missing_topic(e)))
            return RD_KAFKA_RESP_ERR_NO_ERROR;
    }
    return e;
}

/*
 * Waits in steps, because the node may stop. They grow, because an answer has to arrive within one. Without a topic it asks
 * about all: librdkafka's request for "the known topics" may have them created, whatever allow.auto.create.topics says.
 */
bool kafka_answers(rd_kafka_t *client, struct kafka_service *k, char *error, size_t error_size)
{
    enum { RETRY_PAUSE_MS = 100 };
    const struct rd_kafka_metadata *m = NULL;
    rd_kafka_topic_t               *topic = k->topic ? rd_kafka_topic_new(client, k->topic, NULL) : NULL;
    uint64_t                        until_ms = clock_monotonic_ms() + k->answer_timeout_ms;
    unsigned                        step_ms = 500;
    rd_kafka_resp_err_t             e = RD_KAFKA_RESP_ERR__TRANSPORT;
    bool                            attended;

    while ((attended = kafka_attend(k, client, error, error_size))) {
        e = rd_kafka_metadata(client, !topic, topic, &m, (int)step_ms);
        /* librdkafka 2.8 cannot parse a list of many forbidden topics. The server has answered, and each action checks its own. */
        if (!topic && e == RD_KAFKA_RESP_ERR__BAD_MSG)
            return true;
        step_ms = min_u32(step_ms + 500, 2000);
        if (e == RD_KAFKA_RESP_ERR_NO_ERROR || clock_monotonic_ms() >= until_ms || atomic_load(k->place->stopping))
            break;
        if (e != RD_KAFKA_RESP_ERR__TIMED_OUT && e != RD_KAFKA_RESP_ERR__TRANSPORT) /* it came at once */
            (void)!server_wait_any(NULL, 0, clock_monotonic_ms() + RETRY_PAUSE_MS);
    }
    if (e == RD_KAFKA_RESP_ERR_NO_ERROR) {
        e = topic_error(k, m);
        rd_kafka_metadata_destroy(m);
    }
    if (attended && e == RD_KAFKA_RESP_ERR__TIMED_OUT && k->progress.received_ms + k->answer_timeout_ms / 2 > until_ms)
        e = RD_KAFKA_RESP_ERR_NO_ERROR; /* answers keep arriving, but none within a step */
    if (attended && e != RD_KAFKA_RESP_ERR_NO_ERROR)
        (void)kafka_describe(k, e, error, error_size);
    if (topic)
        rd_kafka_topic_destroy(topic);
    return e == RD_KAFKA_RESP_ERR_NO_ERROR;
}
