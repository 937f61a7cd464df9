#pragma once
/*
 * will.h - the Will Message: kept with the session, published when the client
 * goes without a DISCONNECT that deletes it, after its delay [MQTT-3.1.2-8].
 *
 * One that is on disk, in the session's row, is durable_will.h's.
 */
#include "broker/lib/base/timer.h"
#include "broker/lib/base/view.h"

struct client_info;
struct connect_will;
struct connection;
struct session;
struct worker;

struct will {
    struct timer    timer;
    struct session *session;
    struct client_info *client;    /* who has left it; owned. NULL while the client is connected */
    char           *sender;     /* its sender record (delayed_sender.h), or NULL; owned */
    uint64_t        sid;        /* of the row it is in, too; 0: none */
    uint32_t        epoch;
    uint32_t        delay_s;
    uint32_t        expiry_s;
    uint16_t        sender_len;
    bool            expires;
    bool            retain;
    bool            alone;      /* the row is there for the will: the session is not durable */
    bool            is_imported; /* it has waited in an archive */
    uint8_t         qos;
    struct view     topic;      /* the session's mountpoint goes before it */
    struct view     payload;
    struct view     props;
    char            data[];
};

/* Copies what CONNECT brought. */
struct will *will_new(struct session *s, const struct connect_will *from);
/* For a session without a will that has a row all the same (claim.wants_row): publishes nothing, but ends the row. */
struct will *will_new_placeholder(struct session *s);
void will_free(struct will *w);    /* stops its timer; NULL does nothing */
/* The client takes it back with its DISCONNECT [MQTT-3.14.4-3]. */
void will_delete(struct session *s);
/* Publishes and frees the session's will, if it has one. Hooks see it as they see any PUBLISH, so a will to
 * $delayed/<n>/<topic> waits. */
void will_publish(struct session *s);
/* Its connection ends: the will remembers whose it is. */
void will_keep_client(struct session *s, struct connection *c);
/* Passes what the worker has routed to other workers and nodes now, not at the end of the iteration: the client's next
 * connection may publish from another worker before then. */
void will_send_on(struct worker *w);
/* The client went: now, or after the delay, but not after the session's end [MQTT-3.1.3-9]. */
void will_start(struct session *s, uint32_t session_expiry_s);
void will_on_timer(struct timer *t, void *worker);
