/* Rules in the JSON of a token: what is read, what concerns the client, what is refused. */
#include "auth/client_acl.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <arpa/inet.h>
#include <cmocka.h>

#include "auth/client_info.h"
#include "broker/lib/base/text/netmask.h"

static struct client_info *client(void)
{
    static const struct client_tls nothing;
    struct client_info            *ci = client_info_new(VIEW("c1"), VIEW("u1"), &nothing);

    ci->has_username = true;
    ci->zone = "default";
    ci->listener = "tcp:default";
    assert_int_equal(inet_pton(AF_INET6, "::ffff:10.0.0.7", &ci->peer_host), 1);
    return ci;
}

/* Each rule as "allow pubsub q7 r3 topic", joined by ';'; or the error. */
static void describe(const char *text, char *out, size_t size)
{
    struct client_info *ci = client();
    json_t             *json = json_loads(text, JSON_DECODE_ANY, NULL);
    struct client_acl  *acl = NULL;
    size_t              n = 0;

    assert_non_null(json);
    out[0] = '\0';
    if (client_acl_read(json, ci, 0, &acl, out, size) == ST_OK) {
        for (unsigned i = 0; i < acl->count; i++) {
            const struct client_acl_rule *r = &acl->rules[i];

            n += (size_t)snprintf(out + n, size - n, "%s%s %s%s q%u r%d%d %s%.*s", i ? ";" : "",
                                  r->allow ? "allow" : "deny", r->publish ? "p" : "", r->subscribe ? "s" : "", r->qos,
                                  r->retained, r->unretained, r->exact ? "=" : "", VIEW_ARG(r->topic));
        }
        if (acl->closed)
            (void)snprintf(out + n, size - n, ".");
    }
    client_acl_free(acl);
    json_decref(json);
    client_info_free(ci);
}

static void test_both_forms_are_read(void **state)
{
    static const struct { const char *json, *rules; } cases[] = {
        { "[]", "" },
        { "{}", "." },
        { "{\"pub\":[\"a\"],\"sub\":[\"eq b/#\",\"c\"],\"all\":[\"d\"]}",
          "allow p q7 r11 a;allow s q7 r11 =b/#;allow s q7 r11 c;allow ps q7 r11 d." },
        { "[{\"permission\":\"allow\",\"action\":\"publish\",\"topic\":\"t/${clientid}\"}]", "allow p q7 r11 t/${clientid}" },
        { "[{\"permission\":\"deny\",\"action\":\"all\",\"topics\":[\"a\",\"b\"],\"qos\":[1,2],\"retain\":true}]",
          "deny ps q6 r10 a;deny ps q6 r10 b" },
        { "[{\"permission\":\"deny\",\"action\":\"subscribe\",\"topic\":\"a\",\"qos\":\"0\",\"retain\":\"all\"}]", "deny s q1 r11 a" },
        { "[{\"permission\":\"deny\",\"action\":\"subscribe\",\"topic\":\"a\",\"retain\":false}]", "deny s q7 r01 a" },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        char got[400];

        describe(cases[i].json, got, sizeof(got));
        assert_string_equal(got, cases[i].rules);
    }
}

static void test_rules_about_others_are_left_out(void **state)
{
    static const struct { const char *condition; bool concerned; } cases[] = {
        { "\"username_re\":\"^u\"", true },          { "\"username_re\":\"^x\"", false },
        { "\"clientid_re\":\"1$\"", true },          { "\"clientid_re\":\"2$\"", false },
        { "\"ipaddr\":\"10.0.0.0/8\"", true },       { "\"ipaddr\":\"10.0.0.8\"", false },
        { "\"ipaddr\":\"fd00::/8\"", false },        { "\"zone\":\"default\"", true },
        { "\"zone\":\"z2\"", false },                { "\"zone_re\":\"z\"", false },
        { "\"listener\":\"tcp:default\"", true },    { "\"listener_re\":\"^ssl:\"", false },
        { "\"listener_re\":\"^tcp:\",\"username_re\":\"x\"", false },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        char json[200], got[200];

        (void)snprintf(json, sizeof(json), "[{\"permission\":\"allow\",\"action\":\"all\",\"topic\":\"a\",%s}]",
                       cases[i].condition);
        describe(json, got, sizeof(got));
        assert_string_equal(got, cases[i].concerned ? "allow ps q7 r11 a" : "");
    }
}

static void test_what_is_not_understood_is_refused_whole(void **state)
{
    static const struct { const char *json, *error; } cases[] = {
        { "1", "acl: is neither a list nor an object" },
        { "[1]", "acl: rule is not an object" },
        { "[{\"permission\":\"yes\",\"action\":\"all\",\"topic\":\"a\"}]", "acl: permission is neither allow nor deny" },
        { "[{\"permission\":\"allow\",\"action\":\"read\",\"topic\":\"a\"}]", "acl: action is none of publish, subscribe, all" },
        { "[{\"permission\":\"allow\",\"action\":\"all\"}]", "acl: topic is not a topic" },
        { "[{\"permission\":\"allow\",\"action\":\"all\",\"topic\":\"a\",\"qos\":3}]", "acl: qos is not 0, 1 or 2" },
        { "[{\"permission\":\"allow\",\"action\":\"all\",\"topic\":\"a\",\"retain\":7}]", "acl: retain is none of true, false, all" },
        { "[{\"permission\":\"allow\",\"action\":\"all\",\"topic\":\"a\",\"ipaddr\":\"x\"}]", "acl: rule has a condition that cannot be read" },
        { "[{\"permission\":\"allow\",\"action\":\"all\",\"topic\":\"a\",\"username_re\":\"(\"}]", "acl: rule has a condition that cannot be read" },
        { "{\"pub\":\"\"}", "acl: topic is not a topic" },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        char got[200];

        describe(cases[i].json, got, sizeof(got));
        assert_string_equal(got, cases[i].error);
    }
}

static void test_the_refusal_of_a_long_list_names_the_limit(void **state)
{
    json_t            *topics = json_array(), *json = json_pack("{s:o}", "pub", topics);
    struct client_acl *acl = NULL;
    char               error[200];
    (void)state;

    for (unsigned i = 0; i <= CLIENT_ACL_RULES_MAX; i++)
        (void)json_array_append_new(topics, json_string("t"));
    assert_int_equal(client_acl_read(json, NULL, 0, &acl, error, sizeof(error)), ST_INVALID);
    assert_string_equal(error, "acl: has more than 1000 rules; each topic counts as one");
    assert_int_equal(client_acl_read_up_to(json, CLIENT_ACL_RULES_MAX + 1, &acl, error, sizeof(error)), ST_OK);
    client_acl_free(acl);
    json_decref(json);
}

static void test_networks(void **state)
{
    static const char *const wrong[] = { "", "/", "10.0.0.0/33", "10.0.0.0/", "10.0.0.0/-1", "::/129", "host", "10.0.0.0/8x" };
    struct netmask           n;
    struct in6_addr          a;
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(wrong); i++)
        assert_false(netmask_parse(view_of(wrong[i]), &n));
    assert_true(netmask_parse(VIEW("0.0.0.0/0"), &n));
    assert_int_equal(inet_pton(AF_INET6, "::1", &a), 1);
    assert_false(netmask_contains(&n, &a));    /* every IPv4 address, and no other */
    assert_int_equal(inet_pton(AF_INET6, "::ffff:1.2.3.4", &a), 1);
    assert_true(netmask_contains(&n, &a));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_both_forms_are_read),
        cmocka_unit_test(test_rules_about_others_are_left_out),
        cmocka_unit_test(test_what_is_not_understood_is_refused_whole),
        cmocka_unit_test(test_the_refusal_of_a_long_list_names_the_limit),
        cmocka_unit_test(test_networks),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
