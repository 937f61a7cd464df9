/* last_connection.c - see last_connection.h. */
#include "broker/core/durable/session/last_connection.h"

#include "auth/client_info.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "conf/conf.h"

enum { MARK = 0xc1, FOOTER = 3, TRAILER_MAX = 1536, ATTRS_MAX = 1024 };

static void put_client_attrs(struct buffer *b, const struct client_info *ci)
{
    size_t room = ATTRS_MAX;

    for (const struct client_attr *a = client_info_attrs(ci); a; a = a->next) {
        size_t size = 1 + a->name.len + 2 + a->value.len;

        if (a->name.len > UINT8_MAX || size > room)
            continue;
        room -= size;
        put_le_view(b, a->name, 1);
        put_le_view(b, a->value, 2);
    }
}

/* `id` is "type:name", or NULL. */
static bool listener_authenticates(const struct conf *conf, const char *id)
{
    const char *name = id ? strchr(id, ':') : NULL;

    for (size_t i = 0; name && i < conf->listeners_count; i++) {
        const struct conf_listener *l = &conf->listeners[i];

        if (view_eq_str((struct view){ id, (size_t)(name - id) }, conf_listener_type_name(l->type)) &&
            strcmp(l->name, name + 1) == 0)
            return l->enable_authn != CONF_AUTHN_OFF;
    }
    return false;
}

void last_connection_put(struct buffer *attributes, const struct connection *c)
{
    const struct client_info *ci = c->client;
    struct view               listener = view_of(ci->listener ? ci->listener : "");
    size_t                    begin = buffer_len(attributes);
    char                      host[64];

    if (begin + TRAILER_MAX > UINT16_MAX)
        return;
    listener.len = min_size(listener.len, UINT8_MAX);
    put_le_view(attributes, (struct view){ host, client_info_peer_host(ci, host, sizeof(host)) }, 1);
    put_le(attributes, ci->peer_port, 2);
    put_le_view(attributes, listener, 1);
    put_le(attributes, c->keep_alive_s, 2);
    put_le(attributes, ci->connected_unix_ms ? ci->connected_unix_ms : clock_unix_ms(), 8);
    put_le(attributes, listener_authenticates(c->worker->conf, ci->listener), 1);
    put_client_attrs(attributes, ci);
    put_le(attributes, buffer_len(attributes) - begin, 2);
    put_le(attributes, MARK, 1);
}

struct last_connection last_connection_get(struct view attributes)
{
    struct last_connection l = { 0 };
    struct cursor          c;
    size_t                 size;

    if (attributes.len < FOOTER || (uint8_t)attributes.p[attributes.len - 1] != MARK)
        return l;
    attributes.len -= FOOTER;
    c = cursor_of((struct view){ attributes.p + attributes.len, FOOTER });
    size = read_le(&c, 2);
    if (size > attributes.len)
        return l;
    c = cursor_of(view_skip(attributes, attributes.len - size));
    l.host = read_le_view(&c, 1);
    l.port = (uint16_t)read_le(&c, 2);
    l.listener = read_le_view(&c, 1);
    l.keep_alive_s = (uint16_t)read_le(&c, 2);
    l.connected_ms = read_le(&c, 8);
    l.authenticated = read_le(&c, 1) != 0;
    l.client_attrs = read_bytes(&c, cursor_left(&c));
    return cursor_failed(&c) ? (struct last_connection){ 0 } : l;
}

bool last_connection_next_attr(struct view *client_attrs, struct view *name, struct view *value)
{
    struct cursor c = cursor_of(*client_attrs);

    if (client_attrs->len == 0)
        return false;
    *name = read_le_view(&c, 1);
    *value = read_le_view(&c, 2);
    *client_attrs = read_bytes(&c, cursor_left(&c));
    return !cursor_failed(&c);
}
