/* test_connection_input.c - bytes become packets however they arrive, and nobody is read for ever. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "tests/unit/broker/core/node.h"

static const char *pattern;    /* what endless() repeats; four bytes */
static unsigned    reads;

/* A client that always has more to say. */
static ssize_t endless(struct transport *t, char *buf, size_t size)
{
    (void)t;
    reads++;
    for (size_t i = 0; i < size; i++)
        buf[i] = pattern[i % 4];
    return (ssize_t)size;
}

static const struct transport_ops talkative = { .name = "talks", .read = endless };

static int setup(void **state)
{
    struct connection *c;

    node_start((const char *const[]){ "node.workers=1", "mqtt.packet_timeout=infinity", NULL });
    c = node_connect(node_session(VIEW("c")), MQTT_5_0);
    c->transport.ops = &talkative;
    node_init(&c->more);
    reads = 0;
    *state = c;
    return 0;
}

static int teardown(void **state)
{
    struct connection *c = *state;

    list_remove(&c->more);
    node_disconnect(c, 0);
    return node_teardown(state);
}

/* PINGREQ, PUBREL of identifier 7, PINGREQ: cut in three at any two places. */
static void test_packets_may_be_cut_anywhere(void **state)
{
    static const char  stream[] = "\xC0\x00\x62\x02\x00\x07\xC0\x00";
    enum { LEN = sizeof(stream) - 1 };
    struct connection *c = *state;
    uint32_t           answers = 0;

    for (size_t a = 0; a <= LEN; a++) {
        for (size_t b = a; b <= LEN; b++) {
            connection_input(c, (struct view){ stream, a });
            connection_input(c, (struct view){ stream + a, b - a });
            connection_input(c, (struct view){ stream + b, LEN - b });
            assert_null(c->partial);
            assert_int_equal(node_sent_count(c), answers + 3);
            assert_int_equal(node_sent(c, answers)->type, PACKET_PINGRESP);
            assert_int_equal(node_sent(c, answers + 1)->type, PACKET_PUBCOMP);
            assert_int_equal(node_sent(c, answers + 1)->packet_id, 7);
            assert_int_equal(node_sent(c, answers + 2)->type, PACKET_PINGRESP);
            answers += 3;
        }
    }
}

static void test_who_always_has_more_waits_for_the_next_turn(void **state)
{
    struct connection *c = *state;

    pattern = "\x40\x02\x00\x01";    /* PUBACK of nothing: no answer */
    for (unsigned turn = 1; turn < 4; turn++) {
        connection_continue(c);
        assert_int_equal(reads, turn);
        assert_ptr_equal(list_pop_front(&this_worker->again), &c->more);
    }
}

static void test_who_does_not_read_its_answers_is_not_read(void **state)
{
    struct connection *c = *state;

    pattern = "\xC0\x00\xC0\x00";
    connection_continue(c);
    assert_true(c->flags & CONN_HELD);
    connection_continue(c);
    assert_int_equal(reads, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_packets_may_be_cut_anywhere, setup, teardown),
        cmocka_unit_test_setup_teardown(test_who_always_has_more_waits_for_the_next_turn, setup, teardown),
        cmocka_unit_test_setup_teardown(test_who_does_not_read_its_answers_is_not_read, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
