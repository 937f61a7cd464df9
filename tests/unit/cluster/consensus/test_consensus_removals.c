/* test_consensus_removals.c - when a replica is given up, and what its end waits for. The test is the group and its owner. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "cluster/consensus/consensus_parts.h"

enum { SELF = 1, LEADER = 2, HANDED = 40 };

static bool             is_voter, is_quiet;
static unsigned         closed, told[CLUSTER_CLOSED + 1];
static struct member    member;
static struct group    *answers_of[1];
static struct consensus node;

/* In place of those of group.h (tests/CMakeLists.txt). */
bool __wrap_group_is_voter(const struct group *g);
bool __wrap_group_quiet(const struct group *g);
void __wrap_group_close(struct group *g);

bool __wrap_group_is_voter(const struct group *g)
{
    (void)g;
    return is_voter;
}

bool __wrap_group_quiet(const struct group *g)
{
    (void)g;
    return is_quiet;
}

void __wrap_group_close(struct group *g)
{
    (void)g;
    closed++;
}

static void on_departs(void *context, uint16_t group, enum cluster_departure step)
{
    (void)context, (void)group;
    told[step]++;
}

static void write_disk(void)
{
    if (keeping_take(&member.keeping))
        keeping_written(&member.keeping);
    else
        keeping_released(&member.keeping);
}

static int setup(void **state)
{
    static char unused; /* nobody looks into the group or the courier */

    (void)state;
    is_voter = false;
    is_quiet = true;
    closed = 0;
    memset(told, 0, sizeof(told));
    member = (struct member){ .group = (struct group *)(void *)&unused, .leader = LEADER, .handed = HANDED };
    answers_of[0] = member.group;
    keeping_init(&member.keeping, true);
    keeping_wish(&member.keeping, false);
    node = (struct consensus){ .config = { .site = SELF, .groups = 1, .replicas = 3, .far = true, .departs = on_departs },
                               .members = &member,
                               .awake = group_set_new(1),
                               .groups = answers_of,
                               .here = 1,
                               .courier = (struct courier *)(void *)&unused,
                               .holdings = holdings_new(&(struct holdings_config){ .groups = 1 }) };
    return mailbox_init(&node.mailbox) ? 0 : -1;
}

static int teardown(void **state)
{
    (void)state;
    mailbox_fini(&node.mailbox);
    holdings_free(node.holdings);
    group_set_fini(&node.awake);
    return 0;
}

static void order(void (*step)(struct consensus *c, uint16_t group))
{
    step(&node, 0);
    (void)mailbox_drain(&node.mailbox, &node);
}

static void test_it_stays_until_the_disk_says_that_it_goes(void **state)
{
    (void)state;
    assert_false(keeping_take(&member.keeping)); /* about to be written */
    removals_look(&node);
    order(consensus_mute);
    assert_int_equal(told[CLUSTER_UNWANTED] + told[CLUSTER_MUTED], 0);
    keeping_released(&member.keeping);
    removals_look(&node);
    assert_int_equal(told[CLUSTER_UNWANTED], 1);
}

static void test_it_stays_if_it_is_needed_again_before_it_is_muted(void **state)
{
    (void)state;
    write_disk();
    is_voter = true;
    order(consensus_mute);
    is_voter = false;
    member.leader = 0;
    order(consensus_mute);
    member.leader = LEADER;
    keeping_wish(&member.keeping, true);
    order(consensus_mute);
    assert_true(is_served(&node, 0) && told[CLUSTER_MUTED] == 0);
}

static void test_a_muted_replica_gets_the_log_until_its_reads_are_over(void **state)
{
    (void)state;
    write_disk();
    order(consensus_mute);
    removals_look(&node);
    assert_true(told[CLUSTER_MUTED] == 1 && closed == 0 && !is_served(&node, 0));
    assert_true(receiving_group(&node, 0) && answers_of[0]);
    assert_int_equal(consensus_seen(&node, 0), HANDED); /* other replicas must have that much to answer a read */
    order(consensus_drop);
    assert_true(!receiving_group(&node, 0) && !answers_of[0]);
}

static void test_it_is_closed_after_its_writes_checkpoints_and_snapshots(void **state)
{
    bool *const under_way[] = { &member.saving, &member.copying, &member.fetched };

    (void)state;
    write_disk();
    member.wanted = true;
    order(consensus_mute);
    order(consensus_drop);
    for (size_t i = 0; i < ARRAY_LEN(under_way); i++) {
        *under_way[i] = true;
        removals_look(&node);
        *under_way[i] = false;
    }
    is_quiet = false;
    removals_look(&node);
    assert_int_equal(closed, 0);
    is_quiet = true;
    removals_look(&node);
    assert_true(closed == 1 && told[CLUSTER_CLOSED] == 1);
    assert_true(!member.group && !member.mute && !member.wanted && member.handed == 0); /* it can be added again */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_it_stays_until_the_disk_says_that_it_goes, setup, teardown),
        cmocka_unit_test_setup_teardown(test_it_stays_if_it_is_needed_again_before_it_is_muted, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_muted_replica_gets_the_log_until_its_reads_are_over, setup, teardown),
        cmocka_unit_test_setup_teardown(test_it_is_closed_after_its_writes_checkpoints_and_snapshots, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
