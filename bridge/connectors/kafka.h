#pragma once
/*
 * kafka.h - what producers and consumers of a Kafka server share: settings, and a client made from them by librdkafka.
 */
#include <librdkafka/rdkafka.h>

#include "bridge/delivery/connector.h"
#include "broker/lib/client/tls_files.h"

#define KAFKA_SERVER(F)                                                                                       \
    F(STRINGS,  bootstrap_hosts, "127.0.0.1:9092", NULL, "Bootstrap servers, each HOST[:PORT].")              \
    F(RAW,      authentication, NULL,              NULL, "none, or { mechanism = plain | scram_sha_256 | scram_sha_512, username, password }.") \
    F(DURATION, connect_timeout, "5s",             NULL, "Connection timeout.")                               \
    F(DURATION, metadata_request_timeout, "5s",    NULL, "Timeout of a metadata request.")                    \
    F(DURATION, min_metadata_refresh_interval, "3s", NULL, "No effect.")                                      \
    F(BOOL,     allow_auto_topic_creation, "false", NULL, "Whether missing topics may be created.")               \
    F(RAW,      socket_opts, NULL,                 NULL, "No effect.")                                        \
    F(STRING,   health_check_topic, "",            NULL, "No effect.")                                        \
    F(TLS,      ssl, NULL,                         NULL, "TLS settings.")
struct kafka_server {
    KAFKA_SERVER(CONF_SECTION_FIELD)
};
conf_schema_fn kafka_server_schema;

/* Refuses a way to log in that this build does not have: connector_type.validate. */
bool kafka_validate(const struct connector_place *p, struct buffer *why);

/* Settings of librdkafka's own, one after the other. */
struct kafka_settings {
    rd_kafka_conf_t *conf;
    char             error[200];    /* the first that was refused */
};
void kafka_set(struct kafka_settings *s, const char *name, const char *value);
void kafka_set_number(struct kafka_settings *s, const char *name, uint64_t value);

/* Servers, names and passwords, TLS. The files of `tls` outlive the client. */
void kafka_set_server(struct kafka_settings *s, const struct connector_place *p, const struct kafka_server *server,
                      const struct tls_files *tls);
/* Takes over the settings. NULL: `error` says why. */
rd_kafka_t *kafka_open(struct kafka_settings *s, rd_kafka_type_t type, const struct connector_place *p, char *error,
                       size_t error_size);
/* Does the server answer? */
MUST_USE bool kafka_answers(rd_kafka_t *k, const struct connector_place *p, char *error, size_t error_size);
