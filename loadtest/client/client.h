#pragma once
/*
 * client.h - one simulated MQTT client: connects, then subscribes or publishes, and answers what QoS demands.
 *
 *      OPENING -> CONNECTING -> UP -> (GONE)
 *      TCP, TLS, WS   CONNECT sent   CONNACK came
 *
 * Nothing here writes to a socket: bytes pile up in transport.out and the
 * client goes onto the worker's dirty list, flushed once per turn of its loop.
 *
 * Owned by the worker; one thread.
 */
#include "broker/lib/base/list.h"
#include "loadtest/client/sequence.h"
#include "loadtest/client/transport.h"
#include "loadtest/run/plan.h"

struct worker;

enum client_state { CLIENT_OPENING, CLIENT_CONNECTING, CLIENT_UP, CLIENT_GONE };

/* A PUBLISH is made once; each message is a copy with its packet id, numbers and time written over it. */
struct publisher {
    char    *frame;
    uint32_t frame_len;
    uint32_t packet_id_at;    /* 0 at QoS 0 */
    uint32_t number_at;       /* 0: one topic for all messages */
    uint32_t payload_at;
    uint64_t sequence;        /* of the next message, from 0 */
    uint64_t limit;
    uint32_t inflight;        /* QoS 1 and 2: sent and not yet acknowledged */
    uint32_t inflight_max;
    uint64_t *sent_ns;        /* [inflight_max], closed loop at QoS 1 and 2: when, by sequence */
};

struct subscriber {
    struct sequence own;
    struct sequence *sequence;    /* own, or the group's */
    bool            resumed;      /* the broker had kept the session: its subscriptions are there */
    uint32_t        next_filter;
    uint32_t        acked_filters;
    uint64_t        read_at_ns;   /* a slow consumer takes its next message then */
    uint16_t        packet_id;
};

struct client {
    struct transport  transport;
    struct worker    *worker;
    struct node       dirty;      /* has something to write */
    struct node       again;      /* stopped reading although more may be there */
    struct node       refill;     /* a publisher whose window may have opened */
    struct node       ping;       /* by the time of the next PINGREQ */
    enum client_state state;
    enum role         role;
    bool              is_in_storm;    /* it is reconnecting */
    uint16_t          attempts;       /* --failover: to reconnect, including the one that is due or pending */
    uint32_t          index;      /* within the role, over all processes */
    uint32_t          rest_len;
    char             *rest;       /* the beginning of a packet whose end has not come */
    uint64_t          began_ns;   /* of connecting; during a back-off, when the next attempt is due */
    uint64_t          ping_ns;
    union {
        struct publisher  *pub;
        struct subscriber *sub;
    };
};

static inline bool client_is_subscriber(const struct client *c) { return c->role == ROLE_SUB || c->role == ROLE_SLOW; }

/* Names of payload fields: publisher (4 bytes), sequence (4), time (8, its first byte PAYLOAD_MARK), big endian. */
#define PAYLOAD_HEADER 16u
#define PAYLOAD_MARK   0xB7ull

void client_init(struct client *c, struct worker *w, enum role role, uint32_t index);
/* Starts to connect; failures are counted. */
void client_open(struct client *c);
/* Closes the socket without a DISCONNECT, as a failing network would. client_open() then counts as a reconnect. */
void client_drop(struct client *c);
/* Counts and closes a connection that the broker does not answer. */
void client_give_up(struct client *c);
/* --failover: starts an attempt to reconnect that is due, or ends one that has timed out. */
void client_continue_failover(struct client *c);
/* --failover: a publisher sends one message outside its schedule, which is counted but not timed. */
void client_publish_probe(struct client *c);
/* The socket is ready, for reading or writing. */
void client_ready(struct client *c);
/* Sends the next SUBSCRIBE; those after it follow its SUBACK. */
void client_subscribe(struct client *c);
/* A publisher sends what its schedule or its window allows. */
void client_publish(struct client *c);
void client_ping(struct client *c);
void client_flush(struct client *c);
/* With a DISCONNECT when it is up, without otherwise. */
void client_end(struct client *c);
