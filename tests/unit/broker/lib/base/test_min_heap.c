/* test_min_heap.c - the heap against a plain array. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/min_heap.h"

enum { ITEMS = 40, STEPS = 20000 };

struct item {
    uint64_t key;
    uint32_t place;
};

static uint64_t lowest_key_but(const struct item *items, const struct item *left_out)
{
    uint64_t lowest = UINT64_MAX;

    for (const struct item *it = items; it < items + ITEMS; it++) {
        if (it->place != 0 && it != left_out)
            lowest = min_u64(lowest, it->key);
    }
    return lowest;
}

static void test_the_first_two_keys_are_the_lowest_after_any_change(void **state)
{
    struct item     items[ITEMS] = { 0 };
    struct min_heap h = { 0 };
    unsigned        seed = 1;

    (void)state;
    for (unsigned step = 0; step < STEPS; step++) {
        struct item *it = &items[rand_r(&seed) % ITEMS];

        it->key = (uint64_t)(rand_r(&seed) % 100);
        if (rand_r(&seed) % STEPS < (int)step)
            min_heap_remove(&h, &it->place);
        else
            min_heap_set(&h, &it->place, it->key);
        assert_int_equal(min_heap_key(&h, 1), lowest_key_but(items, NULL));
        if (h.count > 0)
            assert_int_equal(min_heap_second_key(&h),
                             lowest_key_but(items, CONTAINER_OF(h.slots[0].place, struct item, place)));
    }
    for (unsigned i = 0; i < ITEMS; i++)
        min_heap_remove(&h, &items[i].place);
    assert_int_equal(h.count, 0);
    min_heap_fini(&h);
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_the_first_two_keys_are_the_lowest_after_any_change) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
