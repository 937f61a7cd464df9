/* The SQL of rules: what each statement makes of one message, as JSON. */
#include <time.h>

#include "bridge/sql/schema/schema.h"
#include "bridge/sql/value_store.h"
#include "broker/lib/base/qsbr.h"
#include "conf/settings/conf.h"
#include "tests/unit/bridge/one_message.h"

struct sql_case {
    const char *sql, *result;
};

static void check(const struct sql_case *cases, size_t count, const char *text)
{
    struct buffer out;

    buffer_init(&out);
    for (size_t i = 0; i < count; i++) {
        run(cases[i].sql, view_of(text), &out);
        buffer_append(&out, "", 1);
        assert_string_equal(buffer_view(&out).p, cases[i].result);
    }
    buffer_fini(&out);
}

static void test_statements(void **state)
{
    static const struct sql_case cases[] = {
        { "SELECT * FROM \"t/#\"", "{\"topic\":\"site/dev7/x\",\"qos\":1}" },
        { "select topic as t, qos from 't/#' where qos = 1", "{\"t\":\"site/dev7/x\",\"qos\":1}" },
        { "SELECT payload.x FROM \"t\" WHERE payload.x > 10", "{\"payload\":{\"x\":12}}" },
        { "SELECT payload.x AS x FROM \"t\" WHERE x > 12", "none" },
        { "SELECT payload.a[1].b AS x.y, * FROM \"t/+\" WHERE x.y > '3'", "{\"x\":{\"y\":4},\"topic\":\"site/dev7/x\",\"qos\":1}" },
        { "SELECT payload.x a, payload.t b FROM t", "{\"a\":12,\"b\":21.5}" },
        { "SELECT payload.x as payload.y, payload.t as payload.z FROM t", "{\"payload\":{\"y\":12,\"z\":21.5}}" },
        { "SELECT 1 AS one, one + 1 AS two FROM t", "{\"one\":1,\"two\":2}" },
        { "SELECT eq(json_decode('{\"a\":1,\"b\":{\"c\":2,\"d\":3},\"e\":4}'), "
          "json_decode('{\"a\":1,\"e\":4,\"b\":{\"d\":3,\"c\":2}}')) AS a FROM t",
          "{\"a\":true}" },
        { "SELECT eq(json_decode('{\"a\":1,\"b\":2,\"c\":3}'), json_decode('{\"a\":1,\"c\":2,\"b\":3}')) AS a FROM t", "{\"a\":false}" },
        { "SELECT eq(json_decode('{\"a\":1,\"b\":2}'), json_decode('{\"a\":1,\"c\":2}')) AS a FROM t", "{\"a\":false}" },
        { "SELECT foo FROM t", "{\"foo\":\"undefined\"}" },
        { "SELECT 1 AS a FROM \"t\" WHERE foo = 1", "none" },
        { "SELECT 1 AS a FROM \"t\" WHERE foo != 1", "none" },
        { "SELECT 1 AS a FROM t WHERE NOT (qos = 2 AND 1 = 1)", "{\"a\":1}" },
        { "SELECT 1 AS a FROM t WHERE payload.flag", "{\"a\":1}" },
        { "SELECT 1 AS a FROM t WHERE topic =~ 'site/+/x' AND clientid IN ('c0', 'c1')", "{\"a\":1}" },
        { "SELECT 1 AS a FROM t WHERE clientid NOT IN ('c0', 'c1')", "none" },
        { "SELECT 1 AS a FROM t -- a comment\n WHERE qos <> 0", "{\"a\":1}" },
        { "SELECT topic(2) AS dev FROM \"site/+/x\"", "{\"dev\":\"dev7\"}" },
        { "SELECT CASE WHEN payload.t > 30 THEN 'hot' ELSE 'ok' END AS s FROM t", "{\"s\":\"ok\"}" },
        { "SELECT CASE payload.x WHEN 11 THEN 'a' WHEN 12 THEN 'b' END AS s FROM t", "{\"s\":\"b\"}" },
        { "SELECT CASE payload.x WHEN 1 THEN 'a' END AS s FROM t", "{\"s\":\"undefined\"}" },
        { "FOREACH payload.sensors AS s DO s.name AS n, clientid INCASE s.idx >= 1 FROM \"t/#\"",
          "{\"n\":\"s2\",\"clientid\":\"c1\"} {\"n\":\"s3\",\"clientid\":\"c1\"}" },
        { "FOREACH payload.a DO item.b + 1 AS b FROM t", "{\"b\":5} {\"b\":6} {\"b\":7}" },
        { "FOREACH payload.x AS x, payload.a AS i INCASE i.b = 5 FROM t",
          "{\"topic\":\"site/dev7/x\",\"qos\":1,\"x\":12,\"i\":{\"b\":5}}" },
        { "FOREACH payload.x FROM t", "none" },
    };

    (void)state;
    check(cases, ARRAY_LEN(cases), payload);
}

static void test_expressions(void **state)
{
    static const struct sql_case cases[] = {
        { "SELECT 1 + 2 * 3 - 4 AS v FROM t", "{\"v\":3}" },
        { "SELECT 7 / 2 AS a, 7 div 2 AS b, -7 div 2 AS c, 4 / 2 AS d FROM t", "{\"a\":3.5,\"b\":3,\"c\":-3,\"d\":2.0}" },
        { "SELECT 'a' + 1 AS a, 1.5 + 'b' AS b FROM t", "{\"a\":\"a1\",\"b\":\"1.5b\"}" },
        { "SELECT 9223372036854775807 + 1 AS big FROM t", "! integer overflow: arithmetic is limited to 64-bit signed integers" },
        { "SELECT payload.a[-1].b AS l, payload.a[payload.i].b AS i, payload.a[i].b AS j, payload.a[9] AS o FROM t",
          "{\"l\":6,\"i\":5,\"j\":5,\"o\":\"undefined\"}" },
        { "SELECT payload.a[2..3] AS r, [1..4] AS n, [1, 'x', [2]] AS l FROM t",
          "{\"r\":[{\"b\":5},{\"b\":6}],\"n\":[1,2,3,4],\"l\":[1,\"x\",[2]]}" },
        { "SELECT 1 = 1.0 AS a, '10' > 9 AS b, 'b' > 'a' AS c, true = 'true' AS d FROM t",
          "{\"a\":true,\"b\":true,\"c\":true,\"d\":true}" },
        { "SELECT 'it''s' AS q, \"topic\" AS t, payload.m.'k' AS k FROM t", "{\"q\":\"it's\",\"t\":\"site/dev7/x\",\"k\":\"v\"}" },
        { "SELECT 1 AS l[0], 2 AS l[0], 3 AS l[-0] FROM t", "{\"l\":[2,1,3]}" },
        { "SELECT payload.none AS n, is_null(payload.none) AS a, is_null_var(payload.none) AS b FROM t",
          "{\"n\":null,\"a\":false,\"b\":true}" },
    };

    (void)state;
    check(cases, ARRAY_LEN(cases), payload);
}

static void test_functions(void **state)
{
    static const struct sql_case cases[] = {
        { "SELECT abs(-3) AS a, round(2.5) AS b, floor(-1.5) AS c, mod(-7, 3) AS d, power(2, 10) AS e FROM t",
          "{\"a\":3,\"b\":3,\"c\":-2,\"d\":-1,\"e\":1024.0}" },
        { "SELECT bitand(6, 3) AS a, bitsl(1, 4) AS b, subbits('ab', 9, 8) AS c, subbits('ab', 1, 16, 'integer', "
          "'unsigned', 'little') AS d FROM t",
          "{\"a\":2,\"b\":16,\"c\":98,\"d\":25185}" },
        { "SELECT str(1.50) AS a, int('12') AS b, float('2.25', 1) AS c, bool('true') AS d, float2str(20.0, 4) AS e "
          "FROM t",
          "{\"a\":\"1.5\",\"b\":12,\"c\":2.2,\"d\":true,\"e\":\"20.0\"}" },
        { "SELECT split(payload.s, '-') AS a, upper(payload.s) AS b, concat('a', 1) AS c, strlen('äö') AS d FROM t",
          "{\"a\":[\"a\",\"b\"],\"b\":\"A-B\",\"c\":\"a1\",\"d\":2}" },
        { "SELECT sprintf_s('~s=~.2f ~p ~5b|~-5s|', ['x', 1.005, 'y', 7, 'z']) AS a FROM t",
          "{\"a\":\"x=1.00 <<\\\"y\\\">>     7|z    |\"}" },
        { "SELECT map_get('m.k', payload) AS a, map_keys(map_put('p.q', 1, map_new())) AS b, nth(2, [5, 6]) AS c FROM "
          "t",
          "{\"a\":\"v\",\"b\":[\"p\"],\"c\":6}" },
        { "SELECT sublist(2, [1, 2, 3]) AS a, last([1, 2]) AS b, contains(2, [1, 2]) AS c, length(payload.a) AS d FROM "
          "t",
          "{\"a\":[1,2],\"b\":2,\"c\":true,\"d\":3}" },
        { "SELECT md5('a') AS a, base64_encode('ab') AS b, gunzip(gzip('zz')) AS c, zip_uncompress(zip_compress('y')) "
          "AS d FROM t",
          "{\"a\":\"0cc175b9c0f1b6a831c399e269772661\",\"b\":\"YWI=\",\"c\":\"zz\",\"d\":\"y\"}" },
        { "SELECT json_decode('{\"a\":[1,\"\\u00e9\\ud83d\\ude00\"]}') AS a, json_encode(payload.m) AS b FROM t",
          "{\"a\":{\"a\":[1,\"é😀\"]},\"b\":\"{\\\"k\\\":\\\"v\\\"}\"}" },
        { "SELECT format_date('second', '+02:00', '%Y-%m-%d %H:%M:%S%:z', 0) AS a, "
          "date_to_unix_ts('millisecond', '%Y-%m-%d %H:%M:%S.%3N%z', '1970-01-01 02:00:01.500+0200') AS b FROM t",
          "{\"a\":\"1970-01-01 02:00:00+02:00\",\"b\":1500}" },
        { "SELECT format_date('second', 'Europe/Berlin', '%H:%M%:z', 1766484000) AS a, format_date('second', "
          "'Europe/Berlin', '%H:%M%:z', "
          "1782050400) AS b, date_to_unix_ts('second', 'Europe/Berlin', '%Y-%m-%d %H:%M', '2026-06-21 16:00') AS c "
          "FROM t",
          "{\"a\":\"11:00+01:00\",\"b\":\"16:00+02:00\",\"c\":1782050400}" },
        { "SELECT rfc3339_to_unix_ts('2026-12-17T15:13:00.25+01:00', 'millisecond') AS a, timezone_to_second('-01:30') "
          "AS b FROM t",
          "{\"a\":1797516780250,\"b\":-5400}" },
        { "SELECT coalesce(null(), payload.none, 3) AS a, coalesce_ne('', 'x') AS b, contains_topic_match(['a/+'], "
          "'a/b') AS c FROM t",
          "{\"a\":null,\"b\":\"x\",\"c\":true}" },
        { "SELECT join_to_sql_values_string(['a''b', 1, null()]) AS a, map_to_redis_hset_args(payload.m) AS b FROM t",
          "{\"a\":\"'a''b', 1, NULL\",\"b\":[\"k\",\"v\"]}" },
        { "SELECT strlen(uuid_v4()) AS a, payload('m.k') AS b, flag('odd') AS c FROM t",
          "{\"a\":36,\"b\":\"v\",\"c\":\"undefined\"}" },
    };

    (void)state;
    check(cases, ARRAY_LEN(cases), payload);
}

static void test_values_that_stay(void **state)
{
    static const struct sql_case cases[] = {
        { "SELECT kv_store_put('a', payload.m) AS a, kv_store_get('a') AS b, kv_store_get(1, 'no') AS c FROM t",
          "{\"a\":{\"k\":\"v\"},\"b\":{\"k\":\"v\"},\"c\":\"no\"}" },
        { "SELECT kv_store_get('a') AS a, kv_store_del('a') AS b, kv_store_get('a') AS c, proc_dict_get('a') AS d FROM "
          "t",
          "{\"a\":{\"k\":\"v\"},\"b\":\"a\",\"c\":\"undefined\",\"d\":\"undefined\"}" },
        { "SELECT proc_dict_put('n', 1) AS a, proc_dict_put('m', 2) AS b, proc_dict_get('n') + 1 AS c, "
          "proc_dict_del('n') AS d, "
          "proc_dict_get('n', 7) AS e, proc_dict_get('m') AS f FROM t",
          "{\"a\":1,\"b\":2,\"c\":2,\"d\":\"n\",\"e\":7,\"f\":2}" },
    };

    (void)state;
    check(cases, ARRAY_LEN(cases), payload);
    value_store_clear();
}

static void test_sparkplug_and_terms(void **state)
{
    static const struct conf     conf = { 0 };
    static const struct sql_case cases[] = {
        { "SELECT "
          "sparkplug_decode(sparkplug_encode('{\"timestamp\":5,\"metrics\":[{\"name\":\"t\",\"datatype\":9,\"float_"
          "value\":21.5}],"
          "\"seq\":1}')) AS a FROM t",
          "{\"a\":{\"timestamp\":5,\"metrics\":[{\"name\":\"t\",\"datatype\":9,\"float_value\":21.5}],\"seq\":1}}" },
        { "SELECT bin2hexstr(sparkplug_encode('{\"timestamp\":5,\"metrics\":[{\"name\":\"t\",\"int_value\":7}]}')) AS "
          "a FROM t",
          "{\"a\":\"080512050A01745007\"}" },
        { "SELECT "
          "spb_encode('{\"metrics\":[{\"name\":\"n\",\"datatype\":3,\"value\":-7},{\"name\":\"b\",\"datatype\":11,"
          "\"value\":true}]}') AS raw, spb_decode(raw) AS a, sparkplug_decode(raw) AS b, bytesize(raw) AS raw FROM t",
          "{\"raw\":22,\"a\":{\"metrics\":[{\"name\":\"n\",\"datatype\":3,\"int_value\":4294967289,\"value\":-7},"
          "{\"name\":\"b\",\"datatype\":11,\"boolean_value\":true,\"value\":true}]},"
          "\"b\":{\"metrics\":[{\"name\":\"n\",\"datatype\":3,\"int_value\":4294967289},{\"name\":\"b\",\"datatype\":"
          "11,"
          "\"boolean_value\":true}]}}" },
        { "SELECT spb_decode(sparkplug_encode('{\"metrics\":[{\"datatype\":4,\"double_value\":-1.5}]}')) AS a FROM t",
          "{\"a\":{\"metrics\":[{\"datatype\":4,\"double_value\":-1.5,\"value\":-1.5}]}}" },    /* not what its datatype says */
        { "SELECT sparkplug_decode('no') AS a FROM t", "! it is no org.eclipse.tahu.protobuf.Payload" },
        { "SELECT schema_decode('none', 'x') AS a FROM t", "! there is no schema \"none\"" },
        { "SELECT term_decode(term_encode(map(payload))) AS a FROM t", "{\"a\":{\"a\":[1,-2.5,null,true,\"x\",{}],\"b\":70000000000}}" },
        { "SELECT bin2hexstr(term_encode([1, 300, 'a', true])) AS a, term_decode(hexstr2bin('836b00020102')) AS b, "
          "term_decode(hexstr2bin('8368026e0801ffffffffffffff7f6a')) AS c FROM t",
          "{\"a\":\"836C0000000461016200000" "12C6D0000000161770474727565" "6A\",\"b\":[1,2],\"c\":[-9223372036854775807,[]]}" },
        { "SELECT term_decode('x') AS a FROM t", "! an argument is not an Erlang term" },
        { "SELECT term_decode(hexstr2bin('8374000000026d0000000161610" "16d00000001626102')) AS a FROM t", "{\"a\":{\"a\":1,\"b\":2}}" },
        { "SELECT term_decode(hexstr2bin('8374000000026d0000000161610" "16d00000001616102')) AS a FROM t",
          "! an argument is not an Erlang term" },    /* a key stands twice */
        { "SELECT jq('.', payload) AS a FROM t", "! jq: jq cannot be run here" },
    };

    (void)state;
    qsbr_register();
    schemas_load(&conf);
    check(cases, ARRAY_LEN(cases), "{\"a\":[1,-2.5,null,true,\"x\",{}],\"b\":70000000000}");
    schemas_unload();
    qsbr_unregister();
}

static void test_what_fails_says_why(void **state)
{
    static const struct sql_case cases[] = {
        { "SELECT 1 / 0 AS a FROM t", "! division by zero" },
        { "SELECT payload.x FROM t", "! the payload is not JSON" },
        { "SELECT 1 AS a FROM t WHERE clientid > 1", "! \"c1\" is compared with a number and is none" },
        { "SELECT gunzip('x') AS a FROM t", "! an argument is not compressed data" },
        { "SELECT 1 AS a FROM t WHERE 7", "! a condition that is neither true nor false" },
        { "SELECT FROM t", "? expected a value at \"FROM t\" (byte 7)" },
        { "SELECT a", "? expected FROM at \"\" (byte 8)" },
        { "SELECT nothing(1) FROM t", "? unknown function \"nothing\" at \"(1) FROM t\" (byte 14)" },
        { "SELECT 'a FROM t", "? a quote that is not closed at \"'a FROM t\" (byte 7)" },
        { "SELECT a FROM t WHERE a = 1 ORDER BY b", "? unexpected text at \"ORDER BY b\" (byte 28)" },
        { "SELECT a FROM t/#", "? a topic with several levels needs double quotes, at \"/#\" (byte 15)" },
        { "SELECT md5() AS a FROM t", "? md5: wrong number of arguments, 0, at \"AS a FROM t\" (byte 13)" },
    };

    (void)state;
    check(cases, ARRAY_LEN(cases), "abc");
}

static void test_what_is_no_json(void **state)
{
    static const char *const bad[] = {
        "", "{", "[1,]", "{\"a\":1,}", "01", "1.", ".5", "-", "1e", "\"", "\"\\x\"", "\"\\ud800\"", "\"a\nb\"", "tru", "[1 2]", "{1:2}", "1 1", "nan",
    };
    static const struct sql_case fine[] = {
        { "SELECT json_decode(payload) AS v FROM t", "{\"v\":[-0.0,1e+300,1.25,-7,12345678901234567890,{\"a\":2},\"\\\\\\n/\"]}" },
    };
    struct buffer out;

    (void)state;
    buffer_init(&out);
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        run("SELECT json_decode(payload) AS v FROM t", view_of(bad[i]), &out);
        assert_true(view_starts_with(buffer_view(&out), VIEW("! an argument is not JSON")));
    }
    buffer_fini(&out);
    check(fine, 1, " [-0.0, 1E300, 1.25, -7, 12345678901234567890, {\"a\":1, \"a\":2}, \"\\\\\\n\\/\"] ");
}

/* Many members, of which every other stands twice. */
static void test_the_last_of_equal_keys_counts(void **state)
{
    struct buffer text, out;

    (void)state;
    buffer_init(&text);
    buffer_init(&out);
    for (int i = 0; i < 2000; i++)
        buffer_printf(&text, "%s\"k%d\":%d", i ? "," : "{", i % 1000, i);
    buffer_append_view(&text, VIEW("}"));
    run("SELECT map_size(map(payload)) AS n, payload.k7 AS k FROM t", buffer_view(&text), &out);
    assert_true(view_eq(buffer_view(&out), VIEW("{\"n\":1000,\"k\":1007}")));
    buffer_fini(&text);
    buffer_fini(&out);
}

/* Together the rows take more than the limit of one evaluation, which still bounds a larger list. */
static void test_a_failed_item_fails_the_rule_and_spares_the_other_items(void **state)
{
    struct source    source = { VIEW("") };
    struct sql_input in = { column, all_columns, &source };
    struct buffer    out = { 0 };
    struct sql      *sql;
    struct eval      e;
    char             why[200];

    (void)state;
    assert_int_equal(sql_parse(VIEW("FOREACH [1, 0, 2, 'x', 3] AS i DO 6 div i AS n FROM t"), why, sizeof(why), &sql),
                     ST_OK);
    eval_begin(&e, why, sizeof(why));
    assert_int_equal(sql_run(sql, &e, &in, add_result, &out), SQL_FAILED);
    assert_true(view_eq_str(buffer_view(&out), "{\"n\":6} {\"n\":3} {\"n\":2}"));
    assert_non_null(strstr(why, "zero"));
    eval_end(&e);
    sql_free(sql);
    buffer_fini(&out);
}

static void test_results_of_foreach_extend_the_memory_limit(void **state)
{
    struct buffer out = { 0 };

    (void)state;
    run("FOREACH [1..5000] AS i DO i AS a, is_array([1..40]) AS b FROM t", VIEW(""), &out);
    assert_true(view_find(buffer_view(&out), '!') == buffer_len(&out));
    buffer_clear(&out);
    run("FOREACH [1..20000] AS i DO i AS a, is_array([1..40]) AS b FROM t", VIEW(""), &out);
    assert_true(view_find(buffer_view(&out), '!') < buffer_len(&out));
    buffer_fini(&out);
}

/* Each item looks at all items. */
static void test_what_takes_too_long_ends(void **state)
{
    struct buffer text, out;

    (void)state;
    buffer_init(&text);
    buffer_init(&out);
    for (int i = 0; i < 100000; i++)
        buffer_printf(&text, "%c123456%05d", i ? ',' : '[', i);
    buffer_append_view(&text, VIEW("]"));
    run("FOREACH json_decode(payload) AS all, all AS i DO i INCASE contains('none', all) FROM t", buffer_view(&text),
        &out);
    assert_true(view_eq(buffer_view(&out), VIEW("! takes more than 200 ms")));
    buffer_fini(&text);
    buffer_fini(&out);
}

/* In quadratic time, the first call would use up the time of the evaluation, and the second would fail. */
static void test_a_long_set_of_characters_is_read_once(void **state)
{
    struct buffer text, out;

    (void)state;
    buffer_init(&text);
    buffer_init(&out);
    buffer_printf(&text, "{\"text\":\"%0400000d\",\"set\":\"%400000d\"}", 1, 0);
    run("SELECT trim(payload.text, payload.set) AS t, tokens(payload.text, payload.set) AS l FROM t",
        buffer_view(&text), &out);
    assert_true(view_eq(buffer_view(&out), VIEW("{\"t\":\"1\",\"l\":[\"1\"]}")));
    buffer_fini(&text);
    buffer_fini(&out);
}

/* A statement cut or bent anywhere is refused or run, never worse. */
static void test_damaged_statements(void **state)
{
    static const char text[] =
        "FOREACH payload.sensors AS s, payload.a[1..2] AS r DO CASE WHEN s.idx >= 1 AND NOT s.name IN ('a', 'b') THEN "
        "-s.idx "
        "ELSE substr(s.name, 1) END AS v[0].w, * INCASE s.idx =~ 'x' OR 1.5e3 > 2 FROM \"t/#\", 'u' WHERE qos = 1";
    struct buffer out;
    char          bent[sizeof(text)];

    (void)state;
    buffer_init(&out);
    for (size_t i = 0; i < sizeof(text); i++) {
        memcpy(bent, text, sizeof(text));
        bent[i] = '\0';
        run(bent, view_of(payload), &out);
        for (const char *c = "'\"[](),.-0 x="; *c; c++) {
            memcpy(bent, text, sizeof(text));
            bent[i < sizeof(text) - 1 ? i : 0] = *c;
            run(bent, view_of(payload), &out);
        }
    }
    buffer_fini(&out);
}

static void test_the_dialects(void **state)
{
    static const struct { const char *expression, *standard, *emqx; } cases[] = {
        { "payload.none > 80", "null", "true" },
        { "payload.flag > 80", "null", "true" },
        { "payload.a > 80", "null", "true" },
        { "payload.missing < 80", "null", "false" },
        { "NOT (payload.missing < 80)", "null", "true" },
        { "payload.none BETWEEN 1 AND 2", "null", "false" },
        { "'93.5' > 80", "true", "true" },
        { "payload.s > 'a'", "true", "true" },
        { "payload.s > 80", "null", NULL },
        { "payload.none * 1.8 + 32", "null", NULL },
        { "coalesce(payload.none * 2, payload.missing + 1, 7)", "7", NULL },
        { "str(93.5) + 1", "94.5", "\"93.51\"" },
        { "2 * str(21)", "42", NULL },
        { "'0' + 5", "\"05\"", "\"05\"" },
        { "1 + '.' + 2 + 3", "\"1.23\"", "\"1.23\"" },
        { "str(1) + str(2)", "\"12\"", "\"12\"" },
        { "lower('bad') + 2", NULL, "\"bad2\"" },
        { "2 + lower('')", NULL, "\"2\"" },
        { "lower('a') + true", NULL, "\"atrue\"" },
        { "lower('a') + lower('b')", "\"ab\"", "\"ab\"" },
        { "str(5) - str(2)", "3", NULL },
        { "-str(93.5)", "-93.5", NULL },
        { "-payload.s", NULL, NULL },
        { "abs(' -93.5 ')", "93.5", NULL },
        { "abs('-7')", "7", "7" },
        { "round('9007199254740993')", "9007199254740993", "9007199254740992" },
        { "round(-payload.missing)", "null", NULL },
        { "payload.missing", "null", "\"undefined\"" },
        { "json_encode(hexstr2bin('ff'))", NULL, "\"\\\"\xef\xbf\xbd\\\"\"" },
        { "payload.none != 'good'", "null", "true" },
        { "payload.missing NOT LIKE 'a%'", "null", "true" },
        { "payload.missing = payload.absent", "null", "true" },
        { "payload.none NOT IN (1, 2)", "null", "true" },
        { "coalesce(payload.none, 0)", "0", "null" },
        { "concat('L1-', payload.missing)", "null", "\"L1-undefined\"" },
        { "unescape(' 93.5\\r\\n') > 80", "true", NULL },
        { "' 93.5 ' IN (1, 93.5)", "true", "false" },
        { "CASE ' 2' WHEN 2 THEN 1 ELSE 0 END", "1", "0" },
        { "trim(' 2 ', 'x') * 2", "4", NULL },
        { "int(' 9007199254740993 ')", "9007199254740993", NULL },
        { "round(' 1.6 ')", "2", NULL },
        { "'93.5' > '100'", "false", "true" },
        { "'007' = '7'", "false", "false" },
        { "payload.s != 80", "null", NULL },
        { "payload.s NOT IN (1, 2)", "null", "true" },
        { "payload.s NOT IN (0, 'off')", "true", "true" },
        { "str(3.2e-11)", "\"3.2e-11\"", "\"0.0\"" },
        { "str(0.00005)", "\"0.00005\"", "\"0.00005\"" },
        { "str(0.00012345678901234567)", "\"1.2345678901234567e-04\"", "\"0.0001234568\"" },
        { "str(0.1 + 0.2)", "\"0.30000000000000004\"", "\"0.3\"" },
        { "split('4711;;52.5;', ';')", "[\"4711\",\"\",\"52.5\",\"\"]", "[\"4711\",\"52.5\"]" },
        { "split(' a  b', ' ')", "[\"a\",\"b\"]", "[\"a\",\"b\"]" },
        /* rules that keep bad readings rely on these */
        { "payload.missing = true", "false", "false" },
        { "payload.none != true", "true", "true" },
        { "is_null(coalesce(payload.none, payload.missing))", "false", "false" },
        { "is_not_null(payload.none)", "true", "true" },
        { "is_null(CASE WHEN qos = 0 THEN 1 END)", "true", "true" },
    };
    struct buffer out = { 0 };
    char          text[200];

    (void)state;
    for (size_t i = 0; i < 2 * ARRAY_LEN(cases); i++) {
        const char *wanted = i % 2 ? cases[i / 2].emqx : cases[i / 2].standard;

        sql_set_standard(i % 2 == 0);
        (void)snprintf(text, sizeof(text), "SELECT %s AS v FROM t", cases[i / 2].expression);
        run(text, view_of(payload), &out);
        (void)snprintf(text, sizeof(text), wanted ? "{\"v\":%s}" : "! %s", wanted ? wanted : "");
        if (!view_starts_with(buffer_view(&out), view_of(text)))
            fail_msg("%s gives %.*s, not %s", cases[i / 2].expression, VIEW_ARG(buffer_view(&out)), text);
    }
    buffer_fini(&out);
}

static bool is_cpu_clock_stopped;

int __real_clock_gettime(clockid_t clock, struct timespec *out);
int __wrap_clock_gettime(clockid_t clock, struct timespec *out);
int __wrap_clock_gettime(clockid_t clock, struct timespec *out)
{
    if (clock != CLOCK_THREAD_CPUTIME_ID || !is_cpu_clock_stopped)
        return __real_clock_gettime(clock, out);
    *out = (struct timespec){ 0 };
    return 0;
}

/* A list of digits takes the most memory for its size, so a second parse would exceed the limit. With sanitizers, even one
 * can exceed the limit of CPU time. */
static void test_one_parse_fits_and_serves_every_reader(void **state)
{
    struct buffer text = { 0 }, out = { 0 };

    (void)state;
    buffer_printf(&text, "{\"k\":7,\"m\":[0");
    for (int i = 1; i < 140000; i++)
        buffer_append_view(&text, VIEW(",1"));
    buffer_append_view(&text, VIEW("]}"));
    is_cpu_clock_stopped = true;
    run("FOREACH payload AS p, payload.m AS i DO map_get('k', payload) + p.k + length(payload.m) AS v INCASE i = 0 "
        "FROM t",
        buffer_view(&text), &out);
    is_cpu_clock_stopped = false;
    buffer_append(&out, "", 1);
    assert_string_equal(buffer_view(&out).p, "{\"v\":140014}");
    buffer_fini(&text);
    buffer_fini(&out);
}

static void test_a_large_object_has_an_index(void **state)
{
    struct buffer text = { 0 }, out = { 0 };

    (void)state;
    buffer_printf(&text, "{\"k7\":\"replaced\"");
    for (int i = 0; i < 1000; i++)
        buffer_printf(&text, ",\"k%d\":%d", i, i);
    buffer_append_view(&text, VIEW("}"));
    run("FOREACH map_keys(payload) AS k DO k INCASE concat('k', map_get(k, payload)) != k OR k = 'k7' OR "
        "is_not_null(map_get('x' + k, payload)) FROM t",
        buffer_view(&text), &out);
    assert_true(view_eq(buffer_view(&out), VIEW("{\"k\":\"k7\"}")));
    buffer_fini(&text);
    buffer_fini(&out);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_statements),
        cmocka_unit_test(test_the_dialects),
        cmocka_unit_test(test_one_parse_fits_and_serves_every_reader),
        cmocka_unit_test(test_a_large_object_has_an_index),
        cmocka_unit_test(test_expressions),
        cmocka_unit_test(test_functions),
        cmocka_unit_test(test_what_fails_says_why),
        cmocka_unit_test(test_what_is_no_json),
        cmocka_unit_test(test_the_last_of_equal_keys_counts),
        cmocka_unit_test(test_damaged_statements),
        cmocka_unit_test(test_values_that_stay),
        cmocka_unit_test(test_sparkplug_and_terms),
        cmocka_unit_test(test_a_failed_item_fails_the_rule_and_spares_the_other_items),
        cmocka_unit_test(test_results_of_foreach_extend_the_memory_limit),
        cmocka_unit_test(test_what_takes_too_long_ends),
        cmocka_unit_test(test_a_long_set_of_characters_is_read_once),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
