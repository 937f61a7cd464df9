/* test_back_pressure.c - a worker that is behind with what others sent it keeps them from reading more, and so does the disk. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "broker/core/durable/durable.h"
#include "tests/unit/broker/core/node.h"

static unsigned reads;

static ssize_t count_read(struct transport *t, char *buf, size_t size)
{
    (void)t;
    (void)buf;
    (void)size;
    reads++;
    return TRANSPORT_AGAIN;
}

static int setup(void **state)
{
    (void)state;
    node_start((const char *const[]){ "node.workers=2", NULL });
    reads = 0;
    return 0;
}

static void send_to_the_other(struct message *m, unsigned count)
{
    for (unsigned i = 0; i < count; i++)
        worker_route(this_worker, node->workers[1], (struct route_item){ .message = message_ref(m) });
    worker_post_batches(this_worker);
}

static void test_publishers_are_not_read_while_another_worker_is_behind(void **state)
{
    static const struct transport_ops ops = { .name = "counts", .read = count_read };
    struct connection                *c = node_connect(node_session(VIEW("c")), MQTT_5_0);
    struct message                   *m = node_message("t", "x", 0);

    (void)state;
    c->transport.ops = &ops;
    node_init(&c->more);
    send_to_the_other(m, WORKER_BACKLOG_MAX);
    connection_continue(c);
    assert_int_equal(reads, 1);

    send_to_the_other(m, 1);
    connection_continue(c);
    assert_int_equal(reads, 1);
    assert_ptr_equal(list_pop_front(&this_worker->again), &c->more);    /* to be tried in the next turn */

    node_on(1);
    node_turn();
    node_on(0);
    connection_continue(c);
    assert_int_equal(reads, 2);
    message_unref(m);
    node_disconnect(c, 0);
}

static void test_publishers_are_not_read_while_the_disk_is_behind(void **state)
{
    static const struct transport_ops ops = { .name = "counts", .read = count_read };
    struct connection                *c = node_connect(node_session(VIEW("c")), MQTT_5_0);

    (void)state;
    c->transport.ops = &ops;
    node_init(&c->more);
    this_worker->parked_bytes = DURABLE_PARKED_MAX + 1;
    connection_continue(c);
    assert_int_equal(reads, 0);
    assert_ptr_equal(list_pop_front(&this_worker->again), &c->more);

    this_worker->parked_bytes = DURABLE_PARKED_MAX;
    connection_continue(c);
    assert_int_equal(reads, 1);
    node_disconnect(c, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_publishers_are_not_read_while_another_worker_is_behind, setup,
                                        node_teardown),
        cmocka_unit_test_setup_teardown(test_publishers_are_not_read_while_the_disk_is_behind, setup, node_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
