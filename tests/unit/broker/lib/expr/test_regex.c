/* test_regex.c - compiling, groups, substitution, and that no pattern runs for ever. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/expr/regex.h"

static struct regex *compile(const char *pattern)
{
    struct regex *r = NULL;
    char          error[160];

    if (regex_compile(view_of(pattern), error, sizeof(error), &r) != ST_OK)
        fail_msg("%s: %s", pattern, error);
    return r;
}

static void test_groups_are_views_into_the_subject(void **state)
{
    struct regex       *r = compile("^x/y/(.+)/(z)?(q)?$");
    struct view         subject = VIEW("x/y/abc/z");
    struct regex_groups g;

    (void)state;
    assert_int_equal(regex_search(r, subject, 0, &g), REGEX_MATCH);
    assert_true(g.count >= 3);
    assert_true(view_eq(g.group[0], subject));
    assert_ptr_equal(g.group[1].p, subject.p + 4);
    assert_true(view_eq(g.group[1], VIEW("abc")));
    assert_true(view_eq(g.group[2], VIEW("z")));
    assert_int_equal(regex_search(r, VIEW("x/y"), 0, &g), REGEX_NO_MATCH);
    assert_int_equal(regex_search(r, VIEW_NONE, 0, NULL), REGEX_NO_MATCH);
    regex_free(r);
    regex_free(NULL);
}

static void test_replacing_every_match(void **state)
{
    static const struct { const char *pattern, *subject, *by, *result; enum regex_result found; } cases[] = {
        { "[0-9]+", "a1b22c", "#", "a#b#c", REGEX_MATCH },
        { "(\\w)(\\d)", "a1b2", "\\2\\1", "1a2b", REGEX_MATCH },
        { "b+", "abba", "<&>", "a<bb>a", REGEX_MATCH },
        { "b", "abc", "\\&\\\\", "a&\\c", REGEX_MATCH },
        { "x*", "ab", "-", "-a-b-", REGEX_MATCH },
        { "z", "ab", "-", "ab", REGEX_NO_MATCH },
        { "a", "", "-", "", REGEX_NO_MATCH },
        { "^", "ab", "-", "-ab", REGEX_MATCH },
        { "a\\Kb", "abab", "-", "a-a-", REGEX_MATCH },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct regex *r = compile(cases[i].pattern);
        struct buffer b;

        buffer_init(&b);
        assert_int_equal(regex_replace_all(r, view_of(cases[i].subject), view_of(cases[i].by), &b), cases[i].found);
        if (!view_eq_str(buffer_view(&b), cases[i].result))
            fail_msg("%s: %.*s", cases[i].pattern, VIEW_ARG(buffer_view(&b)));
        buffer_fini(&b);
        regex_free(r);
    }
}

static void test_a_bad_pattern_is_explained(void **state)
{
    struct regex *r = NULL;
    char          error[160] = "";

    (void)state;
    assert_int_equal(regex_compile(VIEW("a(b"), error, sizeof(error), &r), ST_INVALID);
    assert_null(r);
    assert_non_null(strstr(error, "parenthesis"));
    assert_non_null(strstr(error, "at byte 3"));
}

/* Patterns that take exponential time, on a subject made for them. */
static void test_no_pattern_runs_for_ever(void **state)
{
    static const char *const patterns[] = { "^(a+)+$", "^(a|aa)+$", "(a*)*b", "^(([a-z])+.)+[A-Z]([a-z])+$", "(?:a?){50}a{50}" };
    static char              subject[2001];
    struct buffer            b;

    (void)state;
    buffer_init(&b);
    memset(subject, 'a', sizeof(subject) - 1);
    subject[sizeof(subject) - 2] = '!';
    for (size_t i = 0; i < ARRAY_LEN(patterns); i++) {
        struct regex *r = compile(patterns[i]);
        uint64_t      started = clock_thread_ms();

        (void)!regex_search(r, view_of(subject), 0, NULL);
        (void)!regex_replace_all(r, view_of(subject), VIEW("x"), &b);
        assert_true(clock_thread_ms() - started < 30000);    /* sanitizers included */
        regex_free(r);
    }
    struct regex *r = compile("^(a+)+$");

    buffer_clear(&b);
    buffer_append(&b, "kept", 4);
    assert_int_equal(regex_search(r, view_of(subject), 0, NULL), REGEX_TOO_HARD);
    assert_int_equal(regex_replace_all(r, view_of(subject), VIEW("x"), &b), REGEX_TOO_HARD);
    assert_true(view_eq(buffer_view(&b), VIEW("kept")));
    regex_free(r);
    buffer_fini(&b);
}

static void test_the_work_on_a_long_subject_is_linear_in_its_length(void **state)
{
    static char         text[500000];
    struct view         subject = { text, sizeof(text) };
    struct regex       *rescans = compile("a*b|a"), *ordinary = compile("(\\w+)=(\\d+)$");
    struct regex_groups groups;
    struct buffer       b;

    (void)state;
    buffer_init(&b);
    memset(text, 'a', sizeof(text));
    assert_int_equal(regex_replace_all(rescans, subject, VIEW("x"), &b), REGEX_TOO_HARD);

    for (size_t i = 5; i < sizeof(text) - 8; i += 6)
        text[i] = ' ';
    text[sizeof(text) - 2] = '=';
    text[sizeof(text) - 1] = '7';
    assert_int_equal(regex_search(ordinary, subject, 0, &groups), REGEX_MATCH);
    assert_true(view_eq(groups.group[2], VIEW("7")));
    assert_int_equal(regex_replace_all(rescans, subject, VIEW("x"), &b), REGEX_MATCH);
    assert_int_equal(buffer_len(&b), sizeof(text));
    regex_free(rescans);
    regex_free(ordinary);
    buffer_fini(&b);
}

static void test_a_replacement_cannot_fill_the_memory(void **state)
{
    static char   subject[20000];
    static char   by[1000];
    struct regex *r = compile("a");
    struct buffer b;

    (void)state;
    memset(subject, 'a', sizeof(subject));
    memset(by, 'x', sizeof(by));
    buffer_init(&b);
    assert_int_equal(regex_replace_all(r, (struct view){ subject, sizeof(subject) }, (struct view){ by, sizeof(by) }, &b),
                     REGEX_TOO_HARD);
    assert_int_equal(buffer_len(&b), 0);
    buffer_fini(&b);
    regex_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_groups_are_views_into_the_subject),
        cmocka_unit_test(test_replacing_every_match),
        cmocka_unit_test(test_a_bad_pattern_is_explained),
        cmocka_unit_test(test_no_pattern_runs_for_ever),
        cmocka_unit_test(test_the_work_on_a_long_subject_is_linear_in_its_length),
        cmocka_unit_test(test_a_replacement_cannot_fill_the_memory),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
