/* Statements with a window, a join or history. Every test also runs with the state saved and loaded after each record. */
#include "bridge/sql/aggregate.h"
#include "tests/unit/bridge/sql/engine_bench.h"

static void test_tumbling(void **state)
{
    struct bench b;

    (void)state;
    begin(
        &b,
        "SELECT topic, count(*) AS n, sum(payload) AS s, avg(payload) AS a, min(payload) AS lo, change(payload) AS c, "
        "rate(payload) AS r, last_value(payload) AS l, window.end AS at FROM x WHERE topic != 'c' "
        "GROUP BY topic, TumblingWindow(second, 10) HAVING n > 1",
        100000);
    add(&b, "a", "4", 20000);
    add(&b, "b", "1", 21000);
    add(&b, "a", "6", 24000);
    add(&b, "c", "1", 24000);
    add(&b, "b", "n/a", 25000);
    add(&b, "b", "2.5", 27000);
    expect(&b, 29999, "<bad value>");
    add(&b, "a", "7", 30000);
    expect_now(&b, "{topic:a,n:2,s:10,a:5.0,lo:4,c:2,r:0.5,l:6,at:30000}{topic:b,n:3,s:3.5,a:1.75,lo:1.0,c:1.5,r:0.25,"
                   "l:2.5,at:30000}");
    expect(&b, 90000, "");
    add(&b, "a", "1", 70000);    /* the clock went back a little: it counts for now */
    add(&b, "a", "1", 70000);
    expect(&b, 100000, "{topic:a,n:2,s:2,a:1.0,lo:1,c:0,r:null,l:1,at:100000}");
    end(&b);
}

static void test_an_integer_keeps_its_digits_or_is_refused(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, "SELECT max(payload) AS hi, sum(payload) AS s FROM x GROUP BY TumblingWindow(second, 10)", 100000);
    add(&b, "", "340434161094042557", 1000);
    expect_now(&b, "<bad value>");
    add(&b, "", "9007199254740991", 2000);
    expect(&b, 10000, "{hi:9007199254740991,s:9007199254740991}");
    add(&b, "", "9007199254740991", 11000);
    add(&b, "", "2", 12000);
    add(&b, "", "-9007199254740991", 13000);
    expect(&b, 20000, "<the values of a window are too large>");
    add(&b, "", "1e300", 21000);
    add(&b, "", "1e300", 22000);
    expect(&b, 30000, "{hi:1e+300,s:2e+300}");
    end(&b);
}

static void test_hopping_with_late_messages(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT sum(payload) AS s, window.start AS a FROM x TIMESTAMP BY at GROUP BY HoppingWindow(second, 20, 10)",
          100000);
    add(&b, "", "1", 101000);
    add(&b, "", "2", 112000);
    add_at(&b, "", "4", 109000, 114000);
    expect(&b, 114999, "");
    expect(&b, 115000, "{s:5,a:90000}");
    add_at(&b, "", "8", 108000, 116000);    /* too late for one window, not for the next */
    expect(&b, 125000, "{s:15,a:100000}");
    add_at(&b, "", "16", 109999, 126000);
    add_at(&b, "", "16", 126000 + ENGINE_EARLY_MS + 1, 126000);
    assert_int_equal(b.output.late, 2);
    expect(&b, 1000000, "{s:2,a:110000,incomplete:[wrong_time]}");
    end(&b);
}

static void test_the_watermark_waits_for_a_site_until_it_is_given_up(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, "SELECT count(*) AS n FROM x TIMESTAMP BY at GROUP BY TumblingWindow(second, 10) WITH LateArrival(ms, 0)",
          100000);
    input_put_site(&b.record, 7, 1000, true);
    feed(&b, 1000);
    add(&b, "", "", 2000);
    add(&b, "", "", 35000);
    add_at(&b, "", "", 3000, 36000);
    input_put_site(&b.record, 7, 10000, false);
    feed(&b, 36000);
    expect_now(&b, "{n:2}");
    b.tick.reached_ms = 40000;
    input_begin_tick(&b.record, sql_shape(b.sql), &b.tick);
    input_add_site(&b.record, 7, SITE_MISSING);
    feed(&b, 40000);
    input_put_site(&b.record, 7, 40000, true);
    feed(&b, 40000);
    add(&b, "", "", 41000);
    expect(&b, 50000, "{n:1,incomplete:[site_missing]}{n:1}");
    end(&b);
}

static void test_memory_is_bounded_and_results_say_so(void **state)
{
    struct bench b;
    char         topic[16];

    (void)state;
    begin(&b,
          "SELECT count(*) AS n, percentile(payload, 50) AS p FROM x GROUP BY topic, TumblingWindow(minute, 1) HAVING "
          "n > 1",
          10000);
    for (int i = 0; i < 100; i++) {
        (void)snprintf(topic, sizeof(topic), "line%d", i);
        add(&b, topic, "1", 1000);
    }
    assert_in_range(b.output.full, 50, 95);
    add(&b, "line0", "2", 1000);    /* who is in, stays in */
    expect(&b, 60000, "{n:2,p:1.5,incomplete:[memory_full]}");
    end(&b);
}

static void test_percentiles_of_a_thousand_devices_fit_the_default_limit(void **state)
{
    struct bench b;
    char         topic[16];

    (void)state;
    begin(&b, "SELECT percentile(payload, 95) AS p FROM x GROUP BY topic, HoppingWindow(second, 60, 5) HAVING p > 1",
          16 * MIB);
    for (int i = 0; i < (reloads ? 100 : 12000); i++) {
        (void)snprintf(topic, sizeof(topic), "device%d", i % 1000);
        add(&b, topic, "1", i / 1000 * 5000);
    }
    assert_int_equal(b.output.full, 0);
    end(&b);
}

static void test_sliding_and_session_windows(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, "SELECT sum(payload) AS s, System.Timestamp() AS t FROM x GROUP BY SlidingWindow(second, 10)", 100000);
    add(&b, "", "1", 1000);
    add(&b, "", "2", 4000);
    add(&b, "", "4", 4000);
    expect(&b, 99000, "{s:1,t:1000}{s:7,t:4000}{s:6,t:11000}");
    end(&b);
    begin(&b,
          "SELECT count(*) AS n, window.start AS a, window.end AS z FROM x TIMESTAMP BY at GROUP BY "
          "SessionWindow(second, 3, 5)",
          100000);
    add(&b, "", "", 3000);
    add_at(&b, "", "", 1000, 3000);
    add(&b, "", "", 5000);
    add(&b, "", "", 7000);
    add(&b, "", "", 10000);
    expect(&b, 99000, "{n:3,a:1000,z:6000}{n:1,a:7000,z:10000}{n:1,a:10000,z:13000}");
    end(&b);
}

static void test_states_and_counters_carry_over_into_silent_windows(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT count(*) AS n, time_in_state(payload.on) AS ms, increase(payload.c, 65536) AS c, c / n AS q FROM x "
          "GROUP BY TumblingWindow(second, 10) WITH KeyTimeout(second, 15)",
          100000);
    add(&b, "", "{\"on\":true,\"c\":65530}", 2000);
    add(&b, "", "{\"on\":false,\"c\":4}", 5000);
    add(&b, "", "{\"on\":true,\"c\":2}", 11000);    /* reset */
    expect(&b, 99000, "{n:2,ms:3000,c:10,q:5.0}{n:1,ms:9000,c:2,q:2.0}{n:0,ms:6000,c:0,q:null}");
    end(&b);
}

static void test_a_lost_message_marks_the_later_windows_that_it_would_have_changed(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT time_in_state(payload = 'on') AS ms FROM x TIMESTAMP BY at GROUP BY TumblingWindow(second, 10) "
          "WITH KeyTimeout(second, 15), LateArrival(ms, 0)",
          100000);
    add(&b, "", "on", 2000);
    expect(&b, 10000, "{ms:8000}");
    add_at(&b, "", "off", 9000, 10000);
    add(&b, "", "on", 39000);
    expect(&b, 40000, "{ms:7000,incomplete:[late]}{ms:1000}");
    end(&b);
    begin(&b, "SELECT count(*) AS n FROM x TIMESTAMP BY at GROUP BY SessionWindow(second, 3) WITH LateArrival(ms, 0)",
          100000);
    add(&b, "", "", 5000);
    add_at(&b, "", "", 4000, 5000);
    add(&b, "", "", 20000);
    expect(&b, 99000, "{n:1,incomplete:[late]}{n:1}");
    end(&b);
}

static void test_a_gap_does_not_reach_into_the_far_future(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, "SELECT count(*) AS n FROM x GROUP BY TumblingWindow(second, 10)", 100000);
    add(&b, "", "", 1000);
    input_put_gap(&b.record, 2000, 9999 * HOUR_MS, LACK_SITE_DROPPED);
    feed(&b, 2000);
    add(&b, "", "", HOUR_MS);
    expect(&b, 2 * HOUR_MS, "{n:1,incomplete:[site_dropped]}{n:1}");
    end(&b);
}

static void test_a_clock_that_is_set_back_closes_the_windows(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, "SELECT count(*) AS n, window.end AS at FROM x GROUP BY TumblingWindow(second, 10)", 100000);
    add(&b, "", "", HOUR_MS);
    add(&b, "", "", 1000);
    add(&b, "", "", 11000);
    expect(&b, 20000, "{n:1,at:3610000,incomplete:[clock_step]}{n:1,at:10000,incomplete:[clock_step]}{n:1,at:20000}");
    end(&b);
}

static void test_a_shift_begins_at_six_when_the_clocks_change(void **state)
{
    const int64_t spring_ms = INT64_C(1774746000000), autumn_ms = INT64_C(1792890000000);    /* 01:00 UTC */
    struct bench  b;

    (void)state;
    begin(&b,
          "SELECT count(*) AS n, mod(window.end div 3600000, 24) AS utc, (window.end - window.start) div 3600000 AS "
          "hours FROM x "
          "GROUP BY TumblingWindow(Duration(hour, 8), Offset(hour, 6), TimeZone('Europe/Zurich'))",
          100000);
    add(&b, "", "", spring_ms - 4 * HOUR_MS);
    add(&b, "", "", spring_ms + 3 * HOUR_MS - 1);
    add(&b, "", "", spring_ms + 3 * HOUR_MS);
    add(&b, "", "", autumn_ms + 4 * HOUR_MS - 1);
    expect(&b, autumn_ms + 4 * HOUR_MS, "{n:2,utc:4,hours:7}{n:1,utc:12,hours:8}{n:1,utc:5,hours:9}");
    end(&b);
}

static void test_history_follows_event_time_and_ignores_where(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT payload.v AS v, abs(v - lag(v) OVER (PARTITION BY topic LIMIT DURATION(second, 10))) AS d, "
          "last_value(payload.u) OVER (PARTITION BY topic) AS u FROM x TIMESTAMP BY at WHERE v != 2 AND (d IS NULL OR "
          "NOT d > 50)",
          100000);
    add(&b, "a", "{\"v\":7}", 3000);
    add_at(&b, "a", "{\"v\":1,\"u\":\"bar\"}", 1000, 3000);
    add_at(&b, "a", "{\"v\":2}", 2000, 3000);
    add(&b, "b", "{\"v\":9}", 4000);
    add(&b, "a", "{\"v\":8}", 13001);
    expect(&b, 99000, "{v:1,d:null,u:bar}{v:7,d:5,u:bar}{v:9,d:null,u:null}{v:8,d:null,u:bar}");
    end(&b);
}

static void test_a_spike_and_a_change_point(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT at, AnomalyDetection_SpikeAndDip(payload, 99, 20, 'spikes') OVER ().IsAnomaly AS s, "
          "AnomalyDetection_ChangePoint(payload, 99, 20) OVER ().Deviation AS c FROM x WHERE (s = 1 AND at < 50) OR c "
          "> 19.9",
          100000);
    for (int i = 0; i < 80; i++)
        add(&b, "", i == 25 ? "100" : i >= 60 ? (i % 2 ? "30" : "31") : i % 2 ? "10" : "11", i);
    assert_non_null(memmem(buffer_view(&b.out).p, buffer_len(&b.out), "{at:25,s:1,c:9.0}{at:69,", 24));
    end(&b);
}

static void test_a_left_join_and_foreach(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT a.payload AS id, b.topic(2) AS at, b.topic IS NULL AS alone FROM \"a\" a TIMESTAMP BY at LEFT JOIN "
          "\"b/+\" b "
          "TIMESTAMP BY b.at ON a.payload = b.payload AND DATEDIFF(second, a, b) BETWEEN 0 AND 3",
          100000);
    add(&b, "b/x", "1", 4000);
    add_at(&b, "a", "1", 1000, 4000);
    add_at(&b, "a", "2", 2000, 4000);
    add(&b, "b/y", "2", 5001);
    expect(&b, 99000, "{id:1,at:x,alone:false}{id:2,at:null,alone:true}");
    end(&b);
    begin(&b,
          "FOREACH payload AS tag DO tag.n AS n, sum(tag.v) AS s INCASE tag.v > 0 FROM x TIMESTAMP BY tag.t "
          "GROUP BY tag.n, TumblingWindow(second, 10)",
          100000);
    add(&b, "",
        "[{\"n\":1,\"v\":2,\"t\":\"1970-01-01T00:00:01Z\"},{\"n\":1,\"v\":3,\"t\":9},{\"n\":2,\"v\":0,\"t\":9}]", 1000);
    expect(&b, 99000, "{n:1,s:5}");
    end(&b);
}

static void test_what_is_refused(void **state)
{
    static const struct { const char *sql, *why; } cases[] = {
        { "SELECT count(*) AS n FROM x", "count(), avg() and so on need GROUP BY" },
        { "SELECT line FROM x GROUP BY line", "GROUP BY needs a window" },
        { "SELECT t, count(*) AS n FROM x GROUP BY line, TumblingWindow(second, 1)", "\"t\" is neither grouped by" },
        { "SELECT topic(2) AS l FROM x GROUP BY topic(1), TumblingWindow(second, 1)", "topic() is neither grouped by" },
        { "SELECT a.b AS v FROM x GROUP BY TumblingWindow(second, 1)", "\"a.b\" is neither grouped by" },
        { "SELECT topic(2) AS l FROM x GROUP BY l, TumblingWindow(second, 1)", "GROUP BY cannot use the alias l" },
        { "SELECT * FROM x GROUP BY TumblingWindow(second, 1)", "* says nothing of a group" },
        { "SELECT count(*) AS n FROM x WHERE count(*) > 1 GROUP BY TumblingWindow(second, 1)", "an aggregate in WHERE" },
        { "SELECT sum(avg(t)) AS n FROM x GROUP BY TumblingWindow(second, 1)", "an aggregate within another" },
        { "SELECT count(*) AS n FROM x GROUP BY HoppingWindow(second, 10, 3)", "a window must be one to 120 hops long" },
        { "SELECT count(*) AS n FROM x GROUP BY TumblingWindow(fortnight, 1)", "expected millisecond, second, minute, hour or day" },
        { "FOREACH t FROM x GROUP BY TumblingWindow(second, 1)", "FOREACH with GROUP BY needs DO" },
        { "SELECT t FROM x TIMESTAMP BY at", "belong to a statement with a window" },
        { "SELECT lag(t) AS p FROM x", "lag() needs OVER" },
        { "SELECT lag(t) OVER () AS p, lag(p) OVER () AS q FROM x", "cannot use the result of another" },
        { "SELECT 1 AS a[lag(t) OVER ()] FROM x", "the name of a field cannot use a function with OVER" },
        { "FOREACH t AS a[lag(t) OVER ()], t AS b FROM x", "the name of a field cannot use a function with OVER" },
        { "SELECT increase(t) OVER () AS p FROM x", "takes no OVER" },
        { "SELECT sum(DISTINCT t) AS n FROM x GROUP BY TumblingWindow(hour, 1)", "only count() takes DISTINCT" },
        { "SELECT increase(t) AS n FROM x GROUP BY TumblingWindow(hour, 1)", "WITH KeyTimeout(hour, 1)" },
        { "SELECT count(*) AS n FROM x GROUP BY TumblingWindow(day, 1, TimeZone('Mars/Gale'))", "no such time zone" },
        { "SELECT a.t FROM \"x\" a JOIN \"y\" b ON a.t = b.t", "ON needs a limit in time" },
        { "SELECT t FROM \"x\" a JOIN \"y\" b ON DATEDIFF(s, a, b) BETWEEN 0 AND 1", "\"t\" needs the name of its input" },
        { "SELECT t FROM \"x\" JOIN assets ON t > 1", "has to compare the table's key" },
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
        for (int p = 1; p < 100; p += 7)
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

/* The model is a sorted array that loses its last value while it is too long. */
static void test_collected_values_in_any_order_are_stored_by_time_and_arrival(void **state)
{
    static const struct { int step, modulus; size_t max_count; int saves_every; } cases[] = {
        { 999, 1000, 1000, 300 }, { 999, 1000, 40, 300 }, { 37, 101, 1000, 7 }, { 37, 101, 40, 300 }, { 37, 101, 1, 7 },
    };
    static const char text[] = "abcdefghijklmnopqrstuvwxyz";

    (void)state;
    for (size_t k = 0; k < ARRAY_LEN(cases); k++) {
        struct { struct view record; int64_t time_ms; } model[300];
        struct accumulator a = { 0 };
        size_t             count = 0, bytes = 0;

        for (int i = 1; i <= 300; i++) {
            struct view        record = { text + i % 17, (size_t)(1 + i % 9) };
            int64_t            time_ms = i * cases[k].step % cases[k].modulus;
            size_t             at = count++;
            struct accumulator loaded = { 0 };
            struct buffer      saved = { 0 };
            struct cursor      c;
            struct view        rest;

            accumulator_collect(&a, record, time_ms, cases[k].max_count);
            for (; at > 0 && model[at - 1].time_ms > time_ms; at--)
                model[at] = model[at - 1];
            model[at].record = record;
            model[at].time_ms = time_ms;
            bytes += record.len;
            if (count > cases[k].max_count)
                bytes -= model[--count].record.len;
            assert_int_equal(a.extra_len, bytes + 12 * count);
            assert_int_equal(accumulator_is_cut(&a), (size_t)i > count);
            if (i % cases[k].saves_every != 0)
                continue;
            accumulator_save(&a, &saved);
            c = cursor_of(buffer_view(&saved));
            assert_true(accumulator_load(&loaded, AGGREGATE_COLLECT, &c));
            rest = (struct view){ loaded.extra, loaded.extra_len };
            for (at = count; at > 0; at--) {
                assert_true(view_eq(collected_take_last(&rest, &time_ms), model[at - 1].record));
                assert_int_equal(time_ms, model[at - 1].time_ms);
            }
            accumulator_fini(&loaded);
            buffer_fini(&saved);
        }
        accumulator_fini(&a);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_tumbling),
        cmocka_unit_test(test_an_integer_keeps_its_digits_or_is_refused),
        cmocka_unit_test(test_hopping_with_late_messages),
        cmocka_unit_test(test_the_watermark_waits_for_a_site_until_it_is_given_up),
        cmocka_unit_test(test_memory_is_bounded_and_results_say_so),
        cmocka_unit_test(test_percentiles_of_a_thousand_devices_fit_the_default_limit),
        cmocka_unit_test(test_sliding_and_session_windows),
        cmocka_unit_test(test_states_and_counters_carry_over_into_silent_windows),
        cmocka_unit_test(test_a_lost_message_marks_the_later_windows_that_it_would_have_changed),
        cmocka_unit_test(test_a_gap_does_not_reach_into_the_far_future),
        cmocka_unit_test(test_a_clock_that_is_set_back_closes_the_windows),
        cmocka_unit_test(test_a_shift_begins_at_six_when_the_clocks_change),
        cmocka_unit_test(test_history_follows_event_time_and_ignores_where),
        cmocka_unit_test(test_a_spike_and_a_change_point),
        cmocka_unit_test(test_a_left_join_and_foreach),
        cmocka_unit_test(test_what_is_refused),
        cmocka_unit_test(test_few_numbers_are_exact),
        cmocka_unit_test(test_aggregates_of_many_numbers),
        cmocka_unit_test(test_collected_values_in_any_order_are_stored_by_time_and_arrival),
    };
    int failed = cmocka_run_group_tests(tests, NULL, NULL);

    reloads = true;
    return failed + cmocka_run_group_tests(tests, NULL, NULL);
}
