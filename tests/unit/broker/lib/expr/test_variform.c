/* test_variform.c - expressions and their values, what is refused when read and when evaluated, and the bounds. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/expr/variform.h"

#define LONG_A "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"

static enum variform_kind lookup(void *arg, struct view name, struct buffer *out)
{
    static const struct { const char *name, *value; } values[] = {
        { "clientid", "site-north-42" },
        { "username", "Ada" },
        { "empty", "" },
        { "peerhost", "10.0.0.7" },
        { "client_attrs.alias", "a1" },
        { "user_property.json", "{\"a\":{\"b\":7,\"c\":[1,2],\"d\":null,\"e\":\"x\",\"f\":true,\"g\":1.5}}" },
        { "token", "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxMjMiLCJ1c2VyIjp7Im5hbWUiOiJBZGEifX0.c2ln" },
        { "unicode", "gr\xc3\xbc\xc3\x9f" },
        { "evil", LONG_A LONG_A LONG_A "!" },
    };

    (void)arg;
    for (size_t i = 0; i < ARRAY_LEN(values); i++) {
        if (view_eq_str(name, values[i].name)) {
            buffer_append(out, values[i].value, strlen(values[i].value));
            return VARIFORM_TEXT;
        }
    }
    if (view_eq_str(name, "cert_san.dns")) {
        buffer_append(out, "a.example\0b.example", sizeof("a.example\0b.example"));
        return VARIFORM_LIST;
    }
    return VARIFORM_UNDEFINED;
}

static enum status evaluate(const char *text, struct buffer *out, char *error, size_t error_size)
{
    struct variform *v = NULL;
    enum status      st;

    if (variform_parse(view_of(text), error, error_size, &v) != ST_OK)
        fail_msg("%s: %s", text, error);
    st = variform_eval(v, lookup, NULL, out, error, error_size);
    variform_free(v);
    return st;
}

static void test_values(void **state)
{
    static const struct { const char *text, *value; } cases[] = {
        { "clientid", "site-north-42" },
        { " clientid ", "site-north-42" },
        { "client_attrs.alias", "a1" },
        { "unknown", "" },
        { "cert_san.dns", "[\"a.example\",\"b.example\"]" },
        { "nth(2, cert_san.dns)", "b.example" },
        { "nth(3, cert_san.dns)", "" },
        { "nth(1, tokens(nth(1, cert_san.dns), '.'))", "a" },
        { "'text'", "text" },
        { "\"it's\"", "it's" },
        { "12", "12" },
        { "-1.50", "-1.5" },
        { "true", "true" },
        { "['a', 1, true, \"q\\\"]", "[\"a\",1,true,\"q\\\\\"]" },
        { "[]", "[]" },
        /* what the documentation shows */
        { "nth(1,tokens(clientid,'-'))", "site" },
        { "nth(3, tokens(clientid, '-'))", "42" },
        { "nth(4,tokens(clientid,'-'))", "" },
        { "nth('2',tokens(clientid,'-'))", "north" },
        { "coalesce(unknown, empty, username)", "Ada" },
        { "coalesce([empty, username])", "Ada" },
        { "coalesce(nth(1,regex_extract(clientid,'^x(.*)$')), 'default')", "default" },
        { "coalesce(lower(unknown), 'x')", "x" },
        { "coalesce(unknown)", "" },
        { "concat([username, '-', clientid])", "Ada-site-north-42" },
        { "concat(username, 1, true)", "Ada1true" },
        { "nth(1,regex_extract(clientid, '^([^-]+)-'))", "site" },
        { "regex_extract(clientid, '(\\w+)-(\\w+)')", "[\"site\",\"north\"]" },
        { "regex_extract(clientid, '(q)')", "[]" },
        { "regex_match(clientid, '^site-.+$')", "true" },
        { "regex_match(clientid, concat('^', 'north'))", "false" },
        { "regex_replace(clientid, '-(\\w)', '_\\1')", "site_north_42" },
        { "iif(regex_match(clientid,'^site'),'yes','no')", "yes" },
        { "iif(false,'yes','no')", "no" },
        { "iif(empty,'yes','no')", "no" },
        { "iif(unknown,'yes','no')", "no" },
        { "iif(username,'yes',lower(unknown))", "yes" },    /* the branch not taken is not evaluated */
        { "is_empty_val(unknown)", "true" },
        { "is_empty_val(empty)", "true" },
        { "is_empty_val(username)", "false" },
        { "str_eq(unknown, '')", "true" },
        { "not(str_eq(username, 'Ada'))", "false" },
        { "not('true')", "false" },
        /* letters and code points */
        { "lower('ABC\xc3\x9c')", "abc\xc3\xbc" },
        { "upper(username)", "ADA" },
        { "trim('  x ')", "x" },
        { "ltrim('xxay', 'x')", "ay" },
        { "rtrim('a--', '-')", "a" },
        { "trim('')", "" },
        { "strlen(unicode)", "4" },
        { "substr(unicode, 2)", "\xc3\xbc\xc3\x9f" },
        { "substr(clientid, 5, 5)", "north" },
        { "substr('ab', 5)", "" },
        { "reverse(unicode)", "\xc3\x9f\xc3\xbcrg" },
        { "pad('7', 3, 'leading', '0')", "007" },
        { "pad('7', 3)", "7  " },
        { "pad('7', 4, 'both', '*')", "*7**" },
        { "pad('long', 2)", "long" },
        { "pad('', 2, 'leading', 'x')", "xx" },
        { "ascii('A')", "65" },
        { "find('abcabc', 'b')", "bcabc" },
        { "find('abcabc', 'b', 'trailing')", "bc" },
        { "find('ababab', 'abab', 'trailing')", "abab" },
        { "find('abc', 'x', 'trailing')", "" },
        { "find('abc', 'x')", "" },
        { "rm_prefix(clientid, 'site-')", "north-42" },
        { "rm_prefix(clientid, 'x')", "site-north-42" },
        { "replace('a.b.c', '.', '/')", "a/b/c" },
        { "replace('a.b.c', '.', '/', 'leading')", "a/b.c" },
        { "replace('a.b.c', '.', '/', 'trailing')", "a.b/c" },
        { "replace('aaa', 'a', 'aa')", "aaaaaa" },
        { "replace('abc', '', 'x')", "abc" },
        { "unescape('a\\n\\x41\\\\')", "a\nA\\" },
        { "nth(1, tokens('a\nb', unescape('\\n')))", "a" },
        /* lists */
        { "tokens('a,,b;c', ',;')", "[\"a\",\"b\",\"c\"]" },
        { "tokens('a\r\nb', ',', 'nocrlf')", "[\"a\",\"b\"]" },
        { "tokens('', ',')", "[]" },
        { "split('a,,b', ',')", "[\"a\",\"b\"]" },
        { "split('a,,b', ',', 'notrim')", "[\"a\",\"\",\"b\"]" },
        { "split('a,b,c', ',', 'leading')", "[\"a\",\"b,c\"]" },
        { "split('a,b,c', ',', 'trailing')", "[\"a,b\",\"c\"]" },
        { "split('abc', '')", "[\"abc\"]" },
        { "split(',a', ',', 'leading')", "[\"a\"]" },
        { "split(',a', ',', 'leading_notrim')", "[\"\",\"a\"]" },
        { "join_to_string(['a','b'])", "a, b" },
        { "join_to_string('-', ['a', 1])", "a-1" },
        { "topic_join(['a','b'])", "a/b" },
        { "topic_join('a/', 'b')", "a/b" },
        { "topic_join('a', 'b')", "a/b" },
        { "topic_split('a//b')", "[\"a\",\"\",\"b\"]" },
        /* bytes, hashes, numbers */
        { "bin2hexstr('az')", "617A" },
        { "hexstr2bin('617a')", "az" },
        { "int2hexstr(255)", "FF" },
        { "base64_encode('hello')", "aGVsbG8=" },
        { "base64_encode('hello', 'no_padding')", "aGVsbG8" },
        { "base64_encode(hexstr2bin('fbff'), 'urlsafe')", "-_8=" },
        { "base64_decode('aGVsbG8=')", "hello" },
        { "base64_decode('aGVsbG8', 'no_padding')", "hello" },
        { "bin2hexstr(base64_decode('-_8', 'urlsafe', 'no_padding'))", "FBFF" },
        { "base64_decode('')", "" },
        { "hash('md5', 'abc')", "900150983cd24fb0d6963f7d28e17f72" },
        { "hash('sha1', 'abc')", "a9993e364706816aba3e25717850c26c9cd0d89d" },
        { "hash('sha', 'abc')", "a9993e364706816aba3e25717850c26c9cd0d89d" },
        { "hash('sha256', '')", "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855" },
        { "hash_to_range('abc', 1, 1)", "1" },
        { "hash_to_range('abc', 0, 255)", "173" },    /* the last byte of its SHA-256, ad */
        { "map_to_range('a', 0, 9)", "7" },           /* 97 mod 10 */
        { "map_to_range(25, 10, 19)", "15" },
        { "num_gt(10, 9)", "true" },
        { "num_lt('10', 9.5)", "false" },
        { "num_eq(1, 1.0)", "true" },
        { "num_comp(1, 2)", "lt" },
        { "str_comp('a', 'b')", "lt" },
        { "str_gte('b', 'b')", "true" },
        { "str_lt('ab', 'abc')", "true" },
        { "str_neq(1, '1')", "false" },
        { "any_to_str(1.25)", "1.25" },
        { "strlen(rand_str(12))", "12" },
        { "rand_int(1)", "1" },
        { "num_gt(timestamp_ms(), 1600000000000)", "true" },
        { "getenv('NOT_THERE')", "" },
        { "getenv('VARIFORM_TEST')", "from outside" },
        /* JSON */
        { "json_value(user_property.json, 'a.b')", "7" },
        { "json_value(user_property.json, 'a.c')", "[1,2]" },
        { "json_value(user_property.json, 'a.e')", "x" },
        { "json_value(user_property.json, 'a.f')", "true" },
        { "json_value(user_property.json, 'a.g')", "1.5" },
        { "json_value(user_property.json, 'a.d')", "" },
        { "json_value(user_property.json, 'a.x.y')", "" },
        { "coalesce(json_value('{broken', 'a'), 'none')", "none" },
        { "jwt_value(token, 'sub')", "123" },
        { "jwt_value(token, 'user.name')", "Ada" },
    };
    struct buffer b;

    (void)state;
    assert_int_equal(setenv("EMQXVAR_VARIFORM_TEST", "from outside", 1), 0);
    buffer_init(&b);
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        char error[200] = "";

        buffer_clear(&b);
        if (evaluate(cases[i].text, &b, error, sizeof(error)) != ST_OK)
            fail_msg("%s: %s", cases[i].text, error);
        if (!view_eq_str(buffer_view(&b), cases[i].value))
            fail_msg("%s: \"%.*s\", not \"%s\"", cases[i].text, VIEW_ARG(buffer_view(&b)), cases[i].value);
    }
    buffer_fini(&b);
}

static void test_what_is_not_an_expression_is_refused_with_its_place(void **state)
{
    static const struct { const char *text, *error; } cases[] = {
        { "", "unexpected end at byte 0" },
        { "  ", "unexpected end at byte 2" },
        { "clientid username", "unexpected character at byte 9" },
        { "nth(1", "expected \")\" or \",\" at byte 5" },
        { "nth(1,", "unexpected end at byte 6" },
        { "nth(,1)", "unexpected character at byte 4" },
        { "['a'", "expected \"]\" or \",\" at byte 4" },
        { "'abc", "string without end at byte 1" },
        { "frobnicate(clientid)", "unknown function \"frobnicate\" at byte 10" },
        { "nth(1)", "nth: wrong number of arguments, 1 at byte 6" },
        { "lower()", "lower: wrong number of arguments, 0 at byte 7" },
        { "regex_match(clientid, 'a(')", "bad regular expression" },
        { "${clientid}", "unexpected character at byte 0" },
        { "a+b", "unexpected character at byte 1" },
        { "-", "expected a number at byte 0" },
        { "99999999999999999999", "number too large at byte 0" },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        char             error[200] = "";
        struct variform *v = NULL;

        assert_int_equal(variform_parse(view_of(cases[i].text), error, sizeof(error), &v), ST_INVALID);
        assert_null(v);
        if (!strstr(error, cases[i].error))
            fail_msg("%s: %s", cases[i].text, error);
    }
}

static void test_arguments_that_do_not_fit_fail_and_leave_nothing(void **state)
{
    static const char *const cases[] = {
        "lower(unknown)",
        "concat(username, unknown)",
        "lower(['a'])",
        "nth(0, ['a'])",
        "nth(1, 'a')",
        "nth('x', ['a'])",
        "substr('a', -1)",
        "substr('a', 1.5)",
        "pad('a', 5, 'sideways')",
        "pad('a', 5, 'leading', '')",
        "ascii('')",
        "not('maybe')",
        "hexstr2bin('abc')",
        "hexstr2bin('zz')",
        "base64_decode('a')",
        "base64_decode('a*==')",
        "base64_decode('aGVsbG8')",
        "hash('nohash', 'a')",
        "hash_to_range('', 1, 2)",
        "hash_to_range('a', 2, 1)",
        "num_gt('a', 1)",
        "rand_int(0)",
        "rand_str(-1)",
        "unescape('\\q')",
        "unescape('\\x4')",
        "topic_join('', 'a')",
        "jwt_value('a.b', 'sub')",
        "jwt_value('a.%.c', 'sub')",
        "json_value('{}', '')",
        "regex_match('a', concat('(', 'b'))",
        "regex_match(evil, '^(a+)+$')",
    };
    struct buffer b;

    (void)state;
    buffer_init(&b);
    buffer_append(&b, "kept", 4);
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        char error[200] = "";

        if (evaluate(cases[i], &b, error, sizeof(error)) != ST_INVALID)
            fail_msg("%s is evaluated: %.*s", cases[i], VIEW_ARG(buffer_view(&b)));
        assert_true(strlen(error) > 0);
        assert_true(view_eq(buffer_view(&b), VIEW("kept")));
    }
    buffer_fini(&b);
}

static void test_bounds(void **state)
{
    static const char *const cases[] = {
        "pad('a', 100000000)",
        "rand_str(100000000)",
        "replace(pad('a', 100000), ' ', '0123456789012345678901234567890123456789')",
        "coalesce(pad('a', 100000000), 'x')",    /* a bound is not an empty value */
        "concat(tokens(pad('', 1000000, 'leading', 'a,'), ','))",
    };
    struct buffer    b;
    struct variform *v = NULL;
    char             text[20000];
    char             error[200];

    (void)state;
    buffer_init(&b);
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        if (evaluate(cases[i], &b, error, sizeof(error)) != ST_LIMIT)
            fail_msg("%s", cases[i]);
        assert_int_equal(buffer_len(&b), 0);
    }
    buffer_fini(&b);

    memset(text, '[', sizeof(text));    /* nesting */
    assert_int_equal(variform_parse((struct view){ text, sizeof(text) }, error, sizeof(error), &v), ST_INVALID);
    assert_non_null(strstr(error, "nested deeper than 32"));

    for (size_t i = 0; i + 1 < sizeof(text); i += 2)    /* length */
        memcpy(text + i, "1,", 2);
    text[0] = '[';
    assert_int_equal(variform_parse((struct view){ text, sizeof(text) }, error, sizeof(error), &v), ST_INVALID);
}

/* No text, however damaged, may do more than be refused or evaluated. */
static void test_damaged_expressions(void **state)
{
    static const char seed_text[] =
        "coalesce(nth(1,tokens(clientid,'-')),iif(regex_match(a.b,'^x+$'),concat(['a',1.5]),hash('md5',\"q\")))";
    unsigned          seed = 11;
    struct buffer     b;

    (void)state;
    buffer_init(&b);
    for (int i = 0; i < 20000; i++) {
        char             text[sizeof(seed_text)];
        char             error[64];
        struct variform *v = NULL;

        memcpy(text, seed_text, sizeof(text));
        for (int k = 0; k < 1 + i % 3; k++)
            text[(size_t)rand_r(&seed) % (sizeof(text) - 1)] = "()[],'\".a1- \0+"[rand_r(&seed) % 15];
        if (variform_parse((struct view){ text, sizeof(text) - 1 }, error, sizeof(error), &v) != ST_OK)
            continue;
        (void)!variform_eval(v, lookup, NULL, &b, error, sizeof(error));
        variform_free(v);
        buffer_clear(&b);
    }
    buffer_fini(&b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_values),
        cmocka_unit_test(test_what_is_not_an_expression_is_refused_with_its_place),
        cmocka_unit_test(test_arguments_that_do_not_fit_fail_and_leave_nothing),
        cmocka_unit_test(test_bounds),
        cmocka_unit_test(test_damaged_expressions),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
