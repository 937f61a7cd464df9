/* Offsets by the names of places. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include <cmocka.h>

#include "broker/lib/base/file.h"
#include "broker/lib/base/time_zone.h"
#include "broker/lib/base/time_zone_rule.h"

static void test_offsets(void **state)
{
    static const struct { const char *name; int64_t at_s; bool known; int64_t offset_s; } cases[] = {
        { "Europe/Berlin", 1766484000, true, 3600 },
        { "Europe/Berlin", 1782050400, true, 7200 },
        { "Europe/Berlin", 2540000000, true, 7200 },    /* June 2050, after the last change of any file */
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

static long offset_of_the_c_library(time_t at_s)
{
    struct tm local;

    return localtime_r(&at_s, &local)->tm_gmtoff;
}

static void test_a_rule_gives_the_offsets_of_the_c_library(void **state)
{
    static const char *const rules[] = {
        "CET-1CEST,M3.5.0,M10.5.0/3",
        "EST5EDT,M3.2.0,M11.1.0",
        "<+1030>-10:30<+11>-11,M10.1.0,M4.1.0",
        "IST-1GMT0,M10.5.0,M3.5.0/1",
        "<-02>2<-01>,M3.5.0/-1,M10.5.0/0",
        "IST-2IDT,M3.4.4/26,M10.5.0",
        "<+0545>-5:45",
        "AAA-3:30BBB,J59/24,J263/24",
        "AAA3BBB,59,299",
    };
    static const char *const wrong[] = { "", "CET", "CET-1CEST", "CET-1CEST,M13.5.0,M10.5.0", "CET-1CEST,M3.5.0", "<+01-1" };
    struct time_zone_rule    rule;
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(rules); i++) {
        assert_true(time_zone_rule_parse(view_of(rules[i]), &rule));
        assert_int_equal(setenv("TZ", rules[i], 1), 0);
        tzset();
        for (time_t at_s = 1798761600; at_s < 1861920000; at_s += 1800)    /* 2027, and the leap year 2028 */
            assert_int_equal(time_zone_rule_offset(&rule, at_s), offset_of_the_c_library(at_s));
    }
    for (size_t i = 0; i < ARRAY_LEN(wrong); i++)
        assert_false(time_zone_rule_parse(view_of(wrong[i]), &rule));
}

static void test_a_slim_file_has_summer_and_winter(void **state)
{
    char    folder[] = "/tmp/mainspring-zones-XXXXXX", command[128];
    int64_t winter_s = 0, summer_s = 0;
    (void)state;

    assert_non_null(mkdtemp(folder));
    (void)snprintf(command, sizeof(command), "/usr/sbin/zic -b slim -d %s /usr/share/zoneinfo/tzdata.zi", folder);
    assert_int_equal(system(command), 0);
    assert_int_equal(setenv("TZDIR", folder, 1), 0);
    assert_true(time_zone_offset(VIEW("Europe/Zurich"), 1768471200, &winter_s));
    assert_true(time_zone_offset(VIEW("Europe/Zurich"), 1782050400, &summer_s));
    assert_int_equal(unsetenv("TZDIR"), 0);
    assert_int_equal(file_remove_tree(folder), ST_OK);
    assert_int_equal(winter_s, 3600);
    assert_int_equal(summer_s, 7200);
}

int main(void)
{
    static const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_offsets),
        cmocka_unit_test(test_a_slim_file_has_summer_and_winter),
        cmocka_unit_test(test_a_rule_gives_the_offsets_of_the_c_library),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
