/* listener_address.c - see listener_address.h. */
#include "conf/settings/features/listener_address.h"

#include <arpa/inet.h>

static bool is_ip_address(const char *text)
{
    struct in6_addr address;

    return inet_pton(AF_INET, text, &address) == 1 || inet_pton(AF_INET6, text, &address) == 1;
}

static const char *default_host(const struct conf *c, struct conf_report *r)
{
    const char *host = c->node.default_listener_address, *at = strchr(c->node.name, '@');

    if (strcmp(host, "loopback") == 0)
        return "127.0.0.1";
    if (strcmp(host, "all") == 0)
        return "0.0.0.0";
    if (strcmp(host, "nodename") == 0 && at)
        host = at + 1;
    if (is_ip_address(host))
        return host;
    conf_report_at(r, c, CONF_INVALID, "node.default_listener_address",
                   "%.100s is not loopback, all or an IP address, and host names are not resolved; until it is "
                   "corrected, listeners with only a port use 127.0.0.1",
                   host);
    return "127.0.0.1";
}

static void complete_bind(struct conf_addr *bind, const char *host)
{
    if (!*bind->host)
        (void)snprintf(bind->host, sizeof(bind->host), "%s", host);
}

void conf_apply_listener_address(struct conf *c, struct conf_report *r)
{
    const char *host;

    if (!*c->node.default_listener_address)
        return;
    host = default_host(c, r);
    for (size_t i = 0; i < c->listeners_count; i++)
        complete_bind(&c->listeners[i].bind, host);
    if (c->dashboard.listeners.http.bind.port != 0) /* 0 alone turns it off */
        complete_bind(&c->dashboard.listeners.http.bind, host);
}
