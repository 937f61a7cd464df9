/* Commands behind a place in a group's log are changed, on disk. */
#include "cluster/raft/log_cut.h"

#include "tests/unit/storage/log_fixture.h"

enum { GROUP = 3, ENTRIES = 6, LEN = 40, HEAD = 7 };

static unsigned changed;

static void upset(char *commands, size_t len)
{
    assert_int_equal(len, LEN - HEAD);
    memset(commands, '!', len);
    changed++;
}

static bool is_upset(uint16_t group, uint64_t index)
{
    struct log_image image = load(group);
    struct view      data = image.entries[index - image.first].data;
    char             expected[LEN];
    bool             upset_there = data.p[HEAD] == '!';

    fill_data(expected, LEN, group, index, 0);
    if (upset_there)
        memset(expected + HEAD, '!', LEN - HEAD);
    assert_int_equal(image.count, ENTRIES);
    assert_memory_equal(data.p, expected, LEN);
    log_image_free(&image);
    return upset_there;
}

static void fill_log(void)
{
    set_term(GROUP, 1, 0);
    set_term(GROUP + 1, 1, 0);
    for (uint64_t i = 1; i <= ENTRIES; i++) {
        append_sized(GROUP, i, 1, 1, 0, LEN);
        append_sized(GROUP + 1, i, 1, 1, 0, LEN);
    }
    wait_for_all();
}

static void test_what_is_behind_is_changed_for_good(void **state)
{
    (void)state;
    fill_log();
    assert_int_equal(log_cut(log_store_log(fixture.store), &fixture.mailbox, GROUP, 4, upset), ST_OK);
    assert_int_equal(changed, 2);
    log_close_store();
    log_open();
    for (uint64_t i = 1; i <= ENTRIES; i++) {
        assert_int_equal(is_upset(GROUP, i), i > 4);
        assert_false(is_upset(GROUP + 1, i));
    }
}

static void test_nothing_behind_is_nothing_to_do(void **state)
{
    (void)state;
    changed = 0;
    fill_log();
    assert_int_equal(log_cut(log_store_log(fixture.store), &fixture.mailbox, GROUP, ENTRIES, upset), ST_OK);
    assert_int_equal(log_cut(log_store_log(fixture.store), &fixture.mailbox, GROUP, ENTRIES + 10, upset), ST_OK);
    assert_int_equal(log_cut(log_store_log(fixture.store), &fixture.mailbox, GROUP + 2, 0, upset),
                     ST_OK); /* an empty one */
    assert_int_equal(changed, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_what_is_behind_is_changed_for_good, log_setup, log_teardown),
        cmocka_unit_test_setup_teardown(test_nothing_behind_is_nothing_to_do, log_setup, log_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
