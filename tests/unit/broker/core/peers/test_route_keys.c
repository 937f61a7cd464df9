/* test_route_keys.c - no topic that a filter matches is missed, whatever comes and goes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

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
    t.levels.count = 0;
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

/* Number n in base `count`, with a word for each digit. */
static void spell(char text[static 32], const char *const *words, unsigned count, unsigned levels, unsigned n)
{
    size_t len = 0;

    for (unsigned i = 0; i < levels; i++, n /= count)
        len += (size_t)snprintf(text + len, 32 - len, "%s%s", i ? "/" : "", words[n % count]);
}

static void check_shaped_filter(const char *filter)
{
    static const char *const words[] = { "a", "b", "", "$c" };
    uint32_t                 shape = route_shape_of(view_of(filter));
    struct key_set           s = { .used = 0 };
    char                     topic[32];

    assert_true(shape_list_add(&s.shapes, shape));
    key_set_add(&s, route_shaped_key_of(view_of(filter), shape, false));
    for (unsigned levels = 1; levels <= 4; levels++) {
        for (unsigned n = 0; n < 1u << 2 * levels; n++) {
            bool matches, may_be_too_short = strstr(filter, "+/#") != NULL;

            spell(topic, words, ARRAY_LEN(words), levels, n);
            matches = *topic && topic_matches(view_of(filter), view_of(topic));
            if (*topic && (matches || !may_be_too_short) && wants(&s, topic, false) != matches)
                fail_msg("%s, %s", filter, topic);
        }
    }
    key_set_clear(&s);
}

static void test_a_filter_with_a_shape_wants_just_what_it_matches(void **state)
{
    static const char *const words[] = { "a", "", "+", "#" };
    char                     filter[32];
    unsigned                 shaped = 0;

    (void)state;
    for (unsigned levels = 1; levels <= 4; levels++) {
        for (unsigned n = 0; n < 1u << 2 * levels; n++) {
            const char *hash;

            spell(filter, words, ARRAY_LEN(words), levels, n);
            hash = strchr(filter, '#');
            if ((hash && hash[1]) || !route_shape_of(view_of(filter)))
                continue;
            check_shaped_filter(filter);
            shaped++;
        }
    }
    assert_true(shaped > 50);
    assert_true(route_shape_of(VIEW("+")) && route_shape_of(VIEW("+/a/#")) && route_shape_of(VIEW("a/+/b")));
    assert_false(route_shape_of(VIEW("#")) || route_shape_of(VIEW("+/#")) || route_shape_of(VIEW("a/+")));
    qsbr_barrier();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_matches_is_wanted),
        cmocka_unit_test(test_what_is_elsewhere_is_not),
        cmocka_unit_test(test_durable_sessions_want_qos_0_only),
        cmocka_unit_test(test_many_come_and_go),
        cmocka_unit_test(test_a_filter_with_a_shape_wants_just_what_it_matches),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
