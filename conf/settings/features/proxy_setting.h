#pragma once
/*
 * proxy_setting.h - which proxy, if any, an outgoing connection uses. broker/lib/client/proxy.h speaks to it.
 *
 * A setting is "http://[USER:PASSWORD@]HOST[:PORT]" or "socks5://[USER:PASSWORD@]HOST[:PORT]", with user and password
 * percent-encoded. "none" means a direct connection. "" means node.proxy, except for loopback and the hosts in
 * node.no_proxy. No name is looked up to decide this, and the process environment is never consulted.
 *
 * Ownership  struct proxy is a plain value; all zero is the setting "".
 * Threads    any.
 * Failure    an error never contains the password.
 */
#include "broker/lib/base/base.h"

struct conf;
struct conf_report;

/* The row of a CONF_SECTION (conf/settings/section.h). As a secret, it may be read from a file or from Key Vault. */
#define PROXY_ROW(F)                                                                                                \
    F(SECRET, proxy, "", IS(.secrecy = CONF_SHOWN_PROXY),                                                                                      \
      "Outgoing proxy: http://[USER:PASSWORD@]HOST:PORT or socks5://[USER:PASSWORD@]HOST:PORT. Empty: node.proxy. " \
      "none: a direct connection.")

enum proxy_kind { PROXY_OF_NODE, PROXY_NONE, PROXY_HTTP, PROXY_SOCKS5 };

struct proxy {
    enum proxy_kind kind;
    uint16_t        port;
    char            host[256];     /* IPv6 without brackets */
    char            username[256]; /* "": the proxy needs no login */
    char            password[256];
    bool            forwards_http; /* an http:// request needs no tunnel; the answer may then be the proxy's own */
};

/* False: `url` is not a proxy setting, and *out is unchanged. */
MUST_USE bool proxy_parse(const char *url, struct proxy *out, char *error, size_t error_size);
/* Whether a host name or address may stand in a request to a proxy. */
bool proxy_host_is_valid(const char *host);

/* Adds an error for node.proxy and each item of node.no_proxy that is malformed. */
void proxy_check_node(const struct conf *c, struct conf_report *r);
/* Adds a notice, if there is a node.proxy, that the entry at `key` cannot use it. */
void proxy_report_direct(const struct conf *c, const char *key, const char *type, struct conf_report *r);

/* Copies node.proxy and node.no_proxy for the connections that this process opens from now on. */
void proxy_set_for_node(const struct conf *c);
/* The way to `host` under a setting, of which NULL is "". The result is never PROXY_OF_NODE. */
struct proxy proxy_choose(const struct proxy *setting, const char *host);

static inline bool proxy_is_set(const struct proxy *p) { return p->kind == PROXY_HTTP || p->kind == PROXY_SOCKS5; }
