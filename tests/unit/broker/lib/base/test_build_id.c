/* Which build this program is. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

#include "broker/lib/base/build_id.h"

static void test_a_program_knows_its_build(void **state)
{
    char once[BUILD_ID_TEXT + 1], again[BUILD_ID_TEXT + 1];
    (void)state;

    build_id(once);
    build_id(again);
    assert_string_equal(once, again);
    assert_int_equal(strlen(once), BUILD_ID_TEXT);
    assert_int_equal(strspn(once, "0123456789abcdef"), BUILD_ID_TEXT);
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_a_program_knows_its_build) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
