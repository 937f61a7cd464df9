/* test_utf8.c - which bytes are a UTF-8 Encoded String of MQTT. */
#include "tests/unit/broker/lib/mqtt/wire.h"

#include "broker/lib/mqtt/utf8.h"

struct row {
    struct view text;
    bool        lax;       /* valid at all? */
    bool        strict;    /* valid in strict mode? */
};

static const struct row rows[] = {
    { BYTES(""), true, true },
    { BYTES("a"), true, true },
    { BYTES("sensor/42/temperature/celsius"), true, true },
    { BYTES("\0"), false, false },              /* [MQTT-1.5.4-2] */
    { BYTES("abcdefgh\0"), false, false },
    { BYTES("abc\0defghijk"), false, false },
    { BYTES("\xc0\x80"), false, false },        /* U+0000, overlong */
    { BYTES("\x01"), true, false },
    { BYTES("a\tb"), true, false },
    { BYTES("\x1f"), true, false },
    { BYTES(" "), true, true },
    { BYTES("\x7e"), true, true },
    { BYTES("\x7f"), true, false },
    { BYTES("\xc2\x80"), true, false },         /* U+0080 */
    { BYTES("\xc2\x9f"), true, false },         /* U+009F */
    { BYTES("\xc2\xa0"), true, true },
    { BYTES("\xef\xb7\x8f"), true, true },      /* U+FDCF */
    { BYTES("\xef\xb7\x90"), true, false },     /* U+FDD0, a non-character */
    { BYTES("\xef\xb7\xaf"), true, false },     /* U+FDEF */
    { BYTES("\xef\xb7\xb0"), true, true },
    { BYTES("\xef\xbf\xbd"), true, true },      /* U+FFFD */
    { BYTES("\xef\xbf\xbe"), true, false },     /* U+FFFE */
    { BYTES("\xef\xbf\xbf"), true, false },
    { BYTES("\xf0\x9f\xbf\xbe"), true, false }, /* U+1FFFE */
    { BYTES("\xf4\x8f\xbf\xbd"), true, true },  /* U+10FFFD */
    { BYTES("\xf4\x90\x80\x80"), false, false },/* beyond Unicode */
    { BYTES("\xed\x9f\xbf"), true, true },      /* U+D7FF */
    { BYTES("\xed\xa0\x80"), false, false },    /* surrogates [MQTT-1.5.4-1] */
    { BYTES("\xed\xbf\xbf"), false, false },
    { BYTES("\xee\x80\x80"), true, true },      /* U+E000 */
    { BYTES("\xef\xbb\xbf"), true, true },      /* a BOM is a character like others [MQTT-1.5.4-3] */
    { BYTES("\x80"), false, false },            /* continuation alone */
    { BYTES("\xbf"), false, false },
    { BYTES("\xc1\xbf"), false, false },        /* overlong */
    { BYTES("\xe0\x9f\xbf"), false, false },
    { BYTES("\xf0\x8f\xbf\xbf"), false, false },
    { BYTES("\xc2"), false, false },            /* cut off */
    { BYTES("\xe2\x82"), false, false },
    { BYTES("\xf0\x9f\x98"), false, false },
    { BYTES("\xe2\x28\xa1"), false, false },
    { BYTES("\xf8\x88\x80\x80\x80"), false, false },
    { BYTES("\xfe"), false, false },
    { BYTES("\xff"), false, false },
};

/* The same text behind 0 to 9 harmless bytes and before as many: no step of eight hides it. */
static void each_place(const struct row *r)
{
    char text[64];

    for (size_t before = 0; before < 10; before++) {
        for (size_t after = 0; after < 10; after++) {
            struct view v;

            memset(text, 'x', sizeof(text));
            memcpy(text + before, r->text.p, r->text.len);
            v = exact((struct view){ text, before + r->text.len + after });
            assert_int_equal(utf8_valid(v, false), r->lax);
            assert_int_equal(utf8_valid(v, true), r->strict);
            exact_free(v);
        }
    }
}

static void test_each_text_is_judged_alike_wherever_it_stands(void **state)
{
    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        each_place(&rows[i]);
}

static void test_a_topic_has_no_wildcards_wherever_they_stand(void **state)
{
    (void)state;
    for (size_t len = 1; len < 20; len++) {
        for (size_t at = 0; at < len; at++) {
            char text[20];

            memset(text, 'a', sizeof(text));
            assert_int_equal(utf8_check_topic((struct view){ text, len }, true), UTF8_TOPIC_OK);
            text[at] = '+';
            assert_int_equal(utf8_check_topic((struct view){ text, len }, true), UTF8_WILDCARD);
            text[at] = '#';
            assert_int_equal(utf8_check_topic((struct view){ text, len }, false), UTF8_WILDCARD);
            text[at] = '\xff';
            assert_int_equal(utf8_check_topic((struct view){ text, len }, false), UTF8_ILL_FORMED);
            text[at] = '\t';
            assert_int_equal(utf8_check_topic((struct view){ text, len }, false), UTF8_TOPIC_OK);
            assert_int_equal(utf8_check_topic((struct view){ text, len }, true), UTF8_ILL_FORMED);
        }
    }
}

static void test_ill_formed_outweighs_a_wildcard(void **state)
{
    (void)state;
    assert_int_equal(utf8_check_topic(VIEW("a/+/b\xff"), true), UTF8_ILL_FORMED);
    assert_int_equal(utf8_check_topic(VIEW("\xff/+/b"), true), UTF8_ILL_FORMED);
}

/* Every code point there is, encoded by the book. */
static void test_every_code_point(void **state)
{
    (void)state;
    for (uint32_t c = 0; c <= 0x10ffff; c++) {
        char   s[4];
        size_t n;
        bool   surrogate = c >= 0xd800 && c <= 0xdfff;
        bool   discouraged =
            c < 0x20 || (c >= 0x7f && c < 0xa0) || (c >= 0xfdd0 && c <= 0xfdef) || (c & 0xfffe) == 0xfffe;

        if (c < 0x80) {
            s[0] = (char)c;
            n = 1;
        } else if (c < 0x800) {
            s[0] = (char)(0xc0 | c >> 6);
            s[1] = (char)(0x80 | (c & 0x3f));
            n = 2;
        } else if (c < 0x10000) {
            s[0] = (char)(0xe0 | c >> 12);
            s[1] = (char)(0x80 | (c >> 6 & 0x3f));
            s[2] = (char)(0x80 | (c & 0x3f));
            n = 3;
        } else {
            s[0] = (char)(0xf0 | c >> 18);
            s[1] = (char)(0x80 | (c >> 12 & 0x3f));
            s[2] = (char)(0x80 | (c >> 6 & 0x3f));
            s[3] = (char)(0x80 | (c & 0x3f));
            n = 4;
        }
        if (utf8_valid((struct view){ s, n }, false) != (c != 0 && !surrogate))
            fail_msg("lax U+%04X", c);
        if (utf8_valid((struct view){ s, n }, true) != (c != 0 && !surrogate && !discouraged))
            fail_msg("strict U+%04X", c);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_text_is_judged_alike_wherever_it_stands),
        cmocka_unit_test(test_a_topic_has_no_wildcards_wherever_they_stand),
        cmocka_unit_test(test_ill_formed_outweighs_a_wildcard),
        cmocka_unit_test(test_every_code_point),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
