/* test_cluster_watch.c - alarms about other nodes come when something stays wrong, and go when it is right. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "broker/feature/feature.h"
#include "broker/feature/monitoring/cluster_watch.h"
#include "broker/lib/base/alarm.h"

/* Two nodes; this one has applied `applied` entries, leads 9 shards, and its clock is right. */
struct other {
    bool       up;
    json_int_t applied;
    json_int_t clock_ms;
    json_int_t leads;
};

static unsigned replicas;

static void look(json_int_t applied, const struct other *o, json_int_t leaderless, unsigned seconds)
{
    while (seconds-- > 0) {
        json_t *nodes = json_pack("{s:[{s:s, s:b, s:I, s:i}, {s:s, s:b, s:I, s:I, s:I}], s:I}", "data", "node", "a", "running", 1,
                                  "applied", applied, "leads", 9, "node", "b", "running", o->up, "applied", o->applied,
                                  "clock_skew_ms", o->clock_ms, "leads", o->leads, "leaderless", leaderless);

        assert_non_null(nodes);
        cluster_watch_look(nodes, replicas);
        json_decref(nodes);
    }
}

static void find(const struct alarm *a, void *arg)
{
    const char **name = arg;

    if (*name && strcmp(a->name, *name) == 0)
        *name = NULL;
}

static bool is_on(const char *name)
{
    alarms_each(true, find, &name);
    return name == NULL;
}

static void look_at_namesakes(bool both_run, bool one_leaves, unsigned seconds)
{
    json_t *nodes = json_pack("{s:[{s:s, s:b}, {s:s, s:b, s:b}]}", "data", "node", "a", "running", 1, "node", "a",
                              "running", both_run, "leaves", one_leaves);

    while (seconds-- > 0)
        cluster_watch_look(nodes, 0);
    json_decref(nodes);
}

static void test_a_name_is_a_duplicate_only_among_running_nodes(void **state)
{
    (void)state;

    look_at_namesakes(false, false, 100);
    look_at_namesakes(true, true, 100);
    look_at_namesakes(true, false, 29);
    assert_false(is_on("cluster_duplicate_name"));
    look_at_namesakes(true, false, 1);
    assert_true(is_on("cluster_duplicate_name"));
    look_at_namesakes(false, false, 1);
    assert_false(is_on("cluster_duplicate_name"));
}

static void test_what_stays_wrong_raises_an_alarm_until_it_is_right(void **state)
{
    static const struct other good = { true, 100, 3, 8 };
    static const struct {
        const char  *alarm;
        struct other other;
        json_int_t   leaderless;
        unsigned     patience_s;
    } cases[] = {
        { "cluster_node_down/b", { false, 100, 0, 0 }, 0, 30 },
        { "cluster_clock_skew/b", { true, 100, -1500, 8 }, 0, 10 },
        { "cluster_no_quorum", { true, 100, 3, 0 }, 4, 10 },
        { "cluster_leaders_uneven", { true, 100, 3, 0 }, 0, 60 },
    };
    (void)state;

    look(100, &good, 0, 100);
    assert_int_equal(alarms_count(true), 0);
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        look(100, &cases[i].other, cases[i].leaderless, cases[i].patience_s - 1);
        assert_false(is_on(cases[i].alarm));
        look(100, &cases[i].other, cases[i].leaderless, 1);
        assert_true(is_on(cases[i].alarm));
        look(100, &good, 0, 1);
        assert_int_equal(alarms_count(true), 0);
    }
}

/* Only what was there half a minute ago must have come. */
static void test_a_replica_is_behind_when_it_lacks_what_is_old(void **state)
{
    struct other o = { true, 100, 0, 8 };
    (void)state;

    look(100, &o, 0, 40);
    look(5000, &o, 0, 30 + 29);
    assert_false(is_on("cluster_node_behind/b"));
    look(5000, &o, 0, 1);
    assert_true(is_on("cluster_node_behind/b"));
    o.applied = 5000;
    look(9000, &o, 0, 1);
    assert_false(is_on("cluster_node_behind/b"));
}

static void test_a_node_that_joins_has_half_a_minute_to_catch_up(void **state)
{
    struct other o = { false, 0, 0, 0 };
    (void)state;

    look(5000, &o, 0, 60);
    o.up = true;
    look(5000, &o, 0, 29);
    assert_false(is_on("cluster_node_behind/b"));
    o.applied = 5000;
    look(5000, &o, 0, 100);
    assert_false(is_on("cluster_node_behind/b"));
}

/* Each has some of the shards, and one of them those that are written to. */
static void test_nodes_with_different_shards_are_not_compared(void **state)
{
    static const struct other o = { true, 100, 0, 8 };
    (void)state;

    replicas = 1;
    look(5000, &o, 0, 100);
    assert_false(is_on("cluster_node_behind/b"));
    replicas = 3;    /* two nodes: both have all */
    look(5000, &o, 0, 100);
    assert_true(is_on("cluster_node_behind/b"));
}

/* `running` cores and one more that does not run. */
static void look_at_stop(unsigned running, bool is_planned, json_int_t short_of_voters, unsigned seconds)
{
    while (seconds-- > 0) {
        json_t *nodes = json_pack("{s:[{s:s, s:b, s:b}], s:I}", "data", "node", "gone", "running", 0, "planned_stop", is_planned,
                                  "short_of_voters", short_of_voters);

        for (unsigned i = 0; i < running; i++)
            (void)json_array_append_new(json_object_get(nodes, "data"), json_pack("{s:o, s:b}", "node", json_sprintf("n%u", i), "running", 1));
        cluster_watch_look(nodes, 3);
        json_decref(nodes);
    }
}

static void test_a_planned_stop_raises_no_alarm_while_the_cluster_can_do_without_the_node(void **state)
{
    (void)state;
    look_at_stop(3, true, 7, 120);    /* shards are copied */
    look_at_stop(3, true, 0, 1000);
    assert_int_equal(alarms_count(true), 0);
    look_at_stop(3, true, 7, 300);
    assert_true(is_on("cluster_too_few_voters"));
    look_at_stop(2, true, 0, 30);
    assert_true(is_on("cluster_node_down/gone"));
}

static void test_a_restarted_node_has_time_to_catch_up(void **state)
{
    json_t *nodes = json_loads("{\"short_of_voters\": 2, \"data\": [{\"node\": \"gone\", \"running\": true}]}", 0, NULL);

    (void)state;
    look_at_stop(2, true, 7, 10);
    for (int seconds = 11; seconds <= 300; seconds++) {
        cluster_watch_look(nodes, 3);
        assert_int_equal(is_on("cluster_too_few_voters"), seconds == 300);
    }
    json_decref(nodes);
}

static void test_a_crash_after_a_scale_down_is_blamed_on_the_crashed_node(void **state)
{
    json_t *nodes = json_loads("{\"short_of_voters\": 7, \"data\": [{\"node\": \"n1\", \"running\": true},"
                               "{\"node\": \"n2\", \"running\": true}, {\"node\": \"crashed\"},"
                               "{\"node\": \"spare\", \"planned_stop\": true}]}",
                               0, NULL);

    (void)state;
    for (int seconds = 1; seconds <= 30; seconds++) {
        cluster_watch_look(nodes, 3);
        assert_int_equal(is_on("cluster_too_few_voters"), seconds >= 5);
    }
    assert_true(is_on("cluster_node_down/crashed"));
    assert_false(is_on("cluster_node_down/spare"));
    json_decref(nodes);
}

static void assert_down_alarm_has_the_fault(const struct alarm *a, void *arg)
{
    (void)arg;
    if (strcmp(a->name, "cluster_node_down/full") == 0)
        assert_string_equal(a->message, "node full has withdrawn: its disk is nearly full");
}

static void test_only_the_node_that_has_withdrawn_is_blamed(void **state)
{
    json_t *nodes = json_loads("{\"leaderless\": 17, \"data\": [{\"node\": \"unheard\"},"
                               "{\"node\": \"full\", \"withdrawn\": true, \"fault_reason\": \"its disk is nearly full\"}]}",
                               0, NULL);

    (void)state;
    cluster_watch_leave_out_unheard(nodes);
    for (int seconds = 0; seconds < 30; seconds++)
        cluster_watch_look(nodes, 0);
    assert_true(is_on("cluster_node_unhealthy/full") && is_on("cluster_node_down/full"));
    assert_int_equal(alarms_count(true), 2);
    alarms_each(true, assert_down_alarm_has_the_fault, NULL);
    json_decref(nodes);
}

static void test_too_few_voters_after_a_crash_raise_an_alarm(void **state)
{
    (void)state;
    look_at_stop(3, false, 7, 4);
    assert_false(is_on("cluster_too_few_voters"));
    look_at_stop(3, false, 7, 1);
    assert_true(is_on("cluster_too_few_voters"));
    look_at_stop(3, false, 0, 25);
    assert_false(is_on("cluster_too_few_voters"));
    assert_true(is_on("cluster_node_down/gone"));
}

static void test_a_node_that_has_left_and_still_runs_raises_no_alarm(void **state)
{
    json_t *nodes = json_loads("{\"data\": [{\"node\": \"n1\", \"running\": true, \"applied\": 5000, \"leads\": 17},"
                               "{\"node\": \"left\", \"running\": true, \"leaves\": true}]}",
                               0, NULL);

    (void)state;
    assert_non_null(nodes);
    for (int seconds = 0; seconds < 100; seconds++)
        cluster_watch_look(nodes, 3);
    assert_int_equal(alarms_count(true), 0);
    json_decref(nodes);
}

static void look_at_load(unsigned cores, json_int_t percent, json_int_t rate, unsigned seconds)
{
    json_t *nodes = json_pack("{s:[], s:I, s:I}", "data", "busiest_shard_percent", percent, "busiest_shard_rate", rate);

    for (unsigned i = 0; i < cores; i++)
        (void)json_array_append_new(json_object_get(nodes, "data"), json_pack("{s:s, s:b}", "node", "n", "running", 1));
    while (seconds-- > 0)
        cluster_watch_look(nodes, replicas);
    json_decref(nodes);
}

static void test_a_shard_dominates_when_more_nodes_cannot_relieve_its_replicas(void **state)
{
    static const struct { unsigned replicas, cores; json_int_t percent, rate; bool dominates; } cases[] = {
        { 3, 9, 100, 1000, true }, { 3, 9, 50, 5000, true },  { 3, 4, 80, 5000, true },   { 3, 9, 49, 5000, false },
        { 3, 9, 100, 999, false }, { 3, 4, 70, 5000, false }, { 3, 3, 100, 5000, false }, { 0, 9, 100, 5000, false },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        replicas = cases[i].replicas;
        look_at_load(cases[i].cores, cases[i].percent, cases[i].rate, 59);
        assert_false(is_on("cluster_shard_dominates"));
        look_at_load(cases[i].cores, cases[i].percent, cases[i].rate, 1);
        assert_int_equal(is_on("cluster_shard_dominates"), cases[i].dominates);
        look_at_load(cases[i].cores, 0, 0, 1);
    }
}

static int teardown(void **state)
{
    (void)state;
    replicas = 0;
    cluster_watch_stop(NULL);
    alarms_fini();
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(test_a_name_is_a_duplicate_only_among_running_nodes, teardown),
        cmocka_unit_test_teardown(test_what_stays_wrong_raises_an_alarm_until_it_is_right, teardown),
        cmocka_unit_test_teardown(test_a_replica_is_behind_when_it_lacks_what_is_old, teardown),
        cmocka_unit_test_teardown(test_a_node_that_joins_has_half_a_minute_to_catch_up, teardown),
        cmocka_unit_test_teardown(test_nodes_with_different_shards_are_not_compared, teardown),
        cmocka_unit_test_teardown(test_a_planned_stop_raises_no_alarm_while_the_cluster_can_do_without_the_node,
                                  teardown),
        cmocka_unit_test_teardown(test_a_crash_after_a_scale_down_is_blamed_on_the_crashed_node, teardown),
        cmocka_unit_test_teardown(test_a_restarted_node_has_time_to_catch_up, teardown),
        cmocka_unit_test_teardown(test_too_few_voters_after_a_crash_raise_an_alarm, teardown),
        cmocka_unit_test_teardown(test_only_the_node_that_has_withdrawn_is_blamed, teardown),
        cmocka_unit_test_teardown(test_a_node_that_has_left_and_still_runs_raises_no_alarm, teardown),
        cmocka_unit_test_teardown(test_a_shard_dominates_when_more_nodes_cannot_relieve_its_replicas, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
