/* test_crc32c.c - the sums of RFC 3720 B.4, and both ways to the same one. */
#include "storage/db/crc32c.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

static void test_known_sums(void **state)
{
    uint8_t bytes[32];

    (void)state;
    memset(bytes, 0, sizeof(bytes));
    assert_int_equal(crc32c(0, bytes, sizeof(bytes)), 0x8a9136aa);
    memset(bytes, 0xff, sizeof(bytes));
    assert_int_equal(crc32c(0, bytes, sizeof(bytes)), 0x62a8ab43);
    for (unsigned i = 0; i < sizeof(bytes); i++)
        bytes[i] = (uint8_t)i;
    assert_int_equal(crc32c(0, bytes, sizeof(bytes)), 0x46dd794e);
    assert_int_equal(crc32c(0, "123456789", 9), 0xe3069283);
    assert_int_equal(crc32c_by_tables(0, "123456789", 9), 0xe3069283);
}

static void test_both_ways_and_any_split_agree(void **state)
{
    uint8_t bytes[257];

    (void)state;
    for (unsigned i = 0; i < sizeof(bytes); i++)
        bytes[i] = (uint8_t)(i * 31 + 7);
    for (size_t len = 0; len <= sizeof(bytes); len++) {
        uint32_t whole = crc32c(0, bytes, len);
        size_t   half = len / 3;

        assert_int_equal(crc32c_by_tables(0, bytes, len), whole);
        assert_int_equal(crc32c(crc32c(0, bytes, half), bytes + half, len - half), whole);
    }
}

int main(void)
{
    static const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_known_sums),
        cmocka_unit_test(test_both_ways_and_any_split_agree),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
