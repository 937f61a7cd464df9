/* test_rebalance.c - how many clients a node keeps that has too many, whatever was asked for. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/feature/rebalance.c"

static void test_options_without_sense_are_as_if_they_were_not_there(void **state)
{
    static const struct { const char *order; uint64_t goal; } cases[] = {
        { "{}", 2000 },
        { "{\"nodes\": [\"a\", \"b\"]}", 2000 },
        { "{\"nodes\": [\"a\", \"c\"]}", 3000 },
        { "{\"nodes\": [7, null, {}, \"a\", \"b\"]}", 2000 },
        { "{\"nodes\": \"a\"}", 2000 },
        { "{\"abs_conn_threshold\": 2001}", 3000 },
        { "{\"abs_conn_threshold\": -1}", 2000 },
        { "{\"abs_conn_threshold\": 1e300}", 2000 },
        { "{\"abs_conn_threshold\": \"2001\"}", 2000 },
        { "{\"evacuation\": true, \"nodes\": [7]}", 0 },
    };
    json_t *nodes = json_pack("[{s:s, s:b, s:i}, {s:s, s:b, s:i}, {s:s, s:b, s:i}]", "node", "a", "running", 1, "clients",
                              3000, "node", "b", "running", 1, "clients", 1000, "node", "c", "running", 0, "clients", 0);
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct order *order = order_new(VIEW("a"), json_loads(cases[i].order, 0, NULL));

        assert_non_null(order);
        assert_int_equal(goal_of(order, nodes, 3000), cases[i].goal);
        order_free(order);
    }
    json_decref(nodes);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_options_without_sense_are_as_if_they_were_not_there),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
