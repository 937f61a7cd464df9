/* ws_upgrade.c - the HTTP request before the WebSocket: path, origin, subprotocol, and the address a proxy tells. */
#include <libwebsockets.h>
#include <strings.h>

#include "broker/lib/base/decimal.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/core/transport/peer.h"
#include "broker/core/transport/proxy_protocol.h"
#include "broker/core/transport/transport_tcp.h"
#include "broker/core/transport/ws_parts.h"

enum { HEADERS_MAX = 4096 + 1 };    /* bytes that lws takes of all headers together */

/* ---- headers ---- */

/* The index of a header lws knows by name, -1 for one it keeps as it came. */
static int known_header(const char *name_with_colon)
{
    for (int i = 0; i < WSI_TOKEN_COUNT; i++) {
        const unsigned char *known = lws_token_to_string((enum lws_token_indexes)i);

        if (known && strcasecmp((const char *)known, name_with_colon) == 0)
            return i;
    }
    return -1;
}

/* The value of a header by its configured name, in any case; empty when absent or too long. */
static struct view header_by_name(struct lws *wsi, const char *name, char *buf, size_t size)
{
    char key[128];
    int  known;
    int  len;

    if (!name[0] || snprintf(key, sizeof(key), "%s:", name) >= (int)sizeof(key))
        return VIEW_NONE;
    for (char *p = key; *p; p++)
        *p = (char)(*p >= 'A' && *p <= 'Z' ? *p + 32 : *p);
    known = known_header(key);
    if (known >= 0)
        len = lws_hdr_copy(wsi, buf, (int)size, (enum lws_token_indexes)known);
    else
        len = lws_hdr_custom_copy(wsi, buf, (int)size, key, (int)strlen(key));
    return len > 0 ? (struct view){ buf, (size_t)len } : VIEW_NONE;
}

static struct view trimmed(struct view v)
{
    while (v.len > 0 && (v.p[0] == ' ' || v.p[0] == '\t'))
        v = view_skip(v, 1);
    while (v.len > 0 && (v.p[v.len - 1] == ' ' || v.p[v.len - 1] == '\t'))
        v.len--;
    return v;
}

/* The leftmost address is the client's, as far as proxies can be trusted; EMQX reads it the same way. A PROXY header
 * is nearer to the truth and wins. */
static void take_forwarded_address(struct ws_session *s, const struct conf_websocket *conf)
{
    char                  buf[HEADERS_MAX];    /* a longer one would hide the client behind its proxy */
    struct proxy_header   h = { .local = false };
    struct transport_peer socket_peer;
    struct view           text;
    uint64_t              port;

    if (s->proxied ||
        !peer_parse_forwarded(header_by_name(s->wsi, conf->proxy_address_header, buf, sizeof(buf)), &h.source))
        return;
    transport_socket_describe(s->connection->transport.fd, &socket_peer);
    text = header_by_name(s->wsi, conf->proxy_port_header, buf, sizeof(buf));
    text.len = view_find(text, ',');
    text = trimmed(text);
    if (text.len == 0)
        port = peer_port(&socket_peer.address);
    else if (!decimal_read(text, 5, &port) || port > UINT16_MAX)
        port = 0;
    peer_set_port(&h.source, (uint16_t)port);
    h.destination = socket_peer.local;
    s->proxied = proxied_new(&h);
}

/* ---- what may come in ---- */

/* Query and one trailing slash do not count. */
static bool path_matches(struct lws *wsi, const char *wanted)
{
    char        buf[256];
    int         len = lws_hdr_copy(wsi, buf, sizeof(buf), WSI_TOKEN_GET_URI);
    struct view path = { buf, len > 0 ? (size_t)len : 0 };
    struct view want = view_of(wanted);

    if (path.len > 1 && path.p[path.len - 1] == '/')
        path.len--;
    if (want.len > 1 && want.p[want.len - 1] == '/')
        want.len--;
    return view_eq(path, want);
}

static bool listed(const struct conf_strings *list, struct view v)
{
    for (size_t i = 0; i < list->count; i++) {
        if (view_eq_str(v, list->items[i]))
            return true;
    }
    return false;
}

static bool origin_allowed(struct lws *wsi, const struct conf_websocket *conf)
{
    char buf[256];
    int  len;

    if (!conf->check_origin_enable)
        return true;
    if (lws_hdr_total_length(wsi, WSI_TOKEN_ORIGIN) == 0)
        return conf->allow_origin_absence;
    len = lws_hdr_copy(wsi, buf, sizeof(buf), WSI_TOKEN_ORIGIN);
    return len > 0 && listed(&conf->check_origins, (struct view){ buf, (size_t)len });
}

/* Does the client ask for a subprotocol we speak, or for none where that is allowed? lws picks the first of them. */
static bool subprotocol_acceptable(struct lws *wsi, const struct conf_websocket *conf)
{
    char        buf[128];    /* lws itself looks no further */
    struct view rest;
    int         len;

    if (lws_hdr_total_length(wsi, WSI_TOKEN_PROTOCOL) == 0)
        return !conf->fail_if_no_subprotocol;
    len = lws_hdr_copy(wsi, buf, sizeof(buf), WSI_TOKEN_PROTOCOL);
    rest = (struct view){ buf, len > 0 ? (size_t)len : 0 };
    while (rest.len > 0) {
        size_t comma = view_find(rest, ',');

        if (listed(&conf->supported_subprotocols, trimmed((struct view){ rest.p, comma })))
            return true;
        rest = view_skip(rest, min_size(comma + 1, rest.len));
    }
    return false;
}

/* ---- the answer ---- */

void ws_log_refused(const struct ws_session *s, unsigned status, const char *why)
{
    struct transport_peer peer;
    char                  text[PEER_TEXT_MAX];

    transport_socket_describe(s->connection->transport.fd, &peer);
    peer_to_text(&peer.address, text, sizeof(text));
    log_limited(LOG_INFO, NULL, "websocket_refused listener=%s peer=%s status=%u reason=%s",
                listener_id(s->door->listener), text, status, why);
}

static int refuse_request(struct ws_session *s, unsigned http_status, const char *why)
{
    metric_inc(METRIC_CONNECTIONS_WS_REFUSED);
    ws_log_refused(s, http_status, why);
    (void)lws_return_http_status(s->wsi, http_status, NULL);
    connection_lost(s->connection, why);
    return -1;
}

int ws_upgrade_check(struct ws_session *s, const char *to)
{
    const struct conf_websocket *conf = &listener_conf(s->door->listener)->websocket;

    if (strcasecmp(to, "websocket") != 0)
        return refuse_request(s, HTTP_STATUS_BAD_REQUEST, "not_a_websocket");
    if (!path_matches(s->wsi, conf->mqtt_path))
        return refuse_request(s, HTTP_STATUS_NOT_FOUND, "wrong_path");
    if (!origin_allowed(s->wsi, conf))
        return refuse_request(s, HTTP_STATUS_FORBIDDEN, "wrong_origin");
    if (!subprotocol_acceptable(s->wsi, conf))
        return refuse_request(s, HTTP_STATUS_BAD_REQUEST, "no_supported_subprotocol");
    take_forwarded_address(s, conf);
    return 0;
}

int ws_upgrade_missing(struct ws_session *s)
{
    if (path_matches(s->wsi, listener_conf(s->door->listener)->websocket.mqtt_path))
        return refuse_request(s, HTTP_STATUS_BAD_REQUEST, "not_a_websocket");
    return refuse_request(s, HTTP_STATUS_NOT_FOUND, "wrong_path");
}
