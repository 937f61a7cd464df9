/* test_give_way.c - the order in which data yields as a volume fills. */
#include "storage/db/give_way.h"

#include "tests/unit/storage/fixture.h"

/* The reserve and its headroom end at 1280 MiB. */
static struct disk_facts volume_with(uint64_t free_mib)
{
    return (struct disk_facts){ .total = (uint64_t)10000 * MIB,
                                .free = free_mib * MIB,
                                .reserve = (uint64_t)1024 * MIB,
                                .headroom = (uint64_t)256 * MIB };
}

static void test_each_step_begins_after_the_one_before(void **state)
{
    static const struct {
        uint64_t free, parts, inputs, awaited, excess; /* in MiB, as the next five */
        uint64_t parts_max, inputs_max, optional, drop;
        bool     limits_queues, is_short;
    } cases[] = {
        /* clang-format off */
        { 9000,    0,   0,   0,  0,   1000, 1000, 7560,   0, false, false }, /* a tenth of the volume */
        { 8000,  700, 300,   0,  0,   1000,  300, 6560,   0, false, false }, /* inputs get what parts leave */
        { 8000,  100, 900,   0,  0,   1000,  900, 6560,   0, false, false }, /* and do not push them out */
        { 1596,  300, 200,   0,  0,    400,  100,  156,   0, false, false }, /* 1 */
        { 1696,  500,   0, 400,  0,    100,    0,  256,   0, false, false }, /* 1, for a backup */
        { 1100,  500,   0,   0,  0,      0,    0,    0,   0, false, false }, /* 1 alone, although little is free */
        { 1440,    0,   0,   0,  0,      0,    0,    0,   0, false, false }, /* 2 */
        { 1311,    0,   0,   0, 97,      0,    0,    0,   0, true,  false }, /* 3 */
        { 1279,    0,   0,   0, 200,     0,    0,    0,   0, true,  true },  /* 3 frees enough */
        { 1279,    0,   0,   0, 100,     0,    0,    0,  29, true,  true },  /* 4 frees the rest */
        { 1279,    0,   0,   0,  0,      0,    0,    0, 129, true,  true },
        /* clang-format on */
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct disk_facts disk = volume_with(cases[i].free);
        struct give_way   answer;

        disk.discardable[DISCARDABLE_PARTS] = cases[i].parts * MIB;
        disk.discardable[DISCARDABLE_RULE_INPUTS] = cases[i].inputs * MIB;
        disk.awaited = cases[i].awaited * MIB;
        disk.queue_excess = cases[i].excess * MIB;
        answer = give_way_decide(&disk);
        assert_int_equal(answer.discardable_max_bytes[DISCARDABLE_PARTS], cases[i].parts_max * MIB);
        assert_int_equal(answer.discardable_max_bytes[DISCARDABLE_RULE_INPUTS], cases[i].inputs_max * MIB);
        assert_int_equal(answer.optional_bytes, cases[i].optional * MIB);
        assert_int_equal(answer.drop_bytes, cases[i].drop * MIB);
        assert_int_equal(answer.limits_queues, cases[i].limits_queues);
        assert_int_equal(answer.is_short, cases[i].is_short);
    }
}

static void test_the_largest_optional_copy_causes_no_drop(void **state)
{
    (void)state;
    for (uint64_t headroom_mib = 0; headroom_mib <= 256; headroom_mib++) {
        for (unsigned frees_early = 0; frees_early < 2; frees_early++) {
            struct disk_facts disk = volume_with(5000);
            struct give_way   after;

            disk.headroom = headroom_mib * MIB;
            disk.frees_early = frees_early;
            disk.free -= give_way_decide(&disk).optional_bytes;
            after = give_way_decide(&disk);
            assert_false(after.is_short || after.limits_queues);
            assert_int_equal(after.drop_bytes, 0);
        }
    }
}

int main(void)
{
    static const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_step_begins_after_the_one_before),
        cmocka_unit_test(test_the_largest_optional_copy_causes_no_drop),
    };

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
