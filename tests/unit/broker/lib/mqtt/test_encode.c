/* test_encode.c - structs to bytes: the exact bytes where they are known, and back again in every version. */
#include "tests/unit/broker/lib/mqtt/wire.h"

#include "broker/lib/mqtt/packet.h"

static struct buffer b;

static int setup(void **state)
{
    (void)state;
    buffer_init(&b);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    buffer_fini(&b);
    return 0;
}

/* The body of the one packet in b; checks its fixed header. */
static struct view body_of(uint8_t type, struct frame *f)
{
    assert_int_equal(packet_frame(buffer_view(&b), PACKET_REMAINING_MAX, f), FRAME_OK);
    assert_int_equal(f->type, type);
    assert_true(packet_flags_valid(f->type, f->flags));
    assert_int_equal(f->header_len + f->remaining, buffer_len(&b));
    return view_skip(buffer_view(&b), f->header_len);
}

static void expect(struct view bytes)
{
    assert_view_equal(buffer_view(&b), bytes);
    buffer_clear(&b);
}

static void test_a_variable_byte_integer_takes_its_shortest_form(void **state)
{
    static const struct { uint32_t value; struct view bytes; } cases[] = {
        { 0, BYTES("\x00") },                    { 127, BYTES("\x7f") },
        { 128, BYTES("\x80\x01") },              { 16383, BYTES("\xff\x7f") },
        { 16384, BYTES("\x80\x80\x01") },        { 2097151, BYTES("\xff\xff\x7f") },
        { 2097152, BYTES("\x80\x80\x80\x01") },  { 268435455, BYTES("\xff\xff\xff\x7f") },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        uint8_t  out[4];
        unsigned n = write_varint(out, cases[i].value);

        assert_int_equal(n, varint_size(cases[i].value));
        assert_view_equal(((struct view){ (char *)out, n }), cases[i].bytes);
    }
}

static void test_answers_byte_by_byte(void **state)
{
    (void)state;
    encode_connack(&b, 4, true, 0, VIEW("ignored"));
    expect(VIEW("\x20\x02\x01\x00"));
    encode_connack(&b, 5, false, 0x87, VIEW(""));
    expect(VIEW("\x20\x03\x00\x87\x00"));
    encode_connack(&b, 5, false, 0, VIEW("\x21\x00\x0a"));
    expect(VIEW("\x20\x06\x00\x00\x03\x21\x00\x0a"));
    encode_suback(&b, 4, 7, VIEW("\x01\x80"), VIEW("ignored"));
    expect(VIEW("\x90\x04\x00\x07\x01\x80"));
    encode_suback(&b, 5, 7, VIEW("\x01\x87"), VIEW(""));
    expect(VIEW("\x90\x05\x00\x07\x00\x01\x87"));
    encode_unsuback(&b, 3, 7, VIEW("\x00"), VIEW(""));    /* without payload */
    expect(VIEW("\xb0\x02\x00\x07"));
    encode_unsuback(&b, 5, 7, VIEW("\x11"), VIEW(""));
    expect(VIEW("\xb0\x04\x00\x07\x00\x11"));
    encode_pingreq(&b);
    expect(VIEW("\xc0\x00"));
    encode_pingresp(&b);
    expect(VIEW("\xd0\x00"));
    encode_disconnect(&b, 4, 0x8e, VIEW("ignored"));
    expect(VIEW("\xe0\x00"));
    encode_disconnect(&b, 5, 0, VIEW(""));
    expect(VIEW("\xe0\x00"));
    encode_disconnect(&b, 5, 0x8e, VIEW(""));
    expect(VIEW("\xe0\x02\x8e\x00"));
    encode_auth(&b, 0, VIEW(""));
    expect(VIEW("\xf0\x00"));
    encode_auth(&b, 0x18, VIEW("\x15\x00\x01m"));
    expect(VIEW("\xf0\x06\x18\x04\x15\x00\x01m"));
}

static void test_acknowledgements_take_their_short_form(void **state)
{
    static const struct { uint8_t type, version, reason; struct view props, bytes; } cases[] = {
        { PACKET_PUBACK, 4, 0, BYTES(""), BYTES("\x40\x02\x00\x07") },
        { PACKET_PUBREC, 3, 0x97, BYTES(""), BYTES("\x50\x02\x00\x07") },
        { PACKET_PUBREL, 4, 0, BYTES(""), BYTES("\x62\x02\x00\x07") },    /* [MQTT-3.6.1-1] */
        { PACKET_PUBCOMP, 5, 0, BYTES(""), BYTES("\x70\x02\x00\x07") },
        { PACKET_PUBACK, 5, 0x10, BYTES(""), BYTES("\x40\x03\x00\x07\x10") },
        { PACKET_PUBREC, 5, 0x97, BYTES("\x1f\x00\x01w"), BYTES("\x50\x08\x00\x07\x97\x04\x1f\x00\x01w") },
        { PACKET_PUBREL, 5, 0, BYTES("\x1f\x00\x01w"), BYTES("\x62\x08\x00\x07\x00\x04\x1f\x00\x01w") },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct frame f;
        struct ack   a;

        encode_ack(&b, cases[i].type, cases[i].version, 7, cases[i].reason, cases[i].props);
        assert_int_equal(decode_ack(cases[i].type, body_of(cases[i].type, &f), cases[i].version, true, &a), RC_SUCCESS);
        assert_int_equal(a.packet_id, 7);
        assert_int_equal(a.reason, cases[i].version == 5 ? cases[i].reason : 0);
        assert_view_equal(a.props.raw, cases[i].props);
        expect(cases[i].bytes);
    }
}

static void test_connect_comes_back(void **state)
{
    const struct view props = VIEW("\x11\x00\x00\x00\x0a");
    const struct view will_props = VIEW("\x18\x00\x00\x00\x05");

    (void)state;
    for (unsigned bits = 0; bits < 128; bits++) {
        for (uint8_t version = MQTT_3_1; version <= MQTT_5_0; version++) {
            struct connect in = {
                .version = version,
                .clean_start = bits & 1,
                .bridge = bits & 32,
                .keep_alive_s = 60,
                .client_id = VIEW("id"),
                .has_username = bits & 2,
                .has_password = (bits & 6) == 6,
                .username = VIEW("user"),
                .password = VIEW("\xff"),
                .will = { .present = bits & 8,
                          .retain = bits & 16,
                          .qos = bits & 64 ? 2 : 1,
                          .topic = VIEW("w/t"),
                          .payload = VIEW("\0gone") },
            };
            struct connect out;
            struct frame   f;

            encode_connect(&b, &in, props, will_props);
            assert_int_equal(decode_connect(body_of(PACKET_CONNECT, &f), true, &out), RC_SUCCESS);
            assert_int_equal(out.version, version);
            assert_int_equal(out.bridge, in.bridge);
            assert_int_equal(out.clean_start, in.clean_start);
            assert_int_equal(out.keep_alive_s, 60);
            assert_view_equal(out.client_id, in.client_id);
            assert_int_equal(out.has_username, in.has_username);
            assert_int_equal(out.has_password, in.has_password);
            assert_view_equal(out.username, in.has_username ? in.username : VIEW(""));
            assert_view_equal(out.password, in.has_password ? in.password : VIEW(""));
            assert_int_equal(out.will.present, in.will.present);
            assert_int_equal(out.props.session_expiry_s, version == MQTT_5_0 ? 10 : 0);
            if (in.will.present) {
                assert_int_equal(out.will.qos, in.will.qos);
                assert_int_equal(out.will.retain, in.will.retain);
                assert_view_equal(out.will.topic, in.will.topic);
                assert_view_equal(out.will.payload, in.will.payload);
                assert_int_equal(out.will.props.will_delay_s, version == MQTT_5_0 ? 5 : 0);
            }
            buffer_clear(&b);
        }
    }
}

static void test_publish_comes_back(void **state)
{
    static char       payload[70000];
    static const size_t sizes[] = { 0, 1, 100, 127, 128, 16384, sizeof(payload) };

    (void)state;
    for (uint8_t version = MQTT_3_1; version <= MQTT_5_0; version++) {
        for (uint8_t qos = 0; qos <= 2; qos++) {
            for (size_t i = 0; i < ARRAY_LEN(sizes); i++) {
                struct publish in = { .dup = qos,
                                      .retain = i & 1,
                                      .qos = qos,
                                      .packet_id = qos ? 0x1234 : 0,
                                      .topic = VIEW("a/b"),
                                      .payload = { payload, sizes[i] } };
                struct view    props = i & 2 ? VIEW("\x01\x01") : VIEW("");
                struct publish out;
                struct frame   f;
                struct view    body;

                encode_publish(&b, version, &in, props);
                body = body_of(PACKET_PUBLISH, &f);
                assert_int_equal(decode_publish(body, f.flags, version, true, &out), RC_SUCCESS);
                assert_int_equal(out.dup, in.dup);
                assert_int_equal(out.retain, in.retain);
                assert_int_equal(out.qos, qos);
                assert_int_equal(out.packet_id, in.packet_id);
                assert_view_equal(out.topic, in.topic);
                assert_view_equal(out.payload, in.payload);
                assert_view_equal(out.props.raw, version == MQTT_5_0 ? props : VIEW(""));
                buffer_clear(&b);
            }
        }
    }
}

static void test_subscribe_and_unsubscribe_come_back(void **state)
{
    static const struct subscription_request subs[] = {
        { .filter = { "a/+", 3 }, .qos = 2, .no_local = true, .retain_as_published = true, .retain_handling = 2 },
        { .filter = { "#", 1 }, .qos = 1 },
    };
    static const struct view filters[] = { BYTES("a/+"), BYTES("#") };

    (void)state;
    for (uint8_t version = MQTT_3_1; version <= MQTT_5_0; version++) {
        struct frame                f;
        struct subscribe            s;
        struct subscription_request r;
        struct unsubscribe          u;
        struct view                 filter;

        encode_subscribe(&b, version, 7, subs, ARRAY_LEN(subs), VIEW("\x0b\x05"));
        assert_int_equal(decode_subscribe(body_of(PACKET_SUBSCRIBE, &f), version, true, &s), RC_SUCCESS);
        assert_int_equal(s.packet_id, 7);
        assert_int_equal(s.count, 2);
        assert_int_equal(s.props.subscription_id, version == MQTT_5_0 ? 5 : 0);
        for (size_t i = 0; i < ARRAY_LEN(subs); i++) {
            assert_true(subscribe_next(&s.filters, &r));
            assert_view_equal(r.filter, subs[i].filter);
            assert_int_equal(r.qos, subs[i].qos);
            assert_int_equal(r.no_local, version == MQTT_5_0 && subs[i].no_local);
            assert_int_equal(r.retain_handling, version == MQTT_5_0 ? subs[i].retain_handling : 0);
        }
        buffer_clear(&b);

        encode_unsubscribe(&b, version, 8, filters, ARRAY_LEN(filters), VIEW(""));
        assert_int_equal(decode_unsubscribe(body_of(PACKET_UNSUBSCRIBE, &f), version, true, &u), RC_SUCCESS);
        assert_int_equal(u.packet_id, 8);
        for (size_t i = 0; i < ARRAY_LEN(filters); i++) {
            assert_true(unsubscribe_next(&u.filters, &filter));
            assert_view_equal(filter, filters[i]);
        }
        buffer_clear(&b);
    }
}

static void test_packets_are_appended(void **state)
{
    (void)state;
    encode_pingresp(&b);
    encode_ack(&b, PACKET_PUBACK, 4, 1, 0, VIEW(""));
    encode_pingresp(&b);
    expect(VIEW("\xd0\x00\x40\x02\x00\x01\xd0\x00"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_a_variable_byte_integer_takes_its_shortest_form, setup, teardown),
        cmocka_unit_test_setup_teardown(test_answers_byte_by_byte, setup, teardown),
        cmocka_unit_test_setup_teardown(test_acknowledgements_take_their_short_form, setup, teardown),
        cmocka_unit_test_setup_teardown(test_connect_comes_back, setup, teardown),
        cmocka_unit_test_setup_teardown(test_publish_comes_back, setup, teardown),
        cmocka_unit_test_setup_teardown(test_subscribe_and_unsubscribe_come_back, setup, teardown),
        cmocka_unit_test_setup_teardown(test_packets_are_appended, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
