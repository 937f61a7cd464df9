/* test_recover.c - `cluster recover` typed for a node that does not run, while its cluster does, or does not. */
#include "broker/ctl/command.h"
#include "tests/unit/storage/fixture.h"

static bool others_are_there;

static bool majority(const char *data_dir, struct buffer *how)
{
    assert_string_equal(data_dir, folder);
    buffer_printf(how, "3 of 3 nodes are there");
    return others_are_there;
}

static int recover(int count, char *const *words)
{
    return ctl_recover(folder, majority, count, words);
}

/* Nor by a node that hears nobody: the others may be well. */
static void test_a_cluster_is_not_split_by_one_word(void **state)
{
    char       *words[] = { "--yes", "--lose-what-others-have", "--although-others-answer" };
    const char *order = in_folder("store/recover");

    (void)state;
    assert_non_null(freopen("/dev/null", "r", stdin));    /* it would ask who types */
    assert_int_equal(recover(1, words), 1);    /* of no cluster */
    assert_int_equal(file_make_folder(in_folder("store")), ST_OK);
    assert_int_equal(file_replace(in_folder("store/cluster"), VIEW("mainspring-cluster 1\nstate=member\n"), 0600),
                     ST_OK);

    others_are_there = true;
    assert_int_equal(recover(2, words), 1);
    assert_int_equal(recover(1, (char *[]){ "--no-such-word" }), 1);
    assert_false(file_exists(order));
    assert_int_equal(recover(3, words), 0);
    assert_true(file_exists(order));

    assert_int_equal(unlink(order), 0);
    others_are_there = false;
    assert_int_equal(recover(1, words), 1);
    assert_false(file_exists(order));
    assert_int_equal(recover(2, words), 0);
    assert_true(file_exists(order));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_a_cluster_is_not_split_by_one_word, folder_setup, folder_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
