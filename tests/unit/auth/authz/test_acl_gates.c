/* test_acl_gates.c - the hashes of a long list never skip a rule that matches. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "auth/authz/acl_file.h"
#include "auth/client_info.h"
#include "broker/lib/base/buffer.h"

static const char *const filters[] = {
    "a/+/b",   "a/+/b/#", "+/+/b",           "+/b/a",           "a/b/b",    "b/a/b",   "a/+/",
    "+//b",    "a/+/#",   "+/${clientid}/b", "${clientid}/+/b", "eq a/+/b", "a/+/$/b", "+/+/+/+/+/+/+/a/b",
};
static const char *const topics[] = {
    "a",    "a/b",     "a/a/b",   "a/b/b", "a/b/a", "b/a/b", "a/b/",    "a//b",
    "//b",  "a/a/b/b", "a/b/a/b", "a/+/b", "a/+/+", "a/#",   "a/b/$/b", "a/a/b/a/a/a/a/a/b",
};

static struct acl_rules *denial_behind(unsigned other_rules, const char *first, const char *second)
{
    struct buffer     text = { 0 };
    struct acl_rules *rules = NULL;
    struct acl_error  error;

    for (unsigned i = 0; i < other_rules; i++)
        buffer_printf(&text, "{deny, all, all, [\"z/+/other%u\"]}.\n", i);
    buffer_printf(&text, "{deny, all, all, [\"%s\", \"%s\"]}.\n", first, second);
    assert_int_equal(acl_text_parse(buffer_view(&text), "test", true, &rules, &error), ST_OK);
    buffer_fini(&text);
    return rules;
}

static bool is_denied(const struct acl_rules *rules, enum auth_action action, const char *topic)
{
    const struct acl_settings settings = { .value_slash = true, .strict_filters = true };
    const struct client_info  client = { .client_id = VIEW("a/b") };
    const struct auth_access  access = { .action = action, .topic = view_of(topic) };
    struct acl_question       q;

    acl_question_init(&q, &client, &access, &settings);
    return acl_rules_match(rules, &q) != NULL;
}

static void compare_lists(const char *first, const char *second)
{
    struct acl_rules *alone = denial_behind(0, first, second), *gated = denial_behind(20, first, second);
    unsigned          denied = 0;

    for (size_t i = 0; i < ARRAY_LEN(topics); i++) {
        assert_int_equal(is_denied(gated, AUTH_PUBLISH, topics[i]), is_denied(alone, AUTH_PUBLISH, topics[i]));
        assert_int_equal(is_denied(gated, AUTH_SUBSCRIBE, topics[i]), is_denied(alone, AUTH_SUBSCRIBE, topics[i]));
        denied += is_denied(gated, AUTH_PUBLISH, topics[i]);
    }
    assert_in_range(denied, 1, ARRAY_LEN(topics) - 1);
    acl_rules_free(alone);
    acl_rules_free(gated);
}

static void test_a_rule_decides_the_same_in_a_long_list(UNUSED void **state)
{
    for (size_t i = 0; i < ARRAY_LEN(filters); i++)
        for (size_t k = 0; k < ARRAY_LEN(filters); k++)
            compare_lists(filters[i], filters[k]);
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_a_rule_decides_the_same_in_a_long_list) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
