/* When a change is kept, and what needs consent. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "bridge/fleet/gateway/guards.h"
#include "bridge/fleet/gateway/trial.h"
#include "conf/settings/features/managed.h"
#include "tests/unit/bridge/fleet/fleet_json.h"

#define PLC(state, bad) "{'devices': [{'name': 'plc', 'state': '" state "', 'bad_tags': " #bad "}]}"
#define DISABLED_PLC "{'devices': [{'name': 'plc', 'state': 'offline', 'reason': 'disabled'}]}"

static void test_a_change_is_kept_only_when_what_worked_still_works(void **state)
{
    static const struct {
        const char           *before, *now, *closes;
        enum fleet_link_state link;
        uint64_t              elapsed_s; /* of 300 */
        enum fleet_verdict    verdict;
        const char           *reason;
    } cases[] = {
        { "{}", "{}", "", FLEET_LINK_UP, 0, FLEET_PASSED, "" },
        { "{}", "{}", "", FLEET_LINK_DOWN, 299, FLEET_UNDECIDED, "" },
        { "{}", "{}", "", FLEET_LINK_DOWN, 300, FLEET_FAILED_MAYBE_BY_CHANCE, "no new connection" },
        { PLC("online", 0), PLC("online", 0), "", FLEET_LINK_REFUSED, 0, FLEET_FAILED, "does not accept" },
        { "{'listeners': {'tcp:a': true}}", "{'listeners': {'tcp:a': false}}", "", FLEET_LINK_UP, 0, FLEET_FAILED, "tcp:a" },
        { "{'listeners': {'tcp:a': true}}", "{}", "tcp:a", FLEET_LINK_UP, 0, FLEET_PASSED, "" },
        { PLC("online", 0), PLC("online", 0), "", FLEET_LINK_UP, 29, FLEET_UNDECIDED, "" },
        { PLC("online", 1), PLC("online", 1), "", FLEET_LINK_UP, 30, FLEET_PASSED, "" },
        { PLC("online", 0), PLC("offline", 0), "", FLEET_LINK_UP, 59, FLEET_UNDECIDED, "" },
        { PLC("online", 0), PLC("offline", 0), "", FLEET_LINK_UP, 60, FLEET_FAILED, "plc was online" },
        { PLC("online", 0), PLC("connecting", 0), "", FLEET_LINK_UP, 299, FLEET_UNDECIDED, "" },
        { PLC("online", 0), PLC("connecting", 0), "", FLEET_LINK_DOWN, 300, FLEET_FAILED, "plc was online" },
        { PLC("online", 0), PLC("online", 1), "", FLEET_LINK_UP, 60, FLEET_FAILED, "more bad tags" },
        { PLC("offline", 0), PLC("offline", 0), "", FLEET_LINK_UP, 30, FLEET_PASSED, "" },
        { PLC("online", 0), "{}", "device:other", FLEET_LINK_UP, 60, FLEET_FAILED, "--closes device:plc" },
        { PLC("online", 0), "{}", "tcp:a,device:plc", FLEET_LINK_UP, 30, FLEET_PASSED, "" },
        { PLC("online", 0), "{}", "*", FLEET_LINK_UP, 30, FLEET_PASSED, "" },
        { PLC("online", 0), DISABLED_PLC, "", FLEET_LINK_UP, 60, FLEET_FAILED, "disables the device plc" },
        { PLC("online", 0), DISABLED_PLC, "*", FLEET_LINK_UP, 30, FLEET_PASSED, "" },
        { PLC("online", 0), PLC("offline", 0), "*", FLEET_LINK_UP, 60, FLEET_FAILED, "plc was online" },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct fleet_trial t = { json_of(cases[i].before), json_of(cases[i].now), cases[i].closes, cases[i].link, "", cases[i].elapsed_s * 1000, 300000, FLEET_USES_WORK, "" };
        char               reason[FLEET_REASON_SIZE] = "";

        if (fleet_trial_judge(&t, reason) != cases[i].verdict || !strstr(reason, cases[i].reason))
            fail_msg("case %zu: %s", i, reason);
        json_decref(t.before);
        json_decref(t.now);
    }
}

#define LISTENER(bind, logins, verify) \
    "{'listeners': {'ssl:a': {'bind': '" bind "', 'authentication': " #logins ", 'verify_peer': " #verify "}}}"

static void test_opening_a_listener_or_removing_a_guard_needs_consent(void **state)
{
    static const struct {
        const char *before, *after, *needs;
    } cases[] = {
        { LISTENER("x", 0, 0), LISTENER("x", 1, 2), NULL },
        { LISTENER("x", 1, 2), "{}", NULL },
        { "{}", LISTENER("x", 1, 2), "ssl:a" },
        { LISTENER("x", 1, 2), LISTENER("y", 1, 2), "ssl:a" },
        { LISTENER("x", 1, 2), LISTENER("x", 0, 2), "authentication" },
        { LISTENER("x", 1, 2), LISTENER("x", 1, 1), "verify_peer" },
        { "{'denies_unmatched': 1}", "{}", "authorization" },
        { "{'sources': 2}", "{'sources': 1}", "authorization" },
        { "{'sources': 1, 'bundle_sources': 1}", "{'sources': 1}", "authorization" },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        json_t *before = json_of(cases[i].before), *after = json_of(cases[i].after);
        char    reason[FLEET_REASON_SIZE] = "";

        assert_int_equal(fleet_guards_are_kept(before, after, "other", false, reason), cases[i].needs == NULL);
        assert_true(!cases[i].needs || (strstr(reason, cases[i].needs) &&
                                        fleet_guards_are_kept(before, after, cases[i].needs, false, reason)));
        json_decref(before);
        json_decref(after);
    }
}

static void test_a_refusal_fails_a_trial_at_once_and_an_absence_at_its_end(void **state)
{
    static const struct {
        enum fleet_uses_state uses;
        unsigned              elapsed_s; /* of 300 */
        enum fleet_verdict    verdict;
    } cases[] = {
        { FLEET_USES_WORK, 29, FLEET_UNDECIDED },     { FLEET_USES_WORK, 30, FLEET_PASSED },
        { FLEET_USES_AWAITED, 299, FLEET_UNDECIDED }, { FLEET_USES_AWAITED, 300, FLEET_FAILED },
        { FLEET_USES_REFUSED, 0, FLEET_FAILED },
    };
    json_t *plant = json_of("{'watch_list': {'has_traffic': true}}");

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct fleet_trial t = { plant, plant, "", FLEET_LINK_UP, "", cases[i].elapsed_s * UINT64_C(1000), 300000, cases[i].uses, "why" };
        char               reason[FLEET_REASON_SIZE] = "";

        assert_int_equal(fleet_trial_judge(&t, reason), cases[i].verdict);
        assert_string_equal(reason, cases[i].verdict == FLEET_FAILED ? "why" : "");
    }
    json_decref(plant);
}

static void test_the_rows_of_the_settings_say_which_keys_are_guards(void **state)
{
    static const char *const guards[] = {
        "authentication",
        "authorization.sources",
        "authorization.roles",
        "authorization.no_match",
        "listeners.tcp.a.authentication",
        "listeners.tcp.a.b.enable_authn",
        "listeners.ws.a.access_rules",
        "listeners.ssl.a.ssl_options.verify",
        "listeners.ssl.a.ssl_options.verify_peer_ext_key_usage",
        "listeners.wss.a.ssl_options.fail_if_no_peer_cert",
        "listeners.ssl.a.ssl_options.cacertfile",
    };
    static const char *const others[] = {
        "",
        "listeners",
        "authentication_settings.node_cache",
        "authorization.cache.ttl",
        "listeners.tcp.a.bind",
        "listeners.ssl.a.ssl_options.certfile",
        "devices.authentication",
        "federation.links.cloud.ssl.verify",
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(guards); i++)
        assert_int_equal(conf_guard_prefix(guards[i]), strlen(guards[i]));
    for (size_t i = 0; i < ARRAY_LEN(others); i++)
        assert_int_equal(conf_guard_prefix(others[i]), 0);
    assert_int_equal(conf_guard_prefix("authorization.roles.a.rules"), strlen("authorization.roles"));
}

int main(void)
{
    static const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_change_is_kept_only_when_what_worked_still_works),
        cmocka_unit_test(test_opening_a_listener_or_removing_a_guard_needs_consent),
        cmocka_unit_test(test_the_rows_of_the_settings_say_which_keys_are_guards),
        cmocka_unit_test(test_a_refusal_fails_a_trial_at_once_and_an_absence_at_its_end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
