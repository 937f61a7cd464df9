/* test_disk_watch.c - how long a volume lasts, and when that is worth an alarm. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/core/node/disk_watch.h"

static struct disk_account with_mib(uint64_t held, uint64_t room)
{
    return (struct disk_account){ .held_bytes = held * MIB, .room_bytes = room * MIB };
}

static void test_the_time_left_follows_the_growth_of_the_store(void **state UNUSED)
{
    struct disk_trend t = { 0 };

    assert_int_equal(disk_trend_seconds_left(&t, with_mib(100, 900), 1000), UINT64_MAX);
    assert_int_equal(disk_trend_seconds_left(&t, with_mib(200, 800), 101000), 800);
    assert_int_equal(disk_trend_seconds_left(&t, with_mib(200, 800), 401000), 3200);
    assert_int_equal(disk_trend_seconds_left(&t, with_mib(200, 800), 701000), UINT64_MAX);
    assert_int_equal(disk_trend_seconds_left(&t, with_mib(50, 950), 702000), UINT64_MAX);
    assert_int_equal(disk_trend_seconds_left(&t, with_mib(60, 940), 712000), 940);
}

static void test_a_volume_fills_when_the_store_is_large_and_grows(void **state UNUSED)
{
    static const struct {
        uint64_t held_mib, room_mib, hours_left;
        bool     was_filling, is_filling;
    } cases[] = {
        { 1000, 8000, 5, false, true }, { 1000, 8000, 7, false, false },   { 1000, 8000, 7, true, true },
        { 500, 8500, 1, false, false }, { 5000, 4000, 100, false, true }, { 5000, 4000, 1000, true, false },
        { 8, 1, 0, false, false },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++)
        assert_int_equal(disk_is_filling(with_mib(cases[i].held_mib, cases[i].room_mib), 0, cases[i].hours_left * 3600,
                                         cases[i].was_filling),
                         cases[i].is_filling);
}

static void test_a_small_store_fills_only_with_a_backlog(void **state UNUSED)
{
    assert_false(disk_is_filling(with_mib(24, 150), MIB, 60, false));
    assert_false(disk_is_filling(with_mib(24, 150), MIB, 60, true));
    assert_true(disk_is_filling(with_mib(24, 150), 20 * MIB, 60, false));
    assert_true(disk_is_filling(with_mib(70, 100), 0, 60, false));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_time_left_follows_the_growth_of_the_store),
        cmocka_unit_test(test_a_volume_fills_when_the_store_is_large_and_grows),
        cmocka_unit_test(test_a_small_store_fills_only_with_a_backlog),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
