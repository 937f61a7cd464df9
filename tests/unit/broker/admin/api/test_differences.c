/* Settings that are not the same on all nodes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <stdlib.h>
#include <string.h>

#include "broker/admin/api/differences.h"
#include "broker/lib/base/base.h"

/* What three nodes tell: a setting each, "-" where it has none; a digest beside a secret. */
struct told {
    const char *key;
    const char *a, *b, *c;
    const char *digests;    /* one digit for each node; NULL: no secret */
};

static void put(json_t *all, const char *node, const struct told *t, const char *text, size_t place)
{
    json_t *one = json_object_get(all, node);

    if (strcmp(text, "-") == 0)
        return;
    (void)json_object_set_new(json_object_get(one, "settings"), t->key, json_string(text));
    if (t->digests)
        (void)json_object_set_new(json_object_get(one, "secrets"), t->key, json_stringn(t->digests + place, 1));
}

static json_t *told_by(const struct told *rows, size_t count)
{
    json_t *all = json_pack("{s:{s:{}, s:{}}, s:{s:{}, s:{}}, s:{s:{}, s:{}}}", "a", "settings", "secrets", "b", "settings",
                            "secrets", "c", "settings", "secrets");

    for (size_t i = 0; i < count; i++) {
        put(all, "a", &rows[i], rows[i].a, 0);
        put(all, "b", &rows[i], rows[i].b, 1);
        put(all, "c", &rows[i], rows[i].c, 2);
    }
    return all;
}

static void assert_differences(const struct told *rows, size_t count, const char *expected)
{
    json_t *told = told_by(rows, count), *found = differences_of(told);
    char   *text = json_dumps(found, JSON_COMPACT);

    assert_string_equal(text, expected);
    free(text);
    json_decref(found);
    json_decref(told);
}

static void test_only_what_differs_is_there(void **state)
{
    static const struct told rows[] = {
        { "node.name", "a", "b", "c", NULL },
        { "mqtt.max_inflight", "32", "64", "32", NULL },
        { "mqtt.retry_interval", "30s", "30s", "30s", NULL },
    };
    (void)state;

    assert_differences(rows, ARRAY_LEN(rows),
                       "[{\"key\":\"mqtt.max_inflight\",\"values\":{\"a\":\"32\",\"b\":\"64\",\"c\":\"32\"}}]");
}

static void test_a_secret_is_compared_and_not_shown(void **state)
{
    static const struct told rows[] = {
        { "x.password", "******", "******", "******", "111" },
        { "y.password", "******", "******", "******", "121" },
    };
    (void)state;

    assert_differences(
        rows, ARRAY_LEN(rows),
        "[{\"key\":\"y.password\",\"values\":{\"a\":\"******\",\"b\":\"****** (another one)\",\"c\":\"******\"}}]");
}

static void test_an_element_that_some_lack_is_one_row(void **state)
{
    static const struct told rows[] = {
        { "listeners.tcp.own", "{...}", "-", "-", NULL },
        { "listeners.tcp.own.bind", "1884", "-", "-", NULL },
        { "listeners.tcp.\"a.b\"", "-", "-", "{...}", NULL },
        { "listeners.tcp.\"a.b\".bind", "-", "-", "1885", NULL },
    };
    (void)state;

    assert_differences(rows, ARRAY_LEN(rows),
                       "[{\"key\":\"listeners.tcp.own\",\"values\":{\"a\":\"{...}\",\"b\":null,\"c\":null}},"
                       "{\"key\":\"listeners.tcp.\\\"a.b\\\"\",\"values\":{\"a\":null,\"b\":null,\"c\":\"{...}\"}}]");
}

static void test_a_zone_repeats_nothing(void **state)
{
    static const struct told rows[] = {
        { "mqtt.max_inflight", "32", "64", "32", NULL },
        { "zones.default.mqtt.max_inflight", "32", "64", "32", NULL },
        { "zones.slow.mqtt.max_inflight", "1", "2", "1", NULL },
    };
    (void)state;

    assert_differences(rows, ARRAY_LEN(rows),
                       "[{\"key\":\"mqtt.max_inflight\",\"values\":{\"a\":\"32\",\"b\":\"64\",\"c\":\"32\"}},"
                       "{\"key\":\"zones.slow.mqtt.max_inflight\",\"values\":{\"a\":\"1\",\"b\":\"2\",\"c\":\"1\"}}]");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_what_differs_is_there),
        cmocka_unit_test(test_a_secret_is_compared_and_not_shown),
        cmocka_unit_test(test_an_element_that_some_lack_is_one_row),
        cmocka_unit_test(test_a_zone_repeats_nothing),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
