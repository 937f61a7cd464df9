/* test_window_memory.c - the memory limit of a rule's state. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "bridge/rules/stateful/window_memory.h"
#include "bridge/sql/stateful/engine.h"
#include "broker/core/limits/memory_budget.h"
#include "conf/settings/conf.h"

static void test_auto_follows_the_free_memory(void **state)
{
    static const struct {
        uint64_t limit, usage, held, granted, expected; /* in MiB */
    } cases[] = {
        { 2000, 100, 0, 0, 256 },    /* plenty */
        { 384, 50, 0, 0, 64 },       /* half of what is spare */
        { 384, 100, 0, 0, 32 },
        { 384, 100, 0, 64, 64 },     /* a small change of the usage changes nothing */
        { 384, 150, 0, 64, 32 },
        { 384, 300, 0, 64, 16 },     /* never less than 16 MiB */
        { 384, 300, 40, 64, 64 },    /* nor less than the state has */
        { 384, 300, 65, 64, 64 },    /* a state that overshoots gets no more for it */
        { 64, 20, 0, 0, 16 },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct engine_status status = { .bytes = cases[i].held * MIB, .max_bytes = cases[i].granted * MIB };

        memory_set_limit(cases[i].limit * MIB);
        memory_set_usage(cases[i].usage * MIB);
        assert_int_equal(window_memory_limit(CONF_AUTO_LIMIT, &status), cases[i].expected * MIB);
        assert_int_equal(window_memory_limit(64 * KIB, &status), 64 * KIB);
    }
}

int main(void)
{
    static const struct CMUnitTest tests[] = { cmocka_unit_test(test_auto_follows_the_free_memory) };

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
