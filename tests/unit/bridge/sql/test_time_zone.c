/* Offsets by the names of places. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

#include "bridge/sql/time_zone.h"

static void test_offsets(void **state)
{
    static const struct { const char *name; int64_t at_s; bool known; int64_t offset_s; } cases[] = {
        { "Europe/Berlin", 1766484000, true, 3600 },
        { "Europe/Berlin", 1782050400, true, 7200 },
        { "UTC", 0, true, 0 },
        { "Europe", 0, false, 0 },
        { "Europe//Berlin", 0, false, 0 },
        { "../zoneinfo/UTC", 0, false, 0 },
        { "", 0, false, 0 },
    };
    (void)state;

    for (int i = 0; i < 2000; i++) {    /* names that payloads invent take no place from those that there are */
        char    name[20];
        int64_t offset_s;

        (void)snprintf(name, sizeof(name), "Nowhere/%d", i);
        assert_false(time_zone_offset(view_of(name), 0, &offset_s));
    }
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        int64_t offset_s = 0;

        assert_int_equal(time_zone_offset(view_of(cases[i].name), cases[i].at_s, &offset_s), cases[i].known);
        assert_int_equal(offset_s, cases[i].offset_s);
    }
}

int main(void)
{
    static const struct CMUnitTest tests[] = { cmocka_unit_test(test_offsets) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
