/* test_links_peers.c - the estimate of a peer's clock offset. Session takeover orders connections by it. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "cluster/link/links_parts.h"

static const uint64_t PING_US = UINT64_C(1800000000000000);

/* After a ping that takes `out_us` to reach a peer whose clock is `actual_us` ahead, and a pong that takes `back_us`. */
static int64_t after_pong(int64_t estimate_us, int64_t actual_us, uint64_t out_us, uint64_t back_us)
{
    return clock_offset_refine(estimate_us, PING_US + out_us + (uint64_t)actual_us, PING_US + out_us + back_us,
                               out_us + back_us);
}

static void test_a_stall_of_either_node_does_not_move_the_estimate(void **state)
{
    (void)state;
    assert_int_equal(after_pong(0, 0, 100, 900000), 0);
    assert_int_equal(after_pong(0, 0, 900000, 100), 0);
    assert_int_equal(after_pong(-3000000, -3000000, 100, 900000), -3000000);
}

static void test_the_estimate_follows_a_clock_that_is_set(void **state)
{
    (void)state;
    assert_int_equal(after_pong(0, 5000000, 100, 100), 4999900);
    assert_int_equal(after_pong(4999900, -5000000, 100, 100), -4999900);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_stall_of_either_node_does_not_move_the_estimate),
        cmocka_unit_test(test_the_estimate_follows_a_clock_that_is_set),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
