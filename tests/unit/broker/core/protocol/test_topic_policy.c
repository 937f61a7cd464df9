/* test_topic_policy.c - which topics fit a listener's names. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "broker/core/protocol/topic_policy.h"

static void test_levels_have_a_number_and_names(void **state)
{
    static char *names[] = { "plant", "*", "press|oven" };
    static char *exempt[] = { "free/#" };
    static const struct { const char *topic; bool fits; } cases[] = {
        { "plant/berlin/press",        true },
        { "plant/berlin/oven/t",       true },
        { "plant/berlin/oven/t/x",     false },    /* too deep */
        { "plant/berlin",              false },    /* not deep enough */
        { "works/berlin/press",        false },
        { "plant/berlin/ove",          false },
        { "plant/berlin/press|oven",   false },
        { "plant//oven",               true },
        { "free",                      true },
        { "free/as/long/as/one/likes", true },
    };
    const struct conf_topic_policy p = {
        .min_levels = 3, .max_levels = 4, .names = { names, 3 }, .exempt = { exempt, 1 } };

    (void)state;
    assert_true(topic_policy_exists(&p));
    assert_false(topic_policy_exists(&(struct conf_topic_policy){ .max_levels = CONF_INFINITY_U32 }));
    for (size_t i = 0; i < ARRAY_LEN(cases); i++)
        assert_int_equal(topic_policy_fits(&p, view_of(cases[i].topic)), cases[i].fits);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_levels_have_a_number_and_names),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
