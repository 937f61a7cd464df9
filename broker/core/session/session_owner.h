#pragma once
/*
 * session_owner.h - who may resume or take over a session (mqtt.session_owner).
 *
 * An owner is a 64-bit digest of a certificate subject or of a user name; its lowest bit says which. 0 is no owner. The
 * digest is stored with a durable session, so its definition must not change. An owner is compared with the same kind
 * of identity of the connecting client, whatever kind the client's own zone records. Only `any` skips the check.
 * A persistent session without an owner is guarded by the access rules instead (session_access.h).
 *
 * Threads    session_identity_of(): the connection's worker. The rest: any.
 */
#include "broker/lib/base/base.h"

struct client_info;
struct connection;

/* Set in every digest. */
#define OWNER_NEVER_ZERO UINT64_C(2)

/* What a connecting client is known by. */
struct session_identity {
    uint64_t certificate;    /* 0: it showed none */
    uint64_t username;       /* 0: it has none */
    uint64_t owner;          /* of its session from now on */
    bool     checked;        /* false: it may take any session */
    bool     needs_access;   /* to the subscriptions of a session that another user has left */
};

/* While the connection has its CONNECT packet, after authentication. */
struct session_identity session_identity_of(const struct connection *c);
/* The digest of its user name; 0 if it has none, or has not proved it. */
uint64_t session_user_of(const struct client_info *ci);
/* Equal, also on two nodes, for logins without a proved user name in which the access rules see the same facts. 0: the client has
 * proved a name, or has attributes or rules of its own. */
uint64_t session_unproved_login_of(const struct client_info *ci);
MUST_USE bool session_owner_admits(uint64_t owner, const struct session_identity *who);
