#pragma once
/*
 * mqtt_link.h - a connection to another broker, as a client of it: packets go, packets come.
 *
 * Ownership  mqtt_link_open() returns it, mqtt_link_close() ends it. `server` and the files of `tls` outlive it.
 * Threads    one at a time, and all of it may wait.
 */
#include "bridge/delivery/connector.h"
#include "broker/lib/client/stream.h"
#include "broker/lib/client/tls_files.h"
#include "broker/lib/mqtt/packet.h"

#define MQTT_SERVER(F)                                                                         \
    F(STRING,   server, "127.0.0.1:1883",  NULL, "HOST[:PORT].")                               \
    F(STRING,   clientid_prefix, "",       NULL, "Stands before the client identifier.")       \
    F(RAW, static_clientids, NULL, NULL,                                                                              \
      "[{ node, ids }]: the client identifiers of each node, one for each connection, in place of pool_size; shared " \
      "by the actions and sources of the connector.")                                                                 \
    F(STRING,   proto_ver, "v4",           NULL, "v3, v4 or v5.")                              \
    F(BOOL,     bridge_mode, "false",      NULL, "Says to the other broker that we are a bridge.") \
    F(STRING,   username, "",              NULL, "User.")                                      \
    F(SECRET,   password, "",              NULL, "Password; file://PATH reads it from a file.") \
    F(BOOL,     clean_start, "true",       NULL, "false: a source's session goes on where it was.") \
    F(DURATION_S, keepalive, "160s",       NULL, "Keep alive.")                                \
    F(DURATION, connect_timeout, "10s",    NULL, "How long connecting may take.")              \
    F(DURATION, retry_interval, "15s", NULL,                                                                          \
      "No effect: what is not acknowledged in time is sent over a new connection.")                                   \
    F(UINT,     max_inflight, "32",        NULL, "Messages of a connection that wait for an acknowledgement.") \
    F(UINT, pool_size, "8", NULL,                                                                                     \
      "Connections of an action, and of a source whose topic begins with $share/, 64 at most; made when they are "    \
      "needed. Records of one key keep to one of them.")                                                              \
    F(TLS,      ssl, NULL,                 NULL, "TLS towards the other broker.")
struct mqtt_server {
    MQTT_SERVER(CONF_SECTION_FIELD)
};
conf_schema_fn mqtt_server_schema;

struct mqtt_link {
    const struct mqtt_server *server;
    struct stream            *stream;
    uint64_t                  timeout_ms;    /* of one exchange */
    uint8_t                   version;
    uint16_t                  next_id;       /* packet identifier */
    uint32_t                  window;        /* unacknowledged publishes the other side takes */
    struct buffer             in;
    size_t                    handled;       /* bytes of `in` that the last packet was */
    uint64_t                  spoken_ms;     /* when we last sent something */
};

/* Where the server listens; NULL: `error` says why not. */
struct stream *mqtt_link_reach(const struct mqtt_server *s, const struct tls_files *tls, char *error,
                               size_t error_size);
/* Connected, and the other broker has accepted us. NULL as above. `clean`: what an earlier connection left is forgotten. */
struct mqtt_link *mqtt_link_open(const struct mqtt_server *s, const struct tls_files *tls, const char *client_id,
                                 bool clean, uint64_t timeout_ms, char *error, size_t error_size);
void              mqtt_link_close(struct mqtt_link *l);    /* NULL does nothing */

/* Empties the buffer. */
MUST_USE enum status mqtt_link_write(struct mqtt_link *l, struct buffer *packets);
/* The next whole packet; good until the next call. ST_AGAIN: none in time; 0: what is there already. */
MUST_USE enum status mqtt_link_read(struct mqtt_link *l, uint64_t until_ms, struct frame *f, struct view *body);
/* The answer of this type; others are passed over, but not for ever. */
MUST_USE bool mqtt_link_await(struct mqtt_link *l, enum packet_type type, struct view *body, char *error,
                              size_t error_size);
/* Says something if nothing was said for half of the keep alive. */
MUST_USE enum status mqtt_link_keep_alive(struct mqtt_link *l);
const char          *mqtt_link_words(enum status st);
