/*
 * test_topic_index_collisions.c - tests of the topic index with a hash of six bits.
 *
 * Filters that share a key, prefixes that share counts, paths found twice:
 * with 61 bits none of it ever happens in a test. A walk then looks at every
 * path there might be, so the tests of size are left out.
 */
#define TOPIC_HASH_BITS 0x8000001c00000018u

#include "broker/core/routing/filter_entry.c"
#include "broker/core/routing/topic_index.c"
#include "broker/core/routing/topic_match.c"

int test_all(void);
#define main test_all
#include "tests/unit/broker/core/routing/test_topic_index.c"
#undef main

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_examples_of_4_7),
        cmocka_unit_test(test_matches_what_the_model_matches),
        cmocka_unit_test(test_a_hundred_thousand_members_of_one_filter_come_and_go),
        cmocka_unit_test(test_a_cached_route_ends_with_its_entries_and_begins_with_new_ones),
        cmocka_unit_test(test_writers_and_readers_at_once),
    };

    return cmocka_run_group_tests(tests, setup, teardown);
}
