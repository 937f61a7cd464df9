/* test_incidents.c - which alarms open which incidents, and when. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "bridge/azure/incidents.h"
#include "broker/lib/base/buffer.h"
#include "conf/settings/hocon/tree.h"

enum { WAIT_S = 45, NOW_S = 1000 };

struct scene {
    const char *alarms, *peers, *patterns; /* names are separated by spaces */
    bool        is_shared;
};

static struct conf_arena  arena;
static struct conf_value *actions;
static struct name_map    waits;

/* n3 reports a full volume, and the certificate `old` has just expired. */
static json_t *alarms_of(const char *names)
{
    json_t *alarms = json_object();
    char   *copy = strdup(names), *rest = copy;

    for (char *name; (name = strsep(&rest, " ")) && *name;)
        (void)json_object_set_new(alarms, name,
                                  json_pack("{s:s, s:{s:[s], s:i}}", "name", name, "details", "faults",
                                            strstr(name, "/n3") ? "space" : "clock", "expires_at",
                                            strstr(name, "/old") ? NOW_S : NOW_S + 1));
    free(copy);
    return alarms;
}

static void assert_triggers(struct scene scene, uint64_t now_s, const char *expected)
{
    json_t               *peers = alarms_of(scene.peers), *wanted, *record;
    struct name_map       peer_names = { 0 };
    struct incident_input in = { .alarms = alarms_of(scene.alarms),
                                 .peer_names = &peer_names,
                                 .action = "pagerduty:ops",
                                 .patterns = conf_value_string(&arena, scene.patterns, "", 0),
                                 .actions = actions,
                                 .is_shared = scene.is_shared,
                                 .now_ms = now_s * 1000,
                                 .unix_s = NOW_S };
    struct buffer         ids = { 0 };
    const char           *id;

    incidents_add_names(peers, NOW_S, &peer_names);
    wanted = incidents_wanted(&in, &waits);
    json_object_foreach(wanted, id, record) {
        if (!json_is_null(record))
            buffer_printf(&ids, "%s%s", buffer_len(&ids) > 0 ? " " : "", id);
    }
    buffer_append(&ids, "", 1);
    assert_string_equal(buffer_view(&ids).p, expected);
    buffer_fini(&ids);
    json_decref(wanted);
    json_decref(peers);
    json_decref(in.alarms);
    name_map_clear(&peer_names);
}

static int set_up(void **state)
{
    const struct view path[] = { VIEW("http"), VIEW("orders"), VIEW("connector") };

    (void)state;
    conf_arena_init(&arena);
    actions = conf_value_new(&arena, CONF_V_OBJECT, "", 0);
    conf_value_put_path(&arena, actions, path, ARRAY_LEN(path), conf_value_string(&arena, "erp", "", 0));
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    name_map_clear(&waits);
    conf_arena_fini(&arena);
    return 0;
}

#define AT(site) "federation_site_alarms/" site "/"

static void test_a_lasting_fault_is_one_incident(void **state)
{
    static const struct {
        struct scene scene;
        const char  *incidents;
    } cases[] = {
        { { "cluster_node_down/n2 cluster_too_few_voters", "", "*", true }, "/cluster_node_down/n2" },
        { { "cluster_node_down/n2 cluster_too_few_voters", "", "*", false }, "cluster_node_down/n2" },
        { { "cluster_no_quorum cluster_node_down/n2 action_queue_full/http:a", "", "*", true }, "/cluster_no_quorum" },
        { { "disk_reserve action_dropping/http:a messages_lost", "", "*", true }, "/disk_reserve /messages_lost" },
        { { "action_queue_full/http:a", "disk_reserve", "*", true }, "" },
        { { "disk_reserve disk_dropping", "", "*", true }, "/disk_reserve" },
        { { "disk_dropping", "", "*", true }, "/disk_dropping" },
        { { "cluster_node_unhealthy/n3 cluster_node_down/n3 cluster_too_few_voters", "", "*", true }, "/disk_reserve" },
        { { "connector:http:erp action:http:orders action_stalled/http:orders", "", "*", true }, "/connector:http:erp" },
        { { "action:http:orders action_stalled/http:orders", "", "*", true }, "/action:http:orders" },
        { { AT("a") "disk_reserve " AT("a") "action_queue_full/http:a", "", "*", true }, AT("a") "disk_reserve" },
        { { "certificate_expiry/old certificate_expiry/new", "", "*", false }, "certificate_expiry/old/expired certificate_expiry/new" },
        /* Two faults. */
        { { "disk_reserve cluster_node_down/n2", "", "*", true }, "/disk_reserve /cluster_node_down/n2" },
        { { "disk_reserve cluster_no_quorum", "", "*", true }, "/disk_reserve /cluster_no_quorum" },
        { { "cluster_node_unhealthy/n2 cluster_node_down/n2", "", "*", true }, "cluster_node_unhealthy/n2 /cluster_node_down/n2" },
        { { "connector:http:erp action_stalled/http:other", "", "*", true }, "/connector:http:erp /action_stalled/http:other" },
        { { AT("a") "disk_reserve action_queue_full/http:a", "", "*", false }, AT("a") "disk_reserve action_queue_full/http:a" },
        /* The cause does not page through this action. */
        { { "disk_reserve action_queue_full/http:a", "", "action_*", true }, "/action_queue_full/http:a" },
        { { "cluster_node_unhealthy/n3 cluster_node_down/n3", "", "cluster_node_down/*", true }, "/cluster_node_down/n3" },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        json_t               *alarms = alarms_of(cases[i].scene.alarms), *unused;
        const char           *name;

        json_object_foreach(alarms, name, unused) { /* each has lasted long */
            char key[200];

            (void)snprintf(key, sizeof(key), "pagerduty:ops %s", name);
            name_map_put(&waits, view_of(key))->value = 0;
        }
        json_decref(alarms);
        assert_triggers(cases[i].scene, 3600, cases[i].incidents);
    }
}

static void test_a_consequence_waits_for_its_cause_each_time(void **state)
{
    const struct scene down = { "cluster_node_down/n2", "", "*", true };

    (void)state;
    assert_triggers(down, 0, "");
    assert_triggers(down, WAIT_S - 1, "");
    assert_triggers(down, WAIT_S, "/cluster_node_down/n2");
    assert_triggers((struct scene){ "", "", "*", true }, 100, "");
    assert_triggers(down, 101, "");
    assert_triggers((struct scene){ "action_stalled/a", "", "*", true }, 102, "/action_stalled/a"); /* its cause comes first */
}

static void test_a_consequence_that_outlasts_its_cause_pages(void **state)
{
    const struct scene after = { "action_queue_full/a action_dropping/a", "", "*", false };

    (void)state;
    assert_triggers((struct scene){ "disk_reserve action_queue_full/a action_dropping/a", "", "*", false }, 0, "disk_reserve");
    assert_triggers(after, WAIT_S - 1, "");
    assert_triggers(after, WAIT_S, "action_queue_full/a");
    assert_triggers(after, 300 + WAIT_S - 1, "action_queue_full/a");
    assert_triggers(after, 300 + WAIT_S, "action_queue_full/a action_dropping/a");
}

static json_t *loss_of(const char *receiver)
{
    return json_pack("{s:s, s:{s:[{s:s}]}}", "name", "messages_lost", "details", "losses", "receiver", receiver);
}

static void test_only_a_receiver_that_no_other_node_names_is_a_further_loss(void **state)
{
    json_t *same = loss_of("archive"), *other = loss_of("billing"), *peers = json_pack("{s:O}", "messages_lost", same);
    struct name_map names = { 0 };

    (void)state;
    assert_false(incidents_is_further_loss(other, &names));
    incidents_add_names(peers, NOW_S, &names);
    assert_true(incidents_is_further_loss(other, &names));
    assert_false(incidents_is_further_loss(same, &names));
    (void)json_object_set_new(json_object_get(other, "details"), "taken_over", json_true());
    assert_false(incidents_is_further_loss(other, &names));
    name_map_clear(&names);
    json_decref(peers);
    json_decref(other);
    json_decref(same);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_a_lasting_fault_is_one_incident, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_a_consequence_waits_for_its_cause_each_time, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_a_consequence_that_outlasts_its_cause_pages, set_up, tear_down),
        cmocka_unit_test(test_only_a_receiver_that_no_other_node_names_is_a_further_loss),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
