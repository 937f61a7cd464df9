/* test_durable.c - when a node is taken to be in a minority. The test is the cluster. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/core/durable/durable_parts.h"
#include "cluster/consensus/cluster.h"

static uint64_t lapsed_ms, leader;

/* In place of the cluster (tests/CMakeLists.txt). */
uint64_t __wrap_cluster_lease_lapsed_ms(const struct cluster *c, uint16_t group);
uint64_t __wrap_cluster_leader(const struct cluster *c, uint16_t group);

uint64_t __wrap_cluster_lease_lapsed_ms(const struct cluster *c, uint16_t group)
{
    (void)c, (void)group;
    return lapsed_ms;
}

uint64_t __wrap_cluster_leader(const struct cluster *c, uint16_t group)
{
    (void)c, (void)group;
    return leader;
}

static void test_who_has_no_lease_for_long_is_cut_off(void **state)
{
    static char          rows;
    struct shard        *shards[] = { (struct shard *)&rows };
    const struct durable d = { .shards = shards };

    (void)state;
    leader = 2;    /* as far as this replica has heard */
    lapsed_ms = 0;
    assert_false(durable_is_cut_off(&d, 0));
    lapsed_ms = 1000;
    assert_false(durable_is_cut_off(&d, 0));
    lapsed_ms = 60000;
    assert_true(durable_is_cut_off(&d, 0));
}

static void test_without_a_replica_only_when_nobody_leads(void **state)
{
    struct shard        *shards[] = { NULL };
    const struct durable d = { .shards = shards };

    (void)state;
    lapsed_ms = 60000;
    leader = 2;    /* the filters are still being told: the log decides what durable sessions want */
    assert_false(durable_is_cut_off(&d, 0));
    leader = 0;
    assert_true(durable_is_cut_off(&d, 0));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_who_has_no_lease_for_long_is_cut_off),
        cmocka_unit_test(test_without_a_replica_only_when_nobody_leads),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
