#pragma once
/*
 * client_certificate.h - is the certificate a client showed still good? Asked when it says CONNECT, since a resumed TLS
 * session verifies nothing, and a handshake cannot wait for a server; and again while it is connected. Who is known to be
 * revoked does not come so far: tls_verify.h.
 *
 * Threads    the connection's worker.
 */
#include "broker/lib/base/base.h"

struct connection;

/* In state AUTHENTICATING. True: the login may go on. False: the client was refused, or the answer is not there yet and
 * connect_prove() is called again when it is. */
MUST_USE bool client_certificate_admits(struct connection *c);
/* Disconnects a client whose certificate has been revoked since. */
void client_certificate_check_again(struct connection *c);
