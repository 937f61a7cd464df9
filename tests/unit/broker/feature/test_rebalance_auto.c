/* test_rebalance_auto.c - how many clients an automatic order disconnects, and when it disconnects none. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/feature/rebalance_auto.c" /* NOLINT(bugprone-suspicious-include): static functions */

static json_t *node_row(const char *name, int clients, const char *changes)
{
    json_t *row = json_pack("{s:s, s:b, s:i, s:s}", "node", name, "running", 1, "clients", clients, "role", "replicant");

    assert_int_equal(json_object_update_new(row, json_loads(changes, 0, NULL)), 0);
    return row;
}

static json_t *cluster_of(json_t *a, json_t *b, json_t *newcomer, int leaderless)
{
    return json_pack("{s:[o, o, o], s:i}", "data", a, b, newcomer, "leaderless", leaderless);
}

static void test_the_goal_counts_the_nodes_that_can_take_clients(void **state)
{
    static const struct { int a, b, newcomer; const char *changes_of_b, *changes_of_newcomer; uint64_t goal; } cases[] = {
        { 150, 150, 0, "{}", "{}", 100 },
        { 150, 151, 0, "{}", "{}", 101 },
        { 106, 105, 89, "{}", "{}", 100 },
        { 105, 105, 90, "{}", "{}", NO_GOAL },
        { 1, 1, 0, "{}", "{}", NO_GOAL },
        { 100, 0, 0, "{\"running\": false}", "{}", 50 },
        { 50, 0, 50, "{\"drains\": true}", "{}", NO_GOAL },
        { 50, 0, 50, "{\"faults\": [\"clock\"]}", "{}", NO_GOAL },
        { 50, 0, 50, "{\"role\": \"core\"}", "{}", NO_GOAL },
        { 150, 150, 0, "{}", "{\"running\": false}", NO_GOAL },
        { 150, 150, 0, "{}", "{\"leaves\": true}", NO_GOAL },
        { 150, 150, 0, "{}", "{\"role\": \"core\"}", NO_GOAL },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        json_t *cluster = cluster_of(node_row("a", cases[i].a, "{}"), node_row("b", cases[i].b, cases[i].changes_of_b),
                                     node_row("new", cases[i].newcomer, cases[i].changes_of_newcomer), 0);

        assert_int_equal(goal_for(cluster, "new"), cases[i].goal);
        json_decref(cluster);
    }
}

static void test_an_order_pauses_while_any_node_is_unhealthy_and_keeps_its_turns(void **state)
{
    static const char disk[] = "{\"faults\": [\"disk\"]}", withdrawn[] = "{\"withdrawn\": true, \"running\": false}";
    static const struct { const char *a, *b, *newcomer; int leaderless; } cases[] = {
        { disk, "{}", "{}", 0 },
        { "{}", disk, "{}", 0 },
        { "{}", "{}", disk, 0 },
        { "{}", withdrawn, "{}", 0 },
        { "{}", "{}", withdrawn, 0 },
        { "{}", "{\"withdrawn\": true}", "{}", 0 },
        { "{}", "{\"faults\": [\"clock\"], \"role\": \"core\"}", "{}", 0 },
        { "{}", "{}", "{}", 1 },
    };
    json_t *healthy = cluster_of(node_row("a", 150, "{}"), node_row("b", 150, "{}"), node_row("new", 0, "{}"), 0);
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct auto_order order = { .newcomer = mem_strdup("new"), .initial_clients = 150, .rate = 30 };
        json_t *unhealthy = cluster_of(node_row("a", 150, cases[i].a), node_row("b", 150, cases[i].b),
                                                 node_row("new", 0, cases[i].newcomer), cases[i].leaderless);

        for (int turn = 0; turn < 5; turn++) {
            assert_int_equal(auto_order_step(&order, unhealthy, 150, true), 0);
            assert_true(order.is_paused);
            assert_int_equal(auto_order_step(&order, healthy, 150, true), 30);
        }
        assert_int_equal(auto_order_step(&order, healthy, 150, true), 0);
        assert_null(order.newcomer);
        json_decref(unhealthy);
    }
    json_decref(healthy);
}

/* The node keeps its 150 clients, because they all come back to it. Its excess is 50. */
static void test_only_an_overloaded_node_disconnects_more_than_its_initial_excess(void **state)
{
    static const struct { unsigned overloaded_steps; uint64_t total; } cases[] = { { 0, 50 }, { 1, 50 }, { 3, 90 }, { 99, 150 } };
    json_t *cluster = cluster_of(node_row("a", 150, "{}"), node_row("b", 150, "{}"), node_row("new", 0, "{}"), 0);
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct auto_order order = { .newcomer = mem_strdup("new"), .initial_clients = 150, .rate = 30 };
        uint64_t          total = 0;

        for (unsigned step = 0; order.newcomer; step++)
            total += auto_order_step(&order, cluster, 150, step < cases[i].overloaded_steps);
        assert_int_equal(total, cases[i].total);
    }
    json_decref(cluster);
}

static void test_tight_memory_or_the_cpu_alarm_is_overload(void **state)
{
    (void)state;

    memory_set_limit(300 * (uint64_t)MIB);
    memory_set_usage(memory_tight_bytes() - MIB);
    assert_true(alarm_activate("disk_low", NULL, "another alarm"));
    assert_false(auto_order_is_node_overloaded());
    assert_true(alarm_activate("high_cpu_usage", NULL, "busy"));
    assert_true(auto_order_is_node_overloaded());
    assert_true(alarm_deactivate("high_cpu_usage"));
    memory_set_usage(memory_tight_bytes() + MIB);
    assert_true(auto_order_is_node_overloaded());
    alarms_fini();
}

static void test_a_failed_invitation_is_counted_and_tried_again(void **state)
{
    (void)state;

    on_invitation_stored(NULL, ST_OK, NULL);
    assert_int_equal(auto_invitation_failures(), 0);
    assert_false(atomic_load(&invitation.has_failed));
    on_invitation_stored(NULL, ST_IO, NULL);
    assert_int_equal(auto_invitation_failures(), 1);
    assert_true(atomic_load(&invitation.has_failed));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_goal_counts_the_nodes_that_can_take_clients),
        cmocka_unit_test(test_an_order_pauses_while_any_node_is_unhealthy_and_keeps_its_turns),
        cmocka_unit_test(test_only_an_overloaded_node_disconnects_more_than_its_initial_excess),
        cmocka_unit_test(test_tight_memory_or_the_cpu_alarm_is_overload),
        cmocka_unit_test(test_a_failed_invitation_is_counted_and_tried_again),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
