#pragma once
/*
 * connection_extra.h - what few connections have: topic aliases, limits of
 * their own, an authentication exchange. Made on first use.
 *
 * Threads    the connection's worker.
 */
#include "broker/core/limits/limiter.h"
#include "broker/core/protocol/ack_queue.h"
#include "broker/core/transport/peer.h"
#include "broker/lib/base/view.h"

struct connection;
struct address_place;
struct held_packet;
struct late_refusal;
struct pending_connect;
struct log_upload;
struct revocation_wait;
struct subscribe_job;
struct waiting_publishes;

/* What a client is told when it is on disk. */
struct disk_waits {
    struct ack_queue       acks;
    struct subscribe_job  *subscribing;    /* SUBSCRIBE or UNSUBSCRIBE; NULL: none */
    struct log_upload     *uploading;      /* its last PUBLISH, a big one (log_upload.h); NULL: none */
    struct waiting_publishes *publishes;   /* waiting_publish.h; NULL: none */
};
struct auth_exchange;
struct auth_login;
struct event;
typedef void connection_opening_fn(struct connection *c, short events);

/* While the transport comes up. */
struct transport_opening {
    connection_opening_fn *act;                    /* the next of its handshake; NULL: it goes on by itself */
    char                   from[PEER_TEXT_MAX];    /* who is shaking hands, if that can fail: the socket forgets it with the peer */
};

struct topic_alias {
    struct view topic;    /* own copy; p NULL: not set */
    uint64_t    hash;
};

/* The listener's rates for one client. */
struct client_limits {
    struct bucket messages;
    struct bucket bytes;
    struct bucket subscribes;
    struct bucket delivery_messages;
    struct bucket delivery_bytes;
    struct event *resume;    /* libevent timer: goes on when tokens are back; NULL until needed */
    uint64_t      pause_left_ms;    /* of a long pause, after `resume` has fired */
};

/* The PUBLISH for which a connection is closed. */
struct fatal_publish {
    const char *reason;  /* static */
    char        topic[]; /* the start of what the client sent, as UTF-8; empty: unknown */
};

struct connection_extra {
    struct transport_opening *opening;        /* NULL: the transport is up */
    void                   *transport_data;   /* the transport's own; it frees it */
    struct topic_alias     *alias_in;         /* [alias]; the client's, 1 .. max_topic_alias */
    struct topic_alias     *alias_out;        /* [alias - 1]; ours */
    uint16_t               *alias_out_index;  /* open addressing by topic hash; 0: free */
    uint32_t                alias_out_slots;
    uint32_t                alias_in_size;
    uint16_t                alias_out_max;    /* the client's Topic Alias Maximum */
    uint16_t                alias_out_count;
    bool                    problem_info;     /* reason strings and user properties are welcome [MQTT-3.1.2-29] */
    uint16_t                receive_maximum;  /* what we announced in CONNACK */
    uint32_t                expiry_s;         /* session expiry asked for at CONNECT */
    struct client_limits   *limits;           /* listener rates; NULL: none */
    struct pending_connect *connect;          /* the CONNECT while it is being answered */
    struct auth_login      *login;            /* somebody is being asked who the client is; NULL: nobody is */
    struct revocation_wait *revocation;       /* somebody is being asked about its certificate; NULL: nobody is */
    struct auth_exchange   *exchange;         /* enhanced authentication */
    struct disk_waits      *waits;            /* answers that wait for the log; NULL: none does */
    struct held_packet     *held;             /* waits to hear whether it is allowed; NULL: none does */
    struct late_refusal    *refusal;          /* a failed login that is answered later (login_guard.h); NULL: none is */
    struct address_place   *place;            /* among the connections of its source address; NULL: not counted */
    struct fatal_publish   *fatal_publish;    /* NULL: none */
};

struct connection_extra *connection_extra(struct connection *c);    /* never NULL */
/* Made on first use; never NULL. */
struct disk_waits       *connection_waits(struct connection *c);
/* Gives it back when nothing waits. */
void                     connection_waits_trim(struct connection *c);
void                     connection_extra_free(struct connection_extra *x);
/* Gives it back when nothing in it is needed any more (a 3.x client after CONNACK). */
void                     connection_extra_trim(struct connection *c);

/* Call it before closing a connection for a refused PUBLISH. The first call counts. `topic` may be any bytes. */
void connection_note_fatal_publish(struct connection *c, struct view topic, const char *reason);

/* Calls connection_resume() and session_pump() after `ms`. */
void connection_resume_later(struct connection *c, uint64_t ms);
/* Stops reading for that long. The pause does not count against the client's Keep Alive. */
void connection_pause_for(struct connection *c, uint64_t ms);

/* The alias for an outgoing topic, 0 when the client's maximum is reached;
 * *known: it was announced before. */
uint16_t connection_alias_out(struct connection *c, struct view topic, uint64_t hash, bool *known);
/* Resolves or sets an alias of an incoming PUBLISH: *topic is read when not
 * empty, written when empty. False: never set, or above our maximum. */
MUST_USE bool connection_alias_in(struct connection *c, uint16_t alias, struct view *topic);
