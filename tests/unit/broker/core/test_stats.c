/* test_stats.c - gauges under EMQX's names, and the most there were. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/stats.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/view.h"

static struct stat_value stat_of(const char *name)
{
    for (size_t i = 0; i < stats_count(); i++) {
        if (strcmp(stats_get(i).name, name) == 0)
            return stats_get(i);
    }
    fail_msg("no stat of the name %s", name);
    return (struct stat_value){ 0 };
}

static void test_the_mark_stays_where_the_number_was_highest(void **state)
{
    (void)state;
    metric_add(METRIC_TOPICS_COUNT, 5);
    stats_sample();
    metric_add(METRIC_TOPICS_COUNT, -3);
    stats_sample();
    assert_int_equal(stat_of("topics").count, 2);
    assert_int_equal(stat_of("topics").max, 5);
    assert_int_equal(stat_of("routes").max, 5);    /* the same gauge under another name */
    metric_add(METRIC_TOPICS_COUNT, 8);
    assert_int_equal(stat_of("topics").max, 10);    /* never below the number, sampled or not */
    metric_add(METRIC_TOPICS_COUNT, -10);
    assert_int_equal(stat_of("topics").max, 10);    /* never below what was reported */
}

static void test_names_are_told_apart(void **state)
{
    (void)state;
    for (size_t i = 0; i < stats_count(); i++) {
        for (size_t k = 0; k < i; k++)
            assert_string_not_equal(stats_get(i).name, stats_get(k).name);
    }
    assert_int_equal(stat_of("durable_subscriptions").max, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_mark_stays_where_the_number_was_highest),
        cmocka_unit_test(test_names_are_told_apart),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
