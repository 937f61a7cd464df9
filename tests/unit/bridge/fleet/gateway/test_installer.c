/* What a gateway refuses by itself. An honest cloud does not offer these, so no process test can show it. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <openssl/evp.h>

#include "bridge/fleet/gateway/installer.c" /* NOLINT(bugprone-suspicious-include) */
#include "tests/unit/bridge/fleet/fleet_json.h"

static void test_only_a_signed_newer_release_for_this_site_is_accepted(void **state)
{
    static const struct {
        struct fleet_release release;
        bool                 is_unsigned;
        const char          *refusal;
    } cases[] = {
        { { .version = "10" }, false, NULL },
        { { .version = "10", .site = "basel" }, false, NULL },
        { { .version = "10", .label = "ovens" }, false, NULL },
        { { .version = "10" }, true, "not signed" },
        { { .version = "4" }, false, "older than version 5" },
        { { .version = "4", .format = FLEET_PLAIN }, false, "older than version 5" },
        { { .version = "4", .format = FLEET_PLAIN, .site = "basel" }, false, NULL },
        { { .version = "4", .site = "basel" }, false, "older than version 5" },
        { { .version = "10", .site = "bern" }, false, "another site" },
        { { .version = "10", .label = "presses" }, false, "another site" },
        { { .version = "10", .kind = FLEET_UPDATE, .architecture = "vax" }, false, "it is for vax" },
    };
    static struct conf conf;
    static char        public_key[64];
    static char       *keys[] = { public_key };
    EVP_PKEY          *key = EVP_PKEY_Q_keygen(NULL, NULL, "ED25519");
    json_t            *desired = json_pack("{s:[s]}", "labels", "ovens");
    json_t            *in_force = json_pack("{s:[{s:s, s:s}], s:s}", "layers", "target", "all", "version", "5", "whole", "5");
    uint8_t            raw[CONF_SIGNING_KEY_BYTES];
    size_t             len = sizeof(raw);

    (void)state;
    assert_int_equal(EVP_PKEY_get_raw_public_key(key, raw, &len), 1);
    (void)EVP_EncodeBlock((uint8_t *)public_key, raw, (int)len);
    conf.federation.gateway.signing_keys = (struct conf_strings){ .items = keys, .count = 1 };
    for (size_t n = 0; n < ARRAY_LEN(cases); n++) {
        struct fleet_situation s = { .conf = &conf, .desired = desired, .site = "basel" };
        struct fleet_release   r = cases[n].release;
        struct fleet_installer i = { .ops = installers[r.kind].ops, .version = "5", .state = in_force };
        json_t                *offer;

        r.size = 2;
        r.sha256 = pki_hash(VIEW("{}"));
        offer = fleet_release_sign(&r, key);
        if (cases[n].is_unsigned)
            assert_int_equal(json_object_del(offer, "signature"), 0);
        fleet_installer_set_change(&i, json_pack("{s:[o]}", "offers", offer));
        assert_int_equal(is_acceptable(&i, &s), cases[n].refusal == NULL);
        if (cases[n].refusal)
            assert_non_null(strstr(i.reason, cases[n].refusal));
        json_decref(i.change);
    }
    json_decref(in_force);
    json_decref(desired);
    EVP_PKEY_free(key);
}

#define OFFER(opens) "{'manifest': '{\\'kind\\': \\'bundle\\', \\'version\\': \\'9\\', \\'size\\': 2, \\'opens\\': \\'" opens "\\', \\'sha256\\': \\'" HALF HALF "\\'}'}"
#define HALF "0123456789abcdef0123456789abcdef"

static void test_labels_and_variables_open_only_what_the_operator_and_a_signature_allow(void **state)
{
    static const struct {
        const char *change, *opens, *closes;
    } cases[] = {
        { "{'offers': [" OFFER("authentication") "]}", "authentication", "" },
        { "{'offers': [" OFFER("authentication") "], 'consent': {}}", "", "" },
        { "{'offers': [" OFFER("authentication") "], 'consent': {'opens': 'verify_peer,authentication'}}", "authentication", "" },
        { "{'consent': {}}", "", "" },
        { "{'consent': {'opens': 'authentication', 'closes': 'tcp:plc'}}", "", "tcp:plc" },
        { "{'consent': {'opens': 'tcp:plc'}}", "tcp:plc", "" },
        { "{'consent': {'opens': '*'}}", "tcp:plc", "" },
        { "{'reverts': {'all@5': {'opens': 'authentication'}}}", "authentication", "*" },
        { "{'reverts': {'all@5': {'opens': 'authentication'}}, 'consent': {}}", "", "*" },
    };

    (void)state;
    for (size_t n = 0; n < ARRAY_LEN(cases); n++) {
        struct fleet_installer i = { .state = json_of("{'layers': [{'target': 'all', 'opens': 'tcp:plc'}]}") };

        fleet_installer_set_change(&i, json_of(cases[n].change));
        assert_string_equal(i.opens, cases[n].opens);
        assert_string_equal(i.closes, cases[n].closes);
        json_decref(i.change);
        json_decref(i.state);
    }
}

int main(void)
{
    static const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_a_signed_newer_release_for_this_site_is_accepted),
        cmocka_unit_test(test_labels_and_variables_open_only_what_the_operator_and_a_signature_allow),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
