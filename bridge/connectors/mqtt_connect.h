#pragma once
/*
 * mqtt_connect.h - from the connector's settings to an accepted MQTT connection: failover, CONNECT and CONNACK.
 *
 * Threads    any that may wait.
 */
#include "bridge/connectors/mqtt_settings.h"
#include "broker/lib/client/stream.h"
#include "broker/lib/client/tls_files.h"

/* What a managed MQTT service needs beyond the settings of the MQTT connector. */
struct mqtt_provider {
    struct view         auth_method, auth_data;    /* enhanced authentication in one step; empty: none */
    /* limits that a CONNACK may not state; 0: none */
    bool                lacks_qos2;
    uint32_t            max_packet_bytes, max_topic_bytes;
    unsigned            refusal;                   /* set by a login: the code of its CONNACK, or 0 */
};

struct mqtt_login {
    const struct mqtt_server *server;
    const struct tls_files   *tls;
    const char               *client_id;
    const char               *former_id;    /* used in place of client_id while the server has its session; or NULL */
    bool                      clean;
    bool                      may_be_clean; /* if the server refuses a persistent session */
    uint32_t                  expiry_s;     /* of a persistent session, unless the settings have one; 0: without end */
    uint64_t                  term;         /* not 0: other nodes may have used the session before this term */
    uint64_t                  timeout_ms;
    struct mqtt_provider     *provider;     /* or NULL */
    unsigned                  first_server; /* the one to try first; it wraps around */
    struct view               will_topic, will_payload; /* not empty: Sparkplug's will, at QoS 1, and no session expiry */
};

/* What the server's CONNACK allows. */
struct mqtt_limits {
    unsigned server;           /* which of the connector's servers has answered */
    uint8_t  version;
    uint8_t  max_qos;
    bool     retain_available;
    bool     session_present;
    bool     is_persistent; /* the session outlasts the connection */
    uint32_t max_packet_bytes;
    uint32_t window;           /* unacknowledged PUBLISH packets */
    uint64_t keep_alive_ms;    /* 0: none */
};

/* NULL: `error` says why. `in` gets the bytes that followed the CONNACK. */
struct stream *mqtt_connect(const struct mqtt_login *login, struct mqtt_limits *limits, struct buffer *in, char *error,
                            size_t error_size);
/* Sends DISCONNECT, without waiting long for a peer that does not read. */
void mqtt_say_goodbye(struct stream *s, uint8_t version);
/* Whether one of the servers accepts a connection, up to the point where CONNECT would be sent. */
MUST_USE bool mqtt_server_listens(const struct mqtt_server *s, const struct tls_files *tls, char *error,
                                  size_t error_size);
/* False: one of the servers has no valid address. */
MUST_USE bool mqtt_server_check_addresses(const struct mqtt_server *s, char *error, size_t error_size);
/* A failed read or write in words. */
const char *mqtt_status_text(enum status st);
