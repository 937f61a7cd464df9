/* test_hash.c - the keyed hash: every byte and the length count, and so does the seed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/hash.h"

static void test_equal_bytes_have_equal_hashes_wherever_they_lie(void **state)
{
    char text[80];

    (void)state;
    for (size_t len = 0; len < 40; len++) {
        uint64_t h = 0;

        for (size_t at = 0; at < 16; at++) {
            memset(text, 'x', sizeof(text));
            memset(text + at, 'a', len);
            if (at == 0)
                h = hash_bytes_seeded(text + at, len, 1);
            assert_true(hash_bytes_seeded(text + at, len, 1) == h);
        }
    }
}

static void test_each_byte_the_length_and_the_seed_count(void **state)
{
    char text[48] = { 0 };

    (void)state;
    for (size_t len = 0; len < sizeof(text); len++) {
        uint64_t h = hash_bytes_seeded(text, len, 1);

        assert_true(hash_bytes_seeded(text, len, 2) != h);
        assert_true(hash_bytes_seeded(text, len + 1, 1) != h);
        for (size_t i = 0; i < len; i++) {
            text[i] = 1;
            assert_true(hash_bytes_seeded(text, len, 1) != h);
            text[i] = 0;
        }
    }
}

static int by_value(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a;
    uint64_t y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}

static void test_similar_keys_do_not_collide(void **state)
{
    enum { KEYS = 100000 };
    static uint64_t hashes[KEYS];
    size_t          low_bits[256] = { 0 };

    (void)state;
    for (unsigned i = 0; i < KEYS; i++) {
        char key[32];
        int  n = snprintf(key, sizeof(key), "device/%u/state", i);

        hashes[i] = hash_view((struct view){ key, (size_t)n });
        low_bits[hashes[i] & 255]++;
    }
    qsort(hashes, KEYS, sizeof(hashes[0]), by_value);
    for (unsigned i = 1; i < KEYS; i++)
        assert_true(hashes[i] != hashes[i - 1]);
    for (size_t i = 0; i < 256; i++)    /* 390 expected */
        assert_true(low_bits[i] > 270 && low_bits[i] < 520);
}

/* Bytes equal to a constant in the source must not wipe out what was hashed before: anybody can read the source. */
static void test_no_block_makes_the_hash_forget_the_seed(void **state)
{
    static const uint64_t constants[] = { 0xa0761d6478bd642fu, 0xe7037ed1a0b428dbu };

    (void)state;
    for (size_t c = 0; c < ARRAY_LEN(constants); c++) {
        for (size_t len = 8; len <= 32; len += 8) {
            uint64_t a[4] = { 1, 2, 3, 4 };
            uint64_t b[4] = { 5, 6, 7, 8 };

            a[len / 8 - 1] = b[len / 8 - 1] = constants[c];
            if (len > 8)
                assert_true(hash_bytes_seeded(a, len, 1) != hash_bytes_seeded(b, len, 1));
            assert_true(hash_bytes_seeded(a, len, 1) != hash_bytes_seeded(a, len, 3));
        }
    }
}

static void test_the_seed_is_drawn(void **state)
{
    uint64_t before = hash_seed;

    (void)state;
    hash_seed_init();
    assert_true(hash_seed != before && hash_seed != 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_equal_bytes_have_equal_hashes_wherever_they_lie),
        cmocka_unit_test(test_each_byte_the_length_and_the_seed_count),
        cmocka_unit_test(test_similar_keys_do_not_collide),
        cmocka_unit_test(test_no_block_makes_the_hash_forget_the_seed),
        cmocka_unit_test(test_the_seed_is_drawn),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
