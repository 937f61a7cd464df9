/* Windows of rules with GROUP BY: what each selects when it closes, on a clock of our own. */
#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "bridge/rules/window.h"
#include "bridge/sql/aggregate.h"

struct message {
    const char *line;
    double      t;
    int64_t     at_ms;
};

static bool column(struct eval *e, void *source, struct view name, struct value *out)
{
    const struct message *m = source;

    (void)e;
    *out = (struct value){ .type = VALUE_UNDEFINED };
    if (!m)
        return true;
    if (view_eq(name, VIEW("line")))
        *out = value_string(view_of(m->line));
    if (view_eq(name, VIEW("t")))
        *out = m->t == floor(m->t) ? value_int((int64_t)m->t) : value_float(m->t);
    if (view_eq(name, VIEW("at")))
        *out = value_int(m->at_ms);
    return true;
}

struct bench {
    struct sql     *sql;
    struct windows *windows;
    struct eval     eval;
    char            error[200];
    struct buffer   out;
};

static void begin(struct bench *b, const char *text, size_t max_bytes, int64_t now_ms)
{
    if (sql_parse(view_of(text), b->error, sizeof(b->error), &b->sql) != ST_OK)
        fail_msg("%s: %s", text, b->error);
    b->windows = windows_new(b->sql, max_bytes, now_ms);
    eval_begin(&b->eval, b->error, sizeof(b->error));
    buffer_init(&b->out);
}

static void end(struct bench *b)
{
    buffer_fini(&b->out);
    eval_end(&b->eval);
    windows_unref(b->windows);
    sql_free(b->sql);
}

static enum window_outcome add(struct bench *b, const char *line, double t, int64_t at_ms, int64_t now_ms)
{
    struct message   m = { line, t, at_ms };
    struct sql_input in = { column, NULL, &m, { .type = VALUE_UNDEFINED } };

    eval_again(&b->eval);
    return windows_add(b->windows, b->sql, &b->eval, &in, now_ms);
}

static void keep(void *arg, struct eval *e, const struct value *selected)
{
    struct buffer *out = arg;

    text_begin(e);
    assert_true(text_add_json(e, selected));
    buffer_append_view(out, buffer_view(&e->text));
}

static void expect(struct bench *b, int64_t now_ms, const char *results)
{
    struct sql_input  in = { column, NULL, NULL, { .type = VALUE_UNDEFINED } };
    struct sql_window window;

    buffer_clear(&b->out);
    while (eval_again(&b->eval), windows_close(b->windows, b->sql, &b->eval, now_ms, &window))
        if (sql_conclude(b->sql, &b->eval, &in, &window, keep, &b->out) == SQL_FAILED)
            fail_msg("%s", b->error);
    buffer_append(&b->out, "", 1);
    assert_string_equal(buffer_view(&b->out).p, results);
}

static void test_tumbling(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT line, count(*) AS n, sum(t) AS s, avg(t) AS a, min(t) AS lo, max(t) AS hi, change(t) AS c, rate(t) "
          "AS r, "
          "window.end AS at FROM x WHERE t < 100 GROUP BY line, TumblingWindow(second, 10) HAVING n > 1",
          100000, 20000);
    assert_int_equal(add(&b, "a", 4, 0, 20000), WINDOW_TAKEN);
    assert_int_equal(add(&b, "b", 1, 0, 21000), WINDOW_TAKEN);
    assert_int_equal(add(&b, "a", 6, 0, 24000), WINDOW_TAKEN);
    assert_int_equal(add(&b, "a", 100, 0, 24000), WINDOW_NOT_WANTED);
    assert_int_equal(add(&b, "b", 2.5, 0, 29999), WINDOW_TAKEN);
    expect(&b, 29999, "");
    assert_int_equal(add(&b, "a", 7, 0, 30000), WINDOW_TAKEN);
    expect(&b, 30000,
           "{\"line\":\"a\",\"n\":2,\"s\":10,\"a\":5.0,\"lo\":4,\"hi\":6,\"c\":2,\"r\":0.5,\"at\":30000}"
           "{\"line\":\"b\",\"n\":2,\"s\":3.5,\"a\":1.75,\"lo\":1.0,\"hi\":2.5,\"c\":1.5,\"r\":0.166685187243027,"
           "\"at\":30000}");
    expect(&b, 90000, "");    /* one message of "a": HAVING */
    assert_int_equal(add(&b, "a", 1, 0, 70000), WINDOW_TAKEN);    /* the clock went back: it counts for now */
    assert_int_equal(add(&b, "a", 1, 0, 70000), WINDOW_TAKEN);
    expect(&b, 100000, "{\"line\":\"a\",\"n\":2,\"s\":2,\"a\":1.0,\"lo\":1,\"hi\":1,\"c\":0,\"r\":null,\"at\":100000}");
    end(&b);
}

/* Each message counts in length / hop windows; those that come late in what is still open. */
static void test_hopping_with_late_messages(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT sum(t) AS s, window.start AS a FROM x TIMESTAMP BY at GROUP BY HoppingWindow(second, 20, 10), "
          "LateArrival(second, 5)",
          100000, 100000);
    assert_int_equal(add(&b, "", 1, 101000, 101000), WINDOW_TAKEN);
    assert_int_equal(add(&b, "", 2, 112000, 112000), WINDOW_TAKEN);
    assert_int_equal(add(&b, "", 4, 109000, 114000), WINDOW_TAKEN);    /* late, and in time */
    expect(&b, 114999, "");
    expect(&b, 115000, "{\"s\":5,\"a\":90000}");
    assert_int_equal(add(&b, "", 8, 108000, 116000), WINDOW_TAKEN);    /* too late for one window, not for the next */
    expect(&b, 125000, "{\"s\":15,\"a\":100000}");
    assert_int_equal(add(&b, "", 16, 109999, 126000), WINDOW_LATE);
    assert_int_equal(add(&b, "", 16, 126000 + WINDOW_EARLY_MS + 1, 126000), WINDOW_LATE);
    expect(&b, 1000000, "{\"s\":2,\"a\":110000}");
    end(&b);
}

static void test_memory_is_bounded(void **state)
{
    struct bench b;
    unsigned     taken = 0;

    (void)state;
    begin(&b, "SELECT line, percentile(t, 50) AS p FROM x GROUP BY line, TumblingWindow(minute, 1)", 20000, 0);
    for (int i = 0; i < 100; i++) {
        char line[16];

        (void)snprintf(line, sizeof(line), "line%d", i);
        taken += add(&b, line, 1, 0, 1000) == WINDOW_TAKEN;
    }
    assert_in_range(taken, 5, 12);
    assert_int_equal(add(&b, "line0", 2, 0, 1000), WINDOW_TAKEN);    /* who is in, stays in */
    assert_int_equal(add(&b, "new", 2, 0, 1000), WINDOW_FULL);
    expect(&b, 0, "");
    end(&b);
}

static void test_what_is_refused(void **state)
{
    static const struct { const char *sql, *why; } cases[] = {
        { "SELECT count(*) AS n FROM x", "count(), avg() and so on need GROUP BY" },
        { "SELECT line FROM x GROUP BY line", "GROUP BY needs a window" },
        { "SELECT t, count(*) AS n FROM x GROUP BY line, TumblingWindow(second, 1)", "\"t\" is neither grouped by" },
        { "SELECT topic(2) AS l FROM x GROUP BY topic(1), TumblingWindow(second, 1)", "topic() is neither grouped by" },
        { "SELECT * FROM x GROUP BY TumblingWindow(second, 1)", "* says nothing of a group" },
        { "SELECT count(*) AS n FROM x WHERE count(*) > 1 GROUP BY TumblingWindow(second, 1)", "an aggregate in WHERE" },
        { "SELECT sum(avg(t)) AS n FROM x GROUP BY TumblingWindow(second, 1)", "an aggregate within another" },
        { "SELECT count(*) AS n FROM x GROUP BY HoppingWindow(second, 10, 3)", "a window must be one to 120 hops long" },
        { "SELECT count(*) AS n FROM x GROUP BY TumblingWindow(fortnight, 1)", "expected second, minute, hour or day" },
        { "FOREACH t FROM x GROUP BY TumblingWindow(second, 1)", "TIMESTAMP BY and GROUP BY belong to SELECT" },
    };
    struct sql *sql;
    char        error[200];

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        assert_int_equal(sql_parse(view_of(cases[i].sql), error, sizeof(error), &sql), ST_INVALID);
        if (!strstr(error, cases[i].why))
            fail_msg("%s: %s", cases[i].sql, error);
    }
}

/* ---- aggregates against sums over all numbers ---- */

static int by_size(const void *a, const void *b)
{
    double x = *(const double *)a, y = *(const double *)b;

    return (x > y) - (x < y);
}

static double rank_of(const double *sorted, int n, double x)
{
    int below = 0;

    while (below < n && sorted[below] < x)
        below++;
    return 100.0 * below / n;
}

static void test_aggregates_of_many_numbers(void **state)
{
    static double      numbers[20000];
    struct accumulator whole = { 0 }, halves[2] = { { 0 }, { 0 } };
    double             sum = 0, squares = 0;
    int                n = ARRAY_LEN(numbers);

    (void)state;
    srand(1);
    for (int i = 0; i < n; i++) {
        numbers[i] = 1e6 + pow(rand() % 1000, 2) / 1000.0;    /* far from zero, and crooked */
        sum += numbers[i];
        accumulator_add(&whole, AGGREGATE_PERCENTILE, numbers[i], i);
        accumulator_add(&halves[i % 2], AGGREGATE_PERCENTILE, numbers[i], i);
    }
    for (int i = 0; i < n; i++)
        squares += (numbers[i] - sum / n) * (numbers[i] - sum / n);
    accumulator_merge(&halves[0], AGGREGATE_PERCENTILE, &halves[1]);
    qsort(numbers, (size_t)n, sizeof(numbers[0]), by_size);
    for (int k = 0; k < 2; k++) {
        const struct accumulator *a = k ? &halves[0] : &whole;

        assert_int_equal(a->count, n);
        assert_true(fabs(accumulator_result(a, AGGREGATE_AVG, 0).real - sum / n) < 1e-6);
        assert_true(fabs(accumulator_result(a, AGGREGATE_STDDEV, 0).real / sqrt(squares / (n - 1)) - 1) < 1e-6);
        for (double p = 1; p < 100; p += 7)
            assert_true(fabs(rank_of(numbers, n, accumulator_result(a, AGGREGATE_PERCENTILE, p).real) - p) < 1.5);
        assert_true(fabs(rank_of(numbers, n, accumulator_result(a, AGGREGATE_PERCENTILE, 99.9).real) - 99.9) < 0.3);
    }
    accumulator_fini(&whole);
    accumulator_fini(&halves[0]);
    accumulator_fini(&halves[1]);
}

static void test_few_numbers_are_exact(void **state)
{
    struct accumulator a = { 0 };

    (void)state;
    for (int i = 100; i >= 0; i--)
        accumulator_add(&a, AGGREGATE_PERCENTILE, i, i);
    for (int p = 0; p <= 100; p += 5)
        assert_true(fabs(accumulator_result(&a, AGGREGATE_PERCENTILE, p).real - p) < 1e-9);
    assert_true(fabs(accumulator_result(&a, AGGREGATE_PERCENTILE, 12.5).real - 12.5) < 1e-9);
    accumulator_fini(&a);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_tumbling),
        cmocka_unit_test(test_hopping_with_late_messages),
        cmocka_unit_test(test_memory_is_bounded),
        cmocka_unit_test(test_what_is_refused),
        cmocka_unit_test(test_few_numbers_are_exact),
        cmocka_unit_test(test_aggregates_of_many_numbers),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
