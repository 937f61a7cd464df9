/* test_absences.c - an unreachable node is given up step by step. */
#include "cluster/membership/absences.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { MINUTE_MS = 60 * 1000, DAY_MS = 24 * 60 * MINUTE_MS };

static void test_the_state_follows_the_time_without_a_link(void **state)
{
    static const struct {
        uint64_t     autoclean_ms, unreachable_ms;
        bool         replicant;
        enum absence before, after;
    } cases[] = {
        { DAY_MS, 4999, false, ABSENCE_NONE, ABSENCE_NONE },
        { DAY_MS, 5000, false, ABSENCE_NONE, ABSENCE_UNREACHABLE },
        { DAY_MS, 5000, false, ABSENCE_STOPPING, ABSENCE_STOPPING },
        { DAY_MS, MINUTE_MS, false, ABSENCE_STOPPING, ABSENCE_REPLACED },
        { DAY_MS, DAY_MS - 1, false, ABSENCE_REPLACED, ABSENCE_REPLACED },
        { DAY_MS, DAY_MS, false, ABSENCE_REPLACED, ABSENCE_EXPIRED },
        { DAY_MS, MINUTE_MS - 1, true, ABSENCE_NONE, ABSENCE_UNREACHABLE },
        { DAY_MS, MINUTE_MS, true, ABSENCE_UNREACHABLE, ABSENCE_EXPIRED },
        { CONF_INFINITY, DAY_MS, true, ABSENCE_REPLACED, ABSENCE_REPLACED },
        { 0, DAY_MS, false, ABSENCE_REPLACED, ABSENCE_REPLACED },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct conf_cluster conf = { .replace_after = MINUTE_MS, .autoclean = cases[i].autoclean_ms };
        struct site_row     row = { .replicant = cases[i].replicant, .absence = cases[i].before };

        assert_int_equal(absence_after(&conf, &row, cases[i].unreachable_ms, true), cases[i].after);
    }
}

static void test_a_core_expires_only_if_enough_others_are_present(void **state)
{
    const struct conf_cluster conf = { .replace_after = MINUTE_MS, .autoclean = DAY_MS };
    const struct site_row     rows[] = {
        { .site = 1 }, { .site = 2, .replicant = true }, { .site = 3, .leaves = true }, { .site = 4, .absence = ABSENCE_REPLACED },
        { .site = 5 }, { .site = 6 }, { .site = 7 }, { .site = 8 }, { .site = 9 },
    };
    (void)state;

    assert_false(absence_has_enough_cores(rows, 6, 1, 0));
    assert_true(absence_has_enough_cores(rows, 7, 1, 0));
    assert_false(absence_has_enough_cores(rows, 8, 1, 5));
    assert_true(absence_has_enough_cores(rows, 9, 1, 5));
    assert_int_equal(absence_after(&conf, &rows[0], DAY_MS, false), ABSENCE_REPLACED);
    assert_int_equal(absence_after(&conf, &rows[1], DAY_MS, false), ABSENCE_EXPIRED);
}

static void test_an_absence_row_belongs_to_one_site_and_is_no_site_row(void **state)
{
    struct site_row own = { .site = 7 }, other = { .site = 8 };
    char            key[9], value[3];
    (void)state;

    absence_row_get(absence_key(7, key), absence_value(ABSENCE_STOPPING, true, value), &own);
    absence_row_get(absence_key(7, key), absence_value(ABSENCE_STOPPING, true, value), &other);
    assert_int_equal(own.absence, ABSENCE_STOPPING);
    assert_int_equal(other.absence, ABSENCE_NONE);
    assert_false(site_row_get(absence_key(7, key), absence_value(ABSENCE_STOPPING, true, value), &other));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_state_follows_the_time_without_a_link),
        cmocka_unit_test(test_a_core_expires_only_if_enough_others_are_present),
        cmocka_unit_test(test_an_absence_row_belongs_to_one_site_and_is_no_site_row),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
