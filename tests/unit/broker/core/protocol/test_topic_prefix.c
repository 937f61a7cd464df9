/* test_topic_prefix.c - what authorization and rewriting see of $delayed topics. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "broker/core/protocol/topic_prefix.h"

static void test_the_real_topic_is_what_follows_the_number(void **state)
{
    static const struct { const char *topic; const char *real; } cases[] = {
        { "$delayed/5/a/b", "a/b" },
        { "$delayed/5//a", "/a" },
        { "$delayed/x/a", "a" },       /* the number is for delayed.c to judge */
        { "$delayed//a", "a" },
        { "$delayed/5/", "" },
        { "$delayed/5", "$delayed/5" },
        { "$delayed/", "$delayed/" },
        { "$delayed", "$delayed" },
        { "$delayedx/5/a", "$delayedx/5/a" },
        { "$DELAYED/5/a", "$DELAYED/5/a" },
        { "$SYS/5/a", "$SYS/5/a" },
        { "delayed/5/a", "delayed/5/a" },
        { "", "" },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct view real = delayed_real_topic(view_of(cases[i].topic));

        assert_int_equal(real.len, strlen(cases[i].real));
        assert_memory_equal(real.p, cases[i].real, real.len);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_real_topic_is_what_follows_the_number),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
