/* test_arena.c - memory for one packet: aligned, apart from each other, given back at once. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/arena.h"

static void test_allocations_are_aligned_and_apart(void **state)
{
    static const size_t sizes[] = { 1, 0, 15, 16, 17, 1000, 16384, 16385, 100000, 3 };
    struct arena        a;
    char               *p[ARRAY_LEN(sizes)];

    (void)state;
    arena_init(&a);
    for (int round = 0; round < 3; round++) {
        for (size_t i = 0; i < ARRAY_LEN(sizes); i++) {
            p[i] = arena_alloc(&a, sizes[i]);
            assert_int_equal((uintptr_t)p[i] % 16, 0);
            memset(p[i], (int)i, sizes[i]);
        }
        for (size_t i = 0; i < ARRAY_LEN(sizes); i++)
            for (size_t k = 0; k < sizes[i]; k++)
                assert_int_equal(p[i][k], (char)i);
        arena_reset(&a);
    }
    arena_fini(&a);
    arena_fini(&a);
}

static void test_reset_keeps_one_small_block(void **state)
{
    struct arena a;
    char        *first;

    (void)state;
    arena_init(&a);
    first = arena_alloc(&a, 100);
    for (int i = 0; i < 50; i++)
        (void)arena_alloc(&a, 10000);
    arena_reset(&a);
    assert_ptr_equal(arena_alloc(&a, 100), first);
    arena_reset(&a);

    arena_fini(&a);
    (void)arena_alloc(&a, 1000000);
    arena_reset(&a);
    assert_null(a.block);    /* what one large packet took is not kept */
    arena_fini(&a);
}

static void test_copies_end_with_nul(void **state)
{
    struct arena a;
    struct view  v;

    (void)state;
    arena_init(&a);
    v = arena_copy(&a, VIEW("a\0b"));
    assert_true(view_eq(v, VIEW("a\0b")));
    assert_int_equal(v.p[3], '\0');
    v = arena_copy(&a, VIEW_NONE);
    assert_int_equal(v.len, 0);
    v = arena_printf(&a, "%s-%d", "x", 7);
    assert_string_equal(v.p, "x-7");
    assert_int_equal(v.len, 3);
    arena_fini(&a);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_allocations_are_aligned_and_apart),
        cmocka_unit_test(test_reset_keeps_one_small_block),
        cmocka_unit_test(test_copies_end_with_nul),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
