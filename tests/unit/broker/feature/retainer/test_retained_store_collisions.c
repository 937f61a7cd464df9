/*
 * test_retained_store_collisions.c - the retained store against its model with a hash of seven bits,
 * so that different levels share nodes and different topics share paths.
 */
#define TOPIC_HASH_BITS 0x8400001c00000003u

#include "broker/feature/retainer/retained_store.c"

int test_all(void);
#define main test_all
#include "tests/unit/broker/feature/retainer/test_retained_store.c"
#undef main

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_finds_what_the_model_finds),
        cmocka_unit_test(test_dollar_topics_are_for_those_who_name_them),
        cmocka_unit_test(test_a_message_that_waits_is_found_wherever_it_is),
        cmocka_unit_test(test_an_iterator_ends_when_everything_goes),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
