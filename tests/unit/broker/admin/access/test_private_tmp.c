/* test_private_tmp.c - paths in the /tmp that systemd gives a service. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/admin/access/private_tmp.h"

#define PRIVATE "/tmp/systemd-private-0a1b-mainspring.service-Xy/tmp"

static void test_only_paths_below_a_private_mount_count(void **state)
{
    struct view mounts = VIEW("20 1 8:1 / / rw - ext4 /dev/sda1 rw\n"
                              "21 20 8:1 " PRIVATE " /tmp rw - ext4 /dev/sda1 rw\n"
                              "22 21 8:1 /srv/backups /tmp/shared rw - ext4 /dev/sda1 rw\n");

    (void)state;
    assert_true(path_is_in_private_tmp("/tmp/today", mounts));
    assert_true(path_is_in_private_tmp("/tmp", mounts));
    assert_false(path_is_in_private_tmp("/tmp/shared/today", mounts));
    assert_false(path_is_in_private_tmp("/tmpfiles/today", mounts));
    assert_false(path_is_in_private_tmp("/var/lib/mainspring/today", mounts));
    assert_false(path_is_in_private_tmp("/tmp/today", VIEW("20 1 8:1 / /tmp rw\nshort\n")));
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_only_paths_below_a_private_mount_count) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
