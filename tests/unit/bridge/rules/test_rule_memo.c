/* test_rule_memo.c - what a worker remembers of topics is what it was told last, or nothing. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

#include "bridge/rules/rule_memo.h"
#include "broker/lib/base/hash.h"

enum { TOPICS = 5000 };    /* more than there is room for */

static struct rule *number(uintptr_t n) { return (struct rule *)n; }

/* For topic i of a set: i % 4 rules, each with a number of its own. */
static size_t rules_of(uint64_t set, unsigned i, struct rule **rules)
{
    for (unsigned k = 0; k < i % 4; k++)
        rules[k] = number(set * 1000000 + i * 10 + k + 1);
    return i % 4;
}

static int find(uint64_t set, struct view topic, struct rule **rules)
{
    return rule_memo_find(set, topic, hash_view(topic), rules);
}

static void keep(uint64_t set, struct view topic, struct rule *const *rules, size_t count)
{
    rule_memo_keep(set, topic, hash_view(topic), rules, count);
}

static unsigned known(uint64_t set)
{
    struct rule *expected[MEMO_RULES], *found[MEMO_RULES];
    char         topic[30];
    unsigned     all = 0;

    for (unsigned i = 0; i < TOPICS; i++) {
        (void)snprintf(topic, sizeof(topic), "plant/%u/state", i);
        int    count = find(set, view_of(topic), found);
        size_t of = rules_of(set, i, expected);

        if (count < 0)
            continue;
        assert_int_equal(count, of);
        assert_memory_equal(found, expected, of * sizeof(*found));
        all++;
    }
    return all;
}

static void test_only_what_holds_is_found(void **state)
{
    struct rule *rules[MEMO_RULES];
    char         topic[30];

    (void)state;
    assert_int_equal(known(1), 0);
    for (uint64_t set = 1; set < 3; set++) {
        for (unsigned i = 0; i < TOPICS; i++) {
            (void)snprintf(topic, sizeof(topic), "plant/%u/state", i);
            keep(set, view_of(topic), rules, rules_of(set, i, rules));
            assert_int_equal(find(set, view_of(topic), rules), i % 4);
        }
        assert_true(known(set) > 100);
        assert_int_equal(known(set + 1), 0);
    }
    assert_int_equal(known(1), 0);
    rule_memo_end();
    assert_int_equal(known(2), 0);
}

static void test_what_has_no_room_is_not_remembered(void **state)
{
    struct rule *many[MEMO_RULES + 1] = { 0 };
    char         topic[300];

    (void)state;
    memset(topic, 'a', sizeof(topic));
    for (size_t len = 0; len <= sizeof(topic); len++) {
        struct view t = { topic, len };

        keep(1, t, many, MEMO_RULES + 1);
        assert_int_equal(find(1, t, many), -1);
        keep(1, t, many, 1);
        assert_true(find(1, t, many) == (len > 0 && len < 80 ? 1 : -1));
    }
    rule_memo_end();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_what_holds_is_found),
        cmocka_unit_test(test_what_has_no_room_is_not_remembered),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
