/* test_retained_expiring.c - a full list keeps the topics that expire first. */
#include "broker/feature/retainer/retained_expiring.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

/* Adds a topic for each time below `count`, as a sweep does. Returns how many expire before the first that is not listed. */
static uint64_t listed_of(uint64_t count, uint64_t stride, size_t stored_count)
{
    uint64_t unlisted_ms = count;

    for (uint64_t i = 0; i < count; i++) {
        uint64_t at_ms = i * stride % count;
        char     topic[64];

        (void)snprintf(topic, sizeof(topic), "acme/site1/area1/line1/m%u/data/tag", (unsigned)i);
        if (at_ms < unlisted_ms)
            unlisted_ms = min_u64(unlisted_ms, retained_expiring_add(view_of(topic), at_ms, stored_count));
    }
    assert_int_equal(retained_expiring_take(unlisted_ms - 1, NULL), unlisted_ms);
    assert_int_equal(retained_expiring_take(UINT64_MAX, NULL), 0);
    return unlisted_ms;
}

static void test_the_earliest_are_listed_in_any_order_of_arrival(UNUSED void **state)
{
    static const uint64_t strides[] = { 1, 99999, 61803 };

    for (size_t i = 0; i < ARRAY_LEN(strides); i++) {
        assert_int_equal(listed_of(10000, strides[i], 0), 10000);
        assert_in_range(listed_of(100000, strides[i], 0), 3000, 20000);
        assert_in_range(listed_of(100000, strides[i], 2000000), 20000, 90000);
    }
}

int main(void)
{
    static const struct CMUnitTest tests[] = { cmocka_unit_test(test_the_earliest_are_listed_in_any_order_of_arrival) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
