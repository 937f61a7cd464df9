/* Placeholders of a statement become parameters, however they were quoted. */
#include "broker/lib/client/sql_statement.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

static void test_placeholders_become_parameters(void **state)
{
    static const struct {
        const char *query, *numbered, *plain;
    } cases[] = {
        { "SELECT 1", "SELECT 1", "SELECT 1" },
        { "a = ${username} AND b = ${clientid}", "a = $1 AND b = $2", "a = ? AND b = ?" },
        { "a = '${username}' OR a = \"${username}\"", "a = $1 OR a = $2", "a = ? OR a = ?" },
        { "a = 'x${username}'", "a = 'x$1'", "a = 'x?'" },    /* not a value by itself: left for the server to refuse */
        { "a = 'it''s' AND b=${username}", "a = 'it''s' AND b=$1", "a = 'it''s' AND b=?" },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct text_template *t = template_new(view_of(cases[i].query));

        for (unsigned numbered = 0; numbered < 2; numbered++) {
            struct buffer sql;

            buffer_init(&sql);
            sql_statement_render(t, numbered, &sql);
            assert_true(view_eq_str(buffer_view(&sql), numbered ? cases[i].numbered : cases[i].plain));
            buffer_fini(&sql);
        }
        template_free(t);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_placeholders_become_parameters) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
