/* test_auto_subscribe.c - what a client is subscribed to when it connects. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/feature/auto_subscribe.c"
#include "tests/unit/broker/core/node.h"

static int setup(void **state)
{
    static const char *const settings[] = {
        "node.workers=1",
        "auto_subscribe.topics=[{topic=\"c/${clientid}/#\",qos=1,nl=1},{topic=\"u/${username}\",rh=2,rap=1}]", NULL
    };

    (void)state;
    node_start(settings);
    return 0;
}

/* A client of this name that has just connected. */
static struct connection *connect_as(struct view client_id, struct view username)
{
    static const struct client_tls nothing_told;
    struct connection             *c = node_connect(node_session(client_id), MQTT_5_0);

    c->client = client_info_new(client_id, username, &nothing_told);
    c->client->has_username = true;
    on_connected(c);
    return c;
}

static void leave(struct connection *c)
{
    client_info_free(c->client);
    c->client = NULL;
    node_disconnect(c, SESSION_NEVER_EXPIRES);
}

/* It has these filters (NULL: not so many) and no other. */
static void assert_subscribed(struct view client_id, struct view username, const char *const filters[2])
{
    struct connection  *c = connect_as(client_id, username);
    struct session     *s = c->session;
    struct topic_filter f;
    uint32_t            n = 0;

    on_connected(c);    /* when it comes back it has them already */
    for (; n < 2 && filters[n]; n++) {
        assert_true(topic_filter_parse(view_of(filters[n]), &f));
        assert_true(session_has_subscription(s, &f));
    }
    assert_int_equal(session_subscription_count(s), n);
    leave(c);
}

static void test_placeholders_stand_for_the_client(void **state)
{
    (void)state;
    assert_subscribed(VIEW("me"), VIEW("joe"), (const char *[]){ "c/me/#", "u/joe" });
}

static void test_a_name_brings_no_wildcard(void **state)
{
    (void)state;
    assert_subscribed(VIEW("+"), VIEW("joe"), (const char *[]){ "u/joe", NULL });
    assert_subscribed(VIEW("me"), VIEW("#"), (const char *[]){ "c/me/#", NULL });
}

static void test_options_are_those_of_the_setting(void **state)
{
    struct connection *c = connect_as(VIEW("me"), VIEW("joe"));
    struct session    *s = c->session;

    (void)state;
    for (uint32_t i = 0; i < s->subscriptions.capacity; i++) {
        const struct subscription *sub = s->subscriptions.slots[i];
        struct sub_options         o = subscription_options(sub);
        bool                       first = view_eq_str(filter_entry_filter(sub->member.entry), "c/me/#");

        assert_int_equal(o.qos, first ? 1 : 0);
        assert_int_equal(o.no_local, first);
        assert_int_equal(o.retain_handling, first ? 0 : 2);
        assert_int_equal(o.retain_as_published, !first);
    }
    leave(c);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_placeholders_stand_for_the_client, setup, node_teardown),
        cmocka_unit_test_setup_teardown(test_a_name_brings_no_wildcard, setup, node_teardown),
        cmocka_unit_test_setup_teardown(test_options_are_those_of_the_setting, setup, node_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
