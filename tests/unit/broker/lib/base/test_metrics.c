/* test_metrics.c - counters of many threads sum up, and each has a name of its own. */
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "broker/lib/base/metrics.h"

enum { COUNTS = 50000 };

static void *count_with_a_slot(void *arg)
{
    (void)arg;
    metrics_thread_start();
    for (int i = 0; i < COUNTS; i++)
        metric_inc(METRIC_BYTES_RECEIVED);
    return NULL;
}

static void *count_without_a_slot(void *arg)
{
    (void)arg;
    for (int i = 0; i < COUNTS; i++)
        metric_inc(METRIC_BYTES_RECEIVED);
    return NULL;
}

static void test_what_every_thread_counted_is_summed(void **state)
{
    void *(*const starts[])(void *) = { count_with_a_slot, count_without_a_slot, count_with_a_slot, count_without_a_slot };
    pthread_t       threads[ARRAY_LEN(starts)];
    long long       before = metric_get(METRIC_BYTES_RECEIVED);

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(starts); i++)
        assert_int_equal(pthread_create(&threads[i], NULL, starts[i], NULL), 0);
    for (size_t i = 0; i < ARRAY_LEN(starts); i++)
        assert_int_equal(pthread_join(threads[i], NULL), 0);
    assert_int_equal(metric_get(METRIC_BYTES_RECEIVED) - before, (long long)ARRAY_LEN(starts) * COUNTS);
}

static void test_up_on_one_thread_and_down_on_another_is_zero(void **state)
{
    pthread_t thread;

    (void)state;
    assert_int_equal(pthread_create(&thread, NULL, count_with_a_slot, NULL), 0);
    assert_int_equal(pthread_join(thread, NULL), 0);
    long long before = metric_get(METRIC_BYTES_RECEIVED);

    metric_add(METRIC_BYTES_RECEIVED, 5);
    metric_dec(METRIC_BYTES_RECEIVED);
    metric_add(METRIC_BYTES_RECEIVED, -4);
    assert_int_equal(metric_get(METRIC_BYTES_RECEIVED), before);
}

static void test_every_metric_has_a_name_of_its_own_and_a_text(void **state)
{
    (void)state;
    for (size_t i = 0; i < METRIC_COUNT; i++) {
        assert_true(strlen(metric_table[i].name) > 0);
        assert_true(strlen(metric_table[i].text) > 0);
        for (size_t k = 0; k < i; k++)
            assert_string_not_equal(metric_table[i].name, metric_table[k].name);
    }
}

static void *just_start(void *arg)
{
    (void)arg;
    metrics_thread_start();
    metric_inc(METRIC_BYTES_SENT);
    return NULL;
}

/* More threads than slots: the late ones share, and nothing is lost. */
static void test_more_threads_than_slots(void **state)
{
    long long before = metric_get(METRIC_BYTES_SENT);

    (void)state;
    for (int i = 0; i < 300; i++) {
        pthread_t thread;

        assert_int_equal(pthread_create(&thread, NULL, just_start, NULL), 0);
        assert_int_equal(pthread_join(thread, NULL), 0);
    }
    assert_int_equal(metric_get(METRIC_BYTES_SENT) - before, 300);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_every_thread_counted_is_summed),
        cmocka_unit_test(test_up_on_one_thread_and_down_on_another_is_zero),
        cmocka_unit_test(test_every_metric_has_a_name_of_its_own_and_a_text),
        cmocka_unit_test(test_more_threads_than_slots),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
