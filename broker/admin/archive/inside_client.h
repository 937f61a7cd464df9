#pragma once
/*
 * inside_client.h - makes sessions as a client would, without asking who it is: by MQTT over a pair of loopback sockets
 * whose far end is given to a worker. So a session of an archive comes to be on the same road as any other.
 *
 * Ownership  the maker owns its sockets and its listener, which is in no list.
 * Threads    one that may wait.
 */
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

struct broker;
struct inside_client;
struct message;

struct inside_session {
    struct view           client_id;
    struct view           username;        /* only for listings */
    uint8_t               version;         /* of MQTT; 0: 5.0 */
    uint32_t              expiry_s;
    uint64_t              owner;           /* session_owner.h */
    const struct message *will;            /* NULL: none */
    uint32_t              will_delay_s;
};

/* NULL: no socket, or the configuration cannot be read any more; logged. */
struct inside_client *inside_client_new(struct broker *b, const char *listener_name);
void                  inside_client_free(struct inside_client *c);    /* NULL does nothing */

/* ST_OK: the client ID has no session. ST_EXISTS: it has one. ST_AGAIN: there was no answer in time. */
MUST_USE enum status inside_client_check_new(struct inside_client *c, struct view client_id);
/* Connects. Until inside_client_leave() the session is attached and may be given what it needs. ST_EXISTS: there was one
 * of that client id, which was left alone. ST_AGAIN, ST_IO, ST_DENIED: there is none; logged. */
MUST_USE enum status inside_client_make(struct inside_client *c, const struct inside_session *s);
/* Connects with a will and leaves it pending. The session is one that inside_client_make() made, or has no expiry.
 * ST_EXISTS: its client is connected, or it has another owner by now. */
MUST_USE enum status inside_client_leave_will(struct inside_client *c, const struct inside_session *s);
/* Disconnects, and waits until the broker has done so, too. Twice, or without a session, does nothing. */
void inside_client_leave(struct inside_client *c);
