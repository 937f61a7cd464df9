/* HOCON as EMQX reads it: one row per rule, text on the left, what it becomes as JSON (or why not) on the right. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <stdlib.h>
#include <time.h>

#include "broker/lib/base/mem.h"
#include "conf/settings/hocon/hocon.h"

struct row {
    const char *text;
    const char *json;     /* NULL: an error */
    const char *error;    /* part of its message */
};

/* The tree as JSON, or NULL; report is filled. To be freed. */
static char *read_text(struct view text, struct conf_report *report)
{
    struct hocon       h;
    struct conf_value *root = NULL;
    struct buffer      out;
    char              *json = NULL;

    hocon_init(&h, report);
    if (hocon_add_text(&h, "test.conf", text) == ST_OK)
        root = hocon_resolve(&h);
    if (root) {
        buffer_init(&out);
        conf_value_print(root, &out, false);
        buffer_append(&out, "", 1);
        json = strdup(out.data + out.start);
        buffer_fini(&out);
    }
    hocon_fini(&h);
    return json;
}

static void check_rows(const struct row *rows, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        struct conf_report report;
        char              *json;

        conf_report_init(&report);
        json = read_text(view_of(rows[i].text), &report);
        if (rows[i].json) {
            if (!json)
                conf_report_print(&report, stderr);
            if (!json || strcmp(json, rows[i].json) != 0)
                fail_msg("%s\n  became %s\n  not    %s", rows[i].text, json ? json : "(error)", rows[i].json);
            assert_int_equal(report.errors, 0);
        } else {
            if (json)
                fail_msg("%s\n  became %s, not an error", rows[i].text, json);
            assert_int_equal(report.errors, 1);
            if (!strstr(report.items[report.count - 1].message, rows[i].error))
                fail_msg("%s\n  says %s\n  not  %s", rows[i].text, report.items[report.count - 1].message,
                         rows[i].error);
        }
        free(json);
        conf_report_fini(&report);
    }
}

#define CHECK(rows) check_rows(rows, ARRAY_LEN(rows))

static void test_json_is_hocon_and_hocon_is_looser(void **state)
{
    static const struct row rows[] = {
        { "", "{}", NULL },
        { "{}", "{}", NULL },
        { " \t\r\n ", "{}", NULL },
        { "{\"a\": {\"b\": [1, 2.5, -3, \"x\", true, false]}}", "{\"a\":{\"b\":[1,2.5,-3,\"x\",true,false]}}", NULL },
        { "a = 1", "{\"a\":1}", NULL },
        { "a : 1", "{\"a\":1}", NULL },
        { "a { b = 1 }", "{\"a\":{\"b\":1}}", NULL },
        { "a\n{\nb=1\n}\n", "{\"a\":{\"b\":1}}", NULL },
        { "a.b.c = 1", "{\"a\":{\"b\":{\"c\":1}}}", NULL },
        { "a.b { c.d = 1 }", "{\"a\":{\"b\":{\"c\":{\"d\":1}}}}", NULL },
        { "a.\"b.c\".d = 1", "{\"a\":{\"b.c\":{\"d\":1}}}", NULL },
        { "\"a.b\" = 1", "{\"a.b\":1}", NULL },
        { "a = 1\nb = 2", "{\"a\":1,\"b\":2}", NULL },
        { "a = 1, b = 2", "{\"a\":1,\"b\":2}", NULL },
        { "a = 1 b = 2", "{\"a\":1,\"b\":2}", NULL },
        { "a={b=1, c=2,}", "{\"a\":{\"b\":1,\"c\":2}}", NULL },
        { "a=[1,2,3,]", "{\"a\":[1,2,3]}", NULL },
        { "a=[1\n2\n3]", "{\"a\":[1,2,3]}", NULL },
        { "a=[x\ny]", "{\"a\":[\"x\",\"y\"]}", NULL },
        { "a=[]", "{\"a\":[]}", NULL },
        { "a=[[1],[2]]", "{\"a\":[[1],[2]]}", NULL },
        { "a:[{b.c = 1}]", "{\"a\":[{\"b\":{\"c\":1}}]}", NULL },
        { "# one\n// two\na = 1 # three\nb = \"x # y // z\" // four", "{\"a\":1,\"b\":\"x # y // z\"}", NULL },
        { "\xEF\xBB\xBF" "a = 1", "{\"a\":1}", NULL },
        { "a\xC2\xA0=\xC2\xA0" "1", "{\"a\":1}", NULL },
        { "1 = a, 2 { b = 1 }", "{\"1\":\"a\",\"2\":{\"b\":1}}", NULL },
    };
    (void)state;

    CHECK(rows);
}

static void test_commas_separate_and_do_not_repeat(void **state)
{
    static const struct row rows[] = {
        { "a=[1,2,3,,]", NULL, "two commas" },
        { "a=[,1]", NULL, "expected a value" },
        { "a=[1,,2]", NULL, "two commas" },
        { "a={b=1,,c=2}", NULL, "two commas" },
        { "a={,b=1}", NULL, "found a comma" },
        { "a=1,,b=2", NULL, "two commas" },
    };
    (void)state;

    CHECK(rows);
}

static void test_what_is_not_hocon_says_why(void **state)
{
    static const struct row rows[] = {
        { "a = /tmp", NULL, "needs quotes" },
        { "a = “1MB”", NULL, "typographic quotation mark" },
        { "a = „1MB“", NULL, "typographic quotation mark" },
        { "a = 0.0.0.0:1883", NULL, "needs quotes" },
        { "a = \"x", NULL, "not closed on its line" },
        { "a = \"x\ny\"", NULL, "not closed on its line" },
        { "a = \"\"\"x", NULL, "triple quotes is not closed" },
        { "a = \"\"\"x\"\"\"\"", NULL, "fourth quote" },
        { "a = \"\\uZZZZ\"", NULL, "four hexadecimal" },
        { "a = \"\\uD800\"", NULL, "surrogate" },
        { "a = \"\\u0000\"", NULL, "may not hold" },
        { "a = ", NULL, "file ends" },
        { "a = }", NULL, "expected a value" },
        { "a", NULL, "after a key" },
        { "a b = 1", NULL, "after a key" },
        { "node.name = x\nnode.cookie y", NULL, "after a key" },
        { "a = {", NULL, "object that begins here is not closed" },
        { "a = [1", NULL, "array that begins here is not closed" },
        { "{ a = 1", NULL, "not closed" },
        { "{ a = 1 } b", NULL, "after the last closing brace" },
        { "a = 1 }", NULL, "expected a key" },
        { ".a = 1", NULL, "a name in this key is empty" },
        { "a..b = 1", NULL, "a name in this key is empty" },
        { "a. = 1", NULL, "a name in this key is empty" },
        { "= 1", NULL, "expected a key" },
        { "a = ${b", NULL, "not closed" },
        { "a = ${}", NULL, "without a path" },
        { "a = $b", NULL, "outside quotes" },
        { "a = ${\"b\"}", NULL, "may hold letters" },
        { "a = \xFF", NULL, "not UTF-8" },
        { "a = \"\xC0\x80\"", NULL, "not UTF-8" },
        { "a = \"\xED\xA0\x80\"", NULL, "not UTF-8" },
        { "include", NULL, "after include" },
        { "include required(\"x\"", NULL, "not closed" },
        { "include url(\"x\")", NULL, "after include" },
        { "a += 1", NULL, "after a key" },
    };
    (void)state;

    CHECK(rows);
}

static void test_an_error_names_its_line(void **state)
{
    struct conf_report report;
    char              *json;
    (void)state;

    conf_report_init(&report);
    json = read_text(VIEW("a = 1\n# x\nb = \"\"\"x\ny\"\"\"\nc = {\n  d = ?\n}\n"), &report);
    assert_null(json);
    assert_int_equal(report.errors, 1);
    assert_string_equal(report.items[0].file, "test.conf");
    assert_int_equal(report.items[0].line, 6);
    conf_report_fini(&report);
}

static void test_a_nul_byte_is_not_text(void **state)
{
    struct conf_report report;
    (void)state;

    conf_report_init(&report);
    assert_null(read_text((struct view){ "a = \"x\0y\"", 9 }, &report));
    assert_int_equal(report.errors, 1);
    conf_report_fini(&report);
}

static void test_strings_and_their_escapes(void **state)
{
    static const struct row rows[] = {
        { "a = abc", "{\"a\":\"abc\"}", NULL },
        { "a = emqx@127.0.0.1", "{\"a\":\"emqx@127.0.0.1\"}", NULL },
        { "a = x_y.z@1%2-3|4", "{\"a\":\"x_y.z@1%2-3|4\"}", NULL },
        { "a = 10MB, b = 1h30m, c = 80%", "{\"a\":\"10MB\",\"b\":\"1h30m\",\"c\":\"80%\"}", NULL },
        { "a = \"x \\\" y\"", "{\"a\":\"x \\\" y\"}", NULL },
        { "a = \"\\\\ \\b\\f\\n\\r\\t\"", "{\"a\":\"\\\\ \\u0008\\u000c\\u000a\\u000d\\u0009\"}", NULL },
        { "a = \"\\u0041\\u00e9\\u20AC\\ud83d\\ude00\"", "{\"a\":\"A\xC3\xA9\xE2\x82\xAC\xF0\x9F\x98\x80\"}", NULL },
        { "a = \"^\\d+\\.x$\"", "{\"a\":\"^\\\\d+\\\\.x$\"}", NULL },    /* a backslash nobody needs stays */
        { "a = \"${b}\"", "{\"a\":\"${b}\"}", NULL },
        { "a = \"\"", "{\"a\":\"\"}", NULL },
        { "a = true, b = \"true\", c = \"1\"", "{\"a\":true,\"b\":\"true\",\"c\":\"1\"}", NULL },
        { "a = truely", "{\"a\":\"truely\"}", NULL },
        { "a = 0.5, b = .5, c = 1.5e3, d = -1", "{\"a\":0.5,\"b\":.5,\"c\":1.5e3,\"d\":-1}", NULL },
    };
    (void)state;

    CHECK(rows);
}

/* The text between the outer triple quotes, and what it stands for. */
static void test_triple_quotes(void **state)
{
    static const struct {
        const char *inside, *text;
    } cases[] = {
        { "1", "1" },
        { "a\\nd \\", "a\\nd \\" },    /* no escapes */
        { "a\nb", "a\nb" },
        { "a\"cd\"x", "a\"cd\"x" },
        { "\"1", "\"1" },
        { "~\n1~", "1" },
        { "~\n1\n~", "1\n" },
        { "~\r\n1\r\n", "1\r\n" },
        { "~\n1\n\n2", "1\n\n2" },
        { "~\n    1\n\n    2", "1\n\n2" },
        { "~\n    1\n    \n    2", "1\n\n2" },
        { "~\n     1\n    \n    2", " 1\n\n2" },
        { "~\n     1\n    \n    2\n", " 1\n\n2\n" },
        { "~\n     1\n    \n    2\n    ", " 1\n\n2\n" },
        { "~\n     1\n    \n    2\n    ~", " 1\n\n2\n" },
        { "~\n     1\n    \n    2\n     ~", " 1\n\n2\n " },
        { "~\n     1\"\"\n     2", "1\"\"\n2" },
        { "~\n\"~", "\"" },
        { "~\n", "" },
        { "~\n    ~", "" },
        { "~\n  a\n    ~", "a\n  " },
        { "~\n    a\n  ~", "a\n" },
        { "~a", "~a" },    /* a ~ without a new line is text */
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct conf_report report;
        struct hocon       h;
        struct conf_value *root;
        char               text[256];

        conf_report_init(&report);
        hocon_init(&h, &report);
        (void)snprintf(text, sizeof(text), "a = \"\"\"%s\"\"\"", cases[i].inside);
        assert_int_equal(hocon_add_text(&h, "test.conf", view_of(text)), ST_OK);
        root = hocon_resolve(&h);
        assert_non_null(root);
        assert_string_equal(conf_value_at(root, "a")->text, cases[i].text);
        hocon_fini(&h);
        conf_report_fini(&report);
    }
}

static void test_later_wins_and_objects_merge(void **state)
{
    static const struct row rows[] = {
        { "a=1, a=2", "{\"a\":2}", NULL },
        { "a={b=1}, a={c=2}", "{\"a\":{\"b\":1,\"c\":2}}", NULL },
        { "a={b=1, c=1}, a={c=2}", "{\"a\":{\"b\":1,\"c\":2}}", NULL },
        { "a={b=1, c=1}, a=a, a={c=2}", "{\"a\":{\"c\":2}}", NULL },
        { "a={b={c=1}}, a={b={d=2}}", "{\"a\":{\"b\":{\"c\":1,\"d\":2}}}", NULL },
        { "a.b=1, a.c=2, a.b=3", "{\"a\":{\"b\":3,\"c\":2}}", NULL },
        { "a=[1], a=[2]", "{\"a\":[2]}", NULL },
        { "a={b=1}, a=5", "{\"a\":5}", NULL },
        { "a=5, a={b=1}", "{\"a\":{\"b\":1}}", NULL },
        { "a=1, a=null, b=2", "{\"b\":2}", NULL },
        { "a={b=1}, a=null, a={c=2}", "{\"a\":{\"c\":2}}", NULL },
        { "a={b=null, c=1}", "{\"a\":{\"c\":1}}", NULL },
    };
    (void)state;

    CHECK(rows);
}

static void test_values_side_by_side_are_joined(void **state)
{
    static const struct row rows[] = {
        { "a=foo\"bar\"", "{\"a\":\"foobar\"}", NULL },
        { "a=foo bar", "{\"a\":\"foobar\"}", NULL },
        { "a=\"foo\" \"bar\"", "{\"a\":\"foobar\"}", NULL },
        { "a=\"foo\"\n\"bar\"", "{\"a\":\"foobar\"}", NULL },
        { "a=\"foo\"\n\"bar\" = 1", "{\"a\":\"foo\",\"bar\":1}", NULL },
        { "a=foo\nbar=1", "{\"a\":\"foo\",\"bar\":1}", NULL },
        { "a=foo bar { c = 1 }", "{\"a\":\"foo\",\"bar\":{\"c\":1}}", NULL },
        { "a=[1, 2] [3, 4]", "{\"a\":[1,2,3,4]}", NULL },
        { "a=[1, 2,][3, 4]", "{\"a\":[1,2,3,4]}", NULL },
        { "a=[1, 2]\n[3, 4]", "{\"a\":[1,2,3,4]}", NULL },
        { "a={x=[1,2,str][{a=1}]}", "{\"a\":{\"x\":[1,2,\"str\",{\"a\":1}]}}", NULL },
        { "a={b=1} {c=2}", "{\"a\":{\"b\":1,\"c\":2}}", NULL },
        { "a={b=1}{b=2}", "{\"a\":{\"b\":2}}", NULL },
        { "a={b=1,}\n{c=2}", "{\"a\":{\"b\":1,\"c\":2}}", NULL },
        { "z=[{a=1}{b=1}, {c=1}]", "{\"z\":[{\"a\":1,\"b\":1},{\"c\":1}]}", NULL },
        { "a=[x y z, a]", "{\"a\":[\"xyz\",\"a\"]}", NULL },
        { "a=1d\"2h\"", "{\"a\":\"1d2h\"}", NULL },
        { "b=[1], a={x=1}${b}", NULL, "cannot be joined" },
        { "b=[1], a=xyz${b}", NULL, "cannot be joined" },
        { "a=[1] {b=1}", NULL, "expected a key" },
        { "a=x [1]", NULL, "expected a key" },
    };
    (void)state;

    CHECK(rows);
}

static void test_elements_joined_for_want_of_a_comma_are_warned_of(void **state)
{
    struct conf_report report;
    char              *json;
    (void)state;

    conf_report_init(&report);
    json = read_text(VIEW("a = [\n  { b = 1 }\n  { c = 2 }\n]"), &report);
    assert_string_equal(json, "{\"a\":[{\"b\":1,\"c\":2}]}");
    assert_int_equal(report.warnings, 1);
    assert_int_equal(report.items[0].line, 3);
    free(json);
    conf_report_fini(&report);
}

static void test_substitution(void **state)
{
    static const struct row rows[] = {
        { "x=foo,a=${x}bar", "{\"x\":\"foo\",\"a\":\"foobar\"}", NULL },
        { "a=${x}, x=1", "{\"a\":1,\"x\":1}", NULL },    /* forward */
        { "foo.x={p:1}, y=${foo.x}", "{\"foo\":{\"x\":{\"p\":1}},\"y\":{\"p\":1}}", NULL },
        { "foo.x=[1,2], foo.y=${foo.x}", "{\"foo\":{\"x\":[1,2],\"y\":[1,2]}}", NULL },
        { "x=[1,2],y=${x}[1,2]", "{\"x\":[1,2],\"y\":[1,2,1,2]}", NULL },
        { "x=[1,2],y=[${x},[1,2]]", "{\"x\":[1,2],\"y\":[[1,2],[1,2]]}", NULL },
        { "x={c=2},a={b=1}${x}", "{\"x\":{\"c\":2},\"a\":{\"b\":1,\"c\":2}}", NULL },
        { "a={x=1,y=2},b={x=0,z=0}${a}", "{\"a\":{\"x\":1,\"y\":2},\"b\":{\"x\":1,\"z\":0,\"y\":2}}", NULL },
        { "a={x=1,y=2},b=${a}{x=0}", "{\"a\":{\"x\":1,\"y\":2},\"b\":{\"x\":0,\"y\":2}}", NULL },
        { "a={x=1},b=${a},b={y=2}", "{\"a\":{\"x\":1},\"b\":{\"x\":1,\"y\":2}}", NULL },
        { "a={x:1},a={y:2},b=${a}", "{\"a\":{\"x\":1,\"y\":2},\"b\":{\"x\":1,\"y\":2}}", NULL },
        { "x={a=1} {b=${x.a}}", "{\"x\":{\"a\":1,\"b\":1}}", NULL },
        { "x={a=${x.b}} {b=1}", "{\"x\":{\"a\":1,\"b\":1}}", NULL },
        { "x={a={p=${x.a.q}, q=${x.b}} b=1}", "{\"x\":{\"a\":{\"p\":1,\"q\":1},\"b\":1}}", NULL },
        { "a=x,b=${c},c=\"y\", c=${a}${b}", "{\"a\":\"x\",\"b\":\"y\",\"c\":\"xy\"}", NULL },
        { "a=x,b=${c},c=\"\", c=${a}${b}", "{\"a\":\"x\",\"b\":\"\",\"c\":\"x\"}", NULL },
        { "a=[1], a=${a} [2], a=${a} [3]", "{\"a\":[1,2,3]}", NULL },    /* self reference */
        { "a=x, a=${a}y", "{\"a\":\"xy\"}", NULL },
        { "a={b=1}, a=${a}{c=2}", "{\"a\":{\"b\":1,\"c\":2}}", NULL },
        { "a.b.c={d=1}, a.b.c=${a.b.c.d}", "{\"a\":{\"b\":{\"c\":1}}}", NULL },
        { "b=${a}, a=1", "{\"b\":1,\"a\":1}", NULL },
        { "a=${b}{x=1,y=${a.x}}, b={z=3}", "{\"a\":{\"z\":3,\"x\":1,\"y\":1},\"b\":{\"z\":3}}", NULL },
        { "x=1, y=${?x}", "{\"x\":1,\"y\":1}", NULL },
        { "x=1, y=${?a}", "{\"x\":1}", NULL },
        { "x=1, x=${?a}", "{\"x\":1}", NULL },    /* keeps what was there */
        { "x=[1, ${?x}, 3]", "{\"x\":[1,3]}", NULL },
        { "x=aa${?b}cc", "{\"x\":\"aacc\"}", NULL },
        { "x=${?y}, z=${?x}", "{}", NULL },
        { "x=${?y}{p=1}", "{\"x\":{\"p\":1}}", NULL },
        { "x=${?y}[1, 2]", "{\"x\":[1,2]}", NULL },
        { "x={p=${?a}}", "{\"x\":{}}", NULL },
        { "x=${?y}${?z}", "{}", NULL },
        { "a=${x}\nx=${?y}", "{}", NULL },
        { "a=${x}", NULL, "is not defined" },
        { "a={b=${a.c}}", NULL, "is not defined" },
        { "a=${a}", NULL, "refers to itself" },
        { "a=${b}, b=${a}", NULL, "refers to itself" },
        { "a=${b}, b={c=${a}}", NULL, "refers to itself" },
        { "a=${HOME}", NULL, "is not defined" },    /* never the environment */
    };
    (void)state;

    CHECK(rows);
}

static void test_arrays_by_index(void **state)
{
    static const struct row rows[] = {
        { "a=[{x=1},{x=2}], a.1.x=3", "{\"a\":[{\"x\":3},{\"x\":2}]}", NULL },
        { "a=[{x=1}], a.1.y=3", "{\"a\":[{\"x\":1,\"y\":3}]}", NULL },
        { "a=[1,2], a.3=9, a.1=7", "{\"a\":[7,2,9]}", NULL },
        { "a=[1,2], a={\"2\": 5}", "{\"a\":[1,5]}", NULL },
        { "a=[1,2], a={\"0\": 5}", "{\"a\":{\"0\":5}}", NULL },
        { "a=[1,2], a={x: 5}", "{\"a\":{\"x\":5}}", NULL },
        { "b=[{x=1}], a=${b}, a.1.y=2", "{\"b\":[{\"x\":1}],\"a\":[{\"x\":1,\"y\":2}]}", NULL },
    };
    (void)state;

    CHECK(rows);
}

/* ---- bounds ---- */

static char *repeated(const char *piece, size_t n, const char *tail)
{
    size_t len = strlen(piece);
    char  *s = mem_alloc(n * len + strlen(tail) + 1);

    for (size_t i = 0; i < n; i++)
        memcpy(s + i * len, piece, len);
    memcpy(s + n * len, tail, strlen(tail) + 1);
    return s;
}

static void assert_refused_quickly(char *text, const char *part)
{
    struct conf_report report;
    clock_t            before = clock();

    conf_report_init(&report);
    assert_null(read_text(view_of(text), &report));
    assert_int_equal(report.errors, 1);
    if (!strstr(report.items[report.count - 1].message, part))
        fail_msg("says %s", report.items[report.count - 1].message);
    assert_true(clock() - before < 20 * CLOCKS_PER_SEC);    /* seconds, also under sanitizers; not hours */
    conf_report_fini(&report);
    free(text);
}

static void test_nesting_is_bounded(void **state)
{
    (void)state;
    assert_refused_quickly(repeated("a {", 100000, ""), "nested too deeply");
    assert_refused_quickly(repeated("[", 100000, ""), "expected a key");
    assert_refused_quickly(repeated("a=[", 1, "[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[["),
                           "nested too deeply");
    assert_refused_quickly(repeated("a.", 100000, "b = 1"), "too many names");
}

static void test_substitution_does_not_explode(void **state)
{
    char  *text = mem_zalloc(1 << 16);
    size_t n = (size_t)sprintf(text, "a0 = [x,x,x,x,x,x,x,x,x,x]\n");
    (void)state;

    for (int i = 1; i < 60; i++)
        n += (size_t)sprintf(text + n, "a%d = ${a%d} ${a%d}\n", i, i - 1, i - 1);
    assert_refused_quickly(text, "too large");

    text = mem_zalloc(1 << 16);
    n = (size_t)sprintf(text, "a0 = { p = 1, q = 2 }\n");
    for (int i = 1; i < 60; i++)
        n += (size_t)sprintf(text + n, "a%d = { p = ${a%d}, q = ${a%d} }\n", i, i - 1, i - 1);
    assert_refused_quickly(text, "too large");

    text = mem_zalloc(1 << 16);
    n = (size_t)sprintf(text, "a0 = xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx\n");
    for (int i = 1; i < 60; i++)
        n += (size_t)sprintf(text + n, "a%d = ${a%d}${a%d}\n", i, i - 1, i - 1);
    assert_refused_quickly(text, "too long");
}

static void test_tangled_references_end(void **state)
{
    char  *text = mem_zalloc(1 << 16);
    size_t n = 0;
    (void)state;

    for (int i = 0; i < 200; i++)
        n += (size_t)sprintf(text + n, "a%d = ${?a%d}${?a%d}${?a%d}x\n", i % 20, (i * 7 + 1) % 20, (i * 3 + 2) % 20,
                             (i * 5 + 3) % 20);
    {
        struct conf_report report;

        conf_report_init(&report);
        free(read_text(view_of(text), &report));    /* an answer of either kind, in the time a test has */
        conf_report_fini(&report);
    }
    free(text);
}

static void test_a_long_chain_of_appends_works(void **state)
{
    struct conf_report report;
    struct buffer      text;
    char              *json;
    (void)state;

    buffer_init(&text);
    buffer_printf(&text, "a = [1]\n");
    for (int i = 0; i < 300; i++)
        buffer_printf(&text, "a = ${a} [2]\n");
    conf_report_init(&report);
    json = read_text(buffer_view(&text), &report);
    assert_non_null(json);
    assert_int_equal(strlen(json), strlen("{\"a\":[1]}") + 300 * 2);
    conf_report_fini(&report);
    free(json);
    buffer_fini(&text);
}

static void test_an_object_of_many_keys(void **state)
{
    char              *text = mem_alloc(20000 * 16);
    size_t             n = 0;
    struct conf_report report;
    struct hocon       h;
    struct conf_value *root;
    (void)state;

    for (int i = 0; i < 20000; i++)
        n += (size_t)sprintf(text + n, "k%d = %d\n", i % 10000, i);
    conf_report_init(&report);
    hocon_init(&h, &report);
    assert_int_equal(hocon_add_text(&h, "test.conf", (struct view){ text, n }), ST_OK);
    root = hocon_resolve(&h);
    assert_non_null(root);
    assert_int_equal(root->count, 10000);
    assert_string_equal(conf_value_at(root, "k77")->text, "10077");
    assert_int_equal(conf_value_at(root, "k77")->line, 10078);
    hocon_fini(&h);
    conf_report_fini(&report);
    free(text);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_json_is_hocon_and_hocon_is_looser),
        cmocka_unit_test(test_commas_separate_and_do_not_repeat),
        cmocka_unit_test(test_what_is_not_hocon_says_why),
        cmocka_unit_test(test_an_error_names_its_line),
        cmocka_unit_test(test_a_nul_byte_is_not_text),
        cmocka_unit_test(test_strings_and_their_escapes),
        cmocka_unit_test(test_triple_quotes),
        cmocka_unit_test(test_later_wins_and_objects_merge),
        cmocka_unit_test(test_values_side_by_side_are_joined),
        cmocka_unit_test(test_elements_joined_for_want_of_a_comma_are_warned_of),
        cmocka_unit_test(test_substitution),
        cmocka_unit_test(test_arrays_by_index),
        cmocka_unit_test(test_nesting_is_bounded),
        cmocka_unit_test(test_substitution_does_not_explode),
        cmocka_unit_test(test_tangled_references_end),
        cmocka_unit_test(test_a_long_chain_of_appends_works),
        cmocka_unit_test(test_an_object_of_many_keys),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
