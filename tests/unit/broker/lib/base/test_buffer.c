/* test_buffer.c - bytes in at the end, out at the front, whatever the order of calls. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/buffer.h"

static void test_what_goes_in_comes_out(void **state)
{
    struct buffer b;

    (void)state;
    buffer_init(&b);
    assert_int_equal(buffer_len(&b), 0);
    assert_int_equal(buffer_view(&b).len, 0);
    buffer_append(&b, "hello", 5);
    buffer_append_view(&b, VIEW(" world"));
    buffer_append(&b, NULL, 0);
    assert_true(view_eq(buffer_view(&b), VIEW("hello world")));
    buffer_consume(&b, 6);
    assert_true(view_eq(buffer_view(&b), VIEW("world")));
    buffer_printf(&b, "-%d-%s", 42, "x");
    assert_true(view_eq(buffer_view(&b), VIEW("world-42-x")));
    memcpy(buffer_reserve(&b, 3), "abc", 3);
    assert_int_equal(buffer_len(&b), 10);    /* reserved is not written */
    buffer_commit(&b, 2);
    assert_true(view_eq(buffer_view(&b), VIEW("world-42-xab")));
    buffer_clear(&b);
    assert_int_equal(buffer_len(&b), 0);
    buffer_fini(&b);
    buffer_fini(&b);
}

static void test_an_empty_buffer_owns_nothing(void **state)
{
    struct buffer b;

    (void)state;
    buffer_init(&b);
    buffer_append(&b, "x", 1);
    buffer_release_if_empty(&b);
    assert_non_null(b.data);
    buffer_consume(&b, 1);
    buffer_release_if_empty(&b);
    assert_null(b.data);
    assert_int_equal(b.capacity, 0);
    buffer_append(&b, "y", 1);    /* and can be used again */
    assert_true(view_eq(buffer_view(&b), VIEW("y")));
    buffer_fini(&b);
}

/* The stream of bytes 0, 1, 2 ... in pieces of any size, in and out. */
static void test_random_traffic_keeps_the_order(void **state)
{
    struct buffer b;
    unsigned      seed = 5;
    uint8_t       in = 0;
    uint8_t       out = 0;

    (void)state;
    buffer_init(&b);
    for (size_t i = 0; i < 20000; i++) {
        size_t n = (size_t)rand_r(&seed) % 300;

        if (rand_r(&seed) & 1) {
            char *p = buffer_reserve(&b, n);

            for (size_t k = 0; k < n; k++)
                p[k] = (char)in++;
            buffer_commit(&b, n);
        } else {
            n = min_size(n, buffer_len(&b));
            for (size_t k = 0; k < n; k++)
                assert_int_equal((uint8_t)buffer_view(&b).p[k], out++);
            buffer_consume(&b, n);
        }
        assert_true(b.start <= b.end && b.end <= b.capacity);
        assert_int_equal((uint8_t)buffer_len(&b), (uint8_t)(in - out));
    }
    buffer_fini(&b);
}

/* A queue that stays nearly full must not be copied for each byte that passes through it. */
static void test_a_full_buffer_is_not_copied_for_every_byte(void **state)
{
    struct buffer b;
    size_t        moves = 0;

    (void)state;
    buffer_init(&b);
    (void)buffer_reserve(&b, 65536);
    buffer_commit(&b, 65536);
    for (size_t i = 0; i < 100000; i++) {
        size_t start = b.start;

        buffer_consume(&b, 1);
        buffer_append(&b, "x", 1);
        moves += b.start != start + 1;
    }
    assert_true(moves < 20);
    assert_true(b.capacity <= 4 * 65536);
    buffer_fini(&b);
}

static void test_formatted_text_is_whole_at_every_fill_level(void **state)
{
    (void)state;
    for (int filled = 0; filled < 140; filled++) {
        struct buffer b = { 0 };

        buffer_printf(&b, "%*s", filled, "");
        buffer_printf(&b, "%d", 1234);
        assert_int_equal(buffer_len(&b), filled + 4);
        assert_string_equal(buffer_view(&b).p + filled, "1234");
        buffer_fini(&b);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_goes_in_comes_out),
        cmocka_unit_test(test_an_empty_buffer_owns_nothing),
        cmocka_unit_test(test_random_traffic_keeps_the_order),
        cmocka_unit_test(test_a_full_buffer_is_not_copied_for_every_byte),
        cmocka_unit_test(test_formatted_text_is_whole_at_every_fill_level),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
