/* test_output.c - entries become the bytes of the standard, whatever room there is for them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#include "tests/unit/broker/core/node.h"

#include "auth/client_info.h"
#include "broker/lib/mqtt/property.h"
#include "tests/unit/model.h"

static struct connection *c;

static int setup(void **state)
{
    static const char *const settings[] = { "node.workers=1", NULL };
    static const struct client_tls nothing_told;

    (void)state;
    node_start(settings);
    c = node_connect(node_session(VIEW("c")), MQTT_5_0);
    c->client = client_info_new(VIEW("c"), VIEW_NONE, &nothing_told);
    client_info_set_mountpoint(c->client, VIEW("m/"));
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    client_info_free(c->client);
    node_disconnect(c, SESSION_NEVER_EXPIRES);
    node_stop();
    return 0;
}

static void assert_encodes(uint8_t version, const char *bytes, size_t len)
{
    char to[256];

    c->version = version;
    assert_int_equal(output_encode(c, c->out, to, sizeof(to)), len);
    assert_memory_equal(to, bytes, len);
    assert_true(output_empty(c->out));
}

#define ENCODES(version, bytes) assert_encodes(version, bytes, sizeof(bytes) - 1)

static void test_a_publish_of_each_version(void **state)
{
    (void)state;
    connection_send_publish(c, node_message("a/b", "hi", 0), 0, 0, 0);
    ENCODES(MQTT_3_1_1, "\x30\x07\x00\x03"
                        "a/bhi");
    connection_send_publish(c, node_message("a/b", "hi", 1), 0x1234, OUT_QOS(1) | OUT_DUP | OUT_RETAIN, 7);
    ENCODES(MQTT_3_1_1, "\x3b\x09\x00\x03"
                        "a/b"
                        "\x12\x34"
                        "hi");
    connection_send_publish(c, node_message("a/b", "hi", 0), 0, 0, 0);
    ENCODES(MQTT_5_0, "\x30\x08\x00\x03"
                      "a/b"
                      "\x00"
                      "hi");
    connection_send_publish(c, node_message("a/b", "hi", 2), 0x1234, OUT_QOS(2), 300);
    ENCODES(MQTT_5_0, "\x34\x0d\x00\x03"
                      "a/b"
                      "\x12\x34"
                      "\x03\x0b\xac\x02"
                      "hi");
}

static void test_the_mountpoint_is_taken_off(void **state)
{
    (void)state;
    connection_send_publish(c, node_message("m/a", "x", 0), 0, 0, 0);
    connection_send_publish(c, node_message("n/a", "y", 0), 0, 0, 0);
    ENCODES(MQTT_3_1_1, "\x30\x04\x00\x01"
                        "ax"
                        "\x30\x06\x00\x03"
                        "n/ay");
}

/* [MQTT-3.3.2-6]: what is left of the interval; properties of the publisher go along. */
static void test_expiry_and_the_publishers_properties(void **state)
{
    struct message *m = message_new(&(struct message_parts){ .topic = VIEW("a"),
                                                             .props = { "\x01\x01", 2 },    /* payload format: text */
                                                             .flags = MESSAGE_EXPIRES,
                                                             .expiry_s = 300,
                                                             .now_ms = this_worker->now_ms });

    (void)state;
    node_set_time(this_worker->now_ms + 40000);
    connection_send_publish(c, m, 0, 0, 0);
    ENCODES(MQTT_5_0, "\x30\x0b\x00\x01"
                      "a"
                      "\x07\x02\x00\x00\x01\x04\x01\x01");
}

static void test_acknowledgements(void **state)
{
    (void)state;
    connection_send_ack(c, PACKET_PUBACK, 0x0102, RC_SUCCESS);
    connection_send_ack(c, PACKET_PUBREC, 0x0102, RC_QUOTA_EXCEEDED);
    connection_send_ack(c, PACKET_PUBREL, 0x0102, RC_PACKET_IDENTIFIER_NOT_FOUND);
    connection_send_ack(c, PACKET_PUBCOMP, 0x0102, RC_SUCCESS);
    connection_send_pingresp(c);
    connection_send_raw(c, VIEW("\xb0\x01r"), PACKET_UNSUBACK);
    ENCODES(MQTT_5_0, "\x40\x02\x01\x02"
                      "\x50\x03\x01\x02\x97"
                      "\x62\x03\x01\x02\x92"
                      "\x70\x02\x01\x02"
                      "\xd0\x00"
                      "\xb0\x01r");
    connection_send_ack(c, PACKET_PUBREC, 0x0102, RC_QUOTA_EXCEEDED);    /* 3.1.1 has no place for a reason */
    ENCODES(MQTT_3_1_1, "\x50\x02\x01\x02");
}

/* Many entries in a ring that grows and wraps, encoded into rooms of every size: the same bytes in the same order. */
static void test_the_order_is_kept_however_little_room_there_is(void **state)
{
    enum { COUNT = 2000 };
    uint16_t next_in = 0;
    uint16_t next_out = 0;
    char     to[64];

    (void)state;
    rnd_state = 3;
    c->version = MQTT_3_1_1;
    while (next_out < COUNT) {
        for (uint32_t n = next_in < COUNT ? rnd(40) : 0; n > 0 && next_in < COUNT; n--)
            connection_send_ack(c, PACKET_PUBACK, next_in++, RC_SUCCESS);
        for (uint32_t n = rnd(10); n > 0 && !output_empty(c->out); n--) {
            size_t len = output_encode(c, c->out, to, 5 + rnd(sizeof(to) - 5));

            assert_true(len > 0 && len % 4 == 0);
            for (size_t i = 0; i < len; i += 4, next_out++)
                assert_int_equal((uint8_t)to[i + 2] << 8 | (uint8_t)to[i + 3], next_out);
        }
    }
    assert_int_equal(next_in, COUNT);
    assert_true(output_empty(c->out));
}

static void test_what_needs_more_room_than_there_is_goes_by_way_of_rest(void **state)
{
    char        topic[200];
    char        to[100];
    struct view rest;

    (void)state;
    memset(topic, 't', sizeof(topic));
    topic[sizeof(topic) - 1] = '\0';
    c->version = MQTT_3_1_1;
    connection_send_ack(c, PACKET_PUBACK, 1, RC_SUCCESS);
    connection_send_publish(c, node_message(topic, "x", 0), 0, 0, 0);
    connection_send_ack(c, PACKET_PUBACK, 2, RC_SUCCESS);
    assert_int_equal(output_encode(c, c->out, to, sizeof(to)), 4);    /* up to it */
    assert_int_equal(output_encode(c, c->out, to, sizeof(to)), 0);
    rest = buffer_view(&c->out->rest);
    assert_int_equal(rest.len, 3 + 2 + 199 + 1);
    assert_int_equal(rest.p[rest.len - 1], 'x');
    buffer_consume(&c->out->rest, rest.len);
    assert_int_equal(output_encode(c, c->out, to, sizeof(to)), 4);    /* and on */
    assert_int_equal(to[3], 2);
}

static void test_a_large_payload_is_not_copied(void **state)
{
    size_t          size = OUTPUT_LARGE + 1;
    char           *payload = mem_zalloc(size);
    struct message *m = message_new(&(struct message_parts){ .topic = VIEW("a"), .payload = { payload, size } });
    char            to[100];

    (void)state;
    c->version = MQTT_3_1_1;
    connection_send_publish(c, message_ref(m), 0, 0, 0);
    connection_send_ack(c, PACKET_PUBACK, 1, RC_SUCCESS);
    assert_int_equal(output_encode(c, c->out, to, sizeof(to)), 1 + 3 + 2 + 1);    /* the header only */
    assert_ptr_equal(c->out->large, m);
    assert_int_equal(output_encode(c, c->out, to, sizeof(to)), 0);    /* nothing passes it */
    message_unref(c->out->large);
    c->out->large = NULL;
    assert_int_equal(output_encode(c, c->out, to, sizeof(to)), 4);
    assert_int_equal(m->refs, 1);
    message_unref(m);
    free(payload);
}

static void test_what_was_not_sent_is_given_back(void **state)
{
    struct output  *o = output_new();
    struct message *m = node_message("a", "x", 0);

    (void)state;
    for (int i = 0; i < 9; i++)
        output_push(o, (struct output_entry){ .message = message_ref(m), .kind = OUTPUT_PUBLISH });
    assert_int_equal(o->publishes, 9);
    output_free(o);
    assert_int_equal(m->refs, 1);
    message_unref(m);
}

/* Or a client that reads all the time would be taken for one that does not, after so many megabytes. */
static void test_what_has_left_counts_no_more(void **state)
{
    struct message *m = node_message("a", "twelve bytes", 0);
    char            to[64];
    uint64_t        one;

    (void)state;
    connection_send_ack(c, PACKET_PINGRESP, 0, 0);    /* c->out is there from now on */
    assert_int_equal(output_encode(c, c->out, to, sizeof(to)), 2);
    output_push(c->out, (struct output_entry){ .message = message_ref(m), .kind = OUTPUT_PUBLISH });
    one = c->out->bytes;
    for (int i = 0; i < 100; i++) {    /* the ring is never empty */
        output_push(c->out, (struct output_entry){ .message = message_ref(m), .kind = OUTPUT_PUBLISH });
        assert_true(output_encode(c, c->out, to, 40) > 0);
        assert_int_equal(c->out->bytes, one * c->out->count);
        assert_int_equal(c->out->count, 1);
    }
    message_unref(m);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
        TEST(test_a_publish_of_each_version),
        TEST(test_the_mountpoint_is_taken_off),
        TEST(test_expiry_and_the_publishers_properties),
        TEST(test_acknowledgements),
        TEST(test_the_order_is_kept_however_little_room_there_is),
        TEST(test_what_needs_more_room_than_there_is_goes_by_way_of_rest),
        TEST(test_a_large_payload_is_not_copied),
        TEST(test_what_was_not_sent_is_given_back),
        TEST(test_what_has_left_counts_no_more),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
