/* peer.c - see peer.h. */
#include "broker/core/transport/peer.h"

#include <arpa/inet.h>
#include <stdio.h>

#include "broker/lib/base/decimal.h"

static const struct sockaddr_in *in4(const struct sockaddr_storage *a)
{
    return (const struct sockaddr_in *)(const void *)a;
}

static const struct sockaddr_in6 *in6(const struct sockaddr_storage *a)
{
    return (const struct sockaddr_in6 *)(const void *)a;
}

void peer_unmap(struct sockaddr_storage *a)
{
    struct sockaddr_in6 six;
    struct sockaddr_in  four = { .sin_family = AF_INET };

    if (a->ss_family != AF_INET6)
        return;
    memcpy(&six, a, sizeof(six));
    if (!IN6_IS_ADDR_V4MAPPED(&six.sin6_addr))
        return;
    four.sin_port = six.sin6_port;
    memcpy(&four.sin_addr, &six.sin6_addr.s6_addr[12], 4);
    memset(a, 0, sizeof(*a));
    memcpy(a, &four, sizeof(four));
}

void peer_host_to_text(const struct sockaddr_storage *a, char *out, size_t size)
{
    struct sockaddr_storage plain = *a;
    const void             *bytes;

    assert(size > 0);
    out[0] = '\0';
    peer_unmap(&plain);
    if (plain.ss_family == AF_INET)
        bytes = &in4(&plain)->sin_addr;
    else if (plain.ss_family == AF_INET6)
        bytes = &in6(&plain)->sin6_addr;
    else
        return;
    if (!inet_ntop(plain.ss_family, bytes, out, (socklen_t)size))
        out[0] = '\0';
}

void peer_to_text(const struct sockaddr_storage *a, char *out, size_t size)
{
    char host[INET6_ADDRSTRLEN] = "";

    assert(size > 0);
    peer_host_to_text(a, host, sizeof(host));
    if (!host[0])
        out[0] = '\0';
    else
        (void)snprintf(out, size, strchr(host, ':') ? "[%s]:%u" : "%s:%u", host, peer_port(a));
}

uint16_t peer_port(const struct sockaddr_storage *a)
{
    if (a->ss_family == AF_INET)
        return ntohs(in4(a)->sin_port);
    if (a->ss_family == AF_INET6)
        return ntohs(in6(a)->sin6_port);
    return 0;
}

void peer_set_port(struct sockaddr_storage *a, uint16_t port)
{
    if (a->ss_family == AF_INET)
        ((struct sockaddr_in *)(void *)a)->sin_port = htons(port);
    else if (a->ss_family == AF_INET6)
        ((struct sockaddr_in6 *)(void *)a)->sin6_port = htons(port);
}

socklen_t peer_length(const struct sockaddr_storage *a)
{
    return a->ss_family == AF_INET6 ? sizeof(struct sockaddr_in6) : sizeof(struct sockaddr_in);
}

bool peer_is_loopback(const struct sockaddr_storage *a)
{
    struct sockaddr_storage plain = *a;

    peer_unmap(&plain);
    if (plain.ss_family == AF_INET)
        return ntohl(in4(&plain)->sin_addr.s_addr) >> 24 == 127;
    return plain.ss_family == AF_INET6 && IN6_IS_ADDR_LOOPBACK(&in6(&plain)->sin6_addr);
}

bool peer_is_any(const struct sockaddr_storage *a)
{
    if (a->ss_family == AF_INET)
        return in4(a)->sin_addr.s_addr == htonl(INADDR_ANY);
    return a->ss_family == AF_INET6 && IN6_IS_ADDR_UNSPECIFIED(&in6(a)->sin6_addr);
}

bool peer_parse_host(struct view host, uint16_t port, struct sockaddr_storage *out)
{
    char                text[INET6_ADDRSTRLEN];
    struct sockaddr_in  four = { .sin_family = AF_INET };
    struct sockaddr_in6 six = { .sin6_family = AF_INET6 };

    if (host.len >= 2 && host.p[0] == '[' && host.p[host.len - 1] == ']')
        host = (struct view){ host.p + 1, host.len - 2 };
    if (host.len == 0 || host.len >= sizeof(text) || memchr(host.p, '\0', host.len))
        return false;
    memcpy(text, host.p, host.len);
    text[host.len] = '\0';

    if (inet_pton(AF_INET, text, &four.sin_addr) == 1) {
        memset(out, 0, sizeof(*out));
        memcpy(out, &four, sizeof(four));
    } else if (inet_pton(AF_INET6, text, &six.sin6_addr) == 1) {
        memset(out, 0, sizeof(*out));
        memcpy(out, &six, sizeof(six));
    } else {
        return false;
    }
    peer_set_port(out, port);
    return true;
}

static size_t word_length(struct view list)
{
    size_t n = 0;

    while (n < list.len && list.p[n] != ',' && list.p[n] != ' ' && list.p[n] != '\t')
        n++;
    return n;
}

bool peer_parse_forwarded(struct view list, struct sockaddr_storage *out)
{
    while (list.len > 0) {
        size_t                  n = word_length(list);
        struct sockaddr_storage a;

        if (peer_parse_host((struct view){ list.p, n }, 0, &a) && !peer_is_loopback(&a)) {
            *out = a;
            return true;
        }
        list = view_skip(list, min_size(n + 1, list.len));
    }
    return false;
}

/* "203.0.113.7:4711" and "[2001:db8::7]:4711" without the port. */
static struct view without_port(struct view host)
{
    const char *colon = memrchr(host.p, ':', host.len);
    struct view before = { host.p, colon ? (size_t)(colon - host.p) : host.len };

    if (before.len > 0 && (before.p[before.len - 1] == ']' || view_find(before, ':') == before.len))
        return before;
    return host;
}

bool peer_parse_last_hop(struct view list, struct sockaddr_storage *out)
{
    struct view             last = VIEW_NONE;
    struct sockaddr_storage a;

    while (list.len > 0) {
        size_t n = word_length(list);

        if (n > 0)
            last = (struct view){ list.p, n };
        list = view_skip(list, min_size(n + 1, list.len));
    }
    if (last.len == 0 || !peer_parse_host(without_port(last), 0, &a))
        return false;
    peer_unmap(&a);
    *out = a;
    return true;
}

/* ---- networks ---- */

bool peer_network_parse(struct view text, struct peer_network *out)
{
    size_t              slash = view_find(text, '/');
    struct peer_network n = { .bits = 0 };
    uint64_t            bits;

    if (view_eq_str(text, "all")) {
        memset(&n.address, 0, sizeof(n.address));
        n.address.ss_family = AF_UNSPEC;
        *out = n;
        return true;
    }
    if (!peer_parse_host((struct view){ text.p, slash }, 0, &n.address))
        return false;
    n.bits = n.address.ss_family == AF_INET ? 32 : 128;
    if (slash < text.len) {
        if (!decimal_read(view_skip(text, slash + 1), 3, &bits) || bits > n.bits)
            return false;
        n.bits = (unsigned)bits;
    }
    *out = n;
    return true;
}

static bool same_prefix(const uint8_t *a, const uint8_t *b, unsigned bits)
{
    unsigned rest = bits % 8;

    if (memcmp(a, b, bits / 8) != 0)
        return false;
    return rest == 0 || (a[bits / 8] ^ b[bits / 8]) >> (8 - rest) == 0;
}

bool peer_network_contains(const struct peer_network *n, const struct sockaddr_storage *a)
{
    struct sockaddr_storage plain = *a;

    if (n->address.ss_family == AF_UNSPEC)
        return true;
    peer_unmap(&plain);
    if (plain.ss_family != n->address.ss_family)
        return false;
    if (plain.ss_family == AF_INET)
        return same_prefix((const uint8_t *)&in4(&plain)->sin_addr, (const uint8_t *)&in4(&n->address)->sin_addr,
                           n->bits);
    return same_prefix(in6(&plain)->sin6_addr.s6_addr, in6(&n->address)->sin6_addr.s6_addr, n->bits);
}
