/* kafka.c - see kafka.h. */
#include "bridge/connectors/kafka.h"

#include <stdio.h>
#include <strings.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"

CONF_SECTION_SCHEMA(kafka_server, KAFKA_SERVER)

#define AUTHENTICATION(F)                                              \
    F(STRING, mechanism, "plain", NULL, "SASL mechanism.")             \
    F(STRING, username, "",       NULL, "User name.")                  \
    F(SECRET, password, "",       NULL, "Password.")
CONF_SECTION(kafka_authentication, AUTHENTICATION)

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

static void set_tls(struct kafka_settings *s, const struct http_tls *tls)
{
    kafka_set(s, "enable.ssl.certificate.verification", tls->verify ? "true" : "false");
    if (!tls->verify)
        kafka_set(s, "ssl.endpoint.identification.algorithm", "none");
    if (*tls->ca_file)
        kafka_set(s, "ssl.ca.location", tls->ca_file);
    if (*tls->cert_file)
        kafka_set(s, "ssl.certificate.location", tls->cert_file);
    if (*tls->key_file)
        kafka_set(s, "ssl.key.location", tls->key_file);
    if (*tls->key_password)
        kafka_set(s, "ssl.key.password", tls->key_password);
}

void kafka_set_server(struct kafka_settings *s, const struct connector_place *p, const struct kafka_server *server,
                      const struct tls_files *tls)
{
    bool          asks = server->authentication && server->authentication->type == CONF_V_OBJECT, secure = server->ssl.enable;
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
        set_authentication(s, p, server);
    if (secure)
        set_tls(s, &tls->tls);
}

static void on_log(const rd_kafka_t *k, int level, const char *facility, const char *text)
{
    (void)k;
    log_limited(level <= 3 ? LOG_WARN : LOG_DEBUG, NULL, "kafka_client facility=%s text=\"%s\"", facility, text);
}

rd_kafka_t *kafka_open(struct kafka_settings *s, rd_kafka_type_t type, const struct connector_place *p, char *error,
                       size_t error_size)
{
    rd_kafka_t *k = NULL;

    rd_kafka_conf_set_log_cb(s->conf, on_log);
    if (s->error[0])
        (void)snprintf(error, error_size, "%s", s->error);
    else
        k = rd_kafka_new(type, s->conf, error, error_size);
    if (!k)
        rd_kafka_conf_destroy(s->conf);
    s->conf = NULL;
    if (!k || kafka_answers(k, p, error, error_size))
        return k;
    rd_kafka_destroy_flags(k, RD_KAFKA_DESTROY_F_NO_CONSUMER_CLOSE);
    return NULL;
}

bool kafka_answers(rd_kafka_t *k, const struct connector_place *p, char *error, size_t error_size)
{
    const struct kafka_server       *s = p->server;
    const struct rd_kafka_metadata *m = NULL;
    uint64_t                        until_ms = clock_monotonic_ms() + s->connect_timeout + s->metadata_request_timeout;
    rd_kafka_resp_err_t             e;

    do {    /* in short steps: the node may stop */
        e = rd_kafka_metadata(k, 0, NULL, &m, 500);
    } while (e != RD_KAFKA_RESP_ERR_NO_ERROR && clock_monotonic_ms() < until_ms && !atomic_load(p->stopping));
    if (e == RD_KAFKA_RESP_ERR_NO_ERROR)
        rd_kafka_metadata_destroy(m);
    else
        (void)snprintf(error, error_size, "%s", rd_kafka_err2str(e));
    return e == RD_KAFKA_RESP_ERR_NO_ERROR;
}
