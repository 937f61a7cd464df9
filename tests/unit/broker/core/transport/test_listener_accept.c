/* test_listener_accept.c - how many connections a listener's max_conn_rate lets in. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/core/transport/listener_accept.c"

/* At once, of 30 in an hour. */
static unsigned let_in(bool cluster_wide)
{
    const struct conf_listener conf = { .max_conn_rate = { 30, 3600000 }, .cluster_wide_rates = cluster_wide };
    struct rate_gate           gate = { 0 };
    uint64_t                   wait_ms;
    unsigned                   n = 0;

    rate_gate_set(&gate, &conf);
    while (n < 100 && rate_gate_pass(&gate, &wait_ms))
        n++;
    return n;
}

static void test_a_cluster_wide_rate_is_in_as_many_parts_as_nodes(void **state)
{
    static const struct { unsigned nodes, let_in; } cases[] = { { 1, 30 }, { 2, 15 }, { 3, 10 }, { 4, 7 }, { 100, 1 } };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        limiter_set_parts(cases[i].nodes);
        assert_int_equal(let_in(true), cases[i].let_in);
        assert_int_equal(let_in(false), 30);
    }
    limiter_set_parts(1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_cluster_wide_rate_is_in_as_many_parts_as_nodes),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
