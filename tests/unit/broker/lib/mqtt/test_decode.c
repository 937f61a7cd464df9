/*
 * test_decode.c - raw bytes to packets: what is accepted, and what each fault is answered with.
 *
 * A row is a packet body as it lies on the wire, and what decoding says to it.
 * Every body that is accepted is then cut short at each byte.
 */
#include "tests/unit/broker/lib/mqtt/wire.h"

#include "broker/lib/mqtt/packet.h"

enum { STRICT_ONLY = 0x100 };    /* refused in strict mode, accepted otherwise */

struct row {
    uint8_t     type;
    uint8_t     flags;
    uint8_t     version;
    struct view body;
    int         reason;    /* with STRICT_ONLY: what strict mode answers */
    bool        cut_ok;    /* some shorter forms are legal packets too */
};

static enum mqtt_reason decode(uint8_t type, uint8_t flags, uint8_t version, bool strict, struct view body)
{
    struct connect     connect;
    struct connack     connack;
    struct publish     publish;
    struct ack         ack;
    struct subscribe   subscribe;
    struct suback      suback;
    struct unsubscribe unsubscribe;
    struct disconnect  disconnect;

    switch (type) {
    case PACKET_CONNECT:
        return decode_connect(body, strict, &connect);
    case PACKET_CONNACK:
        return decode_connack(body, version, &connack);
    case PACKET_PUBLISH:
        return decode_publish(body, flags, version, strict, &publish);
    case PACKET_SUBSCRIBE:
        return decode_subscribe(body, version, strict, &subscribe);
    case PACKET_SUBACK:
    case PACKET_UNSUBACK:
        return decode_suback(body, version, &suback);
    case PACKET_UNSUBSCRIBE:
        return decode_unsubscribe(body, version, strict, &unsubscribe);
    case PACKET_DISCONNECT:
        return decode_disconnect(body, version, strict, &disconnect);
    case PACKET_AUTH:
        return decode_auth(body, strict, &disconnect);
    default:
        return decode_ack(type, body, version, strict, &ack);
    }
}

static void check_row(const struct row *r, size_t number)
{
    for (int strict = 0; strict < 2; strict++) {
        struct view      body = exact(r->body);
        int              expected = r->reason & STRICT_ONLY ? (strict ? r->reason & 0xff : RC_SUCCESS) : r->reason;
        enum mqtt_reason rc = decode(r->type, r->flags, r->version, strict, body);

        exact_free(body);
        if ((int)rc != expected)
            fail_msg("row %zu (%s, version %u, strict %d): %s, not %s", number, packet_name(r->type), r->version,
                     strict, reason_name((uint8_t)rc), reason_name((uint8_t)expected));
        if (expected != RC_SUCCESS)
            continue;
        for (size_t len = 0; len < r->body.len; len++) {    /* a byte read too many is AddressSanitizer's to find */
            body = exact((struct view){ r->body.p, len });
            rc = decode(r->type, r->flags, r->version, strict, body);
            if (!r->cut_ok && rc == RC_SUCCESS)
                fail_msg("row %zu (%s) cut at %zu is accepted", number, packet_name(r->type), len);
            exact_free(body);
        }
    }
}

static void check_rows(const struct row *rows, size_t n)
{
    for (size_t i = 0; i < n; i++)
        check_row(&rows[i], i);
}

/* ---- CONNECT ---- */

#define V31  "\x00\x06MQIsdp\x03"
#define V311 "\x00\x04MQTT\x04"
#define V5   "\x00\x04MQTT\x05"
#define KEEP "\x00\x3c"
#define ID   "\x00\x02" "id"

static void test_connect(void **state)
{
    static const struct row rows[] = {
        { PACKET_CONNECT, 0, 0, BYTES(V31 "\x02" KEEP ID), RC_SUCCESS, false },
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x02" KEEP ID), RC_SUCCESS, false },
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x02" KEEP "\x00" ID), RC_SUCCESS, false },
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x02" KEEP "\x00\x00"), RC_SUCCESS, false },    /* the broker's to judge */
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\xf6" KEEP ID "\x00\x01w\x00\x02pp\x00\x01u\x00\x01p"), RC_SUCCESS, false },
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\xf6" KEEP "\x05\x11\x00\x00\x00\x0a" ID "\x05\x18\x00\x00\x00\x05\x00\x01w\x00\x00\x00\x01u\x00\x01p"), RC_SUCCESS, false },
        { PACKET_CONNECT, 0, 0, BYTES("\x00\x04MQTT\x84\x02" KEEP ID), RC_SUCCESS, false },    /* a bridge */
        { PACKET_CONNECT, 0, 0, BYTES("\x00\x06MQIsdp\x83\x02" KEEP ID), RC_SUCCESS, false },
        /* names and levels */
        { PACKET_CONNECT, 0, 0, BYTES("\x00\x04MQTT\x03\x02" KEEP ID), RC_UNSUPPORTED_PROTOCOL_VERSION, false },    /* [MQTT-3.1.2-2] */
        { PACKET_CONNECT, 0, 0, BYTES("\x00\x04MQTT\x06\x02" KEEP ID), RC_UNSUPPORTED_PROTOCOL_VERSION, false },
        { PACKET_CONNECT, 0, 0, BYTES("\x00\x04MQTT\x00"), RC_UNSUPPORTED_PROTOCOL_VERSION, false },
        { PACKET_CONNECT, 0, 0, BYTES("\x00\x06MQIsdp\x04\x02" KEEP ID), RC_UNSUPPORTED_PROTOCOL_VERSION, false },
        { PACKET_CONNECT, 0, 0, BYTES("\x00\x04mqtt\x04\x02" KEEP ID), RC_UNSUPPORTED_PROTOCOL_VERSION, false },    /* [MQTT-3.1.2-1] */
        { PACKET_CONNECT, 0, 0, BYTES("\x00\x00\x04\x02" KEEP ID), RC_UNSUPPORTED_PROTOCOL_VERSION, false },
        { PACKET_CONNECT, 0, 0, BYTES("\x00\x04MQTT"), RC_MALFORMED_PACKET, false },
        { PACKET_CONNECT, 0, 0, BYTES(""), RC_MALFORMED_PACKET, false },
        /* flags */
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x03" KEEP ID), RC_MALFORMED_PACKET, false },    /* [MQTT-3.1.2-3] */
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x03" KEEP "\x00" ID), RC_MALFORMED_PACKET, false },
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x0a" KEEP ID), RC_MALFORMED_PACKET, false },    /* [MQTT-3.1.2-11] */
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x22" KEEP ID), RC_MALFORMED_PACKET, false },    /* [MQTT-3.1.2-13] */
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x22" KEEP "\x00" ID), RC_MALFORMED_PACKET, false },
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x1e" KEEP ID "\x00\x01w\x00\x00"), RC_MALFORMED_PACKET, false },    /* [MQTT-3.1.2-12] */
        { PACKET_CONNECT, 0, 0, BYTES(V31 "\x42" KEEP ID "\x00\x01p"), RC_MALFORMED_PACKET | STRICT_ONLY, true },    /* 3.1: it may be missing */
        { PACKET_CONNECT, 0, 0, BYTES(V31 "\x2b" KEEP ID), RC_SUCCESS, false },    /* 3.1: bits that are not used */
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x42" KEEP ID "\x00\x01p"), RC_MALFORMED_PACKET | STRICT_ONLY, false },    /* [MQTT311-3.1.2-22] */
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x42" KEEP "\x00" ID "\x00\x01p"), RC_SUCCESS, false },
        /* properties */
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x02" KEEP "\x03\x21\x00\x00" ID), RC_PROTOCOL_ERROR, false },
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x02" KEEP "\x05\x27\x00\x00\x00\x00" ID), RC_PROTOCOL_ERROR, false },
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x02" KEEP "\x02\x17\x02" ID), RC_PROTOCOL_ERROR, false },
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x02" KEEP "\x02\x19\x02" ID), RC_PROTOCOL_ERROR, false },
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x02" KEEP "\x04\x16\x00\x01x" ID), RC_PROTOCOL_ERROR, false },    /* data, no method */
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x02" KEEP "\x08\x16\x00\x01x\x15\x00\x01m" ID), RC_SUCCESS, false },
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x02" KEEP "\x0a\x11\x00\x00\x00\x01\x11\x00\x00\x00\x01" ID), RC_PROTOCOL_ERROR, false },
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x02" KEEP "\x05\x18\x00\x00\x00\x01" ID), RC_MALFORMED_PACKET, false },    /* the will's, not ours */
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x06" KEEP "\x00" ID "\x02\x01\x02\x00\x01w\x00\x00"), RC_PROTOCOL_ERROR, false },
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x06" KEEP "\x00" ID "\x04\x08\x00\x01#\x00\x01w\x00\x00"), RC_PROTOCOL_ERROR, false },    /* [MQTT-3.3.2-14] */
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x06" KEEP "\x00" ID "\x05\x11\x00\x00\x00\x01\x00\x01w\x00\x00"), RC_MALFORMED_PACKET, false },
        /* strings */
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x02" KEEP "\x00\x01\xff"), RC_MALFORMED_PACKET, false },    /* [MQTT-3.1.3-4] */
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x02" KEEP "\x00\x01\x00"), RC_MALFORMED_PACKET, false },
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x02" KEEP "\x00\x01\x09"), RC_MALFORMED_PACKET | STRICT_ONLY, false },
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x82" KEEP ID "\x00\x01\xff"), RC_MALFORMED_PACKET, false },    /* [MQTT-3.1.3-12] */
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\xc2" KEEP ID "\x00\x01u\x00\x02\xff\x00"), RC_SUCCESS, false },    /* a password is binary */
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x06" KEEP ID "\x00\x01\xff\x00\x00"), RC_MALFORMED_PACKET, false },    /* [MQTT-3.1.3-11] */
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x06" KEEP ID "\x00\x01w\x00\x01\xff"), RC_SUCCESS, false },
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x06" KEEP ID "\x00\x01#\x00\x00"), RC_TOPIC_NAME_INVALID, false },
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x06" KEEP ID "\x00\x00\x00\x00"), RC_TOPIC_NAME_INVALID, false },
        /* more than there should be */
        { PACKET_CONNECT, 0, 0, BYTES(V311 "\x02" KEEP ID "x"), RC_MALFORMED_PACKET, false },
        { PACKET_CONNECT, 0, 0, BYTES(V5 "\x02" KEEP "\x00" ID "\x00"), RC_MALFORMED_PACKET, false },
    };

    (void)state;
    check_rows(rows, ARRAY_LEN(rows));
}

static void test_connect_fills_every_field(void **state)
{
    struct view body = VIEW("\x00\x04MQTT\x85\xf6\x01\x02\x05\x11\x00\x00\x00\x0a\x00\x02id\x05\x18\x00\x00\x00\x05"
                                  "\x00\x01w\x00\x02pp\x00\x01u\x00\x02pw");
    struct connect c;

    (void)state;
    assert_int_equal(decode_connect(body, true, &c), RC_SUCCESS);
    assert_int_equal(c.version, MQTT_5_0);
    assert_true(c.bridge);
    assert_true(c.clean_start);
    assert_int_equal(c.keep_alive_s, 0x102);
    assert_view_equal(c.protocol_name, VIEW("MQTT"));
    assert_view_equal(c.client_id, VIEW("id"));
    assert_int_equal(c.props.session_expiry_s, 10);
    assert_true(c.will.present);
    assert_true(c.will.retain);
    assert_int_equal(c.will.qos, 2);
    assert_int_equal(c.will.props.will_delay_s, 5);
    assert_view_equal(c.will.topic, VIEW("w"));
    assert_view_equal(c.will.payload, VIEW("pp"));
    assert_true(c.has_username);
    assert_view_equal(c.username, VIEW("u"));
    assert_true(c.has_password);
    assert_view_equal(c.password, VIEW("pw"));

    assert_int_equal(decode_connect(VIEW(V31 "\x00" KEEP ID), true, &c), RC_SUCCESS);
    assert_int_equal(c.version, MQTT_3_1);
    assert_false(c.bridge || c.clean_start || c.has_username || c.has_password || c.will.present);
    assert_int_equal(c.props.receive_maximum, 65535);
}

/* So that the refusal can be written in the client's dialect. */
static void test_the_version_is_known_as_soon_as_it_is_read(void **state)
{
    static const struct { struct view body; uint8_t version; } cases[] = {
        { BYTES("\x00\x04MQT"), 0 },
        { BYTES("\x00\x04MQTX\x05"), 0 },
        { BYTES("\x00\x04MQTT\x05\x03"), MQTT_5_0 },
        { BYTES("\x00\x04MQTT\x04\x03"), MQTT_3_1_1 },
        { BYTES("\x00\x04MQTT\x07"), MQTT_5_0 },
        { BYTES("\x00\x04MQTT\x02"), MQTT_3_1_1 },
        { BYTES("\x00\x06MQIsdp\x09"), MQTT_3_1 },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct connect c;

        assert_int_not_equal(decode_connect(cases[i].body, true, &c), RC_SUCCESS);
        assert_int_equal(c.version, cases[i].version);
    }
}

/* ---- PUBLISH ---- */

static void test_publish(void **state)
{
    static const struct row rows[] = {
        { PACKET_PUBLISH, 0, 4, BYTES("\x00\x01" "ahello"), RC_SUCCESS, true },
        { PACKET_PUBLISH, 0, 3, BYTES("\x00\x01" "a"), RC_SUCCESS, false },
        { PACKET_PUBLISH, 1, 4, BYTES("\x00\x01" "a"), RC_SUCCESS, false },
        { PACKET_PUBLISH, 2, 4, BYTES("\x00\x01" "a\x00\x07"), RC_SUCCESS, false },
        { PACKET_PUBLISH, 4, 4, BYTES("\x00\x01" "a\x00\x07"), RC_SUCCESS, false },
        { PACKET_PUBLISH, 0xd, 4, BYTES("\x00\x01" "a\x00\x07"), RC_SUCCESS, false },
        { PACKET_PUBLISH, 0, 5, BYTES("\x00\x01" "a\x00"), RC_SUCCESS, false },
        { PACKET_PUBLISH, 2, 5, BYTES("\x00\x01" "a\x00\x07\x00"), RC_SUCCESS, false },
        { PACKET_PUBLISH, 0, 5, BYTES("\x00\x01" "a\x02\x01\x01hi"), RC_SUCCESS, true },
        /* flags */
        { PACKET_PUBLISH, 6, 4, BYTES("\x00\x01" "a\x00\x07"), RC_MALFORMED_PACKET, false },    /* [MQTT-3.3.1-4] */
        { PACKET_PUBLISH, 6, 5, BYTES("\x00\x01" "a\x00\x07\x00"), RC_MALFORMED_PACKET, false },
        { PACKET_PUBLISH, 8, 4, BYTES("\x00\x01" "a"), RC_MALFORMED_PACKET | STRICT_ONLY, false },    /* [MQTT-3.3.1-2] */
        { PACKET_PUBLISH, 2, 4, BYTES("\x00\x01" "a\x00\x00"), RC_MALFORMED_PACKET | STRICT_ONLY, false },    /* [MQTT-2.2.1-3] */
        /* topics */
        { PACKET_PUBLISH, 0, 4, BYTES("\x00\x03" "a/+"), RC_TOPIC_NAME_INVALID, false },    /* [MQTT-3.3.2-2] */
        { PACKET_PUBLISH, 0, 5, BYTES("\x00\x03" "a/#\x00"), RC_TOPIC_NAME_INVALID, false },
        { PACKET_PUBLISH, 0, 4, BYTES("\x00\x03" "a\x00" "b"), RC_MALFORMED_PACKET, false },    /* [MQTT-4.7.3-2] */
        { PACKET_PUBLISH, 0, 4, BYTES("\x00\x03" "a\xff" "b"), RC_MALFORMED_PACKET, false },    /* [MQTT-3.3.2-1] */
        { PACKET_PUBLISH, 0, 4, BYTES("\x00\x03" "a\x02" "b"), RC_MALFORMED_PACKET | STRICT_ONLY, false },
        { PACKET_PUBLISH, 0, 4, BYTES("\x00\x00"), RC_TOPIC_NAME_INVALID, false },    /* [MQTT-4.7.3-1] */
        { PACKET_PUBLISH, 0, 5, BYTES("\x00\x00\x00"), RC_PROTOCOL_ERROR, false },
        { PACKET_PUBLISH, 0, 5, BYTES("\x00\x00\x03\x23\x00\x01"), RC_SUCCESS, false },
        /* properties */
        { PACKET_PUBLISH, 0, 5, BYTES("\x00\x01" "a\x03\x23\x00\x00"), RC_TOPIC_ALIAS_INVALID, false },    /* [MQTT-3.3.2-8] */
        { PACKET_PUBLISH, 0, 5, BYTES("\x00\x01" "a\x02\x0b\x01"), RC_PROTOCOL_ERROR, false },    /* [MQTT-3.3.4-6] */
        { PACKET_PUBLISH, 0, 5, BYTES("\x00\x01" "a\x04\x08\x00\x01+"), RC_PROTOCOL_ERROR, false },    /* [MQTT-3.3.2-14] */
        { PACKET_PUBLISH, 0, 5, BYTES("\x00\x01" "a\x03\x08\x00\x00"), RC_PROTOCOL_ERROR, false },
        { PACKET_PUBLISH, 0, 5, BYTES("\x00\x01" "a\x02\x01\x02"), RC_PROTOCOL_ERROR, false },
        { PACKET_PUBLISH, 0, 5, BYTES("\x00\x01" "a\x04\x01\x01\x01\x01"), RC_PROTOCOL_ERROR, false },
        { PACKET_PUBLISH, 0, 5, BYTES("\x00\x01" "a\x05\x11\x00\x00\x00\x01"), RC_MALFORMED_PACKET, false },
        { PACKET_PUBLISH, 0, 5, BYTES("\x00\x01" "a"), RC_MALFORMED_PACKET, false },    /* [MQTT-2.2.2-1] */
        /* cut off */
        { PACKET_PUBLISH, 0, 4, BYTES(""), RC_MALFORMED_PACKET, false },
        { PACKET_PUBLISH, 0, 4, BYTES("\x00"), RC_MALFORMED_PACKET, false },
        { PACKET_PUBLISH, 0, 4, BYTES("\x00\x02" "a"), RC_MALFORMED_PACKET, false },
        { PACKET_PUBLISH, 2, 4, BYTES("\x00\x01" "a\x00"), RC_MALFORMED_PACKET, false },
    };

    (void)state;
    check_rows(rows, ARRAY_LEN(rows));
}

static void test_publish_fills_every_field(void **state)
{
    struct publish p;

    (void)state;
    assert_int_equal(decode_publish(VIEW("\x00\x03"
                                         "a/b\x12\x34\x03\x23\x00\x09pay"),
                                    0xb, 5, true, &p),
                     RC_SUCCESS);
    assert_true(p.dup && p.retain);
    assert_int_equal(p.qos, 1);
    assert_int_equal(p.packet_id, 0x1234);
    assert_int_equal(p.props.topic_alias, 9);
    assert_view_equal(p.topic, VIEW("a/b"));
    assert_view_equal(p.payload, VIEW("pay"));

    assert_int_equal(decode_publish(VIEW("\x00\x01"
                                         "a"),
                                    0, 4, true, &p),
                     RC_SUCCESS);
    assert_int_equal(p.packet_id, 0);
    assert_true(p.props.seen == 0);
    assert_int_equal(p.props.raw.len, 0);
    assert_int_equal(p.payload.len, 0);

    assert_int_equal(decode_publish(VIEW("\x00\x01"
                                         "a"),
                                    8, 4, false, &p),
                     RC_SUCCESS);
    assert_false(p.dup);    /* lax: a DUP at QoS 0 means nothing */
}

static void test_a_server_may_send_subscription_identifiers(void **state)
{
    struct view    body = VIEW("\x00\x01"
                                  "a\x04\x0b\x07\x0b\x08x");
    struct publish p;

    (void)state;
    assert_int_equal(decode_publish(body, 0, 5, true, &p), RC_PROTOCOL_ERROR);
    assert_int_equal(decode_publish_from_server(body, 0, 5, true, &p), RC_SUCCESS);
    assert_int_equal(p.props.subscription_id, 7);
    assert_view_equal(p.payload, VIEW("x"));
}

/* ---- acknowledgements ---- */

static void test_acknowledgements(void **state)
{
    static const struct row rows[] = {
        { PACKET_PUBACK, 0, 3, BYTES("\x00\x07"), RC_SUCCESS, false },
        { PACKET_PUBREC, 0, 4, BYTES("\x00\x07"), RC_SUCCESS, false },
        { PACKET_PUBREL, 2, 5, BYTES("\x00\x07"), RC_SUCCESS, false },
        { PACKET_PUBCOMP, 0, 5, BYTES("\x00\x07\x00"), RC_SUCCESS, true },
        { PACKET_PUBACK, 0, 5, BYTES("\x00\x07\x10"), RC_SUCCESS, true },
        { PACKET_PUBREC, 0, 5, BYTES("\x00\x07\x97\x00"), RC_SUCCESS, true },
        { PACKET_PUBREL, 2, 5, BYTES("\x00\x07\x92\x04\x1f\x00\x01w"), RC_SUCCESS, true },
        { PACKET_PUBACK, 0, 4, BYTES(""), RC_MALFORMED_PACKET, false },
        { PACKET_PUBACK, 0, 4, BYTES("\x07"), RC_MALFORMED_PACKET, false },
        { PACKET_PUBACK, 0, 4, BYTES("\x00\x07\x00"), RC_MALFORMED_PACKET, false },
        { PACKET_PUBACK, 0, 4, BYTES("\x00\x00"), RC_MALFORMED_PACKET | STRICT_ONLY, false },
        { PACKET_PUBACK, 0, 5, BYTES("\x00\x07\x00\x00\x00"), RC_MALFORMED_PACKET, false },
        { PACKET_PUBACK, 0, 5, BYTES("\x00\x07\x00\x01"), RC_MALFORMED_PACKET, false },
        { PACKET_PUBACK, 0, 5, BYTES("\x00\x07\x00\x03\x23\x00\x01"), RC_MALFORMED_PACKET, false },
        { PACKET_PUBACK, 0, 5, BYTES("\x00\x07\x7f"), RC_PROTOCOL_ERROR | STRICT_ONLY, true },     /* [MQTT-3.4.2-1] */
        { PACKET_PUBREC, 0, 5, BYTES("\x00\x07\x92"), RC_PROTOCOL_ERROR | STRICT_ONLY, true },     /* [MQTT-3.5.2-1] */
        { PACKET_PUBREL, 2, 5, BYTES("\x00\x07\x10"), RC_PROTOCOL_ERROR | STRICT_ONLY, true },     /* [MQTT-3.6.2-1] */
        { PACKET_PUBCOMP, 0, 5, BYTES("\x00\x07\x87"), RC_PROTOCOL_ERROR | STRICT_ONLY, true },    /* [MQTT-3.7.2-1] */
    };

    (void)state;
    check_rows(rows, ARRAY_LEN(rows));
}

/* ---- SUBSCRIBE, UNSUBSCRIBE ---- */

static void test_subscribe(void **state)
{
    static const struct row rows[] = {
        { PACKET_SUBSCRIBE, 2, 3, BYTES("\x00\x07\x00\x01" "a\x00"), RC_SUCCESS, false },
        { PACKET_SUBSCRIBE, 2, 4, BYTES("\x00\x07\x00\x01" "a\x02\x00\x01" "b\x01"), RC_SUCCESS, true },
        { PACKET_SUBSCRIBE, 2, 5, BYTES("\x00\x07\x00\x00\x01" "a\x2e"), RC_SUCCESS, false },
        { PACKET_SUBSCRIBE, 2, 5, BYTES("\x00\x07\x02\x0b\x01\x00\x01" "a\x00"), RC_SUCCESS, false },
        { PACKET_SUBSCRIBE, 2, 4, BYTES("\x00\x07\x00\x00\x00"), RC_SUCCESS, false },    /* "": topic_filter_parse()'s to refuse */
        { PACKET_SUBSCRIBE, 2, 4, BYTES("\x00\x07"), RC_PROTOCOL_ERROR, false },         /* [MQTT-3.8.3-2] */
        { PACKET_SUBSCRIBE, 2, 5, BYTES("\x00\x07\x00"), RC_PROTOCOL_ERROR, false },
        { PACKET_SUBSCRIBE, 2, 4, BYTES("\x00\x00\x00\x01" "a\x00"), RC_MALFORMED_PACKET | STRICT_ONLY, false },    /* [MQTT-2.2.1-3] */
        { PACKET_SUBSCRIBE, 2, 4, BYTES("\x00\x07\x00\x01" "a\x03"), RC_MALFORMED_PACKET, false },      /* [MQTT311-3.8.3-4] */
        { PACKET_SUBSCRIBE, 2, 4, BYTES("\x00\x07\x00\x01" "a\x04"), RC_MALFORMED_PACKET, false },
        { PACKET_SUBSCRIBE, 2, 5, BYTES("\x00\x07\x00\x00\x01" "a\x03"), RC_PROTOCOL_ERROR, false },    /* 3.8.3.1 */
        { PACKET_SUBSCRIBE, 2, 5, BYTES("\x00\x07\x00\x00\x01" "a\x30"), RC_PROTOCOL_ERROR, false },
        { PACKET_SUBSCRIBE, 2, 5, BYTES("\x00\x07\x00\x00\x01" "a\x40"), RC_MALFORMED_PACKET, false },    /* [MQTT-3.8.3-5] */
        { PACKET_SUBSCRIBE, 2, 5, BYTES("\x00\x07\x00\x00\x01" "a\x80"), RC_MALFORMED_PACKET, false },
        { PACKET_SUBSCRIBE, 2, 5, BYTES("\x00\x07\x02\x0b\x00\x00\x01" "a\x00"), RC_PROTOCOL_ERROR, false },
        { PACKET_SUBSCRIBE, 2, 5, BYTES("\x00\x07\x04\x0b\x01\x0b\x02\x00\x01" "a\x00"), RC_PROTOCOL_ERROR, false },
        { PACKET_SUBSCRIBE, 2, 4, BYTES("\x00\x07\x00\x01\xff\x00"), RC_MALFORMED_PACKET, false },    /* [MQTT-3.8.3-1] */
        { PACKET_SUBSCRIBE, 2, 4, BYTES("\x00\x07\x00\x01" "a"), RC_MALFORMED_PACKET, false },
        { PACKET_SUBSCRIBE, 2, 4, BYTES("\x00\x07\x00\x01" "a\x00\x00"), RC_MALFORMED_PACKET, false },
        { PACKET_UNSUBSCRIBE, 2, 3, BYTES("\x00\x07\x00\x01" "a"), RC_SUCCESS, false },
        { PACKET_UNSUBSCRIBE, 2, 4, BYTES("\x00\x07\x00\x01" "a\x00\x01" "b"), RC_SUCCESS, true },
        { PACKET_UNSUBSCRIBE, 2, 5, BYTES("\x00\x07\x07\x26\x00\x01k\x00\x01v\x00\x01" "a"), RC_SUCCESS, false },
        { PACKET_UNSUBSCRIBE, 2, 4, BYTES("\x00\x07"), RC_PROTOCOL_ERROR, false },    /* [MQTT-3.10.3-2] */
        { PACKET_UNSUBSCRIBE, 2, 5, BYTES("\x00\x07\x00"), RC_PROTOCOL_ERROR, false },
        { PACKET_UNSUBSCRIBE, 2, 4, BYTES("\x00\x00\x00\x01" "a"), RC_MALFORMED_PACKET | STRICT_ONLY, false },
        { PACKET_UNSUBSCRIBE, 2, 4, BYTES("\x00\x07\x00\x01\xff"), RC_MALFORMED_PACKET, false },    /* [MQTT-3.10.3-1] */
        { PACKET_UNSUBSCRIBE, 2, 4, BYTES("\x00\x07\x00\x02" "a"), RC_MALFORMED_PACKET, false },
        { PACKET_UNSUBSCRIBE, 2, 5, BYTES("\x00\x07\x02\x0b\x01\x00\x01" "a"), RC_MALFORMED_PACKET, false },
    };

    (void)state;
    check_rows(rows, ARRAY_LEN(rows));
}

static void test_filters_are_walked_with_their_options(void **state)
{
    struct subscribe            s;
    struct subscription_request r;
    struct unsubscribe          u;
    struct view                 filter;

    (void)state;
    assert_int_equal(decode_subscribe(VIEW("\x01\x02\x02\x0b\x05\x00\x01"
                                           "a\x2e\x00\x03"
                                           "b/#\x01"),
                                      5, true, &s),
                     RC_SUCCESS);
    assert_int_equal(s.packet_id, 0x102);
    assert_int_equal(s.count, 2);
    assert_int_equal(s.props.subscription_id, 5);
    assert_true(subscribe_next(&s.filters, &r));
    assert_view_equal(r.filter, VIEW("a"));
    assert_int_equal(r.qos, 2);
    assert_true(r.no_local && r.retain_as_published);
    assert_int_equal(r.retain_handling, 2);
    assert_true(subscribe_next(&s.filters, &r));
    assert_view_equal(r.filter, VIEW("b/#"));
    assert_int_equal(r.qos, 1);
    assert_false(r.no_local || r.retain_as_published || r.retain_handling);
    assert_false(subscribe_next(&s.filters, &r));

    assert_int_equal(decode_unsubscribe(VIEW("\x01\x02\x00\x01"
                                             "a\x00\x03"
                                             "b/#"),
                                        4, true, &u),
                     RC_SUCCESS);
    assert_int_equal(u.count, 2);
    assert_true(unsubscribe_next(&u.filters, &filter));
    assert_view_equal(filter, VIEW("a"));
    assert_true(unsubscribe_next(&u.filters, &filter));
    assert_view_equal(filter, VIEW("b/#"));
    assert_false(unsubscribe_next(&u.filters, &filter));
}

/* ---- DISCONNECT, AUTH ---- */

static void test_disconnect_and_auth(void **state)
{
    static const struct row rows[] = {
        { PACKET_DISCONNECT, 0, 3, BYTES(""), RC_SUCCESS, false },
        { PACKET_DISCONNECT, 0, 4, BYTES("\x00"), RC_MALFORMED_PACKET, false },
        { PACKET_DISCONNECT, 0, 5, BYTES(""), RC_SUCCESS, false },
        { PACKET_DISCONNECT, 0, 5, BYTES("\x04"), RC_SUCCESS, true },
        { PACKET_DISCONNECT, 0, 5, BYTES("\x00\x00"), RC_SUCCESS, true },
        { PACKET_DISCONNECT, 0, 5, BYTES("\x00\x05\x11\x00\x00\x00\x01"), RC_SUCCESS, true },
        { PACKET_DISCONNECT, 0, 5, BYTES("\x00\x00\x00"), RC_MALFORMED_PACKET, false },
        { PACKET_DISCONNECT, 0, 5, BYTES("\x00\x02\x01\x01"), RC_MALFORMED_PACKET, false },
        { PACKET_DISCONNECT, 0, 5, BYTES("\x8b"), RC_PROTOCOL_ERROR | STRICT_ONLY, true },    /* only a server shuts down [MQTT-3.14.2-1] */
        { PACKET_DISCONNECT, 0, 5, BYTES("\x01"), RC_PROTOCOL_ERROR | STRICT_ONLY, true },
        { PACKET_AUTH, 0, 5, BYTES(""), RC_SUCCESS, false },
        { PACKET_AUTH, 0, 5, BYTES("\x18\x04\x15\x00\x01m"), RC_SUCCESS, true },
        { PACKET_AUTH, 0, 5, BYTES("\x19\x08\x15\x00\x01m\x16\x00\x01x"), RC_SUCCESS, true },
        { PACKET_AUTH, 0, 5, BYTES("\x18"), RC_PROTOCOL_ERROR, false },    /* no method: 3.15.2.2.2 */
        { PACKET_AUTH, 0, 5, BYTES("\x18\x04\x16\x00\x01x"), RC_PROTOCOL_ERROR, false },
        { PACKET_AUTH, 0, 5, BYTES("\x04\x04\x15\x00\x01m"), RC_PROTOCOL_ERROR, false },    /* [MQTT-3.15.2-1] */
        { PACKET_AUTH, 0, 5, BYTES("\x18\x04\x15\x00\x01m\x00"), RC_MALFORMED_PACKET, false },
    };

    (void)state;
    check_rows(rows, ARRAY_LEN(rows));
}

/* ---- what servers send ---- */

static void test_answers_of_a_server(void **state)
{
    static const struct row rows[] = {
        { PACKET_CONNACK, 0, 3, BYTES("\x00\x00"), RC_SUCCESS, false },
        { PACKET_CONNACK, 0, 4, BYTES("\x01\x00"), RC_SUCCESS, false },
        { PACKET_CONNACK, 0, 5, BYTES("\x00\x87\x00"), RC_SUCCESS, true },
        { PACKET_CONNACK, 0, 5, BYTES("\x01\x00\x03\x21\x00\x0a"), RC_SUCCESS, true },
        { PACKET_CONNACK, 0, 4, BYTES("\x02\x00"), RC_MALFORMED_PACKET, false },    /* [MQTT-3.2.2-1] */
        { PACKET_CONNACK, 0, 4, BYTES("\x00\x00\x00"), RC_MALFORMED_PACKET, false },
        { PACKET_CONNACK, 0, 4, BYTES("\x01\x05"), RC_PROTOCOL_ERROR, false },    /* [MQTT-3.2.2-6] */
        { PACKET_CONNACK, 0, 5, BYTES("\x00\x00\x03\x21\x00\x00"), RC_PROTOCOL_ERROR, false },
        { PACKET_CONNACK, 0, 5, BYTES("\x00\x00\x04\x16\x00\x01x"), RC_PROTOCOL_ERROR, false },
        { PACKET_SUBACK, 0, 4, BYTES("\x00\x07\x01\x80"), RC_SUCCESS, true },
        { PACKET_SUBACK, 0, 5, BYTES("\x00\x07\x00\x87"), RC_SUCCESS, false },
        { PACKET_SUBACK, 0, 5, BYTES("\x00\x07\x00"), RC_PROTOCOL_ERROR, false },
        { PACKET_UNSUBACK, 0, 4, BYTES("\x00\x07"), RC_SUCCESS, false },
        { PACKET_UNSUBACK, 0, 5, BYTES("\x00\x07\x00\x11"), RC_SUCCESS, false },
    };

    (void)state;
    check_rows(rows, ARRAY_LEN(rows));
}

/* ---- framing ---- */

static void test_the_remaining_length(void **state)
{
    static const struct {
        struct view       in;
        uint32_t          max;
        enum frame_status status;
        uint32_t          header_len;
        uint32_t          remaining;
    } cases[] = {
        { BYTES(""), 1000, FRAME_PARTIAL, 0, 0 },
        { BYTES("\xc0"), 1000, FRAME_PARTIAL, 0, 0 },
        { BYTES("\xc0\x00"), 1000, FRAME_OK, 2, 0 },
        { BYTES("\xc0\x00\xc0\x00"), 1000, FRAME_OK, 2, 0 },
        { BYTES("\x30\x03" "abc"), 1000, FRAME_OK, 2, 3 },
        { BYTES("\x30\x03" "ab"), 1000, FRAME_PARTIAL, 2, 3 },
        { BYTES("\x30\x03"), 1000, FRAME_PARTIAL, 2, 3 },
        { BYTES("\x30\x03"), 3, FRAME_PARTIAL, 2, 3 },
        { BYTES("\x30\x03"), 2, FRAME_TOO_LARGE, 2, 3 },    /* before the body is there */
        { BYTES("\x30\x80"), 1000, FRAME_PARTIAL, 0, 0 },
        { BYTES("\x30\x80\x01"), 1000, FRAME_PARTIAL, 3, 128 },
        { BYTES("\x30\xff\x7f"), 1000, FRAME_TOO_LARGE, 3, 16383 },
        { BYTES("\x30\x80\x80\x01"), PACKET_REMAINING_MAX, FRAME_PARTIAL, 4, 16384 },
        { BYTES("\x30\xff\xff\xff\x7f"), PACKET_REMAINING_MAX, FRAME_PARTIAL, 5, 268435455 },
        { BYTES("\x30\xff\xff\xff"), 1000, FRAME_PARTIAL, 0, 0 },
        { BYTES("\x30\x80\x80\x80\x80"), 1000, FRAME_MALFORMED, 0, 0 },
        { BYTES("\x30\xff\xff\xff\xff\x01"), 1000, FRAME_MALFORMED, 0, 0 },
        { BYTES("\x30\x80\x00"), 1000, FRAME_MALFORMED, 0, 0 },    /* [MQTT-1.5.5-1] */
        { BYTES("\x30\x83\x80\x00" "abc"), 1000, FRAME_MALFORMED, 0, 0 },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct view  in = exact(cases[i].in);
        struct frame f;

        if (packet_frame(in, cases[i].max, &f) != cases[i].status)
            fail_msg("row %zu", i);
        assert_int_equal(f.header_len, cases[i].header_len);
        assert_int_equal(f.remaining, cases[i].remaining);
        if (f.header_len) {
            assert_int_equal(f.type, (uint8_t)in.p[0] >> 4);
            assert_int_equal(f.flags, in.p[0] & 15);
        }
        exact_free(in);
    }
}

/* [MQTT-2.1.3-1] */
static void test_every_nibble_of_every_type(void **state)
{
    (void)state;
    for (unsigned type = 0; type < 16; type++) {
        for (unsigned flags = 0; flags < 16; flags++) {
            bool two = type == PACKET_PUBREL || type == PACKET_SUBSCRIBE || type == PACKET_UNSUBSCRIBE;
            bool valid = type == 0 ? false : type == PACKET_PUBLISH ? (flags & 6) != 6 : flags == (two ? 2 : 0);

            assert_int_equal(packet_flags_valid((uint8_t)type, (uint8_t)flags), valid);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_connect),
        cmocka_unit_test(test_connect_fills_every_field),
        cmocka_unit_test(test_the_version_is_known_as_soon_as_it_is_read),
        cmocka_unit_test(test_publish),
        cmocka_unit_test(test_publish_fills_every_field),
        cmocka_unit_test(test_a_server_may_send_subscription_identifiers),
        cmocka_unit_test(test_acknowledgements),
        cmocka_unit_test(test_subscribe),
        cmocka_unit_test(test_filters_are_walked_with_their_options),
        cmocka_unit_test(test_disconnect_and_auth),
        cmocka_unit_test(test_answers_of_a_server),
        cmocka_unit_test(test_the_remaining_length),
        cmocka_unit_test(test_every_nibble_of_every_type),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
