/* test_slow_delete.c - a removed file gives its space back in steps, one that has another name does not. */
#include "storage/db/slow_delete.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/stat.h>

#include "tests/unit/storage/fixture.h"

enum { SIZE = 8 * MIB, CUT_TO = MIB };

/* Its descriptor sees what becomes of it after the name has gone. */
static int big_file(const char *name)
{
    int fd = open(in_folder(name), O_CREAT | O_EXCL | O_RDWR, 0600);

    assert_true(fd >= 0);
    assert_int_equal(ftruncate(fd, SIZE), 0);
    return fd;
}

static off_t size_of(int fd)
{
    struct stat st;

    assert_int_equal(fstat(fd, &st), 0);
    return st.st_size;
}

/* Waits half a minute at most. */
static bool is_cut(int fd)
{
    for (int i = 0; i < 3000 && size_of(fd) > CUT_TO; i++)
        (void)poll(NULL, 0, 10);
    return size_of(fd) <= CUT_TO;
}

static void test_a_removed_file_is_cut_in_steps(void **state)
{
    int                 before = big_file("000001.log");
    struct slow_delete *d = slow_delete_start(folder);
    int                 sure = big_file("000002.sst");
    int                 kept = big_file("000003.sst");
    int                 other = big_file("CURRENT");

    (void)state;
    assert_non_null(d);
    assert_int_equal(link(in_folder("000003.sst"), in_folder("copy")), 0);
    assert_int_equal(unlink(in_folder("000003.sst")), 0);
    assert_int_equal(unlink(in_folder("CURRENT")), 0);
    assert_int_equal(unlink(in_folder("000001.log")), 0);
    assert_true(is_cut(before));    /* and so all events until here have been seen */
    assert_int_equal(unlink(in_folder("000002.sst")), 0);
    assert_true(is_cut(sure));
    assert_int_equal(size_of(kept), SIZE);
    assert_int_equal(size_of(other), SIZE);
    slow_delete_stop(d);
    for (unsigned i = 0; i < 4; i++)
        (void)close((int[]){ before, sure, kept, other }[i]);
}

static void test_a_folder_that_is_not_there_is_said(void **state)
{
    (void)state;
    assert_null(slow_delete_start(in_folder("none")));
    assert_true(logged("slow_delete_off"));
    slow_delete_stop(NULL);
}

#define CASE(test) cmocka_unit_test_setup_teardown(test, folder_setup, folder_teardown)

int main(void)
{
    static const struct CMUnitTest tests[] = {
        CASE(test_a_removed_file_is_cut_in_steps),
        CASE(test_a_folder_that_is_not_there_is_said),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
