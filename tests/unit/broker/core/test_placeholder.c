/* test_placeholder.c - ${...} in texts of the configuration. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "auth/client_info.h"
#include "broker/core/placeholder.h"

static void test_what_is_known_takes_its_place_and_the_rest_stays(void **state)
{
    static const struct client_tls nothing_told;
    static const struct { const char *text, *want; } cases[] = {
        { "",                           "" },
        { "plain/text",                 "plain/text" },
        { "c/${clientid}/u/${username}", "c/me/u/joe" },
        { "${clientid}${clientid}",     "meme" },
        { "${nobody.knows}/x",          "${nobody.knows}/x" },
        { "costs $5",                   "costs $5" },
        { "$${clientid}",               "$me" },
        { "${clientid",                 "${clientid" },
        { "${}",                        "${}" },
        { "ends with $",                "ends with $" },
    };
    struct client_info *ci = client_info_new(VIEW("me"), VIEW("joe"), &nothing_told);
    struct arena        arena;

    (void)state;
    ci->has_username = true;
    arena_init(&arena);
    for (size_t i = 0; i < ARRAY_LEN(cases); i++)
        assert_true(view_eq_str(placeholder_render(&arena, view_of(cases[i].text), ci), cases[i].want));
    arena_fini(&arena);
    client_info_free(ci);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_is_known_takes_its_place_and_the_rest_stays),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
