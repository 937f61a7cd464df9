/* test_keeping.c - what a voter says counts, so its node does not forget it: the test is the group, and the disk. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

#include "broker/lib/base/metrics.h"
#include "cluster/consensus/consensus_parts.h"
#include "cluster/consensus/courier.h"
#include "cluster/raft/wire.h"

enum { SELF = 1, OTHERS = 3 };

static bool     is_voter, leads;
static uint64_t leader;
static unsigned served;

/* ---- in place of those of group.h and courier.h (tests/CMakeLists.txt) ---- */

size_t __wrap_group_members(const struct group *g, struct group_member *out, size_t room);
size_t __wrap_group_members(const struct group *g, struct group_member *out, size_t room)
{
    (void)g;
    for (size_t i = 0; i <= OTHERS && i < room; i++)
        out[i] = (struct group_member){ SELF + i, i > 0 || is_voter ? GROUP_ROLE_VOTER : GROUP_ROLE_STANDBY };
    return OTHERS + 1;
}

bool __wrap_group_members_are_settled(const struct group *g);
bool __wrap_group_members_are_settled(const struct group *g)
{
    (void)g;
    return true;
}

bool __wrap_group_is_voter(const struct group *g);
bool __wrap_group_is_voter(const struct group *g)
{
    (void)g;
    return is_voter;
}

bool __wrap_group_is_leader(const struct group *g);
bool __wrap_group_is_leader(const struct group *g)
{
    (void)g;
    return leads;
}

uint64_t __wrap_group_leader(const struct group *g);
uint64_t __wrap_group_leader(const struct group *g)
{
    (void)g;
    return leader;
}

void __wrap_courier_handed(struct courier *c, uint16_t group, uint64_t index);
void __wrap_courier_handed(struct courier *c, uint16_t group, uint64_t index)
{
    (void)c, (void)group, (void)index;
}

/* ---- a node with one group, which the three others are placed with ---- */

static struct member    member;
static struct voters    others = { .sites = { SELF + 1, SELF + 2, SELF + 3 }, .count = OTHERS };
static struct group    *answers_of[1];
static struct consensus node;

static void on_caught_up(void *context, uint16_t group)
{
    (void)context, (void)group;
    served++;
}

static int begin(void **state)
{
    (void)state;
    is_voter = leads = false;
    leader = SELF + 1;
    served = 0;
    answers_of[0] = NULL;
    member = (struct member){ .group = (struct group *)(void *)&others };    /* nobody looks into it */
    keeping_init(&member.keeping, true);
    node = (struct consensus){ .config = { .site = SELF, .groups = 1, .replicas = 3, .caught_up = on_caught_up },
                               .members = &member,
                               .groups = answers_of,
                               .voters = &others };
    return 0;
}

static int end(void **state)
{
    (void)state;
    member_list_fini(&node.group_members);
    return 0;
}

static bool may_say(unsigned short type)
{
    const struct raft_message m = { .type = type, .server_id = SELF + 1 };
    struct buffer             frame;
    bool                      may;

    buffer_init(&frame);
    wire_encode(&frame, 0, SELF, &m);
    may = steward_may_say(&node, 0, buffer_view(&frame));
    buffer_fini(&frame);
    return may;
}

/* As membership.c does it. Whether the group is here after a crash. */
static bool write_disk(void)
{
    bool keeps = keeping_take(&member.keeping);

    if (keeps)
        keeping_written(&member.keeping);
    return keeps;
}

static void test_a_voter_confirms_nothing_that_its_next_start_would_remove(void **state)
{
    long long held_back = metric_get(METRIC_CLUSTER_VOTES_HELD_BACK);
    (void)state;

    steward_look(&node);
    assert_false(write_disk());
    assert_true(may_say(RAFT_IO_APPEND_ENTRIES_RESULT));    /* nobody counts it */
    is_voter = true;    /* others have gone, and the leader was quicker than the disk */
    assert_false(may_say(RAFT_IO_APPEND_ENTRIES_RESULT));
    steward_look(&node);
    assert_false(may_say(RAFT_IO_APPEND_ENTRIES_RESULT));
    assert_true(member.is_silent && metric_get(METRIC_CLUSTER_VOTES_HELD_BACK) == held_back + 2);
    assert_true(write_disk());
    assert_true(may_say(RAFT_IO_APPEND_ENTRIES_RESULT));
    assert_false(member.is_silent);
}

/* Who made it a voter was lost before this node heard of it. */
static void test_a_vote_is_given_once_it_will_be_remembered(void **state)
{
    (void)state;

    steward_look(&node);
    assert_false(write_disk());
    leader = 0;
    assert_false(may_say(RAFT_IO_REQUEST_VOTE_RESULT));
    steward_look(&node);
    assert_true(write_disk());
    assert_true(may_say(RAFT_IO_REQUEST_VOTE_RESULT));
    leader = SELF + 2;
    steward_look(&node);
    assert_false(write_disk());
}

static void test_a_wish_that_changes_beside_the_disk_is_not_taken_for_written(void **state)
{
    struct keeping *k = &member.keeping;
    (void)state;

    keeping_wish(k, false);
    assert_int_equal(keeping_state(k), KEEPING_LEAVES);
    keeping_wish(k, true);
    assert_int_equal(keeping_state(k), KEEPING_KEPT);

    keeping_wish(k, false);
    assert_false(keeping_take(k));
    keeping_wish(k, true);    /* the disk is just being told otherwise */
    assert_int_equal(keeping_state(k), KEEPING_COMES);
    assert_true(keeping_take(k));
    keeping_wish(k, false);
    keeping_written(k);
    assert_int_equal(keeping_state(k), KEEPING_GONE);
    keeping_wish(k, true);
    assert_true(write_disk());
    assert_int_equal(keeping_state(k), KEEPING_KEPT);
}

static void test_a_group_that_comes_is_not_served_before_the_disk_has_it(void **state)
{
    (void)state;

    keeping_init(&member.keeping, false);
    keeping_wish(&member.keeping, true);
    member.mute = leads = true;
    additions_tick(&node);
    assert_int_equal(served, 0);
    assert_true(write_disk());
    additions_tick(&node);
    assert_int_equal(served, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_a_voter_confirms_nothing_that_its_next_start_would_remove, begin, end),
        cmocka_unit_test_setup_teardown(test_a_vote_is_given_once_it_will_be_remembered, begin, end),
        cmocka_unit_test_setup_teardown(test_a_wish_that_changes_beside_the_disk_is_not_taken_for_written, begin, end),
        cmocka_unit_test_setup_teardown(test_a_group_that_comes_is_not_served_before_the_disk_has_it, begin, end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
