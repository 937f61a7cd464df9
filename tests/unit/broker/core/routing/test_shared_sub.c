/* test_shared_sub.c - groups and their members; most strategies are tested in tests/integration/protocol/test_shared_groups.py. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <time.h>

#include <cmocka.h>

#include "tests/unit/broker/core/node.h"

#include "broker/core/routing/router.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/lib/base/metrics.h"

static int setup(void **state)
{
    static const char *const settings[] = { "node.workers=2", "mqtt.max_mqueue_len=1000",
                                            "mqtt.shared_subscription_strategy=round_robin_per_group", NULL };

    (void)state;
    node_start(settings);
    return 0;
}

static void publish(const char *topic, int count)
{
    for (int i = 0; i < count; i++) {
        struct message *m = node_message(topic, "x", 1);

        (void)router_publish(this_worker, m);
        message_unref(m);
    }
}

static uint32_t queued(const struct session *s)
{
    return s->mqueue ? s->mqueue->count : 0;
}

static void test_each_message_goes_to_one_member(void **state)
{
    struct session *a = node_session(VIEW("a"));
    struct session *b = node_session(VIEW("b"));

    (void)state;
    (void)node_subscribe(a, "$share/g/t/+", 1);
    (void)node_subscribe(b, "$share/g/t/+", 1);
    publish("t/1", 10);
    assert_int_equal(queued(a), 5);
    assert_int_equal(queued(b), 5);
}

static void test_groups_of_one_filter_and_the_queue_are_told_apart(void **state)
{
    static const char *const filters[] = { "$share/g/t", "$share/h/t", "$queue/t", "$share/g/u" };
    struct session          *s = node_session(VIEW("s"));

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(filters); i++)
        assert_int_equal(node_subscribe(s, filters[i], 1), SUBSCRIBED_NEW);
    publish("t", 1);
    assert_int_equal(queued(s), 3);
    for (size_t i = 0; i < ARRAY_LEN(filters); i++) {
        assert_int_equal(node_subscribe(s, filters[i], 0), SUBSCRIBED_AGAIN);
        assert_int_equal(node_unsubscribe(s, filters[i]), ST_OK);
        assert_int_equal(node_unsubscribe(s, filters[i]), ST_NOT_FOUND);
        assert_int_equal(session_subscription_count(s), ARRAY_LEN(filters) - 1 - i);
    }
    assert_int_equal(topic_index_filters(node->index), 0);
}

static void test_who_is_connected_is_preferred_and_who_leaves_gets_nothing(void **state)
{
    struct session    *away = node_session(VIEW("away"));
    struct session    *here = node_session(VIEW("here"));
    struct session    *leaving = node_session(VIEW("leaving"));
    struct connection *c = node_connect(here, MQTT_5_0);

    (void)state;
    (void)node_subscribe(away, "$share/g/t", 0);
    (void)node_subscribe(here, "$share/g/t", 0);
    (void)node_subscribe(leaving, "$share/g/t", 0);
    leaving->presence = SESSION_LEAVING;
    publish("t", 6);
    assert_int_equal(node_sent_count(c), 6);
    node_disconnect(c, SESSION_NEVER_EXPIRES);
    publish("t", 6);
    assert_int_equal(queued(away) + queued(here), 6);
    assert_int_equal(queued(leaving), 0);
    away->presence = here->presence = SESSION_LEAVING;
    publish("t", 1);
    assert_int_equal(queued(away) + queued(here) + queued(leaving), 6);
}

/* A member's worker. Its client disconnects at any moment, and the worker needs the group's lock before the next one connects. */
struct flapping {
    struct session *session;
    atomic_uint     picks;
    atomic_bool     done;
    bool            was_locked_out;
};

static bool next_pick_ends(struct flapping *f)
{
    unsigned before = f->picks;
    time_t   limit = time(NULL) + 30;

    while (f->picks == before && time(NULL) < limit)
        (void)nanosleep(&(struct timespec){ .tv_nsec = 20000 }, NULL);
    return f->picks != before;
}

static void *flap(void *arg)
{
    struct flapping *f = arg;

    for (int i = 0; i < 100 && !f->was_locked_out; i++) {
        (void)next_pick_ends(f);
        f->session->presence = SESSION_AWAY;
        f->was_locked_out = !next_pick_ends(f);
        f->session->presence = SESSION_PRESENT;
    }
    f->done = true;
    return NULL;
}

static void test_a_pick_ends_when_the_last_member_with_room_disconnects_during_it(void **state)
{
    struct flapping f = { .session = node_session(VIEW("only")) };
    struct shared_group *g;
    struct message *m = node_message("t", "x", 1);
    pthread_t       thread;

    (void)state;
    (void)node_subscribe(f.session, "$share/g/t", 1);
    g = f.session->shared->group;
    f.session->shared->room = 1;
    assert_int_equal(pthread_create(&thread, NULL, flap, &f), 0);
    while (!f.done) {
        (void)pthread_mutex_lock(&g->lock);
        (void)shared_pick_with_room(this_worker, g, m, 0);
        (void)pthread_mutex_unlock(&g->lock);
        f.picks++;
    }
    assert_int_equal(pthread_join(thread, NULL), 0);
    assert_false(f.was_locked_out);
    assert_ptr_equal(shared_pick_with_room(this_worker, g, m, 0), f.session->shared);
    f.session->presence = SESSION_AWAY;
    message_unref(m);
}

static int setup_sticky(void **state)
{
    static const char *const settings[] = { "node.workers=1", "mqtt.shared_subscription_strategy=sticky",
                                            "mqtt.shared_subscription_initial_sticky_pick=hash_topic", NULL };

    (void)state;
    node_start(settings);
    return 0;
}

/* Each publisher stays with the member it began with; where it begins is the topic's, not the publisher's. */
static void test_a_sticky_group_begins_where_it_is_told_to(void **state)
{
    struct session *members[] = { node_session(VIEW("a")), node_session(VIEW("b")), node_session(VIEW("c")) };
    uint32_t        most = 0;

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(members); i++)
        (void)node_subscribe(members[i], "$share/g/t", 1);
    for (uint64_t publisher = 1; publisher <= 30; publisher++) {
        struct message *m = node_message("t", "x", 1);

        m->publisher = publisher;
        (void)router_publish(this_worker, m);
        message_unref(m);
    }
    for (size_t i = 0; i < ARRAY_LEN(members); i++)
        most = max_u32(most, queued(members[i]));
    assert_int_equal(most, 30);
}

static int setup_random(void **state)
{
    static const char *const settings[] = { "node.workers=1", "mqtt.max_mqueue_len=10000",
                                            "mqtt.shared_subscription_strategy=random", NULL };

    (void)state;
    node_start(settings);
    return 0;
}

/* Of one publisher and topic: all have about the same, and who had the last one has the next as often as the others. The bounds
 * are seven times what chance may do. */
static void test_a_random_group_has_neither_favourites_nor_an_order(void **state)
{
    enum { MESSAGES = 3000, SHARE = MESSAGES / 3, CHANCE = 190 };
    struct session *members[] = { node_session(VIEW("a")), node_session(VIEW("b")), node_session(VIEW("c")) };
    unsigned        again = 0;
    size_t          last = 0;

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(members); i++)
        (void)node_subscribe(members[i], "$share/g/t", 1);
    for (unsigned n = 0; n < MESSAGES; n++) {
        uint32_t before[] = { queued(members[0]), queued(members[1]), queued(members[2]) };
        size_t   taker = 0;

        publish("t", 1);
        while (taker < 2 && queued(members[taker]) == before[taker])
            taker++;
        again += taker == last;
        last = taker;
    }
    for (size_t i = 0; i < ARRAY_LEN(members); i++)
        assert_in_range(queued(members[i]), SHARE - CHANCE, SHARE + CHANCE);
    assert_in_range(again, SHARE - CHANCE, SHARE + CHANCE);
}

/* On its way between workers when the member's session ends. */
static void test_a_message_on_its_way_goes_to_another_when_the_member_leaves(void **state)
{
    struct session    *going;
    struct session    *staying = node_session(VIEW("staying"));
    struct connection *c;

    (void)state;
    (void)node_subscribe(staying, "$share/g/t", 1);
    node_on(1);
    going = node_session(VIEW("going"));
    (void)node_subscribe(going, "$share/g/t", 1);
    c = node_connect(going, MQTT_5_0);
    node_on(0);
    publish("t", 1);
    node_turn();    /* the batch is posted */
    node_on(1);
    going->presence = SESSION_LEAVING;
    node_turn();
    assert_int_equal(node_sent_count(c), 0);
    node_disconnect(c, SESSION_NEVER_EXPIRES);
    node_on(0);
    node_turn();
    assert_int_equal(queued(staying), 1);
}

/* Walking the session's memberships for each would never end. */
static void test_joining_and_leaving_do_not_look_at_the_other_groups(void **state)
{
    enum { COUNT = 100000 };
    struct session *s = node_session(VIEW("s"));
    long long       before = metric_get(METRIC_SUBSCRIPTIONS_SHARED_COUNT);
    char            filter[32];

    (void)state;
    for (int i = 0; i < COUNT; i++) {
        (void)snprintf(filter, sizeof(filter), "$share/g/t/%d", i);
        assert_int_equal(node_subscribe(s, filter, 1), SUBSCRIBED_NEW);
    }
    assert_int_equal(metric_get(METRIC_SUBSCRIPTIONS_SHARED_COUNT) - before, COUNT);
    for (int i = 0; i < COUNT; i += 2) {
        (void)snprintf(filter, sizeof(filter), "$share/g/t/%d", i);
        assert_int_equal(node_unsubscribe(s, filter), ST_OK);
    }
    assert_int_equal(session_subscription_count(s), COUNT / 2);
    assert_false(shared_leave_some(s, COUNT / 4));
    assert_int_equal(s->shared_count, COUNT / 4);
    assert_true(shared_leave_some(s, COUNT));
    assert_int_equal(metric_get(METRIC_SUBSCRIPTIONS_SHARED_COUNT), before);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, node_teardown)
        TEST(test_each_message_goes_to_one_member),
        TEST(test_groups_of_one_filter_and_the_queue_are_told_apart),
        TEST(test_who_is_connected_is_preferred_and_who_leaves_gets_nothing),
        TEST(test_a_pick_ends_when_the_last_member_with_room_disconnects_during_it),
        TEST(test_a_message_on_its_way_goes_to_another_when_the_member_leaves),
        TEST(test_joining_and_leaving_do_not_look_at_the_other_groups),
        cmocka_unit_test_setup_teardown(test_a_random_group_has_neither_favourites_nor_an_order, setup_random,
                                        node_teardown),
        cmocka_unit_test_setup_teardown(test_a_sticky_group_begins_where_it_is_told_to, setup_sticky, node_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
