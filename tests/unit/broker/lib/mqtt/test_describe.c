/* test_describe.c - a packet as one line of a trace. */
#include "tests/unit/broker/lib/mqtt/wire.h"

#include "broker/lib/mqtt/packet.h"

static const char *describe(struct view wire, uint8_t version, size_t size)
{
    static char  out[512];
    struct frame f;
    size_t       len;

    assert_int_equal(packet_frame(wire, PACKET_REMAINING_MAX, &f), FRAME_OK);
    len = packet_describe(&f, view_skip(wire, f.header_len), version, out, min_size(size, sizeof(out)));
    assert_int_equal(len, strlen(out));
    return out;
}

static void test_each_packet_has_its_words(void **state)
{
    static const struct { struct view wire; uint8_t version; const char *line; } cases[] = {
        { BYTES("\x10\x0e\x00\x04MQTT\x04\x02\x00\x3c\x00\x02id"), 4, "CONNECT version=4 clean_start=1 keepalive=60 clientid=id" },
        { BYTES("\x10\x1b\x00\x04MQTT\x84\xc6\x00\x3c\x00\x02id\x00\x01w\x00\x00\x00\x01u\x00\x03pwd"), 4,
          "CONNECT version=4 bridge=1 clean_start=1 keepalive=60 clientid=id username=u will_topic=w will_qos=0 "
          "will_retain=0" },
        { BYTES("\x20\x02\x01\x00"), 4, "CONNACK session_present=1 code=0" },
        { BYTES("\x20\x06\x00\x87\x03\x21\x00\x0a"), 5, "CONNACK session_present=0 reason=not_authorized properties=Receive-Maximum" },
        { BYTES("\x30\x0f\x00\x03" "a/b" "0123456789"), 4, "PUBLISH qos=0 retain=0 topic=a/b size=10" },
        { BYTES("\x3b\x07\x00\x03" "a/b\x00\x07"), 4, "PUBLISH qos=1 retain=1 dup=1 id=7 topic=a/b size=0" },
        { BYTES("\x30\x06\x00\x00\x03\x23\x00\x09"), 5, "PUBLISH qos=0 retain=0 alias=9 topic= size=0 properties=Topic-Alias" },
        { BYTES("\x40\x02\x00\x07"), 4, "PUBACK id=7" },
        { BYTES("\x50\x08\x00\x07\x97\x04\x1f\x00\x01w"), 5, "PUBREC id=7 reason=quota_exceeded text=w" },
        { BYTES("\x62\x02\x00\x07"), 5, "PUBREL id=7 reason=success" },
        { BYTES("\x82\x09\x00\x07\x00\x00\x03" "a/#\x2e"), 5, "SUBSCRIBE id=7 count=1 filter=a/# qos=2 nl=1 rap=1 rh=2" },
        { BYTES("\x90\x04\x00\x07\x01\x80"), 4, "SUBACK id=7 codes=01,80" },
        { BYTES("\xa2\x07\x00\x07\x00\x03" "a/#"), 4, "UNSUBSCRIBE id=7 count=1 filter=a/#" },
        { BYTES("\xb0\x02\x00\x07"), 4, "UNSUBACK id=7 codes=" },
        { BYTES("\xc0\x00"), 4, "PINGREQ" },
        { BYTES("\xd0\x00"), 4, "PINGRESP" },
        { BYTES("\xe0\x00"), 4, "DISCONNECT" },
        { BYTES("\xe0\x02\x8e\x00"), 5, "DISCONNECT reason=session_taken_over" },
        { BYTES("\xf0\x06\x18\x04\x15\x00\x01m"), 5, "AUTH reason=continue_authentication" },
        { BYTES("\x00\x01x"), 4, "RESERVED malformed flags=0 size=1" },
        { BYTES("\x82\x02\x00\x07"), 4, "SUBSCRIBE malformed flags=2 size=2" },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++)
        assert_string_equal(describe(cases[i].wire, cases[i].version, 512), cases[i].line);
}

static void test_a_topic_cannot_forge_a_line(void **state)
{
    (void)state;
    assert_string_equal(describe(VIEW("\x30\x08\x00\x06"
                                      "a\nb \"\\"),
                                 4, 512),
                        "PUBLISH qos=0 retain=0 topic=a\\x0ab\\x20\\x22\\x5c size=0");
}

static void test_a_password_never_appears(void **state)
{
    (void)state;
    assert_null(strstr(describe(VIEW("\x10\x19\x00\x04MQTT\x04\xc2\x00\x3c\x00\x02id\x00\x01u\x00\x06secret"), 4, 512),
                       "secret"));
}

static void test_what_does_not_fit_is_cut(void **state)
{
    struct view wire = VIEW("\x30\x0f\x00\x03"
                            "a/b"
                            "0123456789");

    (void)state;
    for (size_t size = 1; size < 60; size++)
        assert_true(strlen(describe(wire, 4, size)) < size);
    assert_string_equal(describe(wire, 4, 8), "PUBLISH");
}

static void test_names(void **state)
{
    (void)state;
    assert_string_equal(packet_name(PACKET_CONNECT), "CONNECT");
    assert_string_equal(packet_name(PACKET_AUTH), "AUTH");
    assert_string_equal(packet_name(0), "RESERVED");
    assert_string_equal(packet_name(200), "RESERVED");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_packet_has_its_words),
        cmocka_unit_test(test_a_topic_cannot_forge_a_line),
        cmocka_unit_test(test_a_password_never_appears),
        cmocka_unit_test(test_what_does_not_fit_is_cut),
        cmocka_unit_test(test_names),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
