/* The limit of loop_guard.h, on both sides. Each case begins when the buckets of the earlier ones are full again. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "bridge/rules/loop_guard.h"

static void only_results_above_a_limit_are_withheld(void **state)
{
    static const struct {
        unsigned count, interval_ms, allowed;
    } cases[] = {
        { 20001, 0, 20000 }, { 50000, 5, 50000 },  { 50001, 1, 30000 },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        uint64_t now_ms = (uint64_t)(i + 1) * 1000000;
        unsigned allowed = 0;

        for (unsigned n = 0; n < cases[i].count; n++, now_ms += cases[i].interval_ms) {
            struct loop_step step = { VIEW("rule"), VIEW("reading"), VIEW("alarm") };

            allowed += loop_guard_allows(&step, now_ms);
        }
        assert_int_equal(allowed, cases[i].allowed);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(only_results_above_a_limit_are_withheld) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
