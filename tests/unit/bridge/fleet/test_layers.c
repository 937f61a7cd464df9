/* A site's settings follow from its layers and variables. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "bridge/fleet/cloud/preview.h"
#include "bridge/fleet/gateway/stack.h"
#include "bridge/fleet/layers.h"
#include "bridge/fleet/secrets.h"
#include "tests/unit/bridge/fleet/fleet_json.h"

static char reason[FLEET_REASON_SIZE];

static void test_the_order_of_arrival_does_not_matter(void **state)
{
    static const char *const layers[] = {
        "{'target': 'all', 'format': 1, 'settings': {'a': {'w': 1, 'x': 1, 'y': 1, 'z': 1}, 'l': [{'k': 1}, 2], 'm': "
        "[1, 2]}}",
        "{'target': 'label:ovens', 'format': 1, 'settings': {'a': {'x': 2, 'y': 2, 'z': 2}, 'l': {'1': {'j': "
        "'${site}'}}}}",
        "{'target': 'label:presses', 'format': 1, 'settings': {'a': {'y': 3, 'z': 3}, 'm': [3]}}",
        "{'target': 'site:basel', 'format': 1, 'settings': {'a': {'z': 4}}}",
    };

    (void)state;
    for (unsigned order = 0; order < 256; order++) {
        json_t *stack = json_array();

        for (unsigned i = 0; i < 4; i++)
            fleet_layers_put(stack, json_of(layers[order >> 2 * i & 3]));
        if (json_array_size(stack) == 4)
            assert_json(fleet_layers_compose(stack, "basel", NULL, reason),
                        "{'a': {'w': 1, 'x': 2, 'y': 3, 'z': 4}, 'l': [{'k': 1, 'j': 'basel'}, 2], 'm': [3]}");
        json_decref(stack);
    }
}

static void test_a_variable_is_only_text(void **state)
{
    static const struct {
        const char *variables, *settings, *reason;
    } cases[] = {
        { "{'plc': '10.0.0.7'}", "{'tcp': '10.0.0.7:502', 'payload': '${payload}'}", "" },
        { "{'other': 'x'}", NULL, "the variable plc" },
        { "{'plc': 'x\\', \\'key\\': \\'y'}", NULL, "must be a text" },
        { "{'plc': '${bundle.key}'}", NULL, "must be a text" },
        { "{'plc': 7}", NULL, "must be a text" },
    };
    json_t *stack = json_of("[{'format': 2, 'settings': {'tcp': '${site.plc}:502', 'payload': '${payload}'}}]");

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        json_t *variables = json_of(cases[i].variables);

        assert_json(fleet_layers_compose(stack, "basel", variables, reason), cases[i].settings);
        assert_non_null(strstr(reason, cases[i].reason));
        json_decref(variables);
    }
    json_decref(stack);
}

#define K "${site.k}"

static void test_a_variable_cannot_change_the_syntax_around_it(void **state)
{
    static const struct {
        const char *key, *text, *value, *result; /* NULL: it is refused */
    } cases[] = {
        { "sql", "v * " K, "0.25", "v * 0.25" },
        { "sql", "v * " K, "0,25", NULL },
        { "sql", "v * " K, "1 250", NULL },
        { "sql", "v * " K, "1'250", NULL },
        { "sql", "v * " K, "1+1", NULL },
        { "sql", "v * " K, "1e3", NULL },
        { "sql", "v * " K, "", NULL },
        { "sql", "v * " K, "-1.5E-3", "v * -1.5E-3" },
        { "sql", "v-" K " AS v", "-1", "v- -1 AS v" },
        { "sql", "v > " K, "1 OR true", NULL },
        { "sql", K " (v)", "NOT", NULL },
        { "sql", K " AS v", "payload.temp", "payload.temp AS v" },
        { "sql", "payload.line_" K, "2b", "payload.line_2b" },
        { "sql", "h = " K, "'north'", "h = 'north'" },
        { "sql", "h = " K, "'a' OR 'b'", NULL },
        { "sql", "h = '" K "'", "a' OR 'b", "h = 'a'' OR ''b'" },
        { "sql", "'it''s', " K, "0,25", NULL },
        { "sql", "-- it's\n" K, "0,25", NULL },
        { "sql", "FROM \"a/" K "\"", "it's, 1", "FROM \"a/it's, 1\"" },
        { "rules", "{allow, {user, \"" K "\"}}", "a}, b", "{allow, {user, \"a}, b\"}}" },
        { "rules", "{qos, " K "}", "1}. {allow, all", NULL },
        { "precondition", "str_eq(a, '" K "')", "x'", NULL },
        { "payload", "{\"k\": [" K "]}", "0,25", NULL },
        { "payload", "{\"k\": \"" K "\"}", "0,25", "{\"k\": \"0,25\"}" },
        { "payload", "${payload." K "}", "a} b", NULL },
        { "payload", "$" K, "{password}", NULL },
        { "tcp", "[" K "]:502", "fd00::7", "[fd00::7]:502" },
        { "write_syntax", "m k=" K, "0,25", NULL },
        { "url", "http://mes/?hall=" K, "a&b=c", NULL },
        { "url", K, "http://mes/?a&b", "http://mes/?a&b" },
        { "topics", "cell/" K, "a,#", NULL },
        { "re", "^cell/" K, "a|.*", NULL },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        json_t *stack = json_pack("[{s:i, s:{s:s}}]", "format", FLEET_PACKED, "settings", cases[i].key, cases[i].text);
        json_t *variables = json_pack("{s:s}", "k", cases[i].value);
        json_t *settings = fleet_layers_compose(stack, "basel", variables, reason);

        if (cases[i].result ? !fleet_text_is(settings, cases[i].key, cases[i].result)
                            : settings || !strstr(reason, "variable k"))
            fail_msg("case %zu: %s", i, settings ? json_text_at(settings, cases[i].key) : reason);
        json_decref(stack);
        json_decref(variables);
        json_decref(settings);
    }
}

#define NAMES(key)       "'format': 2, 'settings': {'" key "': '${bundle.t}'}"
#define NAMES_NONE       "'format': 2, 'settings': {}"
#define CARRIES(content) ", 'files': {'t': '" content "'}"

static void test_a_layer_has_its_own_file_unless_another_supplies_it(void **state)
{
    static const struct {
        const char *stack, *content; /* of the setting `a` */
    } cases[] = {
        { "[{" NAMES("a") CARRIES("1") "}, {" NAMES("b") CARRIES("2") "}]", "1" },
        { "[{" NAMES("a") "}, {" NAMES("b") CARRIES("2") "}]", "2" },
        { "[{" NAMES("a") "}, {" NAMES_NONE CARRIES("2") "}, {" NAMES("b") CARRIES("3") "}]", "2" },
        { "[{" NAMES("a") CARRIES("1") "}, {" NAMES_NONE CARRIES("2") "}]", "2" },
        { "[{" NAMES_NONE CARRIES("1") "}, {" NAMES("a") CARRIES("2") "}]", "2" },
        { "[{" NAMES("a") CARRIES("1") "}, {" NAMES("b") "}, {" NAMES_NONE CARRIES("3") "}]", "1" },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        json_t *stack = json_of(cases[i].stack), *content = json_string(cases[i].content);
        json_t *settings = fleet_layers_compose(stack, "basel", NULL, reason);

        if (!strstr(json_text_at(settings, "a"), fleet_carried_name("t", content).text))
            fail_msg("case %zu", i);
        json_decref(stack);
        json_decref(content);
        json_decref(settings);
    }
}

static void test_a_revert_goes_back_one_step(void **state)
{
    json_t *stack = json_array();

    (void)state;
    fleet_layers_put(stack, json_of("{'target': 'site:basel', 'version': '1'}"));
    fleet_layers_put(stack, json_of("{'target': 'all', 'version': '2'}")); /* both are whole */
    assert_int_equal(json_array_size(stack), 1);
    assert_true(fleet_layers_revert(stack, "all"));
    assert_false(fleet_layers_revert(stack, "site:basel"));
    assert_json(stack, "[{'target': 'site:basel', 'version': '1'}]");
}

#define STATE(format) "{'layers': [{'target': 'label:ovens', 'version': '5', 'format': " #format "}], 'variables': {'a': '1'}}"

static void test_the_record_changes_a_site_only_where_it_must(void **state)
{
    static const struct {
        const char *state, *desired, *change;
    } cases[] = {
        { STATE(2), "{'labels': ['ovens'], 'variables': {'a': '1'}, 'reverts': {'label:ovens@4': {}}}", NULL },
        { STATE(1), "{'labels': ['ovens'], 'variables': {'a': '2'}}", NULL },
        { STATE(2), "{'labels': ['ovens'], 'variables': {'a': '2'}}", "{'offers': [], 'reverts': {}, 'variables': {'a': '2'}, 'consent': {'opens': '', 'closes': ''}}" },
        { STATE(2), "{'labels': ['ovens']}", NULL }, /* a cloud of release 0.3.0 */
        { STATE(1), "{'labels': ['presses'], 'consent': {'opens': 'a', 'closes': 'b'}}", "{'offers': [], 'reverts': {}, 'labels': ['presses'], 'consent': {'opens': 'a', 'closes': 'b'}}" },
        { STATE(0), "{'labels': ['presses']}", NULL }, /* an upgrade */
        { STATE(2), "{'variables': {}, 'keeps': true}", NULL },
        { STATE(1), "{'labels': ['ovens'], 'reverts': {'label:ovens@5': {}}}", "{'offers': [], 'reverts': {'label:ovens@5': {}}}" },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        json_t *in_force = json_of(cases[i].state), *desired = json_of(cases[i].desired);

        assert_json(fleet_stack_change(in_force, desired, &(struct conf_strings){ 0 }), cases[i].change);
        json_decref(in_force);
        json_decref(desired);
    }
}

static void test_a_sealed_secret_opens_only_with_its_key(void **state)
{
    json_t *sealed = json_pack("{s:[o]}", "password", fleet_seal("key", VIEW("s3cret")));

    (void)state;
    assert_null(strstr(fleet_item(json_object_get(sealed, "password"), 0), "s3cret"));
    assert_false(fleet_unseal_all(sealed, "another", reason));
    assert_true(fleet_unseal_all(sealed, "key", reason));
    assert_json(sealed, "{'password': ['s3cret']}");
}

static void test_a_preview_names_removals_and_hides_secrets(void **state)
{
    json_t *before = json_of("{'authentication': [{'password': 'x'}], 'devices': {'plc': {'tcp': 'a'}}, 'n': 1, 'same': 0.1}");
    json_t *after = json_of("{'listeners': {'tcp': {'b': {'bind': 1}}}, 'n': 2, 'same': 0.1}");

    (void)state;
    assert_json(fleet_settings_changes(before, after),
                "[{'key': 'authentication.1.password', 'before': '******'}, {'key': 'devices.plc.tcp', 'before': 'a'},"
                " {'key': 'n', 'before': '1', 'after': '2'}, {'key': 'listeners.tcp.b.bind', 'after': '1'}]");
    assert_json(fleet_settings_missing_consent(before, after, &(struct fleet_release){ .format = FLEET_PLAIN, .closes = "device:plc" }),
                "['--opens authentication', '--opens tcp:b']");
    json_decref(before);
    json_decref(after);
}

static void test_a_preview_asks_for_consent_to_disable_a_device(void **state)
{
    json_t *before = json_of("{'devices': {'own': {}, 'shared': {}, 'stays': {}, 'rested': {'enable': false}}}");
    json_t *after = json_of("{'device_templates': {'t': {'enable': false}}, 'devices': {'own': {'enable': false},"
                            " 'shared': {'template': 't'}, 'stays': {'template': 't', 'enable': true}}}");

    (void)state;
    assert_json(fleet_settings_missing_consent(before, after, &(struct fleet_release){ .format = FLEET_PLAIN }),
                "['--closes device:own', '--closes device:shared']");
    json_decref(before);
    json_decref(after);
}

int main(void)
{
    static const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_order_of_arrival_does_not_matter),
        cmocka_unit_test(test_a_variable_is_only_text),
        cmocka_unit_test(test_a_variable_cannot_change_the_syntax_around_it),
        cmocka_unit_test(test_a_layer_has_its_own_file_unless_another_supplies_it),
        cmocka_unit_test(test_a_revert_goes_back_one_step),
        cmocka_unit_test(test_the_record_changes_a_site_only_where_it_must),
        cmocka_unit_test(test_a_sealed_secret_opens_only_with_its_key),
        cmocka_unit_test(test_a_preview_names_removals_and_hides_secrets),
        cmocka_unit_test(test_a_preview_asks_for_consent_to_disable_a_device),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
