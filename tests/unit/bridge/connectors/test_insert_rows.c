/* One row's INSERT as that of many; what it makes is run against PostgreSQL by tests/integration/cluster/test_outage.py. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "bridge/connectors/insert_rows.h"

static const char *const types[] = { "integer", "text" };

static void test_the_statement_for_many_rows(void **state)
{
    static const struct { const char *one, *many; } cases[] = {
        { "INSERT INTO t (a, b) VALUES ($1, $2)",
          "INSERT INTO t (a, b) SELECT r.p1, r.p2 FROM unnest($1::integer[], $2::text[]) AS r(p1, p2)" },
        { " insert into \"values\"(a) values(f($1, ')''$1'), $2) on conflict do nothing",
          " insert into \"values\"(a) SELECT f(r.p1, ')''$1'), r.p2 FROM unnest($1::integer[], $2::text[]) AS r(p1, "
          "p2) on "
          "conflict do nothing" },
        { "INSERT INTO t VALUES ($1, 1), ($2, 2)", NULL },
        { "INSERT INTO t VALUES ($1) ON CONFLICT (a) DO UPDATE SET b = $2", NULL },
        { "INSERT INTO t SELECT $1, $2", NULL },
        { "INSERT INTO t VALUES ($1, $2", NULL },
        { "INSERT INTO t VALUES ($1, $q$)$q$)", NULL },
        { "INSERT INTO t VALUES ($1, '$2", NULL },
        { "UPDATE t SET a = $1 WHERE b = $2", NULL },
        { "SELECT f($1, $2)", NULL },
        { "", NULL },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct buffer out;

        buffer_init(&out);
        assert_int_equal(insert_rows_statement(view_of(cases[i].one), types, 2, &out), cases[i].many != NULL);
        buffer_append(&out, "", 1);
        assert_string_equal(buffer_view(&out).p, cases[i].many ? cases[i].many : "");
        buffer_fini(&out);
    }
}

static void test_values_of_an_array(void **state)
{
    struct buffer array;
    (void)state;

    buffer_init(&array);
    insert_rows_begin(&array);
    insert_rows_add(&array, VIEW("a,{b}"));
    insert_rows_add(&array, VIEW_NONE);
    insert_rows_add(&array, VIEW(""));
    insert_rows_add(&array, VIEW("\\\"x\"\\"));
    insert_rows_end(&array);
    assert_string_equal(buffer_view(&array).p, "{\"a,{b}\",NULL,\"\",\"\\\\\\\"x\\\"\\\\\"}");
    buffer_fini(&array);
}

int main(void)
{
    static const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_statement_for_many_rows),
        cmocka_unit_test(test_values_of_an_array),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
