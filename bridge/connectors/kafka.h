#pragma once
/*
 * kafka.h - what producers and consumers of a Kafka server share: settings, and a client made from them by librdkafka.
 */
#include <librdkafka/rdkafka.h>
#include <openssl/types.h>

#include "bridge/connectors/kafka_line.h"
#include "bridge/delivery/connector.h"
#include "broker/lib/client/tls_files.h"

#define KAFKA_SERVER(F)                                                                                       \
    F(STRINGS,  bootstrap_hosts, "127.0.0.1:9092", NULL, "Bootstrap servers, each HOST[:PORT].")              \
    F(RAW,      authentication, NULL,              IS(.one_of = "none"), "none, or { mechanism = plain | scram_sha_256 | scram_sha_512, username, password }.") \
    F(DURATION, connect_timeout, "5s",             NULL, "Connection timeout.")                               \
    F(DURATION, metadata_request_timeout, "5s",    NULL, "Timeout of a metadata request.")                    \
    F(DURATION, min_metadata_refresh_interval, "3s", NULL, "No effect.")                                      \
    F(BOOL,     allow_auto_topic_creation, "false", NULL, "Whether missing topics may be created.")               \
    F(DURATION, request_timeout, "30s", NULL, "No effect: see resource_opts.request_timeout.") \
    F(RAW, socket_opts, NULL, NULL, "Accepted; the client library sets up its own sockets.")                                        \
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
    const struct http_tls *tls;     /* of kafka_set_tls(), or NULL */
};
void kafka_set(struct kafka_settings *s, const char *name, const char *value);
void kafka_set_number(struct kafka_settings *s, const char *name, uint64_t value);

/* Verification and files of TLS; the files outlive the client. */
void kafka_set_tls(struct kafka_settings *s, const struct http_tls *tls);

/* The server behind a producer or consumer: Kafka itself, or a service with its own login and limits, such as Event Hubs. It is
 * librdkafka's opaque. Functions that are NULL do nothing. */
struct kafka_service {
    const struct connector_place *place;
    uint64_t                      answer_timeout_ms;    /* of kafka_answers() */
    const char                   *default_group;        /* prefix of a source's default group; NULL: EMQX's */
    bool                          requires_tls;         /* whatever ssl.enable says */
    bool                          creates_topics;       /* allow_auto_topic_creation */
    bool                          has_amqp_headers;     /* see kafka_amqp_headers.h */
    uint32_t                      session_timeout_ms;   /* a group reassigns the partitions of a member that is silent for so long */
    void                         *link;                 /* the producer or consumer */
    const char                   *topic;                /* the one that kafka_answers() asks about; NULL: it has none, or several */
    uint64_t                      produced_ms;          /* monotonic: when the producer last handed over messages */
    atomic_bool                   has_lost_connection;  /* set by librdkafka's threads */
    atomic_bool                   has_timed_out;        /* the same: a Produce or Fetch request has outlasted the longest timeout */
    bool                          is_waiting;           /* set by the link: a Produce or Fetch request is due to be answered */
    struct kafka_line            *line;                 /* from kafka_open() on */
    struct kafka_progress         progress;             /* as of the last kafka_attend() */
    const struct http_tls        *tls;                  /* from kafka_open() on; NULL: none */
    X509                         *certificate;          /* that the client presents; owned, NULL: none */
    uint64_t                      certificate_due_ms;   /* monotonic: when it is next compared with the files */

    /* Sets servers, login and TLS, after all other settings. */
    void (*configure)(struct kafka_service *k, struct kafka_settings *s);
    /* Called before each wait for the server. False: waiting is useless, and `error` says why. */
    bool (*attend)(struct kafka_service *k, rd_kafka_t *client, char *error, size_t error_size);
    /* A connection has failed. Thread: one of librdkafka's. */
    void (*note_failure)(struct kafka_service *k, const char *text);
    /* May add to librdkafka's text for `e`. True: the service is at fault, whatever `e` means for Kafka. */
    bool (*explain)(struct kafka_service *k, rd_kafka_resp_err_t e, char *error, size_t error_size);
    void (*destroy)(struct kafka_service *k);    /* after its clients */
};

/* Kafka itself; p->server is a struct kafka_server. */
MUST_USE struct kafka_service *kafka_service_new(const struct connector_place *p);
/* For any service, after its clients. */
void          kafka_service_free(struct kafka_service *k);
MUST_USE bool kafka_attend(struct kafka_service *k, rd_kafka_t *client, char *error, size_t error_size);
/* librdkafka reads its certificate only once. True: a renewal needs a new client, and `error` says so. */
bool kafka_has_renewal(struct kafka_service *k, char *error, size_t error_size);
/* Writes the text for `e`, and returns as kafka_service.explain. */
bool kafka_describe(struct kafka_service *k, rd_kafka_resp_err_t e, char *error, size_t error_size);

static inline bool kafka_is_missing_topic(rd_kafka_resp_err_t e)
{
    return e == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART || e == RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC;
}

/* Takes over the settings. NULL: `error` says why. */
rd_kafka_t *kafka_open(struct kafka_settings *s, rd_kafka_type_t type, struct kafka_service *k, char *error,
                       size_t error_size);
/* False: the server does not answer, or its answer shows that the topic is missing or forbidden. */
MUST_USE bool kafka_answers(rd_kafka_t *client, struct kafka_service *k, char *error, size_t error_size);

/* ---- the producer and the consumer, as parts of a connector_type. Each open takes over the service. ---- */

conf_schema_fn kafka_action_schema, kafka_source_schema;

MUST_USE bool        kafka_producer_validate(const struct connector_place *p, struct buffer *why);
MUST_USE enum status kafka_producer_open(struct kafka_service *k, void **link, char *error, size_t error_size);
void                 kafka_producer_close(void *link);
MUST_USE bool        kafka_producer_check(void *link, char *error, size_t error_size);
MUST_USE bool        kafka_producer_send(void *link, struct batch *d);
/* The action's `compression` and `required_acks`. */
const char *kafka_action_compression(const void *parameters);
const char *kafka_action_required_acks(const void *parameters);

MUST_USE bool        kafka_consumer_validate(const struct connector_place *p, struct buffer *why);
MUST_USE enum status kafka_consumer_open(struct kafka_service *k, void **link, char *error, size_t error_size);
void                 kafka_consumer_close(void *link);
MUST_USE bool        kafka_consumer_is_ready(const void *link);
MUST_USE bool        kafka_consumer_check(void *link, char *error, size_t error_size);
MUST_USE bool        kafka_consumer_receive(void *link, struct inflow *to, char *error, size_t error_size);
