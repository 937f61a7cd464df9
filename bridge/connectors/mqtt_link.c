/* mqtt_link.c - see mqtt_link.h. */
#include "bridge/connectors/mqtt_link.h"

#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/server.h"

enum { READ_BYTES = 64 * 1024 };

CONF_SECTION_SCHEMA(mqtt_server, MQTT_SERVER)

/* ---- packets ---- */

enum status mqtt_link_write(struct mqtt_link *l, struct buffer *packets)
{
    enum status st = stream_write(l->stream, buffer_view(packets), clock_monotonic_ms() + l->timeout_ms);

    buffer_clear(packets);
    l->spoken_ms = clock_monotonic_ms();
    return st;
}

enum status mqtt_link_read(struct mqtt_link *l, uint64_t until_ms, struct frame *f, struct view *body)
{
    buffer_consume(&l->in, l->handled);
    l->handled = 0;
    for (;;) {
        enum frame_status whole = packet_frame(buffer_view(&l->in), PACKET_REMAINING_MAX, f);
        size_t            n;
        enum status       st;

        if (whole == FRAME_OK) {
            *body = (struct view){ buffer_view(&l->in).p + f->header_len, f->remaining };
            l->handled = f->header_len + f->remaining;
            return ST_OK;
        }
        if (whole != FRAME_PARTIAL)
            return ST_CORRUPT;
        st = stream_read(l->stream, buffer_reserve(&l->in, READ_BYTES), READ_BYTES, &n, until_ms);
        if (st != ST_OK)
            return st;
        buffer_commit(&l->in, n);
    }
}

const char *mqtt_link_words(enum status st)
{
    return st == ST_AGAIN    ? "no answer in time"
           : st == ST_CLOSED ? "the other broker ended the connection"
           : st == ST_DENIED ? "the other broker refuses the subscription"
                             : "that is not MQTT";
}

bool mqtt_link_await(struct mqtt_link *l, enum packet_type type, struct view *body, char *error, size_t error_size)
{
    uint64_t     until_ms = clock_monotonic_ms() + l->timeout_ms;
    struct frame f;
    enum status  st;

    do {
        st = mqtt_link_read(l, until_ms, &f, body);
        if (st == ST_OK && f.type != type && clock_monotonic_ms() >= until_ms + BABBLE_MS)
            st = ST_AGAIN;
    } while (st == ST_OK && f.type != type);
    if (st != ST_OK)
        (void)snprintf(error, error_size, "%s", mqtt_link_words(st));
    return st == ST_OK;
}

enum status mqtt_link_keep_alive(struct mqtt_link *l)
{
    struct buffer ping;
    enum status   st;

    if (clock_monotonic_ms() <= l->spoken_ms + l->server->keepalive / 2)
        return ST_OK;
    buffer_init(&ping);
    encode_pingreq(&ping);
    st = mqtt_link_write(l, &ping);
    buffer_fini(&ping);
    return st;
}

/* ---- connecting ---- */

static bool say_hello(struct mqtt_link *l, const char *client_id, bool clean, char *error, size_t error_size)
{
    const struct mqtt_server *s = l->server;
    struct connect            c = { .protocol_name = l->version == MQTT_3_1 ? VIEW("MQIsdp") : VIEW("MQTT"),
                                    .version = l->version,
                                    .bridge = s->bridge_mode,
                                    .clean_start = clean,
                                    .has_username = *s->username != '\0',
                                    .has_password = *s->password != '\0',
                                    .keep_alive_s = (uint16_t)min_u64(s->keepalive / 1000, UINT16_MAX),
                                    .client_id = view_of(client_id),
                                    .username = view_of(s->username),
                                    .password = view_of(s->password) };
    struct connack            answer;
    struct buffer             out, props;
    struct view               body;
    bool                      ok;

    buffer_init(&out);
    buffer_init(&props);
    if (l->version == MQTT_5_0 && !clean)
        props_put_u32(&props, PROP_SESSION_EXPIRY, UINT32_MAX);
    encode_connect(&out, &c, buffer_view(&props), VIEW(""));
    ok = mqtt_link_write(l, &out) == ST_OK && mqtt_link_await(l, PACKET_CONNACK, &body, error, error_size);
    if (ok && (decode_connack(body, l->version, &answer) != RC_SUCCESS || answer.reason != 0)) {
        (void)snprintf(error, error_size, "the other broker refuses us: code 0x%02x", answer.reason);
        ok = false;
    }
    if (ok && l->version == MQTT_5_0 && props_has(&answer.props, PROP_RECEIVE_MAXIMUM))
        l->window = min_u32(l->window, answer.props.receive_maximum);
    buffer_fini(&out);
    buffer_fini(&props);
    return ok;
}

struct stream *mqtt_link_reach(const struct mqtt_server *s, const struct tls_files *tls, char *error, size_t error_size)
{
    struct stream *stream;
    char          *host;
    uint16_t       port;

    if (!server_split_address(s->server, s->ssl.enable ? 8883 : 1883, &host, &port)) {
        (void)snprintf(error, error_size, "server should be HOST[:PORT]");
        return NULL;
    }
    stream = stream_connect(host, port, s->ssl.enable ? &tls->tls : NULL, clock_monotonic_ms() + s->connect_timeout,
                            error, error_size);
    free(host);
    return stream;
}

struct mqtt_link *mqtt_link_open(const struct mqtt_server *s, const struct tls_files *tls, const char *client_id,
                                 bool clean, uint64_t timeout_ms, char *error, size_t error_size)
{
    struct stream    *stream = mqtt_link_reach(s, tls, error, error_size);
    struct mqtt_link *l;

    if (!stream)
        return NULL;
    l = mem_zalloc(sizeof(*l));
    l->server = s;
    l->stream = stream;
    l->timeout_ms = timeout_ms;
    l->version = strcmp(s->proto_ver, "v5") == 0 ? MQTT_5_0 : strcmp(s->proto_ver, "v3") == 0 ? MQTT_3_1 : MQTT_3_1_1;
    l->next_id = 1;
    l->window = max_u32(1, min_u32(s->max_inflight, 30000));
    buffer_init(&l->in);
    if (say_hello(l, client_id, clean, error, error_size))
        return l;
    mqtt_link_close(l);
    return NULL;
}

void mqtt_link_close(struct mqtt_link *l)
{
    struct buffer bye;

    if (!l)
        return;
    buffer_init(&bye);
    encode_disconnect(&bye, l->version, 0, VIEW(""));
    (void)!stream_write(l->stream, buffer_view(&bye), clock_monotonic_ms() + 100);
    buffer_fini(&bye);
    stream_close(l->stream);
    buffer_fini(&l->in);
    free(l);
}
