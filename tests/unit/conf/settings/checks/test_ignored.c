/* No setting is ignored without a word: the whole schema is walked. Also renamed keys, secret files and missing guards. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "conf/settings/schema.h"
#include "tests/unit/conf/settings/fixture.h"

typedef void row_fn(const char *key, const struct conf_row *row);

/* Calls fn for every setting, with a key under which a file can set it. Returns how many there were. */
static unsigned each_row(const struct conf_schema *s, const char *prefix, row_fn *fn)
{
    unsigned count = 0;

    for (size_t i = 0; i < s->count; i++) {
        const struct conf_row *row = &s->rows[i];
        char                   key[256];

        if (!conf_row_is_setting(row))
            continue;
        (void)snprintf(key, sizeof(key), "%s%s%s", prefix, row->name,
                       row->kind == CONF_KIND_LISTENERS ? ".wss.default."
                       : row->kind == CONF_KIND_MAP     ? ".one."
                       : row->kind == CONF_KIND_LIST    ? ".1."
                       : row->kind == CONF_KIND_CHILD   ? "."
                                                        : "");
        if (row->sub) {
            count += each_row(row->sub(), key, fn);
        } else {
            fn(key, row);
            count++;
        }
    }
    return count;
}

static bool has_issue(const struct loaded *l, enum conf_severity severity, const char *key)
{
    for (size_t i = 0; i < l->report.count; i++) {
        if (l->report.items[i].severity == severity && strcmp(l->report.items[i].key, key) == 0)
            return true;
    }
    return false;
}

static struct loaded load_setting(const char *key, const char *text)
{
    char line[600];

    (void)snprintf(line, sizeof(line), "%s = \"%s\"\n", key, text);
    return load_text(line);
}

/* A valid value that is not the row's default. */
static const char *other_value(const struct conf_row *row)
{
    switch (row->kind) {
    case CONF_KIND_BOOL: return strcmp(row->dflt, "true") == 0 ? "false" : "true";
    case CONF_KIND_CHOICE: return row->words[strcmp(row->words[0].word, row->dflt) == 0].word;
    case CONF_KIND_UINT: return "77";
    case CONF_KIND_DURATION:
    case CONF_KIND_DURATION_S: return "77s";
    case CONF_KIND_BYTES: return "77KB";
    case CONF_KIND_PERCENT: return "77%";
    case CONF_KIND_RATE: return "77/s";
    default: return "other";
    }
}

static void expect_warning_if_without_effect(const char *key, const struct conf_row *row)
{
    struct loaded l;

    /* The other value of these two is what the broker does. */
    if (!conf_row_has_no_effect(row) || strcmp(row->name, "client_renegotiation") == 0 ||
        strcmp(row->name, "reuse_sessions") == 0)
        return;
    l = load_setting(key, other_value(row));
    if (!has_issue(&l, CONF_WARNING, key))
        fail_msg("%s has no effect, and nothing says so", key);
    unload(&l);
    if (!row->dflt)
        return;
    l = load_setting(key, row->dflt);
    if (has_issue(&l, CONF_WARNING, key))
        fail_msg("%s warns of its default", key);
    unload(&l);
}

/* tests/long/test_settings_are_read.py shows that the program reads every other row. */
static void test_every_row_without_effect_warns(void **state)
{
    (void)state;
    assert_true(each_row(conf_schema_root(), "", expect_warning_if_without_effect) > 500);
}

static void test_every_missing_section_is_reported(void **state)
{
    const struct conf_schema *root = conf_schema_root();
    (void)state;

    for (size_t i = 0; i < root->count; i++) {
        const char   *name = root->rows[i].name;
        bool          is_harmless = strcmp(name, "telemetry") == 0 || strcmp(name, "license") == 0;
        char          key[80];
        struct loaded l;

        if (root->rows[i].kind != CONF_KIND_LATER || conf_schema_find(root, view_of(name)))
            continue;
        (void)snprintf(key, sizeof(key), "%s.some.key", name);
        l = load_setting(key, "value");
        if (!has_issue(&l, is_harmless ? CONF_NOTICE : CONF_WARNING, name))
            fail_msg("%s", name);
        unload(&l);
    }
}

static void expect_secret_from_file(const char *key, const struct conf_row *row)
{
    struct loaded l;

    if (row->kind != CONF_KIND_SECRET)
        return;
    l = load_setting(key, "file://${EMQX_ETC_DIR}/missing");
    if (!has_issue(&l, CONF_ERROR, key))
        fail_msg("%s does not read its file", key);
    unload(&l);
}

static void test_every_secret_can_be_a_file(void **state)
{
    static const char *const files[] = { " Secret123\n", "\xEF\xBB\xBF Secret123 \t\r\n\r\n" };
    (void)state;

    (void)each_row(conf_schema_root(), "", expect_secret_from_file);
    for (size_t i = 0; i < ARRAY_LEN(files); i++) {
        struct loaded l;

        (void)write_file("secret", files[i]);
        l = load_text("dashboard.default_password = \"file://${EMQX_ETC_DIR}/secret\"\n"
                      "authentication = [{ backend = postgresql, password = ${dashboard.default_password} }]\n");
        assert_int_equal(l.status, ST_OK);
        assert_string_equal(l.conf->dashboard.default_password, " Secret123");
        assert_string_equal(l.conf->authentication[0].password, " Secret123");
        assert_string_equal(value(&l, "dashboard.default_password"), "******");
        unload(&l);
    }
}

static void test_a_renamed_key_counts_and_warns(void **state)
{
    static const struct {
        const char *text, *warned, *key, *printed;
    } cases[] = {
        { "limiter.messages_rate = \"5/s\"", "limiter", "zones.default.mqtt.limiter.messages_rate", "5/s" },
        { "limiter.bytes_rate = \"5/s\", mqtt.limiter.bytes_rate = \"7/s\"", "limiter", "mqtt.limiter.bytes_rate", "7/s" },
        { "broker.sys_msg_interval = 7s", "broker.sys_msg_interval", "sys_topics.sys_msg_interval", "7s" },
        { "log.level = debug", "log.level", "log.console.level", "debug" },
        { "listeners.ssl.a { bind = 1, ssl.verify = verify_peer }", "listeners.ssl.a.ssl",
          "listeners.ssl.a.ssl_options.verify", "verify_peer" },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct loaded l = load_text(cases[i].text);

        assert_string_equal(value(&l, cases[i].key), cases[i].printed);
        assert_non_null(find_issue(&l, CONF_WARNING, cases[i].warned, "now "));
        unload(&l);
    }
}

static void test_missing_guards_are_found(void **state)
{
    static const struct {
        const char *text;
        int         scope; /* -1: there is none */
    } cases[] = {
        { "exhook.servers = [{ name = a }]", MAINSPRING_WITH_GRPC ? -1 : CONF_GUARD_CLIENTS },
        { "exhook.servers.1.name = a", MAINSPRING_WITH_GRPC ? -1 : CONF_GUARD_CLIENTS },
        { "exhook.servers = [{ name = a, failed_action = ignore }]", MAINSPRING_WITH_GRPC ? -1 : CONF_GUARD_NOTHING },
        { "exhook.servers = [{ name = a, enable = false }]", -1 },
        { "dashboard.default_mfa.mechanism = totp", MAINSPRING_WITH_SIGNON ? -1 : CONF_GUARD_LOGINS },
        { "dashboard.default_mfa = none", -1 },
        { "dashboard.password_expired_time = 90d", CONF_GUARD_NOTHING },
        { "dashboard.listeners.https { bind = 18084, ssl_options.managed_certs.bundle_name = a }", MAINSPRING_WITH_MANAGED_CERTS ? -1 : CONF_GUARD_TLS },
        { "listeners.wss.default.ssl_options.managed_certs = [{ bundle_name = a }]", MAINSPRING_WITH_MANAGED_CERTS ? -1 : CONF_GUARD_TLS },
        { "listeners.wss.default.ssl_options.managed_certs = []", -1 },
        { "listeners.wss.default { enable_authn = false, ssl_options.verfy = verify_peer }", CONF_GUARD_TLS },
        { "listeners.ssl.a { bind = 1, enable_authn = false, ssl_options.fail_if_no_peer = true }", CONF_GUARD_TLS },
        { "listeners.ssl.\"a.b\" { bind = 1, enable_authn = false, ssl_options.verfy = verify_peer }", CONF_GUARD_TLS },
        { "listeners { ssl.a { bind = 1, ssl_options.xyz = 1 }, ssl.b = ${listeners.ssl.a} { bind = 2, enable_authn = "
          "false } }",
          CONF_GUARD_TLS },
        { "listeners.ssl.a { bind = 1, enable_authn = false, verify = verify_peer }", CONF_GUARD_TLS },
        { "listeners.ssl.a { bind = 1, enable_authn = false, ssl.verify = verify_peer, ssl_options.depth = 3 }", CONF_GUARD_TLS },
        { "listeners.ssl.a { bind = 1, enable_authn = false, ssl.depth = 3 }", -1 },
        { "listeners.ssl.a { bind = 1, enable_authn = false, ssl_option.verify = verify_peer }", CONF_GUARD_TLS },
        { "listeners.ssl.a { bind = 1, enable_authn = false, limiter.x = 1, id = a, type = ssl, x = null }", -1 },
        { "listeners.ssl.\"a.b\" { bind = 1, enable_authn = false, limiter.x = 1 }", -1 },
        { "listeners.ssl.a { bind = 1, enable_authn = false, ssl_options.ocsp.verify = verify_peer }", CONF_GUARD_TLS },
        { "listeners.ssl.a { bind = 1, enable_authn = false, ssl.ocsp.verify = verify_peer }", CONF_GUARD_TLS },
        { "listeners.ssl.a { bind = 1, enable_authn = false, ssl_options.sni_certs = [{ verify = verify_peer }] }",
          CONF_GUARD_TLS },
        { "listeners.ssl.a { bind = 1, enable_authn = false, ssl_options.ocsp.refresh_interval = 5m }", -1 },
        { "listeners.ssl.a { bind = 1, enable_authn = false, tcp_options.x = 1 }", -1 },
        { "listeners.ssl.a { bind = 1, enable_authn = false, ssl_options { verify = verify_peer, x = 1 } }", -1 },
        { "listeners.ssl.default { enable_authn = false, ssl_options.cacerts = [a] }", -1 },
        { "listeners.ssl.default { enable = false, enable_authn = false, ssl_options.x = 1 }", -1 },
        { "listeners.ssl.default.ssl_options.x = 1, listeners.wss.default.enable_authn = false", -1 },
        { "multi_tenancy.allow_only_managed_namespaces = true", CONF_GUARD_CLIENTS },
        { "multi_tenancy.post_auth_tns_expression = username", CONF_GUARD_CLIENTS },
        { "multi_tenancy.default_max_sessions = 100", CONF_GUARD_TENANTS },
        { "multi_tenancy { allow_only_managed_namespaces = false, default_max_sessions = infinity, "
          "post_auth_tns_expression = \"\", deny_namespaces = [global] }",
          -1 },
        { "rule_engine.ssrf.enable = true", CONF_GUARD_CONNECTORS },
        { "rule_engine.ssrf { enable = false, deny_hosts = [a] }", -1 },
        { "plugins.states = [{ name_vsn = \"emqx_username_quota-1\", enable = true }]", CONF_GUARD_CLIENTS },
        { "plugins.states = [{ name_vsn = \"other-1\", enable = true }]", CONF_GUARD_NOTHING },
        { "plugins.states = [{ name_vsn = \"my_auth-1\", enable = false }]", -1 },
        { "authentication = [{ backend = ldap, acl_rule_attribute = mqttAclRule }]", CONF_GUARD_BACKEND },
        { "authentication = [{ backend = ldap, method { type = bind, clientid_override_attribute = id } }]",
          CONF_GUARD_BACKEND },
        { "authentication = [{ mechanism = jwt, verify_claim.aud = x }]", CONF_GUARD_NOTHING },
        { "authorization.no_mach = deny", CONF_GUARD_NOTHING },
        { "authorization.sources = [{ type = ldap, all_attribute = mqttPubSubTopic }]", -1 },
        { "listeners.tcp.default.authentication = [{ backend = ldap, acl_rule_attribute = rules }]", CONF_GUARD_BACKEND },
        { "authorization.sources = [{ type = ldap, ssl { enable = true, verify_peer_ext_key_usage = x } }]",
          CONF_GUARD_BACKEND },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct loaded l = load_text(cases[i].text);

        assert_int_equal(l.status, ST_OK);
        if (cases[i].scope != (l.conf->missing_guard_count == 1 ? (int)l.conf->missing_guards[0].scope : -1))
            fail_msg("%s", cases[i].text);
        unload(&l);
    }
}

static void test_what_the_dashboard_of_emqx_writes_is_no_noise(void **state)
{
    struct loaded l =
        load_text("authentication = [{ backend = http, url = \"https://x\", enable_pipelining = 100, ssl {\n"
                  "  enable = true, ciphers = [], depth = 10, hibernate_after = 5s, log_level = notice\n"
                  "  reuse_sessions = true, secure_renegotiate = true, middlebox_comp_mode = true\n"
                  "  versions = [tlsv1.3, tlsv1.2] } }]\n"
                  "cluster.links = []\ndashboard.sso.ldap { enable = false, server = x }\n");
    (void)state;

    conf_report_print(&l.report, stderr);
    assert_int_equal(l.report.count, 0);
    unload(&l);
    l = load_text("authentication = [{ backend = built_in_database, verify_claims.aud = x }]");
    assert_non_null(find_issue(&l, CONF_WARNING, "authentication.1.verify_claims", "is a key of jwt"));
    unload(&l);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, make_folder, remove_folder)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_every_row_without_effect_warns), TEST(test_every_missing_section_is_reported),
        TEST(test_every_secret_can_be_a_file),     TEST(test_a_renamed_key_counts_and_warns),
        TEST(test_missing_guards_are_found),       TEST(test_what_the_dashboard_of_emqx_writes_is_no_noise),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
