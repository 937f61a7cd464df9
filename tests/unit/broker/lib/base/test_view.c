/* test_view.c - views, memory, random numbers and status: the small things. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/decimal.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/random.h"
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

static void test_views_compare_by_bytes(void **state)
{
    (void)state;
    assert_true(view_eq(VIEW("a"), view_of("a")));
    assert_false(view_eq(VIEW("a"), VIEW("ab")));
    assert_true(view_eq(VIEW("a\0b"), VIEW("a\0b")));
    assert_false(view_eq(VIEW("a\0b"), VIEW("a\0c")));
    assert_true(view_eq(VIEW(""), VIEW_NONE));
    assert_true(view_eq(view_of(NULL), VIEW("")));
    assert_true(view_eq_str(VIEW("abc"), "abc"));
}

static void test_prefixes_parts_and_positions(void **state)
{
    (void)state;
    assert_true(view_starts_with(VIEW("$share/g"), VIEW("$share/")));
    assert_false(view_starts_with(VIEW("$sha"), VIEW("$share/")));
    assert_true(view_starts_with(VIEW(""), VIEW("")));
    assert_true(view_eq(view_skip(VIEW("abc"), 1), VIEW("bc")));
    assert_int_equal(view_skip(VIEW("abc"), 3).len, 0);
    assert_int_equal(view_find(VIEW("abc"), 'c'), 2);
    assert_int_equal(view_find(VIEW("abc"), 'x'), 3);
    assert_int_equal(view_find(VIEW_NONE, 'x'), 0);
}

static void test_a_number_is_digits_and_not_too_many(void **state)
{
    static const struct { const char *text; unsigned max_digits; bool ok; uint64_t n; } cases[] = {
        { "0", 1, true, 0 },
        { "007", 3, true, 7 },
        { "9999999999999999999", 19, true, 9999999999999999999u },
        { "0007", 3, false, 0 },
        { "", 3, false, 0 },
        { "1x", 3, false, 0 },
        { "-1", 3, false, 0 },
        { " 1", 3, false, 0 },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        uint64_t n = 42;

        assert_int_equal(decimal_read(view_of(cases[i].text), cases[i].max_digits, &n), cases[i].ok);
        assert_int_equal(n, cases[i].ok ? cases[i].n : 42);
    }
}

static void test_copies_end_with_nul(void **state)
{
    char *a = mem_strndup(VIEW("ab\0c"));
    char *b = mem_strdup("xyz");
    char *z = mem_zalloc(3);

    (void)state;
    assert_memory_equal(a, "ab\0c", 5);
    assert_string_equal(b, "xyz");
    assert_memory_equal(z, "\0\0\0", 3);
    b = mem_realloc(b, 100);
    assert_string_equal(b, "xyz");
    free(a);
    free(b);
    free(z);
}

static void test_random_numbers_stay_below_their_bound_and_reach_it(void **state)
{
    bool seen[10] = { false };

    (void)state;
    for (int i = 0; i < 1000; i++) {
        uint32_t n = random_below(10);

        assert_true(n < 10);
        seen[n] = true;
    }
    for (size_t i = 0; i < ARRAY_LEN(seen); i++)
        assert_true(seen[i]);
    assert_int_equal(random_below(1), 0);
    assert_true(random_u64() != random_u64());
}

static void test_every_status_has_its_words(void **state)
{
    (void)state;
    for (int st = 0; st < ST_COUNT; st++) {
        assert_true(strlen(status_text((enum status)st)) > 0);
        assert_true(status_http((enum status)st) >= 200 && status_http((enum status)st) < 600);
        assert_int_equal(status_exit_code((enum status)st) == 0, st == ST_OK);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_views_compare_by_bytes),
        cmocka_unit_test(test_prefixes_parts_and_positions),
        cmocka_unit_test(test_a_number_is_digits_and_not_too_many),
        cmocka_unit_test(test_copies_end_with_nul),
        cmocka_unit_test(test_random_numbers_stay_below_their_bound_and_reach_it),
        cmocka_unit_test(test_every_status_has_its_words),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
