/* Valid JSON is read, also where jansson refuses it; what is not JSON stays refused. */
#include "broker/lib/expr/json_text.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

static void assert_round_trip(const char *text, size_t flags, const char *expected)
{
    json_t *value = json_text_read(view_of(text), flags, NULL);
    char   *written = value ? json_text_write(value, JSON_COMPACT) : NULL;

    assert_string_equal(written ? written : "refused", expected);
    free(written);
    json_decref(value);
}

static void test_valid_json_is_read(void **state)
{
    static const struct {
        const char *text, *read, *kept;
    } cases[] = {
        { "[\"a\\u0000b\"]", "[\"a\\u0000b\"]", NULL },
        { "{\"a\\u0000\" : \"\\u0000\"}", "{\"a\xef\xbf\xbd\":\"\\u0000\"}", NULL },
        { "[\"\\ud800\", \"\\ud83d\\ude00\", \"\\\\ud800\"]", "[\"\xef\xbf\xbd\",\"\xf0\x9f\x98\x80\",\"\\\\ud800\"]",
          NULL },
        { "[89410123456789012345, -9223372036854775809, 1e999, 9223372036854775807, true, "
          "\"\\\"99999999999999999999\"]",
          "[\"89410123456789012345\",\"-9223372036854775809\",\"1e999\",9223372036854775807,true,"
          "\"\\\"99999999999999999999\"]",
          "[89410123456789012345,-9223372036854775809,1e999,9223372036854775807,true,\"\\\"99999999999999999999\"]" },
        { "[\"\\u0000number:1]\"]", "[\"\\u0000number:1]\"]", NULL },
        { "[99999999999999999999-1]", "refused", NULL },
        { "{99999999999999999999: 1}", "refused", NULL },
        { "[\"\\ud800", "refused", NULL },
        { "[\"\\", "refused", NULL },
        { "", "refused", NULL },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        assert_round_trip(cases[i].text, 0, cases[i].read);
        assert_round_trip(cases[i].text, JSON_TEXT_KEEP_NUMBERS, cases[i].kept ? cases[i].kept : cases[i].read);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_valid_json_is_read) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
