/* test_log_interest.c - who is away: whatever is told in whatever order, never more than there are. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/durable/interest/log_interest.h"
#include "broker/core/routing/filter_entry.h"
#include "storage/shard/command.h"
#include "tests/unit/broker/core/node.h"
#include "tests/unit/heap.h"

enum { SHARD = 300 };

static int setup(void **state)
{
    (void)state;
    node_start((const char *const[]){ "node.workers=1", NULL });
    return 0;
}

static struct log_interest *interest_new(const char *filter)
{
    return log_interest_new(node->index, SHARD, WANTS_QOS12, 0, view_of(filter));
}

static struct log_interest *interest_of(const char *filter)
{
    return log_interest_find(node->index, SHARD, 0, view_of(filter));
}

static const struct topic_member *member_of(const char *filter)
{
    struct filter_entry        *e = topic_index_find(node->index, view_of(filter));
    uint32_t                    count = 0;
    struct topic_member *const *members = filter_entry_members(e, TOPIC_SLOT_GLOBAL, &count);

    assert_int_equal(count, 1);
    return members[0];
}

static uint32_t away(const char *filter)
{
    assert_true(log_interest_acknowledges(member_of(filter)));
    return log_interest_away(member_of(filter));
}

static void test_readers_whose_client_is_not_here_are_away(void **state)
{
    struct log_interest *x = interest_new("a");
    (void)state;

    log_interest_read(x, 3);
    log_interest_here(node->index, SHARD, VIEW("a"));
    assert_int_equal(away("a"), 2);
    log_interest_gone(x);
    log_interest_read(x, -1);
    assert_int_equal(away("a"), 2);
    log_interest_free(node->index, x);
}

static void test_who_was_never_counted_does_not_count_when_it_goes(void **state)
{
    struct log_interest *x = interest_new("a");
    (void)state;

    log_interest_read(x, -1);
    log_interest_gone(x);
    assert_int_equal(away("a"), 0);
    log_interest_read(x, 1);
    assert_int_equal(away("a"), 1);
    log_interest_free(node->index, x);
}

static void test_it_is_found_by_shard_group_and_filter(void **state)
{
    struct log_interest *plain = interest_new("a");
    struct log_interest *group = log_interest_new(node->index, SHARD, WANTS_QOS12, 77, VIEW("a"));
    struct log_interest *other = log_interest_new(node->index, SHARD + 1, WANTS_QOS12, 0, VIEW("a"));
    (void)state;

    assert_ptr_equal(interest_of("a"), plain);
    assert_ptr_equal(log_interest_find(node->index, SHARD, 77, VIEW("a")), group);
    assert_ptr_equal(log_interest_find(node->index, SHARD + 1, 0, VIEW("a")), other);
    assert_null(log_interest_find(node->index, SHARD, 78, VIEW("a")));
    assert_null(interest_of("b"));
    log_interest_free(node->index, plain);
    log_interest_free(node->index, group);
    log_interest_free(node->index, other);
}

/* A row: what a filter has had by the time it settles. */
static void test_filters_whose_only_reader_is_away_have_one_in_common(void **state)
{
    static const struct { int readers; bool here; bool wide; bool common; } cases[] = {
        { 1, false, false, true },
        { 0, false, false, false },    /* somebody is subscribing, or it will go */
        { 2, false, false, false },
        { 1, true, false, false },
        { 1, false, true, false },     /* other shards have the filter, too */
    };
    struct log_interest *quiet = interest_new("quiet");
    (void)state;

    log_interest_read(quiet, 1);
    log_interest_settle(node->index, VIEW("quiet"), false);
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        log_interest_read(interest_new("a"), cases[i].readers);
        if (cases[i].here)
            log_interest_here(node->index, SHARD, VIEW("a"));
        log_interest_settle(node->index, VIEW("a"), cases[i].wide);
        assert_int_equal(member_of("a") == member_of("quiet"), cases[i].common);
        assert_int_equal(away("a"), cases[i].readers - cases[i].here);
        log_interest_free(node->index, interest_of("a"));
    }
    log_interest_free(node->index, interest_of("quiet"));
}

static void test_what_happens_to_one_of_them_is_its_own(void **state)
{
    (void)state;

    for (unsigned i = 0; i < 2; i++) {
        log_interest_read(interest_new(i ? "b" : "a"), 1);
        log_interest_settle(node->index, i ? VIEW("b") : VIEW("a"), false);
    }
    log_interest_here(node->index, SHARD, VIEW("a"));    /* its client is back */
    assert_int_equal(away("a"), 0);
    assert_int_equal(away("b"), 1);
    log_interest_gone(interest_of("a"));
    log_interest_settle(node->index, VIEW("a"), false);
    log_interest_read(interest_of("b"), 1);              /* it has another one */
    assert_int_equal(away("a"), 1);
    assert_int_equal(away("b"), 2);
    log_interest_free(node->index, interest_of("b"));
    assert_int_equal(away("a"), 1);
    log_interest_free(node->index, interest_of("a"));
    assert_int_equal(topic_index_filters(node->index), 0);
}

/* In the topic index, of the at most 300 that a session takes which is away. */
static void test_an_away_session_takes_80_bytes_here(void **state)
{
    enum { COUNT = 50000 };
    size_t before = allocated();
    size_t each;
    char   filter[32];
    (void)state;

    for (unsigned i = 0; i < COUNT; i++) {
        (void)snprintf(filter, sizeof(filter), "device/%u", i);
        log_interest_read(interest_new(filter), 1);
        log_interest_settle(node->index, view_of(filter), false);
        if (i % 100 == 0)
            qsbr_quiescent();
    }
    qsbr_quiescent();
    each = (allocated() - before) / COUNT;
    if (allocated() > before) {    /* a sanitizer's allocator does not tell */
        print_message("%zu bytes each\n", each);
        assert_in_range(each, 40, 80);
    }
    for (unsigned i = 0; i < COUNT; i++) {
        (void)snprintf(filter, sizeof(filter), "device/%u", i);
        log_interest_free(node->index, interest_of(filter));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_readers_whose_client_is_not_here_are_away, setup, node_teardown),
        cmocka_unit_test_setup_teardown(test_who_was_never_counted_does_not_count_when_it_goes, setup, node_teardown),
        cmocka_unit_test_setup_teardown(test_it_is_found_by_shard_group_and_filter, setup, node_teardown),
        cmocka_unit_test_setup_teardown(test_filters_whose_only_reader_is_away_have_one_in_common, setup,
                                        node_teardown),
        cmocka_unit_test_setup_teardown(test_what_happens_to_one_of_them_is_its_own, setup, node_teardown),
        cmocka_unit_test_setup_teardown(test_an_away_session_takes_80_bytes_here, setup, node_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
