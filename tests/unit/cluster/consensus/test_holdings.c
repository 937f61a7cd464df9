/* test_holdings.c - what a node runs is known as soon as it has said so, and no longer than it is there. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "cluster/consensus/holdings.h"

enum { LEADER = 1, HOLDER = 2, GROUPS = 17 };

static struct holdings *nodes[3];
static bool             link_is_full;

static bool send(void *context, uint64_t to, struct view message)
{
    if (link_is_full)
        return false;
    holdings_receive(nodes[to], (uint64_t)(uintptr_t)context, message);
    return true;
}

static int begin(void **state)
{
    (void)state;
    link_is_full = false;
    for (uintptr_t i = LEADER; i <= HOLDER; i++)
        nodes[i] = holdings_new(&(struct holdings_config){ GROUPS, send, (void *)i });
    holdings_add(nodes[HOLDER], 0, false);
    holdings_add(nodes[HOLDER], 16, false);
    return 0;
}

static int end(void **state)
{
    (void)state;
    holdings_free(nodes[LEADER]);
    holdings_free(nodes[HOLDER]);
    return 0;
}

static void connect_both(void)
{
    holdings_peer_up(nodes[LEADER], HOLDER);
    holdings_peer_up(nodes[HOLDER], LEADER);
}

static void test_nothing_is_assumed_before_a_node_has_said_it(void **state)
{
    (void)state;
    assert_int_equal(holdings_of(nodes[LEADER], HOLDER, 0), HOLDS_UNKNOWN);
    connect_both();
    link_is_full = true;
    holdings_run(nodes[HOLDER]);
    assert_int_equal(holdings_of(nodes[LEADER], HOLDER, 0), HOLDS_UNKNOWN);
    link_is_full = false;
    holdings_run(nodes[HOLDER]);
    for (uint16_t i = 0; i < GROUPS; i++)
        assert_int_equal(holdings_of(nodes[LEADER], HOLDER, i), i == 0 || i == 16 ? HOLDS : HOLDS_NOT);
    holdings_peer_down(nodes[LEADER], HOLDER);
    assert_int_equal(holdings_of(nodes[LEADER], HOLDER, 1), HOLDS_UNKNOWN);
}

static void test_what_is_added_later_is_told_at_once(void **state)
{
    (void)state;
    connect_both();
    holdings_run(nodes[HOLDER]);
    holdings_add(nodes[HOLDER], 3, true);
    holdings_run(nodes[HOLDER]);
    assert_int_equal(holdings_of(nodes[LEADER], HOLDER, 3), HOLDS_MUTE);
    assert_int_equal(holdings_of(nodes[LEADER], HOLDER, 16), HOLDS);
    holdings_add(nodes[HOLDER], 3, false);    /* it serves it by now */
    holdings_run(nodes[HOLDER]);
    assert_int_equal(holdings_of(nodes[LEADER], HOLDER, 3), HOLDS);
}

static void test_what_cannot_be_read_says_nothing(void **state)
{
    (void)state;
    connect_both();
    holdings_receive(nodes[LEADER], HOLDER, VIEW("x"));
    assert_int_equal(holdings_of(nodes[LEADER], HOLDER, 0), HOLDS_UNKNOWN);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_nothing_is_assumed_before_a_node_has_said_it, begin, end),
        cmocka_unit_test_setup_teardown(test_what_is_added_later_is_told_at_once, begin, end),
        cmocka_unit_test_setup_teardown(test_what_cannot_be_read_says_nothing, begin, end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
