/* test_acl_builtin.c - rules an operator changes while clients are there. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "auth/auth_tables.h"
#include "auth/authz/acl_builtin.h"
#include "tests/unit/auth/policy.h"

/* ---- tables of one node: what is put is there at once ---- */

static auth_row_fn *changed;

static void watch(void *tables, enum auth_table table, auth_row_fn *fn, void *arg)
{
    (void)tables;
    (void)arg;
    assert_int_equal(table, AUTH_TABLE_RULES);
    changed = fn;
}

static enum status put(void *tables, enum auth_table table, struct view key, struct view value)
{
    (void)tables;
    (void)table;
    changed(NULL, key, &value);
    return ST_OK;
}

static enum status take_out(void *tables, enum auth_table table, struct view key)
{
    (void)tables;
    (void)table;
    changed(NULL, key, NULL);
    return ST_OK;
}

static const struct auth_tables_ops ops = { .watch = watch, .put = put, .remove = take_out };

static void put_rules(enum acl_for whom, const char *who, const char *json)
{
    json_t *rules = json_loads(json, 0, NULL);
    char    error[160] = "";

    assert_non_null(rules);
    if (acl_builtin_put(whom, view_of(who), rules, error, sizeof(error)) != ST_OK)
        fail_msg("%s", error);
    json_decref(rules);
}

#define RULE(permission, topic) "{\"permission\":\"" permission "\",\"action\":\"publish\",\"topic\":\"" topic "\"}"

static const char *const settings[] = { "authorization.sources=[{type=built_in_database,max_rules=3}]", "authorization.no_match=deny", NULL };

static void test_rules_of_the_client_come_before_the_user_and_all(void **state)
{
    struct client_info *c = client_new("c", "u", "10.0.0.1", NULL), *other = client_new("d", "u", "10.0.0.1", NULL);
    struct client_info *nameless = client_new("e", NULL, "10.0.0.1", NULL);

    (void)state;
    policy_start(settings);
    assert_false(may(c, AUTH_PUBLISH, "t"));
    put_rules(ACL_FOR_ALL, "", "[" RULE("allow", "t/#") "]");
    put_rules(ACL_FOR_USERNAME, "u", "[" RULE("deny", "t/u") "," RULE("allow", "u/${username}") "]");
    put_rules(ACL_FOR_CLIENTID, "c", "[" RULE("allow", "t/u") "]");
    assert_true(may(c, AUTH_PUBLISH, "t"));    /* nothing of before is remembered */
    assert_true(may(c, AUTH_PUBLISH, "t/u"));
    assert_false(may(other, AUTH_PUBLISH, "t/u"));
    assert_true(may(other, AUTH_PUBLISH, "u/u"));
    assert_true(may(nameless, AUTH_PUBLISH, "t/u"));
    assert_false(may(nameless, AUTH_PUBLISH, "u/u"));
    assert_int_equal(acl_builtin_remove(ACL_FOR_CLIENTID, VIEW("c")), ST_OK);
    assert_int_equal(acl_builtin_remove(ACL_FOR_CLIENTID, VIEW("c")), ST_NOT_FOUND);
    assert_false(may(c, AUTH_PUBLISH, "t/u"));
    policy_stop();
    client_info_free(c);
    client_info_free(other);
    client_info_free(nameless);
}

static void count_row(void *arg, struct view who, const json_t *rules)
{
    assert_true(view_eq_str(who, "u"));
    *(size_t *)arg += json_array_size(rules);
}

static void test_what_was_put_can_be_read(void **state)
{
    char    error[160] = "";
    json_t *many = json_array(), *rules;
    size_t  count = 0;

    (void)state;
    policy_start(settings);
    put_rules(ACL_FOR_USERNAME, "u", "[" RULE("deny", "a") "," RULE("allow", "b") "]");
    acl_builtin_each(ACL_FOR_USERNAME, count_row, &count);
    acl_builtin_each(ACL_FOR_CLIENTID, count_row, &count);
    assert_int_equal(count, 2);
    rules = acl_builtin_get(ACL_FOR_USERNAME, VIEW("u"));
    assert_string_equal(json_string_value(json_object_get(json_array_get(rules, 1), "topic")), "b");
    json_decref(rules);
    assert_null(acl_builtin_get(ACL_FOR_ALL, VIEW_NONE));

    for (unsigned i = 0; i < 4; i++)    /* max_rules = 3 */
        (void)json_array_append_new(many, json_loads(RULE("deny", "a"), 0, NULL));
    assert_int_equal(acl_builtin_put(ACL_FOR_ALL, VIEW_NONE, many, error, sizeof(error)), ST_LIMIT);
    json_decref(many);
    many = json_loads("[{\"permission\":\"deny\",\"action\":\"publish\",\"topic\":\"a\",\"ipaddr\":\"::1\"}]", 0, NULL);
    assert_int_equal(acl_builtin_put(ACL_FOR_ALL, VIEW_NONE, many, error, sizeof(error)), ST_INVALID);
    json_decref(many);
    policy_stop();
}

static void test_without_tables_nothing_is_open(void **state)
{
    struct client_info *c = client_new("c", "u", "10.0.0.1", NULL);
    const char *const   allow[] = { settings[0], "authorization.no_match=allow", NULL };

    (void)state;
    auth_tables_set(NULL, NULL);
    policy_start(allow);
    assert_false(may(c, AUTH_PUBLISH, "t"));
    policy_stop();
    auth_tables_set(&ops, NULL);
    client_info_free(c);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rules_of_the_client_come_before_the_user_and_all),
        cmocka_unit_test(test_what_was_put_can_be_read),
        cmocka_unit_test(test_without_tables_nothing_is_open),
    };

    auth_tables_set(&ops, NULL);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
