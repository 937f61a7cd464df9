/* test_overlap_budget.c - surplus copies go before a publisher is paused, and a turn has no more messages than a window takes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "broker/core/routing/overlap_budget.h"

enum { MATCHES = 64 };

static unsigned messages_before_pause(uint64_t now_ms)
{
    unsigned messages = 0;

    for (; overlap_budget_pause_ms(now_ms) == 0; messages++)
        overlap_budget_spend(MATCHES, now_ms);
    overlap_budget_turn_end();
    return messages;
}

static void test_the_budget_is_tight_before_a_publisher_pauses(void **state)
{
    (void)state;
    while (!overlap_budget_is_tight(1000))
        overlap_budget_spend(MATCHES, 1000);
    assert_int_equal(overlap_budget_pause_ms(1000), 0);
    overlap_budget_turn_end();
    assert_true(overlap_budget_is_tight(1999));
    assert_false(overlap_budget_is_tight(2000));
}

static void test_a_turn_has_half_a_window_of_messages_while_most_copies_are_surplus(void **state)
{
    (void)state;
    overlap_budget_note_surplus(50, 100, 5000);
    assert_int_equal(messages_before_pause(5000), 256);
    overlap_budget_note_surplus(51, 100, 5000);
    assert_int_equal(messages_before_pause(5000), 16);
    assert_int_equal(messages_before_pause(5100), 256);
}

static void test_many_publishers_with_one_message_each_pause_briefly(void **state)
{
    (void)state;
    overlap_budget_note_surplus(51, 100, 10000);
    for (unsigned publisher = 0; publisher < 1000; publisher++)
        overlap_budget_spend(MATCHES, 10000);
    assert_int_equal(overlap_budget_pause_ms(10000), 25);
    overlap_budget_turn_end();
}

static void test_surplus_copies_do_not_keep_the_budget_tight(void **state)
{
    (void)state;
    overlap_budget_note_surplus(51, 100, 20000);
    assert_int_equal(messages_before_pause(20000), 16);
    assert_false(overlap_budget_is_tight(20100));
    overlap_budget_note_surplus(51, 100, 21000);
    for (unsigned message = 0; message < 15; message++)
        overlap_budget_spend(MATCHES, 21000);
    overlap_budget_turn_end();
    assert_false(overlap_budget_is_tight(21000));
}

static void test_the_budget_stays_tight_while_a_publisher_is_paced(void **state)
{
    uint64_t now_ms = 24000;

    (void)state;
    assert_int_equal(messages_before_pause(now_ms), 256);
    for (; now_ms < 27000; now_ms += 25) {
        assert_true(overlap_budget_is_tight(now_ms));
        overlap_budget_note_surplus(51, 100, now_ms);
        assert_int_equal(messages_before_pause(now_ms), 16);
    }
    assert_false(overlap_budget_is_tight(now_ms + 100));
}

static void test_messages_that_wait_for_a_worker_count_until_they_are_delivered(void **state)
{
    (void)state;
    overlap_budget_note_surplus(51, 100, 30000);
    for (unsigned message = 0; message < 16; message++)
        overlap_budget_posted(MATCHES);
    assert_int_equal(overlap_budget_pause_ms(30000), 1);
    for (unsigned message = 0; message < 16; message++)
        overlap_budget_delivered(MATCHES);
    assert_int_equal(overlap_budget_pause_ms(30000), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_budget_is_tight_before_a_publisher_pauses),
        cmocka_unit_test(test_a_turn_has_half_a_window_of_messages_while_most_copies_are_surplus),
        cmocka_unit_test(test_many_publishers_with_one_message_each_pause_briefly),
        cmocka_unit_test(test_surplus_copies_do_not_keep_the_budget_tight),
        cmocka_unit_test(test_the_budget_stays_tight_while_a_publisher_is_paced),
        cmocka_unit_test(test_messages_that_wait_for_a_worker_count_until_they_are_delivered),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
