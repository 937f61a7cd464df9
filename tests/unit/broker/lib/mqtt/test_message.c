/* test_message.c - the one copy of a message: its bytes, its references, its age. */
#include "tests/unit/broker/lib/mqtt/wire.h"

#include <pthread.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/packet.h"

static struct message *message_of(struct view topic, struct view payload)
{
    struct message_parts parts = { .topic = topic, .payload = payload, .qos = 1 };

    return message_new(&parts);
}

static void test_all_parts_are_copied(void **state)
{
    struct message_parts parts = {
        .topic = VIEW("a/b"),
        .payload = VIEW("hi\0there"),
        .props = VIEW("\x01\x01"),
        .qos = 2,
        .flags = MESSAGE_RETAIN | MESSAGE_EXPIRES,
        .expiry_s = 9,
        .publisher = 77,
        .now_ms = 123,
    };
    struct message *m = message_new(&parts);

    (void)state;
    assert_view_equal(message_topic(m), parts.topic);
    assert_view_equal(message_payload(m), parts.payload);
    assert_view_equal(message_props(m), parts.props);
    assert_int_equal(m->qos, 2);
    assert_int_equal(m->flags, MESSAGE_RETAIN | MESSAGE_EXPIRES);
    assert_int_equal(m->expiry_s, 9);
    assert_int_equal(m->publisher, 77);
    assert_int_equal(m->received_ms, 123);
    assert_true(m->topic_hash == hash_view(parts.topic));
    message_unref(m);
}

/* The sizes around which the remaining length grows by a byte. */
static void test_the_ready_frame_is_a_publish_of_3_x(void **state)
{
    static const size_t payloads[] = { 0, 1, 122, 123, 16378, 16379, 2097146, 2097147 };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(payloads); i++) {
        struct view     payload = { calloc(1, payloads[i] + 1), payloads[i] };
        struct message *m = message_of(VIEW("a/b"), payload);
        struct view     wire = message_frame_v3(m);
        struct frame    f;
        struct publish  p;

        assert_int_equal(packet_frame(wire, PACKET_REMAINING_MAX, &f), FRAME_OK);
        assert_int_equal(f.type, PACKET_PUBLISH);
        assert_int_equal(f.flags, 0);
        assert_int_equal(f.header_len + f.remaining, wire.len);
        assert_int_equal(decode_publish(view_skip(wire, f.header_len), f.flags, MQTT_3_1_1, true, &p), RC_SUCCESS);
        assert_view_equal(p.topic, VIEW("a/b"));
        assert_view_equal(p.payload, payload);
        assert_true(p.topic.p == message_topic(m).p);
        message_unref(m);
        exact_free(payload);
    }
}

static void test_size_counts_every_byte(void **state)
{
    struct message *m = message_of(VIEW("a/b"), VIEW("12345"));

    (void)state;
    assert_int_equal(message_size(m), sizeof(struct message) + MESSAGE_HEAD_ROOM + 2 + 3 + 5);
    message_unref(m);
}

static void test_the_last_reference_frees(void **state)
{
    struct message *m = message_of(VIEW("a"), VIEW_NONE);    /* the leak check of the build is the assertion */

    (void)state;
    assert_ptr_equal(message_ref(m), m);
    message_ref_many(m, 10);
    assert_int_equal(atomic_load(&m->refs), 12);
    message_unref_many(m, 10);
    message_unref(m);
    assert_int_equal(atomic_load(&m->refs), 1);
    message_unref(m);
    message_unref(NULL);
}

static void *unref_thousands(void *arg)
{
    for (int i = 0; i < 10000; i++)
        message_unref(arg);
    return NULL;
}

static void test_references_may_be_given_back_on_any_thread(void **state)
{
    struct message *m = message_of(VIEW("a"), VIEW("payload"));
    pthread_t       threads[3];

    (void)state;
    message_ref_many(m, 10000 * ARRAY_LEN(threads) - 1);
    for (size_t i = 0; i < ARRAY_LEN(threads); i++)
        assert_int_equal(pthread_create(&threads[i], NULL, unref_thousands, m), 0);
    for (size_t i = 0; i < ARRAY_LEN(threads); i++)
        assert_int_equal(pthread_join(threads[i], NULL), 0);
}

/* [MQTT-3.3.2-6]: the interval sent on is the one received minus the wait. */
static void test_expiry_shrinks_while_queued(void **state)
{
    static const struct { bool expires; uint32_t expiry_s; uint64_t wait_ms; bool alive; uint32_t left_s; } cases[] = {
        { false,  0, 86400000, true,  0 },    /* no interval: never expires */
        { true,  10,     3999, true,  7 },    /* only whole seconds count */
        { true,  10,     9999, true,  1 },
        { true,  10,    10000, false, 0 },    /* [MQTT-3.3.2-5] */
        { true,   0,        0, false, 0 },    /* an interval of zero is not "none" */
        { true, 0xffffffff, 1000, true, 0xfffffffe },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct message *m = message_of(VIEW("a/b"), VIEW("hi"));
        uint32_t        left_s = 0;

        m->flags = cases[i].expires ? MESSAGE_EXPIRES : 0;
        m->expiry_s = cases[i].expiry_s;
        m->received_ms = 5000;
        assert_int_equal(message_remaining(m, 5000 + cases[i].wait_ms, &left_s), cases[i].alive);
        assert_int_equal(left_s, cases[i].left_s);
        message_unref(m);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_all_parts_are_copied),
        cmocka_unit_test(test_the_ready_frame_is_a_publish_of_3_x),
        cmocka_unit_test(test_size_counts_every_byte),
        cmocka_unit_test(test_the_last_reference_frees),
        cmocka_unit_test(test_references_may_be_given_back_on_any_thread),
        cmocka_unit_test(test_expiry_shrinks_while_queued),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
