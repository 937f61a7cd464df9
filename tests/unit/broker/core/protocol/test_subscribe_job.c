/* test_subscribe_job.c - SUBSCRIBE and UNSUBSCRIBE in turns: with many filters, with a disk, and without a client. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "broker/core/protocol/connection_extra.h"
#include "broker/core/protocol/subscribe_job.h"
#include "tests/unit/broker/core/node.h"

enum { MANY = 2500, PER_TURN = 1000 };

static unsigned done;         /* filters of the step under way */
static unsigned steps_over;
static unsigned disk_asks;    /* answers of the disk that each call of do_some() waits for */

static void do_some(struct subscribe_job *job, unsigned n)
{
    job->at += n;
    done += n;
    job->waiting += disk_asks;
}

static enum mqtt_reason over(struct subscribe_job *job)
{
    assert_int_equal(job->at, job->count);
    assert_int_equal(job->waiting, 0);
    steps_over++;
    return RC_SUCCESS;
}

static const struct subscribe_step two_steps[] = { { do_some, over }, { do_some, over }, { 0 } };

static int setup(void **state)
{
    static const struct transport_ops silent = { .name = "none" };
    struct connection                *c;

    node_start((const char *const[]){ "node.workers=1", NULL });
    c = node_connect(node_session(VIEW("c")), MQTT_5_0);
    c->transport.ops = &silent;
    node_init(&c->more);
    done = steps_over = disk_asks = 0;
    *state = c;
    return 0;
}

static int teardown(void **state)
{
    struct connection *c = *state;

    list_remove(&c->more);
    connection_extra_free(c->extra);
    c->extra = NULL;
    node_disconnect(c, 0);
    return node_teardown(state);
}

/* What the worker does in its next turn. */
static void next_turn(struct connection *c)
{
    assert_ptr_equal(list_pop_front(&this_worker->again), &c->more);
    connection_continue(c);
}

static void test_many_filters_take_turns_and_nothing_else_is_read_meanwhile(void **state)
{
    struct connection *c = *state;

    assert_int_equal(subscribe_job_run(subscribe_job_new(c, 1, VIEW_NONE, VIEW("filters"), MANY, two_steps)),
                     RC_SUCCESS);
    for (unsigned turn = 1; turn < 5; turn++) {
        assert_int_equal(done, turn * PER_TURN);
        assert_int_equal(steps_over, done / MANY);
        assert_true(c->flags & CONN_PAUSED);
        next_turn(c);
    }
    assert_int_equal(done, 2 * MANY);
    assert_int_equal(steps_over, 2);
    assert_false(c->flags & CONN_PAUSED);
}

static void test_a_few_are_done_at_once(void **state)
{
    struct connection *c = *state;

    assert_int_equal(subscribe_job_run(subscribe_job_new(c, 1, VIEW_NONE, VIEW("f"), 3, two_steps)), RC_SUCCESS);
    assert_int_equal(steps_over, 2);
    assert_false(c->flags & (CONN_PAUSED | CONN_AGAIN));
}

static void test_a_step_is_over_when_the_disk_has_answered_for_all(void **state)
{
    struct connection    *c = *state;
    struct subscribe_job *job = subscribe_job_new(c, 1, VIEW_NONE, VIEW("f"), 3, two_steps);

    disk_asks = 2;
    assert_int_equal(subscribe_job_run(job), RC_SUCCESS);
    subscribe_job_stored(job, this_worker, true);
    assert_int_equal(steps_over, 0);
    disk_asks = 0;
    subscribe_job_stored(job, this_worker, true);
    assert_int_equal(steps_over, 2);
    assert_false(c->flags & CONN_PAUSED);
}

/* AddressSanitizer knows whether it was freed, and once. */
static void test_a_client_that_goes_leaves_nothing_behind(void **state)
{
    struct connection    *c = *state;
    struct subscribe_job *job = subscribe_job_new(c, 1, VIEW_NONE, VIEW("f"), 3, two_steps);

    disk_asks = 1;
    assert_int_equal(subscribe_job_run(job), RC_SUCCESS);
    connection_extra_free(c->extra);
    c->extra = NULL;
    subscribe_job_stored(job, this_worker, true);
    assert_int_equal(steps_over, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_many_filters_take_turns_and_nothing_else_is_read_meanwhile, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(test_a_few_are_done_at_once, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_step_is_over_when_the_disk_has_answered_for_all, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_client_that_goes_leaves_nothing_behind, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
