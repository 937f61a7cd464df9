/* test_connection.c - how long a connection may take, and what its client hears. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

#include "auth/client_info.h"
#include "broker/core/protocol/ack_queue.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/protocol/handle.h"
#include "broker/lib/base/metrics.h"
#include "tests/unit/broker/core/node.h"

static enum mqtt_reason refused;
static const char      *refused_why;

/* In place of the CONNACK (tests/CMakeLists.txt). */
void __wrap_connect_refuse(struct connection *c, enum mqtt_reason reason, const char *why);
void __wrap_connect_refuse(struct connection *c, enum mqtt_reason reason, const char *why)
{
    (void)c;
    refused = reason;
    refused_why = why;
}

static int setup(void **state)
{
    (void)state;
    node_start((const char *const[]){ "node.workers=1", "durable_sessions.ack_timeout=10s", NULL });
    return 0;
}

/* Whoever has it, on another worker or node, may hang. */
static void test_a_client_whose_session_does_not_come_is_told(void **state)
{
    struct connection c = { .worker = this_worker, .state = CONN_CLAIMING, .version = MQTT_5_0 };
    long long         timeouts = metric_get(METRIC_CONNECTIONS_SESSION_TIMEOUT);
    (void)state;

    connection_on_timer(&c.timer, this_worker);
    assert_int_equal(refused, RC_SERVER_UNAVAILABLE);
    assert_string_equal(refused_why, "session_timeout");
    assert_int_equal(metric_get(METRIC_CONNECTIONS_SESSION_TIMEOUT), timeouts + 1);
}

static struct connection *connect_publisher(void)
{
    static const struct client_tls nothing = { 0 };
    struct connection             *c = node_connect(node_session(VIEW("publisher")), MQTT_5_0);

    c->client = client_info_new(VIEW("publisher"), VIEW(""), &nothing);
    return c;
}

/* It would wait for as long as it pings: a client sends again only when it comes back. */
static void test_a_publisher_whom_the_log_does_not_answer_is_sent_away(void **state)
{
    struct connection  *c = connect_publisher();
    struct pending_ack *first = ack_defer(c, PACKET_PUBACK, 1);
    struct pending_ack *second = ack_defer(c, PACKET_PUBACK, 2);
    uint64_t            start_ms = this_worker->now_ms;
    long long           timeouts = metric_get(METRIC_CONNECTIONS_ACK_TIMEOUT);
    (void)state;

    node_set_time(start_ms + 9000);
    ack_answer(first, RC_SUCCESS);
    node_set_time(start_ms + 18000);    /* nine seconds since the log has answered something */
    assert_int_equal(c->state, CONN_CONNECTED);
    node_set_time(start_ms + 22000);
    assert_int_equal(c->state, CONN_CLOSING);
    assert_int_equal(c->close_reason, RC_SERVER_BUSY);
    assert_string_equal(c->close_text, "ack_timeout");
    assert_int_equal(metric_get(METRIC_CONNECTIONS_ACK_TIMEOUT), timeouts + 1);

    connection_extra_free(c->extra);
    ack_answer(second, RC_SUCCESS);    /* the log has it after all */
    client_info_free(c->client);
    node_forget(c);
}

static void test_who_waits_for_nothing_is_left_alone(void **state)
{
    struct connection *c = connect_publisher();
    (void)state;

    ack_answer(ack_defer(c, PACKET_PUBACK, 1), RC_SUCCESS);
    node_set_time(this_worker->now_ms + 60000);
    assert_int_equal(c->state, CONN_CONNECTED);
    connection_extra_free(c->extra);
    client_info_free(c->client);
    node_disconnect(c, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_a_client_whose_session_does_not_come_is_told, setup, node_teardown),
        cmocka_unit_test_setup_teardown(test_a_publisher_whom_the_log_does_not_answer_is_sent_away, setup,
                                        node_teardown),
        cmocka_unit_test_setup_teardown(test_who_waits_for_nothing_is_left_alone, setup, node_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
