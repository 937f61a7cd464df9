/* Statements with state on a plant's input: nulls, wrong clocks, batches, counters that fall, and edits. */
#include "bridge/sql/stateful/anomaly.h"
#include "tests/unit/bridge/sql/engine_bench.h"

#define T0     INT64_C(1800000000000)    /* a full hour */
#define MEMORY (16 * MIB)
#define BY_TOPIC "SELECT topic, count(*) AS n FROM x TIMESTAMP BY at GROUP BY topic, TumblingWindow(second, 10)"

static void tick(struct bench *b, int64_t now_ms)
{
    b->tick.reached_ms = now_ms;
    input_begin_tick(&b->record, sql_shape(b->sql), &b->tick);
    feed(b, now_ms);
}

static void add_number(struct bench *b, const char *topic, double x, int64_t at_ms)
{
    char payload[40];

    (void)snprintf(payload, sizeof(payload), "%.17g", x);
    add(b, topic, payload, at_ms);
}

static void edit(struct bench *b, const char *text)
{
    char error[200];

    sql_free(b->sql);
    if (sql_parse(view_of(text), error, sizeof(error), &b->sql) != ST_OK)
        fail_msg("%s: %s", text, error);
    engine_use(b->engine, b->sql);
}

/* ---- null ---- */

static void test_null_is_unknown(void **state)
{
    static const struct { const char *expression, *result; } cases[] = {
        { "payload.v > 80", "null" },
        { "payload.missing > 80", "null" },
        { "NOT payload.v > 80", "null" },
        { "payload.v > 80 OR true", "true" },
        { "payload.v > 80 OR false", "null" },
        { "payload.v > 80 AND false", "false" },
        { "payload.v NOT IN (1)", "null" },
        { "2 NOT IN (1, payload.v)", "null" },
        { "1 IN (payload.v, 1.0)", "true" },
        { "payload.v BETWEEN 1 AND 2", "null" },
        { "3 BETWEEN payload.v AND 2", "false" },
        { "payload.v LIKE '%'", "null" },
        { "upper(payload.v)", "null" },
        { "concat('a', payload.missing)", "null" },
        { "payload.missing + 1", "null" },
        { "5 mod 0", "null" },
        { "coalesce(payload.v, payload.missing, 'x')", "x" },
        { "is_null(payload.v)", "true" },
        { "CASE payload.v WHEN NULL THEN 1 ELSE 2 END", "2" },
        { "CASE WHEN payload.v > 1 THEN 1 END", "null" },
        { "CASE WHEN false THEN 1 ELSE NULL END", "null" },
    };
    struct bench b;
    char         sql[300], result[60];

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        (void)snprintf(sql, sizeof(sql), "SELECT %s AS r, coalesce(lag(1) OVER (), 0) AS l FROM x",
                       cases[i].expression);
        (void)snprintf(result, sizeof(result), "{r:%s,l:0}", cases[i].result);
        begin(&b, sql, MEMORY);
        add(&b, "a", "{\"v\":null}", T0);
        expect_now(&b, result);
        end(&b);
    }
}

static void test_a_dead_plc_does_not_run(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT coalesce(payload.k, 'none') AS k, sum(payload.v > 80) AS hot, time_in_state(payload.v > 80) AS ms, "
          "time_in_state(payload.v > 0) FILTER (WHERE topic = 'b') AS b FROM x "
          "GROUP BY coalesce(payload.k, 'none'), TumblingWindow(second, 10) WITH KeyTimeout(second, 3)",
          MEMORY);
    add(&b, "b", "{\"v\":90}", T0);
    for (int64_t ms = 1000; ms < 7000; ms += 1000)
        add(&b, "a", "{\"v\":null,\"k\":null}", T0 + ms);
    expect(&b, T0 + 99000, "{k:none,hot:1,ms:1000,b:3000}");
    end(&b);
}

static void test_a_left_join_finds_the_part_without_a_partner(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT p.payload AS id, CASE WHEN false THEN 1 ELSE NULL END AS x FROM \"p\" p LEFT JOIN \"g\" g ON "
          "p.payload = g.payload "
          "AND DATEDIFF(second, p, g) BETWEEN 0 AND 3 WHERE is_null(g.payload)",
          MEMORY);
    add(&b, "p", "1", T0);
    add(&b, "p", "2", T0);
    add(&b, "g", "1", T0 + 1000);
    expect(&b, T0 + 9000, "{id:2,x:null}");
    end(&b);
}

/* ---- counters ---- */

static void test_counters(void **state)
{
    static const struct {
        const char *limits;
        int         every_s, count;
        double      readings[6];
        const char *result;
    } cases[] = {
        { "65536", 90, 4, { 0, 10, 20, 30 }, "{n:30}" },    /* each silence is longer than KeyTimeout() */
        { "65536", 20, 3, { 65530, 65535, 4 }, "{n:10}" },
        { "65536", 20, 4, { 40000, 40014, 0, 15 }, "{n:29,incomplete:[counter_jump],incomplete_topics:[a]}" },
        { "65536", 20, 4, { 20000, 40000, 60000, 14464 }, "{n:60000}" },
        { "65536, 100", 20, 4, { 40000, 40014, 0, 15 }, "{n:29}" },
        { "65536, 100", 20, 3, { 65500, 20, 30 }, "{n:66}" },
        { "65536, 100", 20, 4, { 4000, 0, 4001, 4002 }, "{n:1,incomplete:[counter_jump],incomplete_topics:[a]}" },
        { "65536, 100", 300, 2, { 65500, 264 }, "{n:300}" },
        { "0, 100", 20, 2, { 65530, 4 }, "{n:4}" },
        { "65536, 100", 20, 5, { 50, 51, 52, 51, 53 }, "{n:55,incomplete:[counter_jump],incomplete_topics:[a]}" },
        { "65536, 100", 20, 4, { 58, 59, 0, 61 }, "{n:62,incomplete:[counter_jump],incomplete_topics:[a]}" },
        { "0", 20, 4, { 4999, 5000, 0, 5001 }, "{n:5002,incomplete:[counter_jump],incomplete_topics:[a]}" },
        { "0", 20, 6, { 1, 2, 3, 2, 0, 3 }, "{n:7}" },    /* a small counter that is often reset */
    };
    struct bench b;
    char         sql[200];

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        (void)snprintf(sql, sizeof(sql),
                       "SELECT increase(payload, %s) AS n FROM x TIMESTAMP BY at GROUP BY TumblingWindow(hour, 1) WITH "
                       "KeyTimeout(minute, 1)",
                       cases[i].limits);
        begin(&b, sql, MEMORY);
        for (int k = 0; k < cases[i].count; k++)
            add_number(&b, "a", cases[i].readings[k], T0 + k * cases[i].every_s * 1000);
        expect(&b, T0 + 2 * HOUR_MS, cases[i].result);
        end(&b);
    }
}

static void test_a_counter_outlasts_windows_and_sessions(void **state)
{
    static const char *const windows[] = { "TumblingWindow(minute, 1), KeyTimeout(second, 5)", "SessionWindow(second, 5)" };
    struct bench             b;
    char                     sql[200];

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(windows); i++) {
        (void)snprintf(
            sql, sizeof(sql),
            "SELECT increase(payload) AS n, increase(payload) FILTER (WHERE topic = 'ok') AS good FROM x GROUP BY %s",
            windows[i]);
        begin(&b, sql, MEMORY);
        add(&b, "ok", "10", T0);
        expect(&b, T0 + 60 * HOUR_MS, "{n:0,good:0}");
        add(&b, "bad", "13", T0 + 61 * HOUR_MS);
        add(&b, "ok", "15", T0 + 61 * HOUR_MS);
        expect(&b, T0 + 62 * HOUR_MS, "{n:5,good:2}");
        end(&b);
    }
}

static void test_a_counter_without_a_good_reading_is_unknown(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, "SELECT increase(payload.v) AS n FROM x GROUP BY topic, SessionWindow(second, 5)", MEMORY);
    add(&b, "dead", "{\"v\":null}", T0);
    add(&b, "idle", "{\"v\":7}", T0 + 1000);
    expect(&b, T0 + HOUR_MS, "{n:null}{n:0}");
    end(&b);
}

/* ---- time ---- */

static void test_a_clock_that_is_set_back_marks_the_present_and_does_not_delay_it(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, BY_TOPIC, MEMORY);
    for (int64_t now_ms = T0; now_ms < T0 + 20000; now_ms += 1000)
        add_at(&b, "a", "", now_ms < T0 + 12000 ? now_ms : now_ms - HOUR_MS, now_ms);
    expect(&b, T0 + 25000, "{topic:a,n:10,incomplete:[late],incomplete_topics:[a]}{topic:a,n:2,incomplete:[late],incomplete_topics:[a]}");
    end(&b);
}

static void test_slow_clocks_neither_lose_nor_delay_readings(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, BY_TOPIC " WITH KeyTimeout(second, 1)", MEMORY);
    for (int64_t now_ms = T0; now_ms < T0 + 10000; now_ms += 1000) {
        add(&b, "good", "", now_ms);
        add_at(&b, "slow", "", now_ms - 60000, now_ms);
        tick(&b, now_ms);
    }
    expect(&b, T0 + 14999, "");
    expect(&b, T0 + 15000, "{topic:slow,n:10}{topic:good,n:10}");
    end(&b);
}

static void test_a_group_waits_for_its_slowest_device(void **state)
{
    static const char *const clauses[] = { "", " OVER payload" };
    struct bench             b;
    char                     sql[200];

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(clauses); i++) {
        (void)snprintf(sql, sizeof(sql),
                       "SELECT count(*) AS n FROM x TIMESTAMP BY at%s GROUP BY TumblingWindow(minute, 1)", clauses[i]);
        begin(&b, sql, MEMORY);
        for (int64_t now_ms = T0 + 30000; now_ms < T0 + 95000; now_ms += 1000) {
            add(&b, "gateway", "good", now_ms);
            add_at(&b, i ? "gateway" : "slow", "slow", now_ms - 30000, now_ms);
            expect(&b, now_ms, "");
        }
        expect(&b, T0 + 95000, "{n:90}");
        end(&b);
    }
}

static void test_batches_count_in_full(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, "SELECT count(*) AS n FROM x TIMESTAMP BY at GROUP BY topic, TumblingWindow(second, 20)", MEMORY);
    for (int64_t now_ms = T0; now_ms <= T0 + 120000; now_ms += 1000) {
        for (int64_t ago_ms = 30000; now_ms > T0 && now_ms % 30000 == 0 && ago_ms > 0; ago_ms -= 1000)
            add_at(&b, "gateway", "", now_ms - ago_ms, now_ms);
        tick(&b, now_ms);
    }
    expect(&b, T0 + 160000, "{n:20}{n:20}{n:20}{n:20}{n:20}{n:20}");
    end(&b);
}

static void test_backlogs_one_after_the_other_end_no_session(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, "SELECT topic, count(*) AS n FROM x TIMESTAMP BY at GROUP BY topic, SessionWindow(second, 3)", MEMORY);
    add(&b, "a", "", T0);
    add(&b, "b", "", T0);
    for (int i = 0; i < 60; i++)
        add_at(&b, i < 30 ? "a" : "b", "", T0 + (i % 30 + 1) * 1000, T0 + 30000);
    expect(&b, T0 + 31000, "");
    expect(&b, T0 + 99000, "{topic:a,n:31}{topic:b,n:31}");
    end(&b);
}

static void test_a_dropped_reading_marks_only_its_own_key(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT topic, count(*) AS n FROM x TIMESTAMP BY payload.ts WHERE payload.v > 0 GROUP BY topic, "
          "TumblingWindow(second, 10)",
          MEMORY);
    for (const char *topic = "a\0b\0c\0d\0e\0f\0"; *topic; topic += 2)
        add(&b, topic, "{\"v\":1,\"ts\":1800000000000}", T0);
    add(&b, "b", "{\"v\":1}", T0);
    add(&b, "c", "{\"v\":1,\"ts\":1800000000}", T0);
    add(&b, "d", "{\"v\":1,\"ts\":1900000000000}", T0);
    add(&b, "e", "{\"v\":1,\"ts\":1799999900000}", T0);
    add(&b, "f", "{\"v\":\"n/a\",\"ts\":1800000000000}", T0);
    expect(&b, T0 + HOUR_MS,
           "<bad value><bad value><bad value>{topic:a,n:1}{topic:b,n:1,incomplete:[wrong_time],incomplete_topics:[b]}"
           "{topic:c,n:1,incomplete:[wrong_time],incomplete_topics:[c]}{topic:d,n:1,incomplete:[wrong_time],incomplete_"
           "topics:[d]}"
           "{topic:e,n:1,incomplete:[late],incomplete_topics:[e]}{topic:f,n:1,incomplete:[unreadable],incomplete_"
           "topics:[f]}");
    end(&b);
}

static void test_a_late_reading_can_be_adjusted(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT count(*) AS n FROM x TIMESTAMP BY payload GROUP BY TumblingWindow(second, 10), LateArrival(second, "
          "1, adjust)",
          MEMORY);
    add(&b, "a", "1800000005000", T0 + 5000);
    add(&b, "a", "1799999000000", T0 + 5000);
    add(&b, "a", "never", T0 + 5000);
    expect(&b, T0 + HOUR_MS, "{n:3,incomplete:[adjusted],incomplete_topics:[a]}");
    assert_int_equal(b.output.late, 0);
    end(&b);
}

static void test_a_site_does_not_delay_a_local_key(void **state)
{
    static const char *const clauses[] = { "", "TIMESTAMP BY at WITH LateArrival(ms, 0)" };
    struct bench             b;
    char                     sql[200];

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(clauses); i++) {
        (void)snprintf(sql, sizeof(sql), "SELECT lag(payload) OVER (PARTITION BY topic) AS l FROM \"#\" %s",
                       clauses[i]);
        begin(&b, sql, MEMORY);
        input_begin_tick(&b.record, sql_shape(b.sql), &b.tick);
        input_add_site(&b.record, 7, SITE_AWAITED);
        feed(&b, T0);
        add(&b, "local", "1", T0);
        add(&b, "local", "2", T0 + 1000);
        expect_now(&b, "{l:null}{l:1}");
        end(&b);
    }
}

static void report_site(struct bench *b, uint64_t site, int64_t now_ms)
{
    input_put_site(&b->record, site, now_ms, true);
    feed(b, now_ms);
}

static void tick_with_sites(struct bench *b, int64_t now_ms, enum site_wait first)
{
    b->tick.reached_ms = now_ms;
    input_begin_tick(&b->record, sql_shape(b->sql), &b->tick);
    input_add_site(&b->record, 1, first);
    input_add_site(&b->record, 2, SITE_AWAITED);
    feed(b, now_ms);
}

static void test_a_statement_without_keys_waits_for_a_sole_site_that_no_tick_has_named(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, "SELECT count(*) AS n FROM x GROUP BY TumblingWindow(second, 10)", MEMORY);
    b.tick.follows_sole_site = true;
    tick(&b, T0);
    report_site(&b, 1, T0);
    b.site = 1;
    add(&b, "a", "", T0);
    b.tick.reached_ms = T0 + 20000;
    input_begin_tick(&b.record, sql_shape(b.sql), &b.tick);
    input_add_site(&b.record, 1, SITE_AWAITED_BY_OWN_KEYS);
    feed(&b, T0 + 20000);
    expect_now(&b, "");
    report_site(&b, 1, T0 + 20000);
    expect_now(&b, "{n:1}");
    end(&b);
}

/* The sender 0 is a local client. */
static void test_an_open_window_counts_for_all_sources_once_a_local_client_has_sent_its_key(void **state)
{
    static const uint64_t senders[][3] = { { 1, 1, 1 }, { 1, 2, 1 }, { 0, 1, 1 }, { 1, 1, 0 }, { 1, 2, 0 } };
    struct bench          b;
    int64_t               of_sites_ms[2];

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(senders); i++) {
        bool has_local_sender = false;

        begin(&b, "SELECT topic FROM x GROUP BY topic, TumblingWindow(second, 10)", MEMORY);
        for (size_t k = 0; k < ARRAY_LEN(senders[i]); k++) {
            b.site = senders[i][k];
            has_local_sender |= b.site == 0;
            add(&b, "a", "", T0);
        }
        tick_with_sites(&b, T0, SITE_AWAITED);
        assert_int_equal(engine_earliest_timer_ms(b.engine, of_sites_ms), has_local_sender ? T0 + 10000 : INT64_MAX);
        assert_true(has_local_sender || of_sites_ms[0] == T0 + 10000);
        assert_int_equal(of_sites_ms[1], senders[i][1] == 2 ? T0 + 10000 : INT64_MAX);
        end(&b);
    }
}

/* Site 1 is offline. The key `both` has come from both sites, before a tick has named them. */
static void test_a_key_waits_only_for_the_sites_that_send_it(void **state)
{
#define BY_PAYLOAD(time) "SELECT payload AS k FROM x " time " GROUP BY payload, TumblingWindow(second, 10)"
#define MISSING          ",incomplete:[site_missing]}"
    static const struct { const char *sql, *at_once, *after_second, *after_giving_up; } cases[] = {
        { BY_PAYLOAD(""), "{k:local}", "{k:second}", "{k:first" MISSING "{k:both" MISSING },
        { BY_PAYLOAD("TIMESTAMP BY at"), "{k:local}", "{k:second}", "{k:first" MISSING "{k:both" MISSING },
        { BY_PAYLOAD("") " WITH SiteWait(minute, 1, all)", "", "", "{k:first" MISSING "{k:both" MISSING "{k:second" MISSING "{k:local" MISSING },
    };
    static const struct { uint64_t site; const char *key; } readings[] = { { 1, "first" }, { 1, "both" }, { 2, "both" }, { 2, "second" }, { 0, "local" } };
    struct bench b;

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        begin(&b, cases[i].sql, MEMORY);
        for (size_t k = 0; k < ARRAY_LEN(readings); k++) {
            b.site = readings[k].site;
            add(&b, "a", readings[k].key, T0);
        }
        tick_with_sites(&b, T0 + 20000, SITE_AWAITED);
        expect_now(&b, cases[i].at_once);
        report_site(&b, 2, T0 + 20000);
        expect_now(&b, cases[i].after_second);
        tick_with_sites(&b, T0 + 20000, SITE_MISSING);
        expect_now(&b, cases[i].after_giving_up);
        end(&b);
    }
}

static void test_only_the_own_keys_of_an_overdue_site_go_on_waiting_until_it_is_retired(void **state)
{
    static const struct { uint64_t site; const char *key; } readings[] = { { 1, "own" }, { 1, "both" }, { 2, "both" }, { 2, "second" }, { 1, "local" }, { 0, "local" } };
    struct bench b;

    (void)state;
    begin(&b, BY_PAYLOAD("TIMESTAMP BY at"), MEMORY);
    tick_with_sites(&b, T0, SITE_AWAITED);
    for (size_t k = 0; k < ARRAY_LEN(readings); k++) {
        b.site = readings[k].site;
        add(&b, "a", readings[k].key, T0);
    }
    report_site(&b, 2, T0 + HOUR_MS);
    tick_with_sites(&b, T0 + HOUR_MS, SITE_AWAITED_BY_OWN_KEYS);
    expect_now(&b, "{k:both" MISSING "{k:second}{k:local" MISSING);
    expect(&b, T0 + HOUR_MS, "{k:own" MISSING);
    end(&b);
}

/* Site 1 has received the reading at `at_ms`. */
static void add_from_backlog(struct bench *b, int64_t at_ms, int64_t now_ms)
{
    b->site = 1;
    b->backlog_ms = now_ms - at_ms;
    add_at(b, "a", "key", at_ms, now_ms);
}

static void test_a_backlog_of_hours_counts_in_its_own_windows(void **state)
{
#define COUNT(time, key) "SELECT count(*) AS n FROM x " time " GROUP BY " key " TumblingWindow(second, 10)"
    static const struct { const char *sql; enum site_wait wait; const char *during, *after; } cases[] = {
        { COUNT("TIMESTAMP BY at", "topic,"), SITE_AWAITED_BY_OWN_KEYS, "", "{n:1}{n:10}{n:10}" },
        { COUNT("TIMESTAMP BY at", "payload,"), SITE_AWAITED_BY_OWN_KEYS, "", "{n:1}{n:10}{n:10}" },
        { COUNT("TIMESTAMP BY at", ""), SITE_AWAITED_BY_OWN_KEYS, "", "{n:1}{n:10}{n:10}" },
        { COUNT("", "payload,"), SITE_AWAITED_BY_OWN_KEYS, "", "{n:1}{n:10}{n:10}" },
        { COUNT("TIMESTAMP BY at", "payload,"), SITE_SILENT, "{n:1" MISSING, "{n:10}{n:10}" },
    };
    const int64_t back_ms = T0 + 3 * HOUR_MS;
    struct bench  b;

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        begin(&b, cases[i].sql, MEMORY);
        tick_with_sites(&b, T0, SITE_AWAITED);
        add_from_backlog(&b, T0, T0);
        report_site(&b, 2, back_ms);
        tick_with_sites(&b, back_ms, cases[i].wait);
        expect_now(&b, cases[i].during);
        for (int64_t at_ms = T0 + 10000; at_ms < T0 + 30000; at_ms += 1000) {
            add_from_backlog(&b, at_ms, back_ms);
            input_put_site(&b.record, 1, at_ms, false);
            feed(&b, back_ms);
        }
        report_site(&b, 1, back_ms);
        expect_now(&b, cases[i].after);
        end(&b);
    }
}

static void test_the_wait_for_a_site_adds_up_until_the_site_is_current(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, COUNT("", "payload,"), MEMORY);
    tick_with_sites(&b, T0, SITE_AWAITED);
    for (int round = 0; round < 2; round++) {
        for (uint64_t site = 3; site > 0; site--) /* the third is unknown */
            input_add_waited(&b.record, site, site * 10000);
        feed(&b, T0);
    }
    input_put_site(&b.record, 1, T0, false);
    feed(&b, T0);
    assert_int_equal(engine_status(b.engine)->sites[1].waited.recorded_ms, 40000);
    report_site(&b, 2, T0);
    assert_int_equal(engine_status(b.engine)->sites[0].waited.recorded_ms, 20000);
    assert_int_equal(engine_status(b.engine)->sites[1].waited.recorded_ms, 0);
    expect_now(&b, "");
    end(&b);
}

static void test_a_join_of_equal_topic_levels_does_not_wait_for_other_sites(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT p.topic(1) AS site FROM \"+/p\" p JOIN \"+/g\" g ON p.topic(1) = g.topic(1) AND DATEDIFF(second, p, "
          "g) BETWEEN 0 AND 9",
          MEMORY);
    tick_with_sites(&b, T0, SITE_AWAITED);
    for (b.site = 1; b.site <= 2; b.site++) {
        add(&b, b.site == 1 ? "basel/p" : "graz/p", "", T0);
        add(&b, b.site == 1 ? "basel/g" : "graz/g", "", T0);
    }
    report_site(&b, 2, T0 + 1000);
    expect_now(&b, "{site:graz}");
    report_site(&b, 1, T0 + 1000);
    expect_now(&b, "{site:basel}");
    end(&b);
}

static void test_the_loss_of_a_site_marks_only_its_keys(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, BY_TOPIC, MEMORY);
    for (b.site = 1; b.site <= 2; b.site++)
        add(&b, b.site == 1 ? "a" : "b", "", T0);
    input_put_site_gap(&b.record, 2, T0, T0 + 1000);
    feed(&b, T0 + 1000);
    expect(&b, T0 + 20000, "{topic:a,n:1}{topic:b,n:1,incomplete:[site_dropped]}");
    end(&b);
}

static void test_a_late_reading_marks_the_results_that_it_belongs_to(void **state)
{
#define RESENT ",incomplete:[late],incomplete_topics:[b],resent:true}"
    static const struct { const char *sql, *given, *resent, *next; } cases[] = {
        { "SELECT count(*) AS n, window.complete AS ok FROM x TIMESTAMP BY at GROUP BY TumblingWindow(second, 10)",
          "{n:1,ok:true}{n:1,ok:true}", "{n:1,ok:false" RESENT, "{n:1,ok:true}" },
        { "SELECT last_value(payload) AS v FROM x TIMESTAMP BY at GROUP BY SessionWindow(second, 5)", "{v:1}{v:2}", "{v:1" RESENT, "{v:4}" },
        { "SELECT lag(payload) OVER () AS l FROM x TIMESTAMP BY at", "{l:null}{l:1}", "{l:1" RESENT, "{l:2}" },
        { "SELECT a.payload AS v, b.payload AS w FROM \"a\" a TIMESTAMP BY a.at LEFT JOIN \"b\" b TIMESTAMP BY b.at ON "
          "DATEDIFF(second, a, b) BETWEEN 0 AND 3",
          "{v:1,w:null}{v:2,w:null}", "{v:1,w:null" RESENT, "{v:4,w:null,incomplete:[late],incomplete_topics:[b]}" },
    };
    struct bench b;

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        begin(&b, cases[i].sql, MEMORY);
        add(&b, "a", "1", T0);
        add(&b, "a", "2", T0 + 10000);
        expect(&b, T0 + 30000, cases[i].given);
        add_at(&b, "b", "3", T0 + 1000, T0 + 30000);
        add_at(&b, "b", "3", T0 + 2000, T0 + 30000);
        expect_now(&b, cases[i].resent);
        add(&b, "a", "4", T0 + 30000);
        expect(&b, T0 + HOUR_MS, cases[i].next);
        end(&b);
    }
}

static void test_a_forgotten_key_does_not_repeat_a_window_unmarked(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, BY_TOPIC, MEMORY);
    add(&b, "a", "", T0);
    expect(&b, T0 + 20000, "{topic:a,n:1}");
    tick(&b, T0 + 2 * HOUR_MS);
    assert_int_equal(engine_status(b.engine)->clock_bytes, 0);
    add_at(&b, "a", "", T0 + 1000, T0 + 2 * HOUR_MS);
    expect(&b, T0 + 3 * HOUR_MS, "{topic:a,n:1,incomplete:[late],incomplete_topics:[a]}");
    end(&b);
}

/* ---- edits and upgrades ---- */

static void test_edits(void **state)
{
#define WINDOW " TIMESTAMP BY at GROUP BY TumblingWindow(minute, 1), KeyTimeout(second, 1)"
    static const struct { const char *after, *results; } cases[] = {
        { "SELECT sum(payload) AS s, count(*) AS n FROM x" WINDOW, "{s:55,n:10}" },
        { "SELECT sum(payload) AS s FROM x" WINDOW, "{s:55}" },
        { "SELECT min(payload) AS m, count(*) AS n FROM x" WINDOW, "{m:8,n:10,incomplete:[rule_changed]}" },
        { "SELECT count(*) AS n FROM x, y" WINDOW, "{n:10,incomplete:[rule_changed]}" },
        { "SELECT count(*) AS n FROM x TIMESTAMP BY at WHERE payload > 8 GROUP BY TumblingWindow(minute, 1), "
          "KeyTimeout(second, 1)",
          "{n:9,incomplete:[rule_changed]}" },
        { "SELECT count(*) AS n FROM x TIMESTAMP BY at GROUP BY topic, TumblingWindow(minute, 1)",
          "{n:7,s:28,incomplete:[rule_changed]}{n:3,incomplete:[rule_changed]}" },
    };
    struct bench b;

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        begin(&b, "SELECT count(*) AS n, sum(payload) AS s FROM x" WINDOW, MEMORY);
        for (int k = 1; k <= 10; k++) {
            if (k == 8)
                edit(&b, cases[i].after);
            add_number(&b, "a", k, T0 + k * 1000);
        }
        expect(&b, T0 + HOUR_MS, cases[i].results);
        end(&b);
    }
}

static void test_an_edit_still_waits_for_a_slow_device(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, "SELECT count(*) AS n, sum(payload) AS s FROM x" WINDOW, MEMORY);
    for (int64_t now_ms = T0; now_ms < T0 + 10000; now_ms += 1000) {
        if (now_ms == T0 + 5000)
            edit(&b, "SELECT sum(payload) AS s, count(*) AS n FROM x" WINDOW);
        add(&b, "good", "1", now_ms + 40000);
        add_at(&b, "slow", "2", now_ms, now_ms + 40000);
    }
    expect(&b, T0 + HOUR_MS, "{s:30,n:20}");
    end(&b);
}

static void test_an_edit_keeps_the_history(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, "SELECT lag(payload) OVER () AS l, sum(payload) OVER () AS s FROM x", MEMORY);
    add(&b, "a", "1", T0);
    edit(&b,
         "SELECT topic, sum(payload) OVER () AS s, lag(payload) OVER () AS l, lag(payload) OVER () AS again FROM x");
    add(&b, "a", "2", T0 + 1);
    expect_now(&b, "{l:null,s:1}{topic:a,s:3,l:1,again:1}");
    end(&b);
}

static void test_the_state_of_0_3_continues(void **state)
{
    struct bench b;

    (void)state;
    clocks = AS_0_3;
    begin(&b,
          "SELECT topic, increase(payload) AS n FROM x TIMESTAMP BY at GROUP BY topic, TumblingWindow(minute, 1), "
          "KeyTimeout(second, 30)",
          MEMORY);
    clocks = DEVICE_CLOCKS;
    for (int i = 0; i < 20; i++) {
        if (i == 10) {
            engine_save(b.engine, &b.record);
            assert_int_equal(buffer_view(&b.record).p[0], 1);
            buffer_clear(&b.record);
            b.tick.is_for_0_3 = false;
            b.tick.has_device_clocks = true;
            tick(&b, T0 + i * 1000);
        }
        add_number(&b, i % 2 ? "a" : "b", i, T0 + i * 1000);
    }
    expect(&b, T0 + HOUR_MS, "{topic:a,n:18}{topic:b,n:18}");
    end(&b);
}

/* ---- aggregates ---- */

static void test_distinct_values_texts_and_aggregates_with_over(void **state)
{
    struct bench b;

    (void)state;
    begin(&b, "SELECT count(DISTINCT payload.k) AS n, max(payload.t) AS t FROM x GROUP BY HoppingWindow(second, 2, 1)",
          MEMORY);
    add(&b, "a", "{\"k\":1,\"t\":\"2026-02-01T00:00:00Z\"}", T0);
    add(&b, "a", "{\"k\":\"x\",\"t\":\"2026-01-01T00:00:00Z\"}", T0);
    add(&b, "a", "{\"k\":1.0}", T0 + 1000);
    add(&b, "a", "{\"k\":null}", T0 + 1000);
    expect(&b, T0 + 9000, "{n:2,t:2026-02-01T00:00:00Z}{n:2,t:2026-02-01T00:00:00Z}{n:1,t:null}");
    end(&b);
    begin(&b,
          "SELECT avg(payload) OVER (PARTITION BY topic LIMIT DURATION(second, 1)) AS a, count(*) OVER () AS n FROM x",
          MEMORY);
    add(&b, "a", "1", T0);
    add(&b, "b", "9", T0);
    add(&b, "a", "2", T0 + 1000);
    add(&b, "a", "4", T0 + 1001);
    expect_now(&b, "{a:1.0,n:1}{a:9.0,n:2}{a:1.5,n:3}{a:3.0,n:4}");
    end(&b);
}

/* Reading i is i, so each sum follows from the first, the last and the count. */
#define COLLECT(fields, rest) "SELECT " fields " FROM x TIMESTAMP BY at " rest
#define TUMBLING              "GROUP BY TumblingWindow(second, 10)"
#define FULL                  ",incomplete:[collect_full]}"

static void test_collect_gives_the_values_by_time_and_marks_its_limit(void **state)
{
    static const struct { const char *sql, *results; } cases[] = {
        { COLLECT("collect(payload.v) AS c", TUMBLING), "{c:[1,b,null,{x:4},5.5]}" },
        { COLLECT("collect(payload.v, 5) AS c", "GROUP BY SessionWindow(second, 10)"), "{c:[1,b,null,{x:4},5.5]}" },
        { COLLECT("Collect(payload.v, 2) AS c, count(*) AS n", TUMBLING), "{c:[1,b],n:5" FULL },
        { COLLECT("collect(payload.v) FILTER (WHERE at mod 1000 = 500) AS c", TUMBLING), "{c:[5.5]}" },
        { COLLECT("collect(payload.v) FILTER (WHERE false) AS c", TUMBLING), "{c:[]}" },
        { COLLECT("collect(payload.v, 3) AS c", "GROUP BY HoppingWindow(second, 4, 2)"),
          "{c:[1]}{c:[1,b,null]" FULL "{c:[b,null,{x:4}]" FULL "{c:[5.5]}" },
        { COLLECT("collect(payload.v) OVER (LIMIT DURATION(millisecond, 1200)) AS c", ""),
          "{c:[1]}{c:[1,b]}{c:[b,null]}{c:[b,null,{x:4}]}{c:[5.5]}" },
    };
    struct bench b;

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        begin(&b, cases[i].sql, MEMORY);
        add_at(&b, "a", "{}", T0 + 3000, T0 + 4500);
        add_at(&b, "a", "{\"v\":5.5}", T0 + 4500, T0 + 4500);
        add_at(&b, "a", "{\"v\":{\"x\":4}}", T0 + 3000, T0 + 4500);
        add_at(&b, "a", "{\"v\":\"b\"}", T0 + 2000, T0 + 4500);
        add_at(&b, "a", "{\"v\":1}", T0 + 1000, T0 + 4500);
        expect(&b, T0 + HOUR_MS, cases[i].results);
        end(&b);
    }
}

static void test_collect_is_bounded_in_bytes(void **state)
{
    static char  payload[500000];
    struct bench b;

    (void)state;
    memset(payload, 'x', sizeof(payload) - 1);
    begin(&b, COLLECT("length(collect(payload)) AS kept, count(*) AS n", TUMBLING), MEMORY);
    for (int i = 0; i < 10; i++)
        add(&b, "a", payload, T0 + i);
    add(&b, "a", "small, but it would follow a hole", T0 + 10);
    expect(&b, T0 + HOUR_MS, "{kept:8,n:11" FULL);
    end(&b);

    begin(&b, COLLECT("length(collect(payload)) AS kept, nth(1, collect(at)) mod 1000 AS at", TUMBLING), MEMORY);
    for (int i = 16; i > 0; i--)
        add_at(&b, "a", payload, T0 + i, T0 + 100);
    expect(&b, T0 + HOUR_MS, "{kept:8,at:1" FULL);
    end(&b);
}

static void test_a_long_sliding_window(void **state)
{
    struct bench b;

    (void)state;
    begin(&b,
          "SELECT count(*) AS n, first_value(int(payload)) AS a, max(payload) AS z, sum(payload) AS s FROM x GROUP BY "
          "SlidingWindow(ms, 150) "
          "HAVING count(DISTINCT payload) != n OR z - a + 1 != n OR count(DISTINCT int(payload) div 7) != z div 7 - a "
          "div 7 + 1 OR s * 2 != (a + z) * n OR (z = 499 AND n = 150)",
          MEMORY);
    for (int i = 0; i < 500; i++)
        add_number(&b, "a", i, T0 + i);
    expect(&b, T0 + 9000, "{n:150,a:350,z:499,s:63675}");
    end(&b);
}

/* ---- anomalies ---- */

static double noise(void)
{
    return sqrt(-2 * log(1 - drand48())) * cos(2 * M_PI * drand48());
}

static void test_correlated_and_coarse_readings_are_seldom_flagged(void **state)
{
    static const struct { double correlation, step; } cases[] = { { 0, 0 }, { 0.95, 0 }, { 1, 0 }, { 0, 2 } };
    enum { COUNT = 2000, DEPTH = 120 };
    static double readings[COUNT];
    double        history[DEPTH];

    (void)state;
    srand48(1);
    for (size_t c = 0; c < ARRAY_LEN(cases); c++) {
        unsigned spikes = 0, changes = 0;
        double   level = 0;

        for (size_t i = 0; i < COUNT; i++) {
            level = cases[c].correlation * level + noise();
            readings[i] = cases[c].step > 0 ? round(level / cases[c].step) * cases[c].step : level;
            if (i < DEPTH)
                continue;
            memcpy(history, readings + i - DEPTH, sizeof(history));
            changes += anomaly_of_change(history, DEPTH).score < 0.01;
            spikes += anomaly_of_spike(history, DEPTH, readings[i], true, true).score < 0.01;
        }
        assert_in_range(spikes, 0, COUNT / 100);
        assert_in_range(changes, 0, COUNT / 20);
        memcpy(history, readings + COUNT - DEPTH, sizeof(history));
        assert_true(anomaly_of_spike(history, DEPTH, readings[COUNT - 1] + 10, true, true).score < 0.01);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_null_is_unknown),
        cmocka_unit_test(test_a_dead_plc_does_not_run),
        cmocka_unit_test(test_a_left_join_finds_the_part_without_a_partner),
        cmocka_unit_test(test_counters),
        cmocka_unit_test(test_a_counter_outlasts_windows_and_sessions),
        cmocka_unit_test(test_a_counter_without_a_good_reading_is_unknown),
        cmocka_unit_test(test_a_clock_that_is_set_back_marks_the_present_and_does_not_delay_it),
        cmocka_unit_test(test_slow_clocks_neither_lose_nor_delay_readings),
        cmocka_unit_test(test_a_group_waits_for_its_slowest_device),
        cmocka_unit_test(test_batches_count_in_full),
        cmocka_unit_test(test_backlogs_one_after_the_other_end_no_session),
        cmocka_unit_test(test_a_dropped_reading_marks_only_its_own_key),
        cmocka_unit_test(test_a_late_reading_can_be_adjusted),
        cmocka_unit_test(test_a_site_does_not_delay_a_local_key),
        cmocka_unit_test(test_a_key_waits_only_for_the_sites_that_send_it),
        cmocka_unit_test(test_a_statement_without_keys_waits_for_a_sole_site_that_no_tick_has_named),
        cmocka_unit_test(test_an_open_window_counts_for_all_sources_once_a_local_client_has_sent_its_key),
        cmocka_unit_test(test_only_the_own_keys_of_an_overdue_site_go_on_waiting_until_it_is_retired),
        cmocka_unit_test(test_a_backlog_of_hours_counts_in_its_own_windows),
        cmocka_unit_test(test_the_wait_for_a_site_adds_up_until_the_site_is_current),
        cmocka_unit_test(test_a_join_of_equal_topic_levels_does_not_wait_for_other_sites),
        cmocka_unit_test(test_the_loss_of_a_site_marks_only_its_keys),
        cmocka_unit_test(test_a_late_reading_marks_the_results_that_it_belongs_to),
        cmocka_unit_test(test_a_forgotten_key_does_not_repeat_a_window_unmarked),
        cmocka_unit_test(test_edits),
        cmocka_unit_test(test_an_edit_still_waits_for_a_slow_device),
        cmocka_unit_test(test_an_edit_keeps_the_history),
        cmocka_unit_test(test_the_state_of_0_3_continues),
        cmocka_unit_test(test_distinct_values_texts_and_aggregates_with_over),
        cmocka_unit_test(test_collect_gives_the_values_by_time_and_marks_its_limit),
        cmocka_unit_test(test_collect_is_bounded_in_bytes),
        cmocka_unit_test(test_a_long_sliding_window),
        cmocka_unit_test(test_correlated_and_coarse_readings_are_seldom_flagged),
    };
    int failed;

    clocks = DEVICE_CLOCKS;
    failed = cmocka_run_group_tests(tests, NULL, NULL);
    reloads = true;
    return failed + cmocka_run_group_tests(tests, NULL, NULL);
}
