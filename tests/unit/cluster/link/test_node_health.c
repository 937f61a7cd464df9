/* test_node_health.c - a node with a full volume leaves the work to the others, also when they are under load. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/lib/base/buffer.h"
#include "cluster/link/node_health.h"

enum { SERVING, LOADED, FULL, NODES };

static struct {
    struct node_health *health;
    struct health_input input;
    unsigned            unheard; /* a bit for each node whose reports do not arrive here */
} nodes[NODES];
static uint64_t now_us;

static void pass_report(unsigned from, unsigned to)
{
    struct buffer report = { 0 };

    node_health_report(nodes[from].health, to + 1, now_us, now_us, &report);
    node_health_heard(nodes[to].health, from + 1, buffer_view(&report), now_us, 0, now_us);
    buffer_fini(&report);
}

/* True: the serving node has refused publishes at some time. */
static bool refuses_within(unsigned ms)
{
    bool has_refused = false;

    for (unsigned ticks = ms / HEALTH_TICK_MS; ticks > 0; ticks--) {
        now_us += UINT64_C(1000) * HEALTH_TICK_MS;
        for (unsigned i = 0; i < NODES; i++) {
            nodes[i].input.system_us = now_us;
            node_health_tick(nodes[i].health, &nodes[i].input, now_us);
            for (unsigned to = 0; to < NODES; to++) {
                if (to != i && !(nodes[to].unheard >> i & 1))
                    pass_report(i, to);
            }
        }
        has_refused |= node_health_state(nodes[SERVING].health)->has_critical_peer;
    }
    return has_refused;
}

static int setup(UNUSED void **state)
{
    for (unsigned i = 0; i < NODES; i++) {
        nodes[i].health = node_health_new(i + 1);
        nodes[i].input = (struct health_input){ .is_member = true, .may_withdraw = true };
        nodes[i].unheard = 0;
    }
    return refuses_within(5000);
}

static int teardown(UNUSED void **state)
{
    for (unsigned i = 0; i < NODES; i++)
        node_health_free(nodes[i].health);
    return 0;
}

static void assert_full_node_withdraws(void)
{
    assert_false(refuses_within(2500));
    nodes[FULL].input.space.level = SPACE_CRITICAL;
    assert_false(refuses_within(2000));
    assert_true(node_health_state(nodes[FULL].health)->is_withdrawn);
}

static void test_it_withdraws_although_reports_are_late(UNUSED void **state)
{
    nodes[FULL].unheard = 1u << SERVING | 1u << LOADED;
    assert_full_node_withdraws();
}

static void test_it_withdraws_although_another_disk_is_slow(UNUSED void **state)
{
    nodes[LOADED].input.is_writing = true;
    assert_full_node_withdraws();
}

static void test_it_returns_only_when_another_node_stays_away(UNUSED void **state)
{
    assert_full_node_withdraws();
    nodes[FULL].unheard = nodes[SERVING].unheard = 1u << LOADED;
    assert_false(refuses_within(4500));
    assert_true(refuses_within(3000));
    assert_false(node_health_state(nodes[FULL].health)->is_withdrawn);
}

static void test_it_does_not_rely_on_a_node_that_has_yet_to_catch_up(UNUSED void **state)
{
    assert_full_node_withdraws();
    nodes[FULL].input.space.level = SPACE_FINE;
    assert_false(refuses_within(3000));
    assert_false(node_health_state(nodes[FULL].health)->is_withdrawn);

    nodes[LOADED].input.space.level = SPACE_CRITICAL;
    assert_true(refuses_within(10000));
    assert_false(node_health_state(nodes[LOADED].health)->is_withdrawn);

    (void)refuses_within(6000); /* the returned node has caught up, and still has room */
    assert_true(node_health_state(nodes[LOADED].health)->is_withdrawn);
    assert_false(refuses_within(2000));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_it_withdraws_although_reports_are_late, setup, teardown),
        cmocka_unit_test_setup_teardown(test_it_withdraws_although_another_disk_is_slow, setup, teardown),
        cmocka_unit_test_setup_teardown(test_it_returns_only_when_another_node_stays_away, setup, teardown),
        cmocka_unit_test_setup_teardown(test_it_does_not_rely_on_a_node_that_has_yet_to_catch_up, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
