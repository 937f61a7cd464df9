/* test_cross_site.c - whose page sends a request. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

#include "broker/admin/http/cross_site.h"

static void test_pages_of_others_are_told_from_ours_and_from_scripts(void **state)
{
    static const struct { const char *headers; bool cross, asked_for; } cases[] = {
        { "", false, false },
        { "Origin: http://mqtt:18083\r\n", false, false },
        { "Origin: HTTPS://MQTT:18083\r\n", false, false },
        { "Origin: http://mqtt:8080\r\n", true, false },
        { "Origin: http://evil\r\nContent-Type: text/plain\r\n", true, false },
        { "Origin: http://evil\r\nContent-Type: application/json\r\n", true, true },
        { "Origin: null\r\n", true, false },
        { "Origin: \r\n", true, false },
        { "Sec-Fetch-Site: cross-site\r\n", true, false },
        { "Sec-Fetch-Site: same-site\r\n", true, false },
        { "Sec-Fetch-Site: none\r\n", false, false },
        { "Sec-Fetch-Site: same-origin\r\nOrigin: https://behind.a.proxy\r\n", false, false },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct http_head h;
        char             text[300];

        (void)snprintf(text, sizeof(text), "POST /x HTTP/1.1\r\nHost: mqtt:18083\r\n%s\r\n", cases[i].headers);
        assert_int_equal(http_head_parse(view_of(text), &h), 0);
        assert_int_equal(request_is_cross_site(&h), cases[i].cross);
        assert_int_equal(request_was_asked_for(&h), cases[i].asked_for);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_pages_of_others_are_told_from_ours_and_from_scripts),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
