/* test_retained_order.c - every message once, in an order that is the same for whoever goes on in the middle. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/durable/session/durable_session.h"
#include "broker/feature/retainer/retained_order.h"
#include "broker/lib/mqtt/message.h"

enum { TOPICS = 20000, OTHERS = 500 };    /* so many want several passes */

static struct retained_store *filled(void)
{
    struct retained_store *rs = retained_store_new();

    for (unsigned i = 0; i < TOPICS + OTHERS; i++) {
        char            topic[32];
        int             len = snprintf(topic, sizeof(topic), i < TOPICS ? "a/%u/x" : "b/%u", i);
        struct message *m = message_new(&(struct message_parts){ .topic = { topic, (size_t)len }, .payload = VIEW("x") });

        assert_true(retained_put(rs, m));
        message_unref(m);
    }
    return rs;
}

/* Takes up to `max` above `after`, and returns where that ended; *count grows. */
static uint64_t take(struct retained_store *rs, uint64_t after, unsigned max, unsigned *count)
{
    struct retained_order *o = retained_order_new(rs, VIEW("a/#"), after);
    unsigned               nodes = 100, turns = 0;
    struct message        *m = NULL;
    enum order_step        step = ORDER_LATER;

    for (unsigned taken = 0; taken < max && (step = retained_order_look(o, &nodes, &m)) != ORDER_END;) {
        uint64_t at;

        assert_true(turns++ < 1000 * 1000);
        if (step == ORDER_LATER) {
            assert_int_equal(nodes, 0);
            nodes = 100;
            continue;
        }
        at = durable_retained_order(message_topic(m));
        assert_true(at > after && view_starts_with(message_topic(m), VIEW("a/")));
        after = at;
        retained_order_take(o);
        taken++;
        ++*count;
    }
    retained_order_free(o);
    return after;
}

static void test_all_come_once_in_order(void **state)
{
    struct retained_store *rs = filled();
    unsigned               count = 0;
    (void)state;

    (void)take(rs, 0, UINT32_MAX, &count);
    assert_int_equal(count, TOPICS);
    retained_store_free(rs);
}

static void test_another_goes_on_where_one_was(void **state)
{
    struct retained_store *rs = filled();
    unsigned               count = 0;
    uint64_t               at = 0;
    (void)state;

    for (unsigned i = 0; i < 5; i++)
        at = take(rs, at, 3000 + i, &count);
    assert_int_equal(count, 5 * 3000 + 10);
    (void)take(rs, at, UINT32_MAX, &count);
    assert_int_equal(count, TOPICS);
    retained_store_free(rs);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_all_come_once_in_order),
        cmocka_unit_test(test_another_goes_on_where_one_was),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
