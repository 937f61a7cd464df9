/* test_rule_counters.c - counting while somebody resets, and how much an example of each failure may cost. */
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "bridge/rules/rule_counters.h"
#include "broker/lib/base/clock.h"

enum { RESETS = 100, BEFORE_EACH = 1000 };

static struct {
    struct rule_counters *counters;
    atomic_ullong         counted;
    atomic_bool           ending;
} worker;

static void *count_on(void *unused)
{
    while (!atomic_load(&worker.ending)) {
        rule_count(worker.counters, RULE_MATCHED);
        (void)atomic_fetch_add(&worker.counted, 1);
    }
    return unused;
}

static uint64_t matched(void)
{
    json_t  *all = rule_counters_json(worker.counters);
    uint64_t n = (uint64_t)json_integer_value(json_object_get(all, "matched"));

    json_decref(all);
    return n;
}

static void test_a_reset_holds_while_others_count(void **state)
{
    uint64_t  forgotten = 0;
    pthread_t thread;
    (void)state;

    worker.counters = rule_counters_new();
    assert_int_equal(pthread_create(&thread, NULL, count_on, NULL), 0);
    for (unsigned i = 0; i < RESETS; i++) {
        uint64_t shown;

        while ((shown = matched()) < BEFORE_EACH)
            continue;
        rule_counters_reset(worker.counters);
        forgotten += shown;
        shown = matched();
        assert_true(shown + forgotten <= atomic_load(&worker.counted) + 1);
    }
    atomic_store(&worker.ending, true);
    (void)pthread_join(thread, NULL);
    rule_counters_unref(worker.counters);
}

static void test_reasons_that_differ_each_time_cost_few_examples(void **state)
{
    struct rule_failures f = { 0 };
    uint64_t             began_ms = clock_monotonic_ms();
    unsigned             examples = 0;
    (void)state;

    rule_failures_init(&f);
    for (unsigned i = 0; i < 1000; i++) {
        char reason[FAILURE_REASON];

        (void)snprintf(reason, sizeof(reason), "%u is no map", i);
        if (!rule_failures_count(&f, reason))
            continue;
        rule_failures_show(&f, reason, VIEW("{}"));
        examples++;
    }
    assert_true(examples >= FAILURES_KEPT);
    assert_true(examples <= FAILURES_KEPT * ((clock_monotonic_ms() - began_ms) / 1000 + 2));
    rule_failures_fini(&f);
}

static void test_each_of_two_reasons_has_its_example(void **state)
{
    struct rule_failures f = { 0 };
    json_t              *all;
    (void)state;

    rule_failures_init(&f);
    for (unsigned i = 0; i < 10; i++) {
        const char *reason = i % 2 ? "odd" : "even";

        if (rule_failures_count(&f, reason))
            rule_failures_show(&f, reason, view_of(reason));
    }
    all = rule_failures_json(&f);
    assert_int_equal(json_array_size(all), 2);
    for (size_t i = 0; i < 2; i++) {
        json_t *one = json_array_get(all, i);

        assert_int_equal(json_integer_value(json_object_get(one, "count")), 5);
        assert_string_equal(json_string_value(json_object_get(one, "example")),
                            json_string_value(json_object_get(one, "reason")));
    }
    json_decref(all);
    rule_failures_fini(&f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_reset_holds_while_others_count),
        cmocka_unit_test(test_reasons_that_differ_each_time_cost_few_examples),
        cmocka_unit_test(test_each_of_two_reasons_has_its_example),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
