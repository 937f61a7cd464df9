/* test_cursor.c - the cursor reads big-endian data and remembers its first failure. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/cursor.h"

static void test_reading_in_order(void **state)
{
    struct cursor c = cursor_of(VIEW("\x01\x02\x03\x04\x05\x06\x07\x00\x02hi\x80\x01"
                                     "rest"));
    struct view   v;

    (void)state;
    assert_int_equal(read_u8(&c), 1);
    assert_int_equal(read_u16(&c), 0x0203);
    assert_int_equal(read_u32(&c), 0x04050607);
    v = read_lv(&c);
    assert_true(view_eq(v, VIEW("hi")));
    assert_int_equal(read_varint(&c), 128);
    assert_int_equal(cursor_left(&c), 4);
    assert_true(view_eq(read_bytes(&c, 4), VIEW("rest")));
    assert_false(cursor_failed(&c));
    assert_int_equal(cursor_left(&c), 0);
}

static void test_after_a_failure_everything_is_zero(void **state)
{
    struct cursor c = cursor_of(VIEW("\xff\xff\xff"));

    (void)state;
    assert_int_equal(read_u32(&c), 0);
    assert_true(cursor_failed(&c));
    assert_int_equal(cursor_left(&c), 0);
    assert_int_equal(read_u8(&c), 0);    /* although a byte was there */
    assert_int_equal(read_u16(&c), 0);
    assert_int_equal(read_varint(&c), 0);
    assert_int_equal(read_lv(&c).len, 0);
    assert_int_equal(read_bytes(&c, 1).len, 0);
    assert_int_equal(read_bytes(&c, 0).len, 0);
    assert_true(cursor_failed(&c));
}

static void test_each_read_fails_when_a_byte_is_missing(void **state)
{
    struct cursor c;

    (void)state;
    c = cursor_of(VIEW(""));
    (void)read_u8(&c);
    assert_true(cursor_failed(&c));
    c = cursor_of(VIEW("\x01"));
    (void)read_u16(&c);
    assert_true(cursor_failed(&c));
    c = cursor_of(VIEW("\x00\x03hi"));
    assert_int_equal(read_lv(&c).len, 0);
    assert_true(cursor_failed(&c));
    c = cursor_of(VIEW("\x80"));
    (void)read_varint(&c);
    assert_true(cursor_failed(&c));
}

static void test_a_variable_byte_integer_has_one_form(void **state)
{
    static const struct { struct view bytes; bool ok; uint32_t value; } cases[] = {
        { { "\x00", 1 }, true, 0 },
        { { "\x7f", 1 }, true, 127 },
        { { "\xff\x7f", 2 }, true, 16383 },
        { { "\xff\xff\xff\x7f", 4 }, true, 268435455 },
        { { "\x80\x00", 2 }, false, 0 },    /* [MQTT-1.5.5-1] */
        { { "\xff\x80\x00", 3 }, false, 0 },
        { { "\xff\xff\xff\xff\x01", 5 }, false, 0 },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct cursor c = cursor_of(cases[i].bytes);

        assert_int_equal(read_varint(&c), cases[i].value);
        assert_int_equal(cursor_failed(&c), !cases[i].ok);
    }
}

static void test_nothing_can_be_read_from_no_view(void **state)
{
    struct cursor c = cursor_of(VIEW_NONE);

    (void)state;
    assert_int_equal(cursor_left(&c), 0);
    assert_int_equal(read_bytes(&c, 0).len, 0);
    assert_false(cursor_failed(&c));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_reading_in_order),
        cmocka_unit_test(test_after_a_failure_everything_is_zero),
        cmocka_unit_test(test_each_read_fails_when_a_byte_is_missing),
        cmocka_unit_test(test_a_variable_byte_integer_has_one_form),
        cmocka_unit_test(test_nothing_can_be_read_from_no_view),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
