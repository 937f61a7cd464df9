#pragma once
/*
 * address_limit.h - connections of one source address: how many at a time, and how fast
 * (listeners.*.max_connections_per_address, max_conn_rate_per_address).
 *
 * IPv6 is counted by /64: a client has all of one. Behind a proxy that speaks
 * the PROXY protocol the address is the proxy's, and nothing is counted.
 *
 * Ownership  a place belongs to its connection, and keeps the address known.
 * Threads    any worker; addresses are behind a lock, a leaf. Listeners without such a limit do not touch it.
 */
#include <sys/socket.h>

#include "broker/lib/base/base.h"

struct address_place;
struct listener;

/* False: refused, counted and logged. *place stays NULL where nothing is limited. */
MUST_USE bool address_limit_enter(const struct listener *l, const struct sockaddr_storage *peer,
                                  struct address_place **place);
void          address_limit_leave(struct address_place *place);    /* NULL does nothing */
