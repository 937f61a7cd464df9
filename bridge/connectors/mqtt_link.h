#pragma once
/*
 * mqtt_link.h - one action's or source's use of a connection to another broker.
 *
 *   action ── link ──┐                         acknowledgements go to the link that owns the packet ID
 *   source ── link ──┼── connection ── server  messages go to each source whose filters match
 *   source ── link ──┘                         a message is acknowledged when all of these have settled it
 *
 * Links that name the same client ID share a connection. Whichever thread reads the socket sorts packets into
 * the inboxes of all links. When a connection fails, each of its links reports that, and is closed and opened again.
 *
 * Ownership  mqtt_link_open() returns a link, mqtt_link_close() ends it. The last link closes the connection.
 * Threads    each link belongs to one thread. All functions may wait.
 */
#include "bridge/connectors/qos2/mqtt_session.h"
#include "broker/lib/mqtt/packet.h"

struct mqtt_link;

/* A source that uses the connection. Its messages are kept from the start, even if it opens its link later. */
struct mqtt_receiver {
    const char              *name;
    const struct conf_value *parameters;    /* of struct mqtt_source */
};

struct mqtt_link_options {
    struct mqtt_login           login;
    const char                 *share_key;    /* "CONNECTOR ...": links with equal keys share a connection; NULL: never shared */
    struct mqtt_receiver        self;         /* name NULL: the link only sends */
    const struct mqtt_receiver *receivers;    /* all sources of the connection */
    size_t                      receiver_count;
    /* Called once for each new connection, before any link uses it; or NULL. */
    void (*on_connack)(const struct mqtt_link_options *o, const struct mqtt_limits *limits);
    const char                 *data_dir;     /* not NULL: QoS 2 exchanges outlast the connection; login.clean is false */
};

/* NULL: `error` says why. */
struct mqtt_link *mqtt_link_open(const struct mqtt_link_options *o, char *error, size_t error_size);
/* `for_good`: the link will not be opened again. NULL does nothing. */
void mqtt_link_close(struct mqtt_link *l, bool for_good);
/* Whether a connection is up whose share key begins like this. */
MUST_USE bool mqtt_link_is_up(const char *key_prefix);

const struct mqtt_limits *mqtt_link_limits(const struct mqtt_link *l);
/* The socket, for a caller that waits for more links than mqtt_links_wait() takes. */
int mqtt_link_fd(const struct mqtt_link *l);
/* Writes why an operation gave this status. */
void mqtt_link_explain(struct mqtt_link *l, enum status st, char *error, size_t error_size);

/* A packet ID for a PUBLISH of QoS 1, or with qos 0 for SUBSCRIBE and UNSUBSCRIBE. 0: none is free until an acknowledgement
 * arrives. */
MUST_USE uint16_t mqtt_link_take_id(struct mqtt_link *l, uint8_t qos);
/* How far an earlier connection has got with the record (mqtt_session.h). */
enum mqtt_stage mqtt_link_stage_of(struct mqtt_link *l, uint64_t record);
/* A packet ID for QoS 2: the ID that the record had, or a new one. With 0, it may append packets to `out` whose answers free one. */
MUST_USE uint16_t mqtt_link_take_qos2_id(struct mqtt_link *l, uint64_t record, struct buffer *out);
/* Waits until the sources of a new session have their SUBACK, so that they miss no answer to what the link publishes. It gives
 * up, without an error, when the connection is as old as the link's timeout. */
MUST_USE enum status mqtt_link_await_subscriptions(struct mqtt_link *l);
/* Empties the buffer. */
MUST_USE enum status mqtt_link_write(struct mqtt_link *l, struct buffer *packets);
/* The link's next PUBLISH, SUBACK, UNSUBACK or final acknowledgement, valid until the next call. ST_AGAIN: none has
 * arrived. Does not wait for one. */
MUST_USE enum status mqtt_link_read(struct mqtt_link *l, struct frame *f, struct view *body);
/* Every message that the link has read is on disk, and may be acknowledged. */
MUST_USE enum status mqtt_link_settle(struct mqtt_link *l);
/* Serves the connection until the deadline, while the link's messages wait unacknowledged, until its next read. Beyond
 * 4 MiB of them, those of QoS 0 are dropped, and the others are left to the server: the connection then ends after the
 * pause, so that a server that keeps the session sends them again. */
MUST_USE enum status mqtt_link_stand_by(struct mqtt_link *l, uint64_t until_ms);
/* Until one of the links may have something to read, or a free packet ID. False: the deadline came first. */
MUST_USE bool mqtt_links_wait(struct mqtt_link *const *links, size_t count, uint64_t until_ms);

struct mqtt_progress {
    uint64_t pings_sent, pings_answered; /* on the connection */
    uint64_t moved_ms;                   /* monotonic: when the line was last seen to carry a backlog; 0: never */
    uint64_t heard_ms;                   /* monotonic: when the server last sent something */
    bool     exceeded_quota;             /* the server has ended the connection for that reason */
};
struct mqtt_progress mqtt_link_progress(struct mqtt_link *l);
/* Whether a short packet can be written without waiting. */
bool mqtt_link_is_writable(const struct mqtt_link *l);
/* Waits until something arrives, at most until the deadline, and reads it. Keeps the connection alive. */
MUST_USE enum status mqtt_link_serve(struct mqtt_link *l, uint64_t until_ms);

/* Sends PINGREQ, and does not wait. */
MUST_USE enum status mqtt_link_send_ping(struct mqtt_link *l);
/* Sends PINGREQ when one is due, and fails the connection when its answer is overdue and nothing moves in either direction. */
MUST_USE enum status mqtt_link_keep_alive(struct mqtt_link *l);
/* Sends PINGREQ and waits for the answer. After the timeout, any other sign of life will do. */
MUST_USE enum status mqtt_link_ping(struct mqtt_link *l);
