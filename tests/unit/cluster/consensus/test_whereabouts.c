/* test_whereabouts.c - who has no replica of a group knows its newest leader, whatever is lost or late. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

#include "broker/lib/base/buffer.h"
#include "cluster/consensus/whereabouts.h"

enum { ASKER = 1, FIRST, SECOND, SITES = SECOND, GROUPS = 4 };

/* Nodes whose words arrive at once, or not at all. */
static struct whereabouts *nodes[SITES + 1];
static bool                link_is_full;
static unsigned            words;

static bool send(void *context, uint64_t to, struct view message)
{
    if (link_is_full)
        return false;
    words++;
    whereabouts_receive(nodes[to], (uint64_t)(uintptr_t)context, message);
    return true;
}

static int begin(void **state)
{
    (void)state;
    link_is_full = false;
    words = 0;
    for (uintptr_t i = 1; i <= SITES; i++)
        nodes[i] = whereabouts_new(&(struct whereabouts_config){ GROUPS, send, (void *)i });
    return 0;
}

static int end(void **state)
{
    (void)state;
    for (unsigned i = 1; i <= SITES; i++)
        whereabouts_free(nodes[i]);
    return 0;
}

static void connect_to_asker(uint64_t site, bool up)
{
    whereabouts_peer(nodes[ASKER], site, up);
    whereabouts_peer(nodes[site], ASKER, up);
}

static void lead(uint64_t site, uint16_t group, uint64_t term)
{
    whereabouts_lead(nodes[site], group, term);
    whereabouts_run(nodes[site]);
}

static void assert_led(uint16_t group, uint64_t leader, uint64_t term)
{
    struct whereabout at = whereabouts_of(nodes[ASKER], group);

    assert_int_equal(at.leader, leader);
    assert_int_equal(at.term, term);
}

static void test_who_comes_hears_all_and_then_what_changes(void **state)
{
    (void)state;
    lead(FIRST, 0, 3);
    lead(FIRST, 2, 5);
    assert_led(0, 0, 0);
    connect_to_asker(FIRST, true);
    whereabouts_run(nodes[FIRST]);
    assert_led(0, FIRST, 3);
    assert_led(1, 0, 0);
    assert_led(2, FIRST, 5);
    assert_int_equal(words, 1);
    lead(FIRST, 1, 1);
    lead(FIRST, 2, 0);
    assert_led(1, FIRST, 1);
    assert_led(2, 0, 5);
    whereabouts_run(nodes[FIRST]);
    assert_int_equal(words, 3);    /* nothing new, nothing said */
}

static void test_a_leader_that_was_cut_off_does_not_come_back(void **state)
{
    (void)state;
    connect_to_asker(FIRST, true);
    connect_to_asker(SECOND, true);
    lead(FIRST, 0, 3);
    lead(SECOND, 0, 4);
    assert_led(0, SECOND, 4);
    connect_to_asker(FIRST, false);
    connect_to_asker(FIRST, true);
    whereabouts_run(nodes[FIRST]);    /* it still takes itself for the leader */
    assert_led(0, SECOND, 4);
    lead(FIRST, 0, 0);
    assert_led(0, SECOND, 4);
    connect_to_asker(SECOND, false);
    assert_led(0, 0, 4);
}

static void test_a_word_that_did_not_leave_is_made_good(void **state)
{
    (void)state;
    connect_to_asker(FIRST, true);
    lead(FIRST, 0, 3);
    link_is_full = true;
    lead(FIRST, 0, 0);
    lead(FIRST, 1, 4);
    assert_led(0, FIRST, 3);
    link_is_full = false;
    whereabouts_run(nodes[FIRST]);
    assert_led(0, 0, 3);
    assert_led(1, FIRST, 4);
}

static void test_what_is_malformed_does_no_harm(void **state)
{
    (void)state;
    connect_to_asker(FIRST, true);
    lead(FIRST, 0, 3);
    whereabouts_receive(nodes[ASKER], SECOND, VIEW(""));
    whereabouts_receive(nodes[ASKER], SECOND, VIEW("\0\0\0\7\0\0"));
    whereabouts_receive(nodes[ASKER], SECOND, VIEW("\0\377\377\7\0\0\0\0\0\0\0\1"));
    assert_led(0, FIRST, 3);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_who_comes_hears_all_and_then_what_changes, begin, end),
        cmocka_unit_test_setup_teardown(test_a_leader_that_was_cut_off_does_not_come_back, begin, end),
        cmocka_unit_test_setup_teardown(test_a_word_that_did_not_leave_is_made_good, begin, end),
        cmocka_unit_test_setup_teardown(test_what_is_malformed_does_no_harm, begin, end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
