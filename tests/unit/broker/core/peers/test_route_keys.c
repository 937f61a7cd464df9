/* test_route_keys.c - no topic that a filter matches is missed, whatever comes and goes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/peers/route_keys.h"
#include "broker/lib/base/qsbr.h"
#include "broker/lib/mqtt/topic.h"

static bool wants(const struct key_set *s, const char *topic, bool qos0)
{
    struct topic_keys t;

    t.topic = view_of(topic);
    t.qos0 = qos0;
    t.known = 0;
    key_set_fetch(s, &t);
    return key_set_wants(s, &t);
}

static void add(struct key_set *s, const char *filter, bool durable)
{
    unsigned depth;
    uint32_t key = route_key_of(view_of(filter), durable, &depth);

    key_set_look_at(s, UINT64_C(1) << depth);
    key_set_add(s, key);
}

static void test_what_matches_is_wanted(void **state)
{
    static const struct {
        const char *filter;
        const char *topic;
    } pairs[] = {
        { "a/b", "a/b" },     { "a/+", "a/b" },   { "a/#", "a" },         { "a/#", "a/b/c" }, { "#", "a" },
        { "+", "a" },         { "+/b", "a/b" },   { "/+", "/a" },         { "//#", "//" },    { "a//+", "a//b" },
        { "$SYS/#", "$SYS/x" }, { "a/+/c", "a/b/c" }, { "a/b/+/d/#", "a/b/c/d" },
    };

    (void)state;
    for (unsigned i = 0; i < ARRAY_LEN(pairs); i++) {
        struct key_set s = { .used = 0 };

        add(&s, pairs[i].filter, false);
        assert_true(wants(&s, pairs[i].topic, false));
        key_set_clear(&s);
        assert_false(wants(&s, pairs[i].topic, false));
    }
}

static void test_what_is_elsewhere_is_not(void **state)
{
    struct key_set s = { .used = 0 };

    (void)state;
    add(&s, "a/b", false);
    add(&s, "plant/7/#", false);
    assert_false(wants(&s, "a/c", true));
    assert_false(wants(&s, "a/b/c", true));
    assert_false(wants(&s, "plant/8/x", true));
    add(&s, "+/x", false);
    assert_true(wants(&s, "plant/8/x", true));
    assert_false(wants(&s, "$SYS/x", true));    /* [MQTT-4.7.2-1] */
    key_set_clear(&s);
}

static void test_durable_sessions_want_qos_0_only(void **state)
{
    struct key_set s = { .used = 0 };

    (void)state;
    add(&s, "a/#", true);
    assert_true(wants(&s, "a/b", true));
    assert_false(wants(&s, "a/b", false));
    key_set_clear(&s);
}

/* 40,000 filters in waves; those that are there are always found, and few others. */
static void test_many_come_and_go(void **state)
{
    enum { FILTERS = 40000 };
    struct key_counts counts = { .used = 0 };
    struct key_set    s = { .used = 0 };
    unsigned          strangers = 0, depth;
    char              text[32];

    (void)state;
    for (unsigned wave = 0; wave < 3; wave++) {
        for (unsigned i = 0; i < FILTERS; i++) {
            uint32_t key;

            (void)snprintf(text, sizeof(text), "dev/%u/%s", i, i % 2 ? "+" : "state");
            key = route_key_of(view_of(text), false, &depth);
            key_set_look_at(&s, UINT64_C(1) << depth);
            if (i % 3 == wave) {    /* goes again: those of the wave before */
                if (wave > 0 && key_counts_remove(&counts, key))
                    key_set_remove(&s, key);
            } else if (wave == 0 && key_counts_add(&counts, key)) {
                key_set_add(&s, key);
            }
        }
    }
    for (unsigned i = 0; i < FILTERS; i++) {
        (void)snprintf(text, sizeof(text), "dev/%u/state", i);
        if (i % 3 == 0)    /* never came */
            strangers += wants(&s, text, true);
        else
            assert_false(wants(&s, text, true));    /* came, and went */
    }
    assert_true(strangers < 10);
    for (unsigned i = 0; i < FILTERS; i++) {
        (void)snprintf(text, sizeof(text), "dev/%u/#", i);
        if (key_counts_add(&counts, route_key_of(view_of(text), false, &depth)))
            key_set_add(&s, route_key_of(view_of(text), false, &depth));
    }
    for (unsigned i = 0; i < FILTERS; i++) {
        (void)snprintf(text, sizeof(text), "dev/%u/any/thing", i);
        assert_true(wants(&s, text, false));
    }
    key_set_clear(&s);
    key_counts_free(&counts);
    qsbr_barrier();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_matches_is_wanted),
        cmocka_unit_test(test_what_is_elsewhere_is_not),
        cmocka_unit_test(test_durable_sessions_want_qos_0_only),
        cmocka_unit_test(test_many_come_and_go),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
