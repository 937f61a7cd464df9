/* test_will.c - when a Will Message is published, and when it never is. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "broker/core/session/will.h"
#include "broker/lib/mqtt/packet.h"
#include "tests/unit/broker/core/node.h"

enum { DELAY_S = 5, EXPIRY_S = 60 };

static struct connection *watcher;
static struct session    *dying;

static int setup(void **state)
{
    (void)state;
    node_start((const char *const[]){ "node.workers=1", NULL });
    watcher = node_connect(node_session(VIEW("watcher")), MQTT_5_0);
    assert_int_equal(node_subscribe(watcher->session, "wills", 1), SUBSCRIBED_NEW);
    dying = node_session(VIEW("dying"));
    return 0;
}

static int teardown(void **state)
{
    node_disconnect(watcher, SESSION_NEVER_EXPIRES);
    return node_teardown(state);
}

static void give_will(uint32_t delay_s)
{
    dying->will = will_new(dying, &(struct connect_will){ .present = true,
                                                          .qos = 1,
                                                          .topic = VIEW("wills"),
                                                          .payload = VIEW("gone"),
                                                          .props = { .seen = delay_s ? 1ull << PROP_WILL_DELAY : 0,
                                                                     .will_delay_s = delay_s } });
}

static uint32_t told(void)
{
    node_turn();
    return node_sent_count(watcher);
}

static void test_without_a_delay_it_is_told_at_once_and_once(void **state)
{
    (void)state;
    give_will(0);
    will_start(dying, EXPIRY_S);
    assert_int_equal(told(), 1);
    assert_null(dying->will);
    will_start(dying, EXPIRY_S);
    assert_int_equal(told(), 1);
}

static void test_a_delay_is_waited_for_and_never_cut_short(void **state)
{
    uint64_t since_ms = this_worker->now_ms;

    (void)state;
    give_will(DELAY_S);
    will_start(dying, EXPIRY_S);
    node_set_time(since_ms + DELAY_S * 1000);
    assert_int_equal(told(), 0);
    node_set_time(since_ms + (DELAY_S + 1) * 1000);
    assert_int_equal(told(), 1);
}

static void test_a_session_that_ends_with_its_connection_does_not_wait(void **state)
{
    (void)state;
    give_will(DELAY_S);
    will_start(dying, 0);
    assert_int_equal(told(), 1);
}

static void test_a_will_that_was_taken_back_is_never_told(void **state)
{
    uint64_t since_ms = this_worker->now_ms;

    (void)state;
    give_will(DELAY_S);
    will_start(dying, EXPIRY_S);
    will_delete(dying);
    node_set_time(since_ms + 2 * DELAY_S * 1000);
    assert_int_equal(told(), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_without_a_delay_it_is_told_at_once_and_once, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_delay_is_waited_for_and_never_cut_short, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_session_that_ends_with_its_connection_does_not_wait, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_will_that_was_taken_back_is_never_told, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
