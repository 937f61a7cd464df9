/* test_exclusive.c - one holder of a topic at a time. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#include "tests/unit/broker/core/node.h"

#include "broker/core/routing/exclusive.h"

static int setup(void **state)
{
    static const char *const settings[] = { "node.workers=1", NULL };

    (void)state;
    node_start(settings);
    return 0;
}

static bool may_hold(struct view client_id, struct view filter)
{
    struct session *s = node_session(client_id);
    bool            ok = exclusive_acquire(s, filter);

    if (ok)
        exclusive_release(s, filter);
    session_end(s, SESSION_CLOSED);
    return ok;
}

static void test_one_client_holds_a_topic_and_may_ask_again(void **state)
{
    struct session *s = node_session(VIEW("a"));

    (void)state;
    assert_true(exclusive_acquire(s, VIEW("t")));
    assert_true(exclusive_acquire(s, VIEW("t")));
    assert_false(may_hold(VIEW("b"), VIEW("t")));
    assert_true(may_hold(VIEW("b"), VIEW("t/1")));
    exclusive_release(s, VIEW("t"));
    assert_true(may_hold(VIEW("b"), VIEW("t")));
}

/* The client's next session may hold the topic before its last one is cleared away. */
static void test_what_the_next_session_holds_the_last_does_not_release(void **state)
{
    struct session *last = node_session(VIEW("a"));
    struct session  next = { .entry = last->entry, .serial = last->serial + 1 };

    (void)state;
    assert_true(exclusive_acquire(last, VIEW("t")));
    assert_true(exclusive_acquire(&next, VIEW("t")));
    exclusive_release(last, VIEW("t"));
    assert_false(may_hold(VIEW("b"), VIEW("t")));
    exclusive_release(&next, VIEW("t"));
    assert_true(may_hold(VIEW("b"), VIEW("t")));
}

static void test_a_holding_ends_with_its_session(void **state)
{
    struct session *s = node_session(VIEW("a"));

    (void)state;
    assert_true(exclusive_acquire(s, VIEW("t")));
    (void)node_subscribe(s, "$exclusive/t", 1);
    (void)node_subscribe(s, "t", 0);    /* does not make it a plain one */
    assert_false(may_hold(VIEW("b"), VIEW("t")));
    session_end(s, SESSION_EXPIRED);
    assert_true(may_hold(VIEW("b"), VIEW("t")));
}

/* Looking at all holdings for each would never end. */
static void test_releasing_looks_at_what_is_released(void **state)
{
    enum { COUNT = 100000 };
    struct session *s = node_session(VIEW("a"));
    char            topic[32];

    (void)state;
    for (int release = 0; release < 2; release++) {
        for (int i = 0; i < COUNT; i++) {
            struct view t = { topic, (size_t)snprintf(topic, sizeof(topic), "t/%d", i) };

            if (release)
                exclusive_release(s, t);
            else
                assert_true(exclusive_acquire(s, t));
        }
    }
    assert_true(may_hold(VIEW("b"), VIEW("t/99999")));
}

struct walk {
    struct session *session;
    unsigned        seen;
};

/* Others go on meanwhile: they acquire so many that the table grows, and give up what was seen. */
static void on_holding(void *arg, struct view filter, struct view client_id)
{
    struct walk *walk = arg;
    char         topic[32];

    assert_true(view_eq_str(client_id, "a"));
    if (filter.p[0] == 'x')
        return;
    for (unsigned i = 0; i < 4; i++) {
        struct view t = { topic, (size_t)snprintf(topic, sizeof(topic), "x/%u", 4 * walk->seen + i) };

        assert_true(exclusive_acquire(walk->session, t));
    }
    assert_true(exclusive_forget(filter));
    walk->seen++;
}

static void test_an_operator_sees_each_once_while_others_go_on(void **state)
{
    enum { COUNT = 1000 };
    struct walk walk = { .session = node_session(VIEW("a")) };
    char        topic[32];

    (void)state;
    exclusive_each(on_holding, &walk);
    assert_int_equal(walk.seen, 0);
    for (int i = 0; i < COUNT; i++)
        assert_true(exclusive_acquire(walk.session, (struct view){ topic, (size_t)snprintf(topic, sizeof(topic), "t/%d", i) }));
    exclusive_each(on_holding, &walk);
    assert_int_equal(walk.seen, COUNT);
    for (int i = 0; i < 4 * COUNT; i++)
        assert_true(exclusive_forget((struct view){ topic, (size_t)snprintf(topic, sizeof(topic), "x/%d", i) }));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_one_client_holds_a_topic_and_may_ask_again, setup, node_teardown),
        cmocka_unit_test_setup_teardown(test_what_the_next_session_holds_the_last_does_not_release, setup,
                                        node_teardown),
        cmocka_unit_test_setup_teardown(test_a_holding_ends_with_its_session, setup, node_teardown),
        cmocka_unit_test_setup_teardown(test_releasing_looks_at_what_is_released, setup, node_teardown),
        cmocka_unit_test_setup_teardown(test_an_operator_sees_each_once_while_others_go_on, setup, node_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
