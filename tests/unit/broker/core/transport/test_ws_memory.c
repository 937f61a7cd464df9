/* test_ws_memory.c - large blocks keep what was written, and only that costs memory. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>
#include <string.h>
#include <sys/mman.h>

#include "broker/core/transport/ws_memory.h"

#define LARGE (16u * MIB)

static size_t resident_pages(const void *p, size_t size)
{
    uintptr_t      start = (uintptr_t)p / 4096 * 4096;
    size_t         pages = size / 4096;
    unsigned char *map = malloc(pages);
    size_t         count = 0;

    assert_int_equal(mincore((void *)start, pages * 4096, map), 0);
    for (size_t i = 0; i < pages; i++)
        count += map[i] & 1;
    free(map);
    return count;
}

static void test_a_table_of_zeroes_costs_nothing_after_trimming(void **state)
{
    char *p = ws_memory_realloc(NULL, LARGE, "test");

    (void)state;
    memset(p, 0, LARGE);
    p[0] = 1;
    p[LARGE / 2] = 2;
    p[LARGE - 1] = 3;
    assert_true(resident_pages(p, LARGE) > 4000);
    ws_memory_trim();
    assert_true(resident_pages(p, LARGE) < 8);
    for (size_t i = 0; i < LARGE; i++) {
        if (p[i] != (i == 0 ? 1 : i == LARGE / 2 ? 2 : i == LARGE - 1 ? 3 : 0))
            fail_msg("byte %zu", i);
    }
    p[4711] = 4;
    ws_memory_trim();    /* only once: later its owner may be writing */
    assert_int_equal(p[4711], 4);
    assert_null(ws_memory_realloc(p, 0, "test"));
}

static void test_blocks_grow_and_shrink_with_what_they_hold(void **state)
{
    static const size_t sizes[] = { 1, 100, 127 * 1024, 128 * 1024, 1024 * 1024, 300 * 1024, 64, 200 * 1024, 10 };
    char               *p = NULL;
    size_t              held = 0;

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(sizes); i++) {
        p = ws_memory_realloc(p, sizes[i], "test");
        assert_non_null(p);
        for (size_t k = 0; k < min_size(held, sizes[i]); k++)
            assert_int_equal((unsigned char)p[k], k % 251);
        for (size_t k = 0; k < sizes[i]; k++)
            p[k] = (char)(k % 251);
        held = sizes[i];
    }
    assert_null(ws_memory_realloc(p, 0, "test"));
}

static void test_what_malloc_gave_out_is_taken_too(void **state)
{
    char *p = malloc(200 * 1024);

    (void)state;
    p = ws_memory_realloc(p, 400 * 1024, "test");
    assert_non_null(p);
    assert_null(ws_memory_realloc(p, 0, "test"));
    assert_null(ws_memory_realloc(NULL, 0, "test"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_table_of_zeroes_costs_nothing_after_trimming),
        cmocka_unit_test(test_blocks_grow_and_shrink_with_what_they_hold),
        cmocka_unit_test(test_what_malloc_gave_out_is_taken_too),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
