/* mqtt_connect.c - see mqtt_connect.h. */
#include "bridge/connectors/mqtt_connect.h"

#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/mqtt_properties.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/client/mqtt_address.h"
#include "broker/lib/client/server.h"
#include "broker/lib/client/tcp.h"
#include "broker/lib/mqtt/packet.h"

enum { CONNACK_MAX = 256 * 1024, WINDOW_MAX = 30000, V3_BAD_VERSION = 1, V3_UNAVAILABLE = 3, V3_BAD_PASSWORD = 4, V3_NOT_AUTHORIZED = 5, NO_CONNACK = 0x100 };

/* One server, and what came of the last CONNECT to it. */
struct attempt {
    const struct mqtt_login *login;
    const char              *address;
    struct mqtt_limits      *limits;
    struct buffer           *in;
    bool                     bridge_bit;
    bool                     rejected;    /* the server refused this CONNECT, and would do so again */
    unsigned                 code;        /* of the CONNACK, or NO_CONNACK */
    char                    *error;
    size_t                   error_size;
};

const char *mqtt_status_text(enum status st)
{
    return st == ST_AGAIN    ? "no answer in time"
           : st == ST_CLOSED ? "the other broker ended the connection"
           : st == ST_DENIED ? "the other broker refuses the subscription"
                             : "that is not MQTT";
}

static const char *address_at(const struct mqtt_server *s, size_t i)
{
    return i == 0 ? s->server : s->failover_servers.items[i - 1];
}

static bool read_address(const struct mqtt_server *s, const char *text, struct mqtt_address *out, char *error,
                         size_t error_size)
{
    if (mqtt_address_parse(text, s->ssl.enable, out))
        return true;
    (void)snprintf(error, error_size, "%s should be " MQTT_ADDRESS_FORMS,
                   text == s->server ? "server" : "each of failover_servers");
    return false;
}

bool mqtt_server_check_addresses(const struct mqtt_server *s, char *error, size_t error_size)
{
    struct mqtt_address unused;

    for (size_t i = 0; i <= s->failover_servers.count; i++) {
        if (!read_address(s, address_at(s, i), &unused, error, error_size))
            return false;
    }
    return true;
}

static struct stream *reach(const struct mqtt_server *s, const char *address, const struct tls_files *tls, char *error,
                            size_t error_size)
{
    const struct tcp_options o = { .interface = mqtt_setting_text(s->tcp, "bind_interface", NULL),
                                   .interface_optional = mqtt_setting_flag(s->tcp, "bind_optional", false),
                                   .probe_after_s = mqtt_setting_number(s->tcp, "keepidle", 0),
                                   .probe_every_s = mqtt_setting_number(s->tcp, "keepintvl", 0),
                                   .probes = mqtt_setting_number(s->tcp, "keepcnt", 0) };
    uint64_t            until_ms = clock_monotonic_ms() + s->connect_timeout;
    struct mqtt_address to;
    struct proxy        proxy;
    struct stream      *stream;

    if (!read_address(s, address, &to, error, error_size) || !proxy_parse(s->proxy, &proxy, error, error_size))
        return NULL;
    stream = stream_over(proxy_dial(&proxy, to.host, to.port, &o, until_ms, error, error_size), to.host,
                         to.has_tls ? &tls->tls : NULL, until_ms, error, error_size);
    return stream_upgrade(stream, &to, until_ms, error, error_size);
}

bool mqtt_server_listens(const struct mqtt_server *s, const struct tls_files *tls, char *error, size_t error_size)
{
    for (size_t i = 0; i <= s->failover_servers.count; i++) {
        struct stream *stream = reach(s, address_at(s, i), tls, error, error_size);

        if (stream) {
            stream_close(stream);
            return true;
        }
    }
    return false;
}

static void disconnect(struct stream *s, uint8_t version, struct view props)
{
    struct buffer packet;

    buffer_init(&packet);
    encode_disconnect(&packet, version, 0, props);
    (void)!stream_write(s, buffer_view(&packet), clock_monotonic_ms() + 100);
    buffer_fini(&packet);
}

void mqtt_say_goodbye(struct stream *s, uint8_t version)
{
    disconnect(s, version, VIEW(""));
}

static uint8_t version_of(const struct mqtt_server *s)
{
    return strcmp(s->proto_ver, "v5") == 0 ? MQTT_5_0 : strcmp(s->proto_ver, "v3") == 0 ? MQTT_3_1 : MQTT_3_1_1;
}

static uint32_t session_expiry_s(const struct mqtt_login *login, bool clean)
{
    uint32_t default_s = login->expiry_s ? login->expiry_s : UINT32_MAX;

    return mqtt_setting_number(login->server->connect_properties, "session_expiry_interval", clean ? 0 : default_s);
}

static void encode_login(const struct attempt *a, const char *client_id, bool clean, struct buffer *out)
{
    const struct mqtt_server *s = a->login->server;
    const struct conf_value  *own = mqtt_static_id_find(s, client_id);
    const char               *own_username = mqtt_setting_text(own, "username", "");
    const char               *username = *own_username ? own_username : s->username;
    const char               *password = *own_username ? mqtt_setting_text(own, "password", "") : s->password;
    uint32_t       expiry_s = session_expiry_s(a->login, clean);
    struct connect c = { .protocol_name = version_of(s) == MQTT_3_1 ? VIEW("MQIsdp") : VIEW("MQTT"),
                                    .version = version_of(s),
                                    .bridge = a->bridge_bit,
                                    .clean_start = clean,
                                    .has_username = *username != '\0',
                                    .has_password = *password != '\0',
                                    .keep_alive_s = (uint16_t)min_u64(s->keepalive / 1000, UINT16_MAX),
                                    .client_id = view_of(client_id),
                                    .username = view_of(username),
                                    .password = view_of(password) };
    struct buffer  props, will_props;

    c.will.topic = view_of(mqtt_setting_text(s->will, "topic", ""));
    c.will.present = c.will.topic.len > 0;
    c.will.payload = view_of(mqtt_setting_text(s->will, "payload", ""));
    c.will.qos = (uint8_t)min_u32(mqtt_setting_number(s->will, "qos", 0), 2);
    c.will.retain = mqtt_setting_flag(s->will, "retain", false);
    if (a->login->will_topic.len > 0)
        c.will = (struct connect_will){ .present = true, .topic = a->login->will_topic, .payload = a->login->will_payload, .qos = 1 };
    buffer_init(&props);
    buffer_init(&will_props);
    if (expiry_s && a->login->will_topic.len == 0)
        props_put_u32(&props, PROP_SESSION_EXPIRY, expiry_s);
    if (a->login->provider && a->login->provider->auth_method.len > 0) {
        props_put_view(&props, PROP_AUTH_METHOD, a->login->provider->auth_method);
        props_put_view(&props, PROP_AUTH_DATA, a->login->provider->auth_data);
    }
    mqtt_properties_of_setting(s->connect_properties, PACKET_CONNECT, &props);
    if (a->login->will_topic.len == 0)
        mqtt_properties_of_setting(conf_value_get(s->will, VIEW("properties")), PROPS_IN_WILL, &will_props);
    encode_connect(out, &c, buffer_view(&props), buffer_view(&will_props));
    buffer_fini(&props);
    buffer_fini(&will_props);
}

static void take_limits(const struct mqtt_server *s, const struct connack *answer, struct mqtt_limits *out)
{
    const struct props *p = &answer->props;

    *out = (struct mqtt_limits){ .version = version_of(s),
                                 .max_qos = 2,
                                 .retain_available = true,
                                 .session_present = answer->session_present,
                                 .max_packet_bytes = PACKET_REMAINING_MAX,
                                 .window = max_u32(1, min_u32(s->max_inflight, WINDOW_MAX)),
                                 .keep_alive_ms = min_u64(s->keepalive / 1000, UINT16_MAX) * 1000 };
    if (out->version != MQTT_5_0)
        return;
    if (props_has(p, PROP_RECEIVE_MAXIMUM))    /* [MQTT-3.3.4-7] */
        out->window = min_u32(out->window, p->receive_maximum);
    if (props_has(p, PROP_MAXIMUM_QOS))    /* [MQTT-3.2.2-11] */
        out->max_qos = p->maximum_qos;
    if (props_has(p, PROP_RETAIN_AVAILABLE))    /* [MQTT-3.2.2-14] */
        out->retain_available = p->retain_available != 0;
    if (props_has(p, PROP_MAXIMUM_PACKET_SIZE))    /* [MQTT-3.2.2-15] */
        out->max_packet_bytes = min_u32(out->max_packet_bytes, p->maximum_packet_size);
    if (props_has(p, PROP_SERVER_KEEP_ALIVE))    /* [MQTT-3.2.2-21] */
        out->keep_alive_ms = (uint64_t)p->server_keep_alive_s * 1000;
}

static void apply_provider(struct mqtt_provider *p, unsigned code, struct mqtt_limits *limits)
{
    p->refusal = code;
    if (p->lacks_qos2 && limits->max_qos == 2)
        limits->max_qos = 1;
    if (p->max_packet_bytes)
        limits->max_packet_bytes = min_u32(limits->max_packet_bytes, p->max_packet_bytes);
}

static bool grants_expiry(const struct mqtt_login *login, const struct props *answer)
{
    if (version_of(login->server) != MQTT_5_0)
        return true;
    return (props_has(answer, PROP_SESSION_EXPIRY) ? answer->session_expiry_s : session_expiry_s(login, false)) > 0;
}

static enum status read_connack(struct attempt *a, struct stream *s, bool clean, uint64_t until_ms)
{
    struct connack    answer;
    struct frame      f;
    enum frame_status whole;

    while ((whole = packet_frame(buffer_view(a->in), CONNACK_MAX, &f)) == FRAME_PARTIAL) {
        size_t      n;
        enum status st = stream_read(s, buffer_reserve(a->in, 16 * KIB), 16 * KIB, &n, until_ms);

        if (st != ST_OK)
            return st;
        buffer_commit(a->in, n);
    }
    if (whole != FRAME_OK || f.type != PACKET_CONNACK ||
        decode_connack((struct view){ buffer_view(a->in).p + f.header_len, f.remaining },
                       f.remaining == 2 ? MQTT_3_1_1 : version_of(a->login->server), &answer) != RC_SUCCESS)
        return ST_CORRUPT;
    a->code = answer.reason;
    if (f.remaining == 2)
        answer.props.seen = 0;
    take_limits(a->login->server, &answer, a->limits);
    a->limits->is_persistent = !clean && grants_expiry(a->login, &answer.props);
    if (a->login->provider)
        apply_provider(a->login->provider, a->code, a->limits);
    buffer_consume(a->in, f.header_len + f.remaining);
    return ST_OK;
}

static const char *refusal_name(unsigned code)
{
    static const char *const v3[] = { "",
                                      "unacceptable_protocol_version",
                                      "identifier_rejected",
                                      "server_unavailable",
                                      "bad_username_or_password",
                                      "not_authorized" };

    return code < ARRAY_LEN(v3) ? v3[code] : reason_name((uint8_t)code);
}

static struct stream *connect_once(struct attempt *a, const char *client_id, bool clean)
{
    struct stream *s = reach(a->login->server, a->address, a->login->tls, a->error, a->error_size);
    uint64_t       until_ms = clock_monotonic_ms() + a->login->timeout_ms;
    struct buffer  out;
    enum status    st;

    a->code = NO_CONNACK;
    a->rejected = false;
    if (!s)
        return NULL;
    buffer_clear(a->in);
    buffer_init(&out);
    encode_login(a, client_id, clean, &out);
    st = stream_write(s, buffer_view(&out), until_ms);
    buffer_fini(&out);
    if (st == ST_OK)
        st = read_connack(a, s, clean, until_ms);
    if (st == ST_OK && a->code == 0)
        return s;
    if (st == ST_OK)
        (void)snprintf(a->error, a->error_size, "the other broker refuses us: code 0x%02x (%s)", a->code,
                       refusal_name(a->code));
    else
        (void)snprintf(a->error, a->error_size, "%s", mqtt_status_text(st));
    a->rejected = st == ST_CLOSED || (st == ST_OK && a->code != V3_UNAVAILABLE && a->code != RC_SERVER_UNAVAILABLE &&
                                      a->code != RC_SERVER_BUSY);
    stream_close(s);
    return NULL;
}

static bool was_closed_on(const struct attempt *a)
{
    return a->code == NO_CONNACK && a->rejected;
}

static struct stream *connect_or_drop_bit(struct attempt *a, const char *client_id, bool clean, bool *was_closed)
{
    struct stream *s = connect_once(a, client_id, clean);

    *was_closed = !s && a->bridge_bit && was_closed_on(a);
    if (s || !a->bridge_bit ||
        !(*was_closed || a->code == V3_BAD_VERSION || a->code == RC_UNSUPPORTED_PROTOCOL_VERSION))
        return s;
    a->bridge_bit = false;
    s = connect_once(a, client_id, clean);
    a->bridge_bit = !s && *was_closed;
    return s;
}

/* The bridge bit is mosquitto's convention; other servers take it for an unknown protocol version. They say so, or close the
 * connection. But a server that closes may only be restarting, and in MQTT 3 a connection without the bit gets its own messages
 * back. So there the bit is tried once more when the server is known to be up. */
static struct stream *connect_as(struct attempt *a, const char *client_id, bool clean)
{
    bool           was_closed, had_session;
    struct stream *s = connect_or_drop_bit(a, client_id, clean, &was_closed);

    if (!s || !was_closed || a->limits->version == MQTT_5_0)
        return s;
    had_session = a->limits->session_present;
    mqtt_say_goodbye(s, a->limits->version);
    stream_close(s);
    a->bridge_bit = true;
    s = connect_or_drop_bit(a, client_id, clean, &was_closed);
    a->limits->session_present &= had_session;
    return s;
}

/* Asking for a session has created one. A clean connection that ends at once removes it. */
static void remove_session(struct attempt *a, struct stream *s, const char *client_id)
{
    if (a->limits->version != MQTT_5_0) {
        mqtt_say_goodbye(s, a->limits->version);
        stream_close(s);
        s = connect_as(a, client_id, true);
    }
    if (s) {
        disconnect(s, a->limits->version, VIEW("\x11\0\0\0\0"));    /* Session Expiry Interval 0 */
        stream_close(s);
    }
}

/* After a refusal. Its cause may just have passed, so a persistent session is tried once more when a clean one has worked. */
static struct stream *connect_clean_if_needed(struct attempt *a, const char *client_id)
{
    struct stream *s = connect_as(a, client_id, true);

    if (!s)
        return NULL;
    mqtt_say_goodbye(s, a->limits->version);
    stream_close(s);
    s = connect_as(a, client_id, false);
    if (s || !a->rejected)
        return s;
    log_limited(LOG_WARN, NULL, "mqtt_session_refused clientid=%s reason=\"%s\"", client_id, a->error);
    return connect_as(a, client_id, true);
}

/* A server that ties a session to its user has no code of its own for that refusal. */
static void advise_on_session_owner(const struct attempt *a)
{
    size_t len = strlen(a->error);

    if (!a->login->clean && (a->code == V3_NOT_AUTHORIZED || a->code == RC_NOT_AUTHORIZED))
        (void)snprintf(a->error + len, a->error_size - len,
                       "; if the login has changed, delete the old login's session there: `ctl clients kick %s`",
                       a->login->client_id);
}

static struct stream *connect_to_server(struct attempt *a)
{
    const struct mqtt_login *login = a->login;
    struct stream           *s;

    if (login->former_id) {
        s = connect_as(a, login->former_id, false);
        if (s && (a->limits->session_present || a->limits->version == MQTT_3_1))    /* 3.1 does not tell */
            return s;
        if (s)
            remove_session(a, s, login->former_id);
        else if (!a->rejected)
            return NULL;
    }
    s = connect_as(a, login->client_id, login->clean);
    if (!s && login->may_be_clean && a->rejected && a->code != V3_BAD_PASSWORD &&
        a->code != RC_BAD_USERNAME_OR_PASSWORD)
        s = connect_clean_if_needed(a, login->client_id);
    if (!s)
        advise_on_session_owner(a);
    return s;
}

struct stream *mqtt_connect(const struct mqtt_login *login, struct mqtt_limits *limits, struct buffer *in, char *error,
                            size_t error_size)
{
    struct stream *s = NULL;

    for (size_t i = 0; !s && i <= login->server->failover_servers.count && !server_is_given_up(); i++) {
        size_t server = (login->first_server + i) % (login->server->failover_servers.count + 1);

        s = connect_to_server(&(struct attempt){ .login = login,
                                                 .address = address_at(login->server, server),
                                                 .limits = limits,
                                                 .in = in,
                                                 .bridge_bit = login->server->bridge_mode,
                                                 .error = error,
                                                 .error_size = error_size });
        limits->server = (unsigned)server;
    }
    return s;
}
