/* test_worker.c - a turn of the loop. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/core/worker.c"

#include "auth/client_info.h"
#include "tests/unit/broker/core/node.h"

enum { PACKET_BYTES = 2 + 2 + 1 + 1 };    /* PUBLISH of QoS 0 of "x" to "t", 3.1.1 */

static unsigned writes;
static size_t   bytes;

static ssize_t take_all(struct transport *t, const char *buf, size_t size)
{
    (void)t;
    (void)buf;
    writes++;
    bytes += size;
    return (ssize_t)size;
}

static bool always(struct transport *t)
{
    (void)t;
    return true;
}

static const struct transport_ops patient = { .name = "takes all", .write = take_all, .ready_to_write = always };

static int setup(void **state)
{
    (void)state;
    node_start((const char *const[]){ "node.workers=1", NULL });
    return 0;
}

static void deliver_three(struct worker *w, void *session)
{
    (void)w;
    for (unsigned i = 0; i < 3; i++)
        node_deliver(session, "t", "x", 0);
}

/* However many messages come, and from wherever: a system call for each would cost more than all else. */
static void test_a_connection_is_written_to_once_a_turn(void **state)
{
    struct session    *s = node_session(VIEW("c"));
    struct connection *c = node_connect(s, MQTT_3_1_1);
    (void)state;

    c->client = client_info_new(VIEW("c"), VIEW_NONE, &(struct client_tls){ 0 });
    c->transport.ops = &patient;
    for (unsigned turns = 1; turns <= 3; turns++) {
        deliver_three(this_worker, s);    /* as a publisher on this worker does */
        for (unsigned i = 0; i < 5; i++)
            worker_call(this_worker, deliver_three, s);    /* and those on others */
        assert_int_equal(writes, turns - 1);
        turn(this_worker);
        assert_int_equal(writes, turns);
        assert_int_equal(bytes, turns * 18 * PACKET_BYTES);
    }
    client_info_free(c->client);
    node_disconnect(c, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_a_connection_is_written_to_once_a_turn, setup, node_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
