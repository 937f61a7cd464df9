/* test_durable_subscribe.c - how many subscriptions a command has: the state thread has others to serve, too. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

#include "broker/core/durable/session/durable_subscribe.c"

enum { ITEMS = 1000 };

static struct job_item items[ITEMS];

static unsigned count_of(unsigned places, size_t filter_bytes)
{
    struct subscribe_job job = { .items = items, .count = ITEMS };

    for (unsigned i = 0; i < ITEMS; i++)
        items[i] = (struct job_item){ .text = { NULL, filter_bytes }, .place_count = places };
    return count_next(&job);
}

/* I16: a filter with a wildcard at its beginning has a row in each shard. */
static void test_a_command_has_as_many_as_500_rows(void **state)
{
    struct subscribe_job last = { .items = items, .count = ITEMS, .committed = ITEMS - 1 };
    (void)state;

    assert_int_equal(count_of(1, 10), 166);
    assert_int_equal(count_of(16, 10), 27);
    assert_int_equal(count_of(256, 10), 1);
    assert_int_equal(count_of(1000, 10), 1);    /* it cannot be cut */
    assert_int_equal(count_of(1, UINT16_MAX), 8);
    assert_int_equal(count_next(&last), 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_command_has_as_many_as_500_rows),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
