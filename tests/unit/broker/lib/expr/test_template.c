/* test_template.c - what is a placeholder, and what becomes of one without a value. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/expr/template.h"

/* Knows clientid, username (empty) and client_attrs.site; notes what it was asked in arg. */
static bool lookup(void *arg, struct view name, struct buffer *out)
{
    static const struct { const char *name, *value; } values[] = {
        { "clientid", "c1" }, { "username", "" }, { "client_attrs.site", "north/2" }, { "user-name_2", "u" }, { ".", "{}" },
    };
    unsigned *asked = arg;

    (*asked)++;
    for (size_t i = 0; i < ARRAY_LEN(values); i++) {
        if (view_eq_str(name, values[i].name)) {
            buffer_append(out, values[i].value, strlen(values[i].value));
            return true;
        }
    }
    return false;
}

static void test_rendering(void **state)
{
    static const struct { const char *text, *keep, *empty; bool all_known; unsigned names; } cases[] = {
        { "", "", "", true, 0 },
        { "plain/topic", "plain/topic", "plain/topic", true, 0 },
        { "${clientid}", "c1", "c1", true, 1 },
        { "a/${clientid}/b", "a/c1/b", "a/c1/b", true, 1 },
        { "${clientid}${clientid}", "c1c1", "c1c1", true, 2 },
        { "${client_attrs.site}/${username}/x", "north/2//x", "north/2//x", true, 2 },
        { "${.client_attrs.site}", "north/2", "north/2", true, 1 },
        { "${user-name_2}", "u", "u", true, 1 },
        { "${.}", "{}", "{}", true, 1 },
        { "a/${unknown}/b", "a/${unknown}/b", "a//b", false, 1 },
        { "${.unknown}", "${.unknown}", "", false, 1 },
        { "$", "$", "$", true, 0 },
        { "$${clientid}$", "$c1$", "$c1$", true, 1 },
        { "${$}{clientid}", "${clientid}", "${clientid}", true, 0 },
        { "${}", "${}", "${}", true, 0 },
        { "${clientid", "${clientid", "${clientid", true, 0 },
        { "${client id}", "${client id}", "${client id}", true, 0 },
        { "${a${clientid}", "${ac1", "${ac1", true, 1 },
        { "$share/${clientid}/#", "$share/c1/#", "$share/c1/#", true, 1 },
        { "{clientid}", "{clientid}", "{clientid}", true, 0 },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct text_template *t = template_new(view_of(cases[i].text));
        struct buffer    b;
        unsigned         asked = 0;

        buffer_init(&b);
        assert_int_equal(template_name_count(t), cases[i].names);
        assert_true(view_eq_str(template_text(t), cases[i].text));
        assert_true(template_render(t, lookup, &asked, TEMPLATE_KEEP, &b));
        assert_int_equal(asked, cases[i].names);
        if (!view_eq_str(buffer_view(&b), cases[i].keep))
            fail_msg("\"%s\": \"%.*s\"", cases[i].text, VIEW_ARG(buffer_view(&b)));
        buffer_clear(&b);
        assert_true(template_render(t, lookup, &asked, TEMPLATE_EMPTY, &b));
        assert_true(view_eq_str(buffer_view(&b), cases[i].empty));
        buffer_clear(&b);
        buffer_append(&b, "before", 6);
        assert_int_equal(template_render(t, lookup, &asked, TEMPLATE_FAIL, &b), cases[i].all_known);
        if (!cases[i].all_known)
            assert_true(view_eq(buffer_view(&b), VIEW("before")));
        buffer_fini(&b);
        template_free(t);
    }
    template_free(NULL);
}

static void test_names_are_listed_for_checking(void **state)
{
    struct text_template *t = template_new(VIEW("${clientid}/x/${.client_attrs.site}${$}"));

    (void)state;
    assert_int_equal(template_name_count(t), 2);
    assert_true(view_eq(template_name(t, 0), VIEW("clientid")));
    assert_true(view_eq(template_name(t, 1), VIEW("client_attrs.site")));
    template_free(t);
}

static bool put_value(void *value, UNUSED struct view name, struct buffer *out)
{
    buffer_append_view(out, view_of(value));
    return true;
}

static void test_a_value_cannot_change_the_text_around_it(void **state)
{
    static const struct {
        enum template_escape escape;
        const char          *text, *value, *wanted;    /* NULL: refused */
    } cases[] = {
        { TEMPLATE_ESCAPE_JSON, "{\"t\":\"${v}\"}", "\"A\"\\\n\xc3\xa9", "{\"t\":\"\\\"A\\\"\\\\\\u000a\xc3\xa9\"}" },
        { TEMPLATE_ESCAPE_JSON, " [\"\\\"${v}\\\\\", ${v}, {\"${$}${v}\":1}]", "\"\"", " [\"\\\"\\\"\\\"\\\\\", \"\", {\"$\\\"\\\"\":1}]" },
        { TEMPLATE_ESCAPE_JSON, "[\"${v}\"]", "\xff", nullptr },
        { TEMPLATE_ESCAPE_JSON, "[${v}]", "1,2", "[\"1,2\"]" },
        { TEMPLATE_ESCAPE_JSON, "{\"v\": ${v} }", "1, \"x\": 2", "{\"v\": \"1, \\\"x\\\": 2\" }" },
        { TEMPLATE_ESCAPE_JSON, "[${v},${v}]", "", "[\"\",\"\"]" },
        { TEMPLATE_ESCAPE_JSON, "[${v}]", "007", "[\"007\"]" },
        { TEMPLATE_ESCAPE_JSON, "[${v}]", " {\"a\": 1.50}\n", "[ {\"a\": 1.50}\n]" },
        { TEMPLATE_ESCAPE_JSON, "[${v}]", "18446744073709551615", "[18446744073709551615]" },
        { TEMPLATE_ESCAPE_JSON, "[${v}]", "\xff", nullptr },
        { TEMPLATE_ESCAPE_JSON, "[0.${v}, 1${v}${v}]", "05", "[0.05, 10505]" },
        { TEMPLATE_ESCAPE_NONE, "[${v}]", "1,2", "[1,2]" },
        { TEMPLATE_ESCAPE_JSON, "[${v}] \"${v}\"", "\"", "[\"] \"\"\"" },    /* no JSON */
        { TEMPLATE_ESCAPE_JSON, "\"${v}\"", "\"", "\"\"\"" },                /* no object or array */
        { TEMPLATE_ESCAPE_NONE, "[\"${v}\"]", "\"", "[\"\"\"]" },
        { TEMPLATE_ESCAPE_FORM, "part=${v}&ok=false", "a+b&ok=\xff", "part=a%2Bb%26ok%3D%FF&ok=false" },
        { TEMPLATE_ESCAPE_FORM, "${v}", "a=1&b=2", "a=1&b=2" },
        { TEMPLATE_ESCAPE_FORM, "[\"${v}\", ${v}]", "\"\"", "[\"\\\"\\\"\", \"\"]" },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct text_template *t = template_new(view_of(cases[i].text));
        struct buffer         b = { 0 };
        enum status st = template_render_escaped(t, put_value, (void *)(uintptr_t)cases[i].value, cases[i].escape, &b);

        assert_int_equal(st, cases[i].wanted ? ST_OK : ST_INVALID);
        if (!view_eq_str(buffer_view(&b), cases[i].wanted ? cases[i].wanted : ""))
            fail_msg("%s: %.*s", cases[i].text, VIEW_ARG(buffer_view(&b)));
        buffer_fini(&b);
        template_free(t);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rendering),
        cmocka_unit_test(test_a_value_cannot_change_the_text_around_it),
        cmocka_unit_test(test_names_are_listed_for_checking),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
