#pragma once
/*
 * peer.h - socket addresses as text and back, and networks in access rules.
 *
 * An IPv4 client of an IPv6 socket (::ffff:10.0.0.7) is an IPv4 client
 * everywhere here: peer_unmap() is applied before anything is written or compared.
 *
 * Threads    any.
 */
#include <netinet/in.h>
#include <sys/socket.h>

#include "broker/lib/base/view.h"

#define PEER_TEXT_MAX 64    /* "[ffff:...:255.255.255.255]:65535" and its NUL */

struct peer_network {
    struct sockaddr_storage address;    /* family AF_UNSPEC: every address */
    unsigned                bits;
};

/* "127.0.0.1:1883", "[::1]:1883"; "" for a family that has no address. */
void peer_to_text(const struct sockaddr_storage *a, char *out, size_t size);
/* The same without port and brackets. */
void     peer_host_to_text(const struct sockaddr_storage *a, char *out, size_t size);
uint16_t peer_port(const struct sockaddr_storage *a);
void     peer_set_port(struct sockaddr_storage *a, uint16_t port);
/* Bytes of *a the kernel wants to see. */
socklen_t peer_length(const struct sockaddr_storage *a);
bool      peer_is_loopback(const struct sockaddr_storage *a);
bool      peer_is_any(const struct sockaddr_storage *a);
void      peer_unmap(struct sockaddr_storage *a);

/* A numeric address, with or without brackets; no names. False leaves *out alone. */
MUST_USE bool peer_parse_host(struct view host, uint16_t port, struct sockaddr_storage *out);

/* The first address of "203.0.113.7, 10.0.0.1", as proxies list them, without a port. Loopback addresses and what is no
 * address are passed over: anybody may write them there, and rules trust clients of this machine. False: there is none. */
MUST_USE bool peer_parse_forwarded(struct view list, struct sockaddr_storage *out);

/* The last address of such a list, perhaps with a port: the proxy before us wrote it, whoever wrote those before it. */
MUST_USE bool peer_parse_last_hop(struct view list, struct sockaddr_storage *out);

/* "all", "10.0.0.7", "10.0.0.0/8", "fd00::/8". False leaves *out alone. */
MUST_USE bool peer_network_parse(struct view text, struct peer_network *out);
bool          peer_network_contains(const struct peer_network *n, const struct sockaddr_storage *a);
