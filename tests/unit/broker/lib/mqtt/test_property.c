/*
 * test_property.c - the property table against the table of section 2.2.2.2, and its loops.
 *
 * The rows here are typed off the standard once more, independently of
 * property_table: where the two disagree, one of them is wrong.
 */
#include "tests/unit/broker/lib/mqtt/wire.h"

#include "broker/lib/mqtt/packet.h"

static const uint8_t places[] = {
    PACKET_CONNECT,  PACKET_CONNACK,    PACKET_PUBLISH,   PACKET_PUBACK, PACKET_PUBREC,
    PACKET_PUBREL,   PACKET_PUBCOMP,    PACKET_SUBSCRIBE, PACKET_SUBACK, PACKET_UNSUBSCRIBE,
    PACKET_UNSUBACK, PACKET_DISCONNECT, PACKET_AUTH,      PROPS_IN_WILL,
};

struct row {
    struct view encoded;
    const char *in;          /* the places, in words, as the standard lists them */
    bool        repeats;     /* anywhere */
    struct view too_small;   /* a value out of range, or nothing */
    struct view too_large;
};

static const char *const place_words[PROPS_IN_WILL + 1] = {
    [PACKET_CONNECT] = "CONNECT",   [PACKET_CONNACK] = "CONNACK",
    [PACKET_PUBLISH] = "PUBLISH",   [PACKET_PUBACK] = "PUBACK",
    [PACKET_PUBREC] = "PUBREC",     [PACKET_PUBREL] = "PUBREL",
    [PACKET_PUBCOMP] = "PUBCOMP",   [PACKET_SUBSCRIBE] = "SUBSCRIBE",
    [PACKET_SUBACK] = "SUBACK",     [PACKET_UNSUBSCRIBE] = "UNSUBSCRIBE",
    [PACKET_UNSUBACK] = "UNSUBACK", [PACKET_DISCONNECT] = "DISCONNECT",
    [PACKET_AUTH] = "AUTH",             [PROPS_IN_WILL] = "Will",
};

#define NO_VALUE { "", 0 }
#define REASON_PLACES "CONNACK PUBACK PUBREC PUBREL PUBCOMP SUBACK UNSUBACK DISCONNECT AUTH"

static const struct row rows[] = {
    { BYTES("\x01\x01"), "PUBLISH Will", false, NO_VALUE, BYTES("\x01\x02") },
    { BYTES("\x02\x00\x00\x00\x0a"), "PUBLISH Will", false, NO_VALUE, NO_VALUE },
    { BYTES("\x03\x00\x02hi"), "PUBLISH Will", false, NO_VALUE, NO_VALUE },
    { BYTES("\x08\x00\x02re"), "PUBLISH Will", false, NO_VALUE, NO_VALUE },
    { BYTES("\x09\x00\x02\x00\xff"), "PUBLISH Will", false, NO_VALUE, NO_VALUE },
    { BYTES("\x0b\x81\x01"), "PUBLISH SUBSCRIBE", false, BYTES("\x0b\x00"), NO_VALUE },
    { BYTES("\x11\x00\x01\x00\x00"), "CONNECT CONNACK DISCONNECT", false, NO_VALUE, NO_VALUE },
    { BYTES("\x12\x00\x02id"), "CONNACK", false, NO_VALUE, NO_VALUE },
    { BYTES("\x13\x00\x3c"), "CONNACK", false, NO_VALUE, NO_VALUE },
    { BYTES("\x15\x00\x02no"), "CONNECT CONNACK AUTH", false, NO_VALUE, NO_VALUE },
    { BYTES("\x16\x00\x01\xfe"), "CONNECT CONNACK AUTH", false, NO_VALUE, NO_VALUE },
    { BYTES("\x17\x00"), "CONNECT", false, NO_VALUE, BYTES("\x17\x02") },
    { BYTES("\x18\x00\x00\x00\x05"), "Will", false, NO_VALUE, NO_VALUE },
    { BYTES("\x19\x01"), "CONNECT", false, NO_VALUE, BYTES("\x19\x02") },
    { BYTES("\x1a\x00\x01r"), "CONNACK", false, NO_VALUE, NO_VALUE },
    { BYTES("\x1c\x00\x01s"), "CONNACK DISCONNECT", false, NO_VALUE, NO_VALUE },
    { BYTES("\x1f\x00\x01w"), REASON_PLACES, false, NO_VALUE, NO_VALUE },
    { BYTES("\x21\x00\x20"), "CONNECT CONNACK", false, BYTES("\x21\x00\x00"), NO_VALUE },
    { BYTES("\x22\x00\x00"), "CONNECT CONNACK", false, NO_VALUE, NO_VALUE },
    { BYTES("\x23\x00\x07"), "PUBLISH", false, NO_VALUE, NO_VALUE },
    { BYTES("\x24\x01"), "CONNACK", false, NO_VALUE, BYTES("\x24\x02") },
    { BYTES("\x25\x00"), "CONNACK", false, NO_VALUE, BYTES("\x25\x02") },
    { BYTES("\x26\x00\x01k\x00\x01v"), REASON_PLACES " CONNECT PUBLISH Will SUBSCRIBE UNSUBSCRIBE", true, NO_VALUE, NO_VALUE },
    { BYTES("\x27\x00\x00\x01\x00"), "CONNECT CONNACK", false, BYTES("\x27\x00\x00\x00\x00"), NO_VALUE },
    { BYTES("\x28\x00"), "CONNACK", false, NO_VALUE, BYTES("\x28\x02") },
    { BYTES("\x29\x00"), "CONNACK", false, NO_VALUE, BYTES("\x29\x02") },
    { BYTES("\x2a\x00"), "CONNACK", false, NO_VALUE, BYTES("\x2a\x02") },
};

/* Is `word` one of the words in `list`? ("SUBSCRIBE" is not in "UNSUBSCRIBE".) */
static bool lists(const char *list, const char *word)
{
    struct view rest = view_of(list);

    while (rest.len) {
        size_t end = view_find(rest, ' ');

        if (view_eq_str((struct view){ rest.p, end }, word))
            return true;
        rest = view_skip(rest, min_size(rest.len, end + 1));
    }
    return false;
}

/* Decodes `list` with a length in front and "tail" behind. */
static enum mqtt_reason decode_list(struct view list, unsigned where, bool strict, struct props *out)
{
    uint8_t          wire[512];
    unsigned         n = write_varint(wire, (uint32_t)list.len);
    struct view      v;
    struct view      rest;
    enum mqtt_reason rc;

    assert_true(n + list.len + 4 <= sizeof(wire));
    memcpy(wire + n, list.p, list.len);
    memcpy(wire + n + list.len, "tail", 4);
    v = exact((struct view){ (char *)wire, n + list.len + 4 });
    rest = v;
    rc = props_decode(&rest, where, strict, out);
    if (rc == RC_SUCCESS) {
        assert_view_equal(rest, VIEW("tail"));
        assert_view_equal(out->raw, list);
    } else {
        assert_ptr_equal(rest.p, v.p);    /* not moved */
    }
    exact_free(v);
    return rc;
}

static void test_each_property_stands_only_where_the_standard_lists_it(void **state)
{
    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        for (size_t k = 0; k < ARRAY_LEN(places); k++) {
            struct props     p;
            bool             allowed = lists(rows[i].in, place_words[places[k]]);
            enum mqtt_reason rc = decode_list(rows[i].encoded, places[k], true, &p);

            if (rc != (allowed ? RC_SUCCESS : RC_MALFORMED_PACKET))
                fail_msg("property %02x in %s: %02x", (unsigned)rows[i].encoded.p[0], place_words[places[k]], rc);
            if (allowed)
                assert_true(p.seen == UINT64_C(1) << rows[i].encoded.p[0]);
        }
    }
}

static bool known(unsigned id)
{
    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        if ((uint8_t)rows[i].encoded.p[0] == id)
            return true;
    return false;
}

static void test_unknown_identifiers_are_malformed_everywhere(void **state)
{
    (void)state;
    for (unsigned id = 0; id < 256; id++) {
        char         list[] = { (char)id, 0, 0, 0, 0, 0, 0, 0 };
        struct props p;

        if (id < 128 && known(id))
            continue;
        for (size_t k = 0; k < ARRAY_LEN(places); k++)
            assert_int_equal(decode_list((struct view){ list, sizeof(list) }, places[k], true, &p), RC_MALFORMED_PACKET);
    }
}

static void test_a_property_given_twice_is_a_protocol_error(void **state)
{
    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        for (size_t k = 0; k < ARRAY_LEN(places); k++) {
            char         list[64];
            size_t       len = rows[i].encoded.len;
            bool         may = rows[i].repeats || (rows[i].encoded.p[0] == 0x0b && places[k] == PACKET_PUBLISH);
            struct props p;

            if (!lists(rows[i].in, place_words[places[k]]))
                continue;
            memcpy(list, rows[i].encoded.p, len);
            memcpy(list + len, rows[i].encoded.p, len);
            assert_int_equal(decode_list((struct view){ list, 2 * len }, places[k], true, &p),
                             may ? RC_SUCCESS : RC_PROTOCOL_ERROR);
        }
    }
}

static void test_values_out_of_range_are_protocol_errors(void **state)
{
    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        for (size_t k = 0; k < ARRAY_LEN(places); k++) {
            struct props p;

            if (!lists(rows[i].in, place_words[places[k]]))
                continue;
            if (rows[i].too_small.len)
                assert_int_equal(decode_list(rows[i].too_small, places[k], false, &p), RC_PROTOCOL_ERROR);
            if (rows[i].too_large.len)
                assert_int_equal(decode_list(rows[i].too_large, places[k], false, &p), RC_PROTOCOL_ERROR);
        }
    }
}

static void test_a_property_cut_short_at_any_byte_is_malformed(void **state)
{
    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        for (size_t k = 0; k < ARRAY_LEN(places); k++) {
            for (size_t len = 1; len < rows[i].encoded.len; len++) {
                struct props p;

                assert_int_equal(decode_list((struct view){ rows[i].encoded.p, len }, places[k], true, &p),
                                 RC_MALFORMED_PACKET);
            }
        }
    }
}

static void test_text_must_be_utf8_and_binary_need_not(void **state)
{
    static const struct { struct view list; unsigned where; enum mqtt_reason lax, strict; } cases[] = {
        { BYTES("\x03\x00\x01\xff"), PACKET_PUBLISH, RC_MALFORMED_PACKET, RC_MALFORMED_PACKET },
        { BYTES("\x03\x00\x01\x00"), PACKET_PUBLISH, RC_MALFORMED_PACKET, RC_MALFORMED_PACKET },
        { BYTES("\x03\x00\x01\x01"), PACKET_PUBLISH, RC_SUCCESS, RC_MALFORMED_PACKET },
        { BYTES("\x09\x00\x02\xff\x00"), PACKET_PUBLISH, RC_SUCCESS, RC_SUCCESS },
        { BYTES("\x16\x00\x02\xff\x00"), PACKET_AUTH, RC_SUCCESS, RC_SUCCESS },
        { BYTES("\x26\x00\x01\xff\x00\x01v"), PACKET_PUBLISH, RC_MALFORMED_PACKET, RC_MALFORMED_PACKET },
        { BYTES("\x26\x00\x01k\x00\x01\xff"), PACKET_PUBLISH, RC_MALFORMED_PACKET, RC_MALFORMED_PACKET },
        { BYTES("\x26\x00\x01k\x00\x01\x1b"), PACKET_PUBLISH, RC_SUCCESS, RC_MALFORMED_PACKET },
        { BYTES("\x26\x00\x00\x00\x00"), PACKET_PUBLISH, RC_SUCCESS, RC_SUCCESS },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct props p;

        assert_int_equal(decode_list(cases[i].list, cases[i].where, false, &p), cases[i].lax);
        assert_int_equal(decode_list(cases[i].list, cases[i].where, true, &p), cases[i].strict);
    }
}

static void test_the_length_in_front_is_checked(void **state)
{
    static const struct view wires[] = {
        BYTES(""),                        /* [MQTT-2.2.2-1] */
        BYTES("\x80"),
        BYTES("\x80\x00"),                /* padded [MQTT-1.5.5-1] */
        BYTES("\xff\xff\xff\xff\x01"),
        BYTES("\x01"),                    /* longer than what is there */
        BYTES("\x03\x01\x01"),
        BYTES("\x01\x01\x01"),            /* ends inside the property */
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(wires); i++) {
        struct view  v = exact(wires[i]);
        struct view  rest = v;
        struct props p;

        assert_int_equal(props_decode(&rest, PACKET_PUBLISH, true, &p), RC_MALFORMED_PACKET);
        exact_free(v);
    }
}

static void test_absent_properties_mean_what_the_standard_says(void **state)
{
    struct view  rest = VIEW("\0");
    struct props p;

    (void)state;
    assert_int_equal(props_decode(&rest, PACKET_CONNECT, true, &p), RC_SUCCESS);
    assert_int_equal(rest.len, 0);
    assert_true(p.seen == 0);
    assert_int_equal(p.raw.len, 0);
    assert_int_equal(p.receive_maximum, 65535);
    assert_int_equal(p.request_problem_info, 1);
    assert_int_equal(p.request_response_info, 0);
    assert_int_equal(p.maximum_qos, 2);
    assert_int_equal(p.retain_available, 1);
    assert_int_equal(p.wildcard_available, 1);
    assert_int_equal(p.subscription_id_available, 1);
    assert_int_equal(p.shared_available, 1);
    assert_int_equal(p.session_expiry_s, 0);
    assert_int_equal(p.topic_alias_maximum, 0);
    assert_int_equal(p.maximum_packet_size, 0);
}

/* What the writers write, the decoder puts into the right fields. */
static void test_written_values_come_back_in_their_fields(void **state)
{
    struct buffer b;
    struct props  p;

    (void)state;
    buffer_init(&b);
    props_put_u32(&b, PROP_SESSION_EXPIRY, 0xfffffffe);
    props_put_u16(&b, PROP_RECEIVE_MAXIMUM, 300);
    props_put_u8(&b, PROP_MAXIMUM_QOS, 1);
    props_put_u8(&b, PROP_RETAIN_AVAILABLE, 0);
    props_put_u32(&b, PROP_MAXIMUM_PACKET_SIZE, 70000);
    props_put_view(&b, PROP_ASSIGNED_CLIENT_ID, VIEW("mine"));
    props_put_u16(&b, PROP_TOPIC_ALIAS_MAXIMUM, 9);
    props_put_view(&b, PROP_REASON_STRING, VIEW("why"));
    props_put_u8(&b, PROP_WILDCARD_AVAILABLE, 0);
    props_put_u8(&b, PROP_SUBSCRIPTION_ID_AVAILABLE, 0);
    props_put_u8(&b, PROP_SHARED_AVAILABLE, 0);
    props_put_u16(&b, PROP_SERVER_KEEP_ALIVE, 77);
    props_put_view(&b, PROP_RESPONSE_INFO, VIEW("info"));
    props_put_view(&b, PROP_SERVER_REFERENCE, VIEW("there"));
    props_put_view(&b, PROP_AUTH_METHOD, VIEW("method"));
    props_put_view(&b, PROP_AUTH_DATA, VIEW("\0data"));
    assert_int_equal(decode_list(buffer_view(&b), PACKET_CONNACK, true, &p), RC_SUCCESS);
    assert_int_equal(p.session_expiry_s, 0xfffffffe);
    assert_int_equal(p.receive_maximum, 300);
    assert_int_equal(p.maximum_qos, 1);
    assert_int_equal(p.retain_available, 0);
    assert_int_equal(p.maximum_packet_size, 70000);
    assert_int_equal(p.topic_alias_maximum, 9);
    assert_int_equal(p.wildcard_available, 0);
    assert_int_equal(p.subscription_id_available, 0);
    assert_int_equal(p.shared_available, 0);
    assert_int_equal(p.server_keep_alive_s, 77);
    assert_int_equal(p.assigned_client_id.len, 4);
    assert_int_equal(p.reason_string.len, 3);
    assert_int_equal(p.response_info.len, 4);
    assert_int_equal(p.server_reference.len, 5);
    assert_int_equal(p.auth_method.len, 6);
    assert_int_equal(p.auth_data.len, 5);
    assert_int_equal(__builtin_popcountll(p.seen), 16);

    buffer_clear(&b);
    props_put_u8(&b, PROP_PAYLOAD_FORMAT, 1);
    props_put_u32(&b, PROP_MESSAGE_EXPIRY, 5);
    props_put_view(&b, PROP_CONTENT_TYPE, VIEW("a/b"));
    props_put_view(&b, PROP_RESPONSE_TOPIC, VIEW("reply"));
    props_put_view(&b, PROP_CORRELATION_DATA, VIEW("\x01"));
    props_put_varint(&b, PROP_SUBSCRIPTION_ID, 268435455);
    props_put_varint(&b, PROP_SUBSCRIPTION_ID, 1);
    props_put_u16(&b, PROP_TOPIC_ALIAS, 4);
    assert_int_equal(decode_list(buffer_view(&b), PACKET_PUBLISH, true, &p), RC_SUCCESS);
    assert_int_equal(p.payload_format, 1);
    assert_int_equal(p.message_expiry_s, 5);
    assert_int_equal(p.content_type.len, 3);
    assert_int_equal(p.response_topic.len, 5);
    assert_int_equal(p.correlation_data.len, 1);
    assert_int_equal(p.subscription_id, 268435455);    /* the first */
    assert_int_equal(p.topic_alias, 4);

    buffer_clear(&b);
    props_put_u32(&b, PROP_WILL_DELAY, 5);
    assert_int_equal(decode_list(buffer_view(&b), PROPS_IN_WILL, true, &p), RC_SUCCESS);
    assert_int_equal(p.will_delay_s, 5);

    buffer_clear(&b);
    props_put_u8(&b, PROP_REQUEST_PROBLEM_INFO, 0);
    props_put_u8(&b, PROP_REQUEST_RESPONSE_INFO, 1);
    assert_int_equal(decode_list(buffer_view(&b), PACKET_CONNECT, true, &p), RC_SUCCESS);
    assert_int_equal(p.request_problem_info, 0);
    assert_int_equal(p.request_response_info, 1);
    buffer_fini(&b);
}

static void test_walking_gives_every_property_in_its_order(void **state)
{
    static const char list[] = "\x26\x00\x01"
                               "b\x00\x01"
                               "2\x23\x00\x09\x26\x00\x01"
                               "a\x00\x01"
                               "1\x0b\x81\x01\x01\x01";
    struct view       raw = { list, sizeof(list) - 1 };
    struct property   p;

    (void)state;
    assert_true(props_next(&raw, &p));
    assert_int_equal(p.id, PROP_USER_PROPERTY);
    assert_view_equal(p.value, VIEW("b"));
    assert_view_equal(p.second, VIEW("2"));
    assert_view_equal(p.encoded, ((struct view){ list, 7 }));
    assert_true(props_next(&raw, &p));
    assert_int_equal(p.id, PROP_TOPIC_ALIAS);
    assert_int_equal(p.number, 9);
    assert_true(props_next(&raw, &p));
    assert_view_equal(p.value, VIEW("a"));
    assert_true(props_next(&raw, &p));
    assert_int_equal(p.number, 129);
    assert_true(props_next(&raw, &p));
    assert_int_equal(p.id, PROP_PAYLOAD_FORMAT);
    assert_int_equal(p.encoded.len, 2);
    assert_false(props_next(&raw, &p));
    raw = VIEW_NONE;
    assert_false(props_next(&raw, &p));
}

/* [MQTT-3.3.2-18]: user properties keep their order; what is per delivery stays behind. */
static void test_only_what_travels_on_is_forwarded(void **state)
{
    struct buffer in;
    struct buffer out;
    struct buffer expected;
    struct props  p;

    (void)state;
    buffer_init(&in);
    buffer_init(&out);
    buffer_init(&expected);
    props_put_pair(&in, VIEW("z"), VIEW("1"));
    props_put_u32(&in, PROP_MESSAGE_EXPIRY, 5);
    props_put_view(&in, PROP_CONTENT_TYPE, VIEW("t"));
    props_put_u16(&in, PROP_TOPIC_ALIAS, 5);
    props_put_pair(&in, VIEW("a"), VIEW("2"));
    props_put_varint(&in, PROP_SUBSCRIPTION_ID, 5);
    props_put_u8(&in, PROP_PAYLOAD_FORMAT, 1);
    assert_int_equal(decode_list(buffer_view(&in), PACKET_PUBLISH, true, &p), RC_SUCCESS);
    assert_false(props_all_forwardable(&p));

    props_put_pair(&expected, VIEW("z"), VIEW("1"));
    props_put_view(&expected, PROP_CONTENT_TYPE, VIEW("t"));
    props_put_pair(&expected, VIEW("a"), VIEW("2"));
    props_put_u8(&expected, PROP_PAYLOAD_FORMAT, 1);
    props_forwardable(buffer_view(&in), &out);
    assert_view_equal(buffer_view(&out), buffer_view(&expected));
    assert_int_equal(decode_list(buffer_view(&out), PACKET_PUBLISH, true, &p), RC_SUCCESS);
    assert_true(props_all_forwardable(&p));

    p.seen = UINT64_C(1) << PROP_WILL_DELAY;
    assert_false(props_all_forwardable(&p));
    p.seen = 0;
    assert_true(props_all_forwardable(&p));
    buffer_fini(&in);
    buffer_fini(&out);
    buffer_fini(&expected);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_property_stands_only_where_the_standard_lists_it),
        cmocka_unit_test(test_unknown_identifiers_are_malformed_everywhere),
        cmocka_unit_test(test_a_property_given_twice_is_a_protocol_error),
        cmocka_unit_test(test_values_out_of_range_are_protocol_errors),
        cmocka_unit_test(test_a_property_cut_short_at_any_byte_is_malformed),
        cmocka_unit_test(test_text_must_be_utf8_and_binary_need_not),
        cmocka_unit_test(test_the_length_in_front_is_checked),
        cmocka_unit_test(test_absent_properties_mean_what_the_standard_says),
        cmocka_unit_test(test_written_values_come_back_in_their_fields),
        cmocka_unit_test(test_walking_gives_every_property_in_its_order),
        cmocka_unit_test(test_only_what_travels_on_is_forwarded),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
