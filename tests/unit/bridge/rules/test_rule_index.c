/* test_rule_index.c - the index of rules against the matching of model.h. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "bridge/rules/rule_index.h"
#include "broker/lib/base/hash.h"
#include "tests/unit/model.h"

enum { FILTERS_MAX = 60 };

/* The index only hands rules back: a number does for one. */
static void count(void *arg, struct rule *r)
{
    unsigned *found = arg;

    found[(uintptr_t)r]++;
}

static void check_topic(const struct rule_index *x, char filters[][MODEL_TOPIC_SIZE], unsigned n)
{
    unsigned found[FILTERS_MAX] = { 0 };
    char     topic[MODEL_TOPIC_SIZE];

    random_topic(topic);
    rule_index_match(x, view_of(topic), count, found);
    for (unsigned i = 0; i < n; i++)
        assert_int_equal(found[i], model_match(filters[i], topic));
}

static void test_finds_what_the_model_matches_each_once(void **state)
{
    char filters[FILTERS_MAX][MODEL_TOPIC_SIZE];

    (void)state;
    for (uint32_t seed = 1; seed <= 500; seed++) {
        struct rule_index *x = rule_index_new();
        unsigned           n = seed % FILTERS_MAX;

        rnd_state = seed;
        hash_seed = seed * 0x9e3779b97f4a7c15u | 1u;
        for (unsigned i = 0; i < n; i++) {
            random_filter(filters[i]);
            rule_index_add(x, view_of(filters[i]), (struct rule *)(uintptr_t)i);
        }
        for (int turn = 0; turn < 20; turn++)
            check_topic(x, filters, n);
        rule_index_free(x);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_finds_what_the_model_matches_each_once) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
