/* test_table.c - the hash table against an array of flags. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/table.h"

#define KEYS 3000u

struct thing {
    struct table_item item;
    unsigned          key;
};

static bool has_key(const struct table_item *item, const void *key)
{
    return CONTAINER_OF(item, const struct thing, item)->key == *(const unsigned *)key;
}

static uint64_t spread(unsigned key) { return hash_mix(key + 1, 0x9e3779b97f4a7c15u); }
static uint64_t collide(unsigned key) { return key % 3; }

static size_t drained;

static void count_drained(struct table_item *item)
{
    item->next = NULL;    /* its own again */
    drained++;
}

static void compare_with_flags(uint64_t (*hash)(unsigned key))
{
    struct table  t = { 0 };
    struct thing *things = calloc(KEYS, sizeof(*things));
    bool         *in = calloc(KEYS, sizeof(*in));
    size_t        count = 0;
    uint32_t      seed = 11;

    for (int step = 0; step < 20000; step++) {
        unsigned key;

        seed = seed * 1664525u + 1013904223u;
        key = (seed >> 8) % (hash == collide ? 60 : KEYS);
        assert_ptr_equal(table_find(&t, hash(key), has_key, &key), in[key] ? &things[key].item : NULL);
        if (in[key]) {
            table_remove(&t, &things[key].item);
            count--;
        } else {
            things[key].key = key;
            table_add(&t, &things[key].item, hash(key));
            count++;
        }
        in[key] = !in[key];
        assert_int_equal(t.count, count);
    }
    drained = 0;
    table_drain(&t, count_drained);
    assert_int_equal(drained, count);
    assert_int_equal(t.count, 0);
    free(things);
    free(in);
}

static void test_it_finds_what_was_added_and_not_removed(void **state)
{
    (void)state;
    compare_with_flags(spread);
}

static void test_equal_hashes_are_told_apart(void **state)
{
    (void)state;
    compare_with_flags(collide);
}

static void test_an_empty_table_holds_no_memory_and_finds_nothing(void **state)
{
    struct table t = { 0 };
    struct thing thing;
    unsigned     key = 1;

    (void)state;
    assert_null(table_find(&t, spread(key), has_key, &key));
    table_drain(&t, count_drained);
    assert_null(t.buckets);
    table_add(&t, &thing.item, spread(key));
    assert_non_null(t.buckets);
    table_remove(&t, &thing.item);
    assert_null(t.buckets);
}

/* What keeps finding fast: never more items than buckets. */
static void test_buckets_grow_with_the_items(void **state)
{
    struct table  t = { 0 };
    struct thing *things = calloc(KEYS, sizeof(*things));

    (void)state;
    for (unsigned key = 0; key < KEYS; key++) {
        table_add(&t, &things[key].item, spread(key));
        assert_true(t.bucket_count >= t.count);
    }
    table_drain(&t, count_drained);
    free(things);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_it_finds_what_was_added_and_not_removed),
        cmocka_unit_test(test_equal_hashes_are_told_apart),
        cmocka_unit_test(test_an_empty_table_holds_no_memory_and_finds_nothing),
        cmocka_unit_test(test_buckets_grow_with_the_items),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
