/*
 * What each setting's row says, against what release 0.8.0 concluded from the spelling of its key. A row that differs must be listed
 * here, so no secret or guard opens unnoticed, and a new key such as `token_file` cannot go without its mark.
 * VERDICTS=1 in the environment prints every key with both verdicts.
 */
#include <fnmatch.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "bridge/bridge.h"
#include "bridge/delivery/connector.h"
#include "bridge/devices/model/keys.h"
#include "broker/admin/access/node_files.h"
#include "broker/admin/signon/oidc_settings.h"
#include "conf/settings/place.h"

struct rule {
    const char *pattern, *verdict; /* the first match counts; a * also matches dots */
};

/* clang-format off */
static const struct rule comparison_before[] = {
    { "cluster.link.ssl_options.cacertfile", "watched" }, { "cluster.max_tables_age", "value" }, { "durable.durability", "value" },
    { "node.*", "own" }, { "cluster.*", "own" }, { "durable.*", "own" }, { "log.*", "own" }, { "sysmon.*", "own" }, { "memory_guard.*", "own" },
    { "prometheus.push_gateway.*", "own" }, { "opentelemetry.exporter.*", "own" }, { "azure_key_vault*", "own" },
    { "dashboard.listeners.*", "own" }, { "dashboard.default_password", "own" },
    { "listeners.*.ssl_options.cacertfile", "watched" }, { "crl_cache.files*", "watched" },
    { "*.cacertfile", "file" }, { "*.bootstrap_file", "file" }, { "*authentication.*.public_key", "file" },
    { "psk_authentication.init_file", "file" }, { "authorization.sources.*.path", "file" }, { "federation.*.signing_keys*", "file" },
    { "*.*file", "own" }, { "*.ssl*.password", "own" }, { "*.bind", "own" }, { "listeners.*.max_connections", "own" },
    { "file_transfer.*.root", "own" }, { "connectors.*.client*id*", "own" }, { "*", "value" },
};

static const struct rule guard_before[] = {
    { "*cacertfile", "free" }, { "*profile", "free" },
    { "*file", "guarded" }, { "*filepath", "guarded" }, { "*_dir", "guarded" }, { "authorization.*path", "guarded" }, { "*", "free" },
};

static const struct rule deliberate_changes[] = {
    { "device*.tags_file", "own>file" },
    { "device*.server_certfile", "own>file" },
    { "device*.key_password", "value>own" },
    { "edge.rest.jwt_public_keyfile", "own>file" },
    { "federation.*.signing_keys", "file>value" }, /* they are keys, not paths */
    { "connectors.*.static_clientids.1.ids", "value>own" },
    { "connectors.*.entra.arc_key_dir", "value>own" },
    { "connectors.azure_iot_hub.*.certificate_dir", "value>own" },
    { "connectors.disk_log.*.filepath", "value>own" },
    { "file_transfer.*.root", "free>guarded" },
    { "authorization.sources.1.path", "shown_path>shown" }, /* files, which have no query */
    { "log.*.path", "shown_path>shown" },
};
/* clang-format on */

static const char *const secrecy_words[] = { "shown", "shown_path", "shown_proxy", "secret", "headers", "header" };

static struct conf *defaults;
static unsigned     keys_seen, keys_wrong;

static const char *verdict_of(const struct rule *rules, const char *key)
{
    while (fnmatch(rules->pattern, key, 0) != 0)
        rules++;
    return rules->verdict;
}

static void compare(const char *key, const char *before, const char *after)
{
    char change[64];
    bool is_right = strcmp(before, after) == 0;

    (void)snprintf(change, sizeof(change), "%s>%s", before, after);
    for (size_t i = 0; i < ARRAY_LEN(deliberate_changes); i++) {
        is_right |=
            fnmatch(deliberate_changes[i].pattern, key, 0) == 0 && strcmp(deliberate_changes[i].verdict, change) == 0;
    }
    if (!is_right || getenv("VERDICTS"))
        print_message("%s: %s\n", key, change);
    keys_wrong += !is_right;
}

static const char *comparison_of(const struct conf_place *p)
{
    if (p->is_per_node)
        return "own";
    return conf_place_file(p) == CONF_NO_FILE ? "value" : p->row->type.is_watched ? "watched" : "file";
}

static const char *refused_field(const char *route, const char *key, const char *value)
{
    json_t *body = json_pack("{s:s}", key, value);
    bool    is_refused = node_files_named_in(defaults, route, body) != nullptr;

    json_decref(body);
    return is_refused ? "guarded" : "free";
}

static void judge_setting(const char *key, const struct conf_place *p)
{
    bool        is_authorization = view_starts_with(view_of(key), VIEW("authorization."));
    const char *field = is_authorization ? key + strlen("authorization.") : key;

    keys_seen++;
    compare(key, verdict_of(comparison_before, key), comparison_of(p));
    if (p->row->kind != CONF_KIND_STRING && p->row->kind != CONF_KIND_SECRET && p->row->kind != CONF_KIND_STRINGS &&
        p->row->kind != CONF_KIND_RAW)
        return;
    compare(key, secrecy_words[conf_secrecy_of(CONF_SHOWN, key)], secrecy_words[p->secrecy]);
    compare(key, verdict_of(guard_before, key),
            refused_field(is_authorization ? "/authorization/settings" : "/connectors", field, "/x"));
}

static void judge_below(const char *key);

static void judge_member(const char *key, const char *name)
{
    char below[400];

    (void)snprintf(below, sizeof(below), "%.300s%s%s", key, *key ? "." : "", name);
    judge_below(below);
}

static void judge_rows(const char *key, const struct conf_schema *s)
{
    for (size_t i = 0; s && i < s->count; i++) {
        if (conf_row_is_setting(&s->rows[i]))
            judge_member(key, s->rows[i].name);
    }
}

static void judge_below(const char *key)
{
    struct conf_place p = conf_place_of(key);
    bool is_list = p.row && (p.row->kind == CONF_KIND_LIST || strcmp(p.row->name, "static_clientids") == 0);

    if (p.row && p.row->type.is_by_type) {
        for (size_t i = 0; connector_types[i]; i++)
            judge_member(key, connector_types[i]->name);
    } else if (p._names > 0) {
        judge_member(key, "NAME");
    } else if (is_list && key[strlen(key) - 1] != '1') {
        judge_member(key, "1");
    } else if (p._below.own || p._below.common) {
        judge_rows(key, p._below.own);
        judge_rows(key, p._below.common);
    } else {
        assert_non_null(p.row);
        judge_setting(key, &p);
    }
}

static void test_each_row_keeps_its_verdicts_unless_the_change_is_listed(UNUSED void **state)
{
    judge_below("");
    assert_true(keys_seen > 2000);
    assert_int_equal(keys_wrong, 0);
}

static void test_a_name_that_the_user_chose_has_no_meaning(UNUSED void **state)
{
    static const struct {
        const char       *path;
        enum conf_secrecy secrecy;
        enum conf_file    file;
        bool              is_per_node;
    } cases[] = {
        { "devices.press.tags.headers.address", CONF_SHOWN, CONF_NO_FILE, false },
        { "devices.headers.topic", CONF_SHOWN, CONF_NO_FILE, false },
        { "devices.press.tags.logfile.address", CONF_SHOWN, CONF_NO_FILE, false },
        { "devices.\"line.1\".tags_file", CONF_SHOWN, CONF_FILE_TAGS, false },
        { "devices.1.password", CONF_SECRET, CONF_NO_FILE, false },
        { "connectors.mqtt.client_id.server", CONF_SHOWN, CONF_NO_FILE, false },
        { "connectors.http.headers.ssl.keyfile", CONF_SHOWN, CONF_FILE_KEY, true },
        { "connectors.http.web.headers.x-profile-file", CONF_SECRET_HEADER, CONF_NO_FILE, false },
        { "actions.http.web.parameters.headers.bind", CONF_SECRET_HEADER, CONF_NO_FILE, false },
        { "authorization.sources.path", CONF_SHOWN, CONF_FILE_ACCESS_RULES, false },
        /* Without a row, the spelling hides. */
        { "devices.press.pasword", CONF_SECRET, CONF_NO_FILE, false },
        { "devices.password", CONF_SECRET, CONF_NO_FILE, false },
        { "connectors.unknown_type.a.password", CONF_SECRET, CONF_NO_FILE, false },
        { "authentication.1.body.token", CONF_SECRET, CONF_NO_FILE, false },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct conf_place p = conf_place_of(cases[i].path);

        if (p.secrecy != cases[i].secrecy || conf_place_file(&p) != cases[i].file ||
            p.is_per_node != cases[i].is_per_node)
            fail_msg("%s", cases[i].path);
    }
}

static void test_a_request_is_guarded_by_rows(UNUSED void **state)
{
    assert_string_equal(refused_field("/authorization/sources/:type", "path", "/x"), "guarded");
    assert_string_equal(refused_field("/actions", "parameters.path", "/x"), "free");
    assert_string_equal(refused_field("/actions", "parameters.headers.x-log-file", "/x"), "free");
    assert_string_equal(refused_field("/rule_engine", "lookup_tables.headers.file", "/x"), "guarded");
    assert_string_equal(refused_field("/actions", "parameters.headers.a", "file:///x"), "guarded");
    assert_string_equal(refused_field("/connectors", "ssl.keyfile", "-----BEGIN PRIVATE KEY-----"), "free");
    assert_string_equal(refused_field("/connectors", "filepath", "-----BEGIN /../x"), "guarded");
}

static void test_what_the_store_fixes_is_marked(UNUSED void **state)
{
    assert_true(conf_place_of("durable.encryption.enable").row->type.is_fixed);
    assert_true(conf_place_of("durable.shards").row->type.is_fixed);
    assert_false(conf_place_of("durable.encryption.key_file").row->type.is_fixed);
}

static int load_defaults(UNUSED void **state)
{
    struct conf_report report;
    enum status        st;

    /* These calls link the files that register the rows of connectors, devices and sign-on. */
    json_decref(bridge_part_schemas(BRIDGE_CONNECTORS, nullptr));
    (void)device_schema();
    (void)oidc_settings_schema();
    conf_report_init(&report);
    st = conf_load(&(struct conf_source){}, &defaults, &report);
    conf_report_fini(&report);
    return st == ST_OK ? 0 : -1;
}

static int free_defaults(UNUSED void **state)
{
    conf_unref(defaults);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_row_keeps_its_verdicts_unless_the_change_is_listed),
        cmocka_unit_test(test_a_name_that_the_user_chose_has_no_meaning),
        cmocka_unit_test(test_a_request_is_guarded_by_rows),
        cmocka_unit_test(test_what_the_store_fixes_is_marked),
    };

    return cmocka_run_group_tests(tests, load_defaults, free_defaults);
}
