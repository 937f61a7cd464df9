/* test_url_template.c - what a client calls itself reaches no other resource. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/lib/client/url_template.h"

/* Every name has the value in arg; "none" has none. */
static bool lookup(void *arg, struct view name, struct buffer *out)
{
    if (view_eq_str(name, "none"))
        return false;
    buffer_append_view(out, view_of(arg));
    return true;
}

static void test_a_value_stays_where_its_placeholder_stands(void **state)
{
    static const struct { const char *text, *value, *url; bool ok; } cases[] = {
        { "/d/${id}", "plc 7", "http://h/d/plc%207", true },
        { "/d/${id}", "../../admin", "http://h/d/..%2F..%2Fadmin", true },
        { "/d/${id}?a=${id}", "x?y#z&b=1", "http://h/d/x%3Fy%23z%26b%3D1?a=x%3Fy%23z%26b%3D1", true },
        { "/d/${none}/x", "", "http://h/d//x", true },
        { "/d/${id}/x", "..", "http://h/d//x", false },
        { "/d/${id}/x", ".", "http://h/d//x", false },
        { "/d/.${id}/x", ".", "http://h/d/./x", false },
        { "/d/v${id}", "..", "http://h/d/v..", true },
        { "/d/${id}", "...", "http://h/d/...", true },
        { "/d?a=${id}", "..", "http://h/d?a=..", true },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct text_template *t = template_new(view_of(cases[i].text));
        struct buffer         url;

        buffer_init(&url);
        buffer_append_view(&url, VIEW("http://h"));
        assert_int_equal(url_render(t, lookup, (void *)(uintptr_t)cases[i].value, &url), cases[i].ok);
        buffer_append(&url, "", 1);
        assert_string_equal(buffer_view(&url).p, cases[i].url);
        buffer_fini(&url);
        template_free(t);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_value_stays_where_its_placeholder_stands),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
