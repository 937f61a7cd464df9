/* A float's text is the shortest that reads back as the same, whichever way it is made. */
#include "broker/lib/expr/expression.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

static void assert_float_text(const char *expected)
{
    const struct value v = { .type = VALUE_FLOAT, .real = strtod(expected, NULL) };
    struct eval        e;
    char               error[8];

    eval_begin(&e, error, sizeof(error));
    text_begin(&e);
    assert_true(text_add_value(&e, &v) && text_add(&e, (struct view){ "", 1 }));
    assert_string_equal(buffer_view(&e.text).p, expected);
    eval_end(&e);
}

static void test_floats_at_the_limits_of_the_short_form(void **state)
{
    static const char *const texts[] = { "0.0",
                                         "-0.0",
                                         "0.5",
                                         "0.999999",
                                         "1e-05",
                                         "1.0",
                                         "-1.0",
                                         "30.0",
                                         "-21.5",
                                         "1.000001",
                                         "1.0000001",
                                         "1.0000000000000002",
                                         "999999999.999999",
                                         "1000000000.0",
                                         "1e+15" };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        assert_float_text(texts[i]);
}

static void test_a_decimal_keeps_its_digits(void **state)
{
    char text[32];
    (void)state;

    for (unsigned n = 1; n < 20000; n++) {
        (void)snprintf(text, sizeof(text), "%s%u.%.*u%u", n % 2 ? "-" : "", n % 3 ? n * n : n, (int)(n % 6),
                       n % 6 ? n % 1000 : 0, 1 + n % 9);
        assert_float_text(text);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_floats_at_the_limits_of_the_short_form),
                                        cmocka_unit_test(test_a_decimal_keeps_its_digits) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
