#pragma once
/*
 * session_owner.h - who may resume or take over a session (mqtt.session_owner). docs/secure/trust.md has the table.
 *
 * An owner is a 64-bit digest of a proved identity and its mountpoint; 0 is no owner. It is stored and exported, so its
 * definition must not change. A connecting client is admitted if any of its identities has that digest, whichever of
 * them its own zone records.
 *
 *   bit 0   the identity is a certificate
 *   bit 1   the plain form: the digest lacks the mountpoint, and also matches a user name that the rules merely
 *           believe. Sessions of EMQX have it, and those that were stored below feature level 17.
 *   bit 2   unless it has the plain form: there is a mountpoint
 *
 * Threads    session_identity_of(): the connection's worker. The rest: any.
 */
#include "broker/lib/base/view.h"

struct connection;

/* In a row or an export, where a user name beside the owner 0 is taken for the owner: this name owns nothing. */
#define OWNER_NOBODY UINT64_C(1)

/* What a connecting client is known by. The digests are in the plain form, and 0 for what it lacks. */
struct session_identity {
    uint64_t certificate;
    uint64_t username;   /* as far as the access rules believe it */
    uint64_t subject;    /* of its token */
    uint64_t client_id;  /* the same digest for every proved client ID */
    uint64_t mountpoint;
    uint64_t owner;      /* of its session from now on */
    bool     name_counts;      /* `username` is proved, or its zone has session_owner = username */
    bool     id_is_enough;     /* for a session that a user name or a token owns */
    bool     id_is_certified;  /* and for one that a certificate owns */
    bool     resumes_import;   /* it is the importer, which returns to a session that it has given `owner` */
    bool     checked;          /* false: it may take any session */
};

/* While the connection has its CONNECT packet, after authentication. */
struct session_identity session_identity_of(const struct connection *c);
/* The owner that a row stores for this client. */
uint64_t session_owner_to_store(const struct connection *c, uint64_t owner);
/* The owner, in the plain form, that is this user name. */
uint64_t session_owner_of_name(struct view username);
MUST_USE bool session_owner_is_certificate(uint64_t owner);
/* `mountpoint` is that of the session's last client; empty if it had none, or is unknown. */
MUST_USE bool session_owner_admits(uint64_t owner, struct view mountpoint, const struct session_identity *who);

/* What the other nodes are told about a client that has connected, and whether that replaces an offline session of `owner`. */
uint64_t      session_owner_to_announce(const struct session_identity *who);
MUST_USE bool session_owner_yields_to(uint64_t owner, uint64_t announced);
