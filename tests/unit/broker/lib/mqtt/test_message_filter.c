/* test_message_filter.c - conditions on User Properties: which are any, and what passes them. */
#include "tests/unit/broker/lib/mqtt/wire.h"

#include "broker/lib/mqtt/message_filter.h"
#include "broker/lib/mqtt/property.h"

static void test_conditions_stand_behind_the_first_question_mark(void **state)
{
    struct view filter = VIEW("a/+?room=1?");
    struct view plain = VIEW("a/b");

    (void)state;
    assert_true(view_eq_str(message_filter_split(&filter), "room=1?"));
    assert_true(view_eq_str(filter, "a/+"));
    assert_null(message_filter_split(&plain).p);
    assert_true(view_eq_str(plain, "a/b"));
}

static void test_a_condition_is_a_key_a_comparison_and_a_value(void **state)
{
    static const struct { struct view text; bool valid; } cases[] = {
        { VIEW("a=b"), true },        { VIEW("a="), true },            { VIEW("a=b=c"), true },
        { VIEW("a=1&b>2"), true },    { VIEW("a>=-2.5e3"), true },     { VIEW("a<=2&b<3"), true },
        { VIEW(""), false },          { VIEW("a"), false },            { VIEW("=b"), false },
        { VIEW("a=1&"), false },      { VIEW("a=1&&b=2"), false },     { VIEW("a>"), false },
        { VIEW("a>b"), false },       { VIEW("a>0x10"), false },       { VIEW("a>inf"), false },
        { VIEW("a>1111111111111111111111111111111111111111111111111111111111111111"), false },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct view text = exact(cases[i].text);

        if (message_filter_valid(text) != cases[i].valid)
            fail_msg("%.*s", VIEW_ARG(text));
        exact_free(text);
    }
}

static void test_all_conditions_must_hold(void **state)
{
    static const struct { struct view text; bool passes; } cases[] = {
        { VIEW_NONE, true },
        { VIEW("room=A"), true },             { VIEW("room=a"), false },     { VIEW("room=B"), true },
        { VIEW("room=A&temp>20"), true },     { VIEW("room=A&temp>21.5"), false },
        { VIEW("temp>=21.50"), true },        { VIEW("temp<100"), true },    { VIEW("temp<=21"), false },
        { VIEW("temp=21.50"), false },        { VIEW("room>1"), false },     { VIEW("floor=1"), false },
        { VIEW("kind="), true },
    };
    struct buffer props;

    (void)state;
    buffer_init(&props);
    props_put_view(&props, PROP_CONTENT_TYPE, VIEW("floor"));
    props_put_pair(&props, VIEW("room"), VIEW("A"));
    props_put_pair(&props, VIEW("temp"), VIEW("21.5"));
    props_put_pair(&props, VIEW("room"), VIEW("B"));
    props_put_pair(&props, VIEW("kind"), VIEW(""));
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        if (message_filter_passes(cases[i].text, buffer_view(&props)) != cases[i].passes)
            fail_msg("%.*s", VIEW_ARG(cases[i].text));
    }
    assert_false(message_filter_passes(VIEW("room=A"), VIEW_NONE));
    buffer_fini(&props);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_conditions_stand_behind_the_first_question_mark),
        cmocka_unit_test(test_a_condition_is_a_key_a_comparison_and_a_value),
        cmocka_unit_test(test_all_conditions_must_hold),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
