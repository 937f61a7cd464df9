/* test_disk_reserve.c - when a volume counts as full, when no longer, and who hears of it. */
#include "storage/db/disk_reserve.h"

#include "tests/unit/storage/fixture.h"

enum { GIB_MIB = 1024 };

/* A volume of which the test says how full it is. */
static struct {
    struct disk_space space;
    bool              answers;
    unsigned          asked;
    unsigned          told;
    bool              low;
} volume;

static bool ask(void *arg, const char *path, struct disk_space *out)
{
    assert_ptr_equal(arg, &volume);
    assert_string_equal(path, "/volume");
    volume.asked++;
    *out = volume.space;
    return volume.answers;
}

static void changed(void *arg, bool low, struct disk_space space)
{
    assert_ptr_equal(arg, &volume);
    assert_int_equal(space.free_bytes, volume.space.free_bytes);
    volume.told++;
    volume.low = low;
}

static struct disk_reserve watched(uint64_t total_gib)
{
    struct disk_reserve         r;
    struct disk_reserve_options o = { .path = "/volume", .changed = changed, .ask = ask, .arg = &volume };

    memset(&volume, 0, sizeof(volume));
    volume.answers = true;
    volume.space.total_bytes = total_gib * GIB_MIB * MIB;
    disk_reserve_init(&r, &o);
    return r;
}

static bool low_with(struct disk_reserve *r, uint64_t free_mib)
{
    volume.space.free_bytes = free_mib * MIB;
    disk_reserve_check(r);
    return disk_reserve_is_low(r);
}

/* 5 % of 100 GiB is more than 1 GiB, 5 % of 10 GiB is less. */
static void test_the_larger_of_both_limits_counts(void **state)
{
    struct disk_reserve large = watched(100);
    struct disk_reserve small;

    (void)state;
    assert_false(low_with(&large, 5 * GIB_MIB));
    assert_true(low_with(&large, 5 * GIB_MIB - 1));
    small = watched(10);
    assert_false(low_with(&small, GIB_MIB));
    assert_true(low_with(&small, GIB_MIB - 1));
}

static uint64_t scratch_at(void *bytes)
{
    return *(uint64_t *)bytes;
}

/* The reserve is 1 GiB, and the headroom 256 MiB. */
static void test_a_compaction_takes_its_space_from_the_reserve(void **state)
{
    struct disk_reserve r = watched(10);
    uint64_t            scratch = (uint64_t)400 * MIB;

    (void)state;
    disk_reserve_set_scratch(&r, scratch_at, &scratch);
    assert_false(low_with(&r, 900));
    assert_false(disk_reserve_stops_backlog(&r, UINT64_MAX));
    assert_int_equal(disk_reserve_account(&r).free_bytes, (uint64_t)900 * MIB);
    scratch *= 10;
    assert_false(low_with(&r, 512));
    assert_int_equal(disk_reserve_account(&r).room_bytes, (uint64_t)128 * MIB);
    assert_true(low_with(&r, 511));
    assert_true(disk_reserve_is_half_used(&r));
    assert_false(low_with(&r, 900));
    disk_reserve_follow_cluster(&r, (struct disk_cluster_view){ .may_withdraw = true });
    assert_true(low_with(&r, 767));
    assert_int_equal(disk_reserve_account(&r).level, DISK_AT_RESERVE);
    assert_false(low_with(&r, 1000));
    disk_reserve_set_scratch(&r, NULL, NULL);
    assert_true(low_with(&r, 900));
}

static void test_it_recovers_by_itself_with_a_margin(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    assert_true(low_with(&r, 1000));
    assert_true(logged("disk_reserve_reached path=/volume"));
    assert_int_equal(volume.told, 1);
    assert_true(volume.low);
    assert_true(low_with(&r, GIB_MIB + 100));    /* above the reserve, not above the margin */
    assert_int_equal(volume.told, 1);
    assert_false(low_with(&r, GIB_MIB * 12 / 10 + 1));
    assert_int_equal(volume.told, 2);
    assert_false(volume.low);
    assert_true(logged("disk_reserve_recovered path=/volume"));
    assert_false(low_with(&r, GIB_MIB + 100));    /* and it does not flap */
    assert_int_equal(volume.told, 2);
}

static void test_the_reserve_may_change_and_may_be_none(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    assert_true(low_with(&r, 500));
    disk_reserve_set(&r, 100 * MIB, 1);
    assert_false(low_with(&r, 500));
    assert_true(low_with(&r, 102));    /* 1 % is more than 100 MiB */
    disk_reserve_set(&r, 0, 0);
    assert_false(low_with(&r, 0));
    disk_reserve_set(&r, 0, 10);
    assert_true(low_with(&r, GIB_MIB - 1));
}

static void test_the_default_is_a_quarter_of_a_small_volume(void **state)
{
    struct disk_reserve r = watched(1);

    (void)state;
    assert_false(low_with(&r, 256));
    assert_true(low_with(&r, 255));
}

static void test_it_asks_more_often_near_the_reserve(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    volume.space.free_bytes = (GIB_MIB + 50ull) * MIB;
    assert_int_equal(disk_reserve_poll(&r, 5000), 5100);
}

static void test_the_second_half_of_the_reserve_is_told_apart(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    assert_true(low_with(&r, GIB_MIB / 2));
    assert_false(disk_reserve_is_half_used(&r));
    assert_true(low_with(&r, GIB_MIB / 2 - 1));
    assert_true(disk_reserve_is_half_used(&r));
    assert_true(low_with(&r, GIB_MIB / 2));
    assert_false(disk_reserve_is_half_used(&r));
}

static void test_it_asks_once_a_second(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    volume.space.free_bytes = 5ull * GIB_MIB * MIB;
    for (uint64_t now_ms = 5000; now_ms < 8000; now_ms += 50)
        disk_reserve_poll(&r, now_ms);
    assert_int_equal(volume.asked, 3);
}

static void test_a_volume_that_cannot_be_asked_is_as_before(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    assert_true(low_with(&r, 1));
    volume.answers = false;
    assert_true(low_with(&r, 9 * GIB_MIB));
    assert_true(logged("disk_space_unknown path=/volume"));
    volume.answers = true;
    assert_false(low_with(&r, 9 * GIB_MIB));
}

static void test_a_real_volume_answers(void **state)
{
    struct disk_reserve         r;
    struct disk_reserve_options o = { .path = folder, .reserve_percent = 1, .reserve_bytes = UINT64_MAX / 4 };

    (void)state;
    disk_reserve_init(&r, &o);
    disk_reserve_poll(&r, 0);
    assert_true(disk_reserve_is_low(&r));    /* no volume has that much */
    assert_true(logged("disk_reserve_reached"));
}

/* The reserve is 1 GiB, so the headroom is 256 MiB, of which one queue may use 32 MiB. */
static void test_large_backlogs_stop_above_the_reserve(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    assert_true(disk_reserve_backlog_room(&r) == UINT64_MAX);
    assert_false(low_with(&r, GIB_MIB + 257));
    assert_int_equal(disk_reserve_backlog_room(&r), MIB);
    assert_false(disk_reserve_stops_backlog(&r, UINT64_MAX));

    assert_false(low_with(&r, GIB_MIB + 256));
    assert_true(disk_reserve_stops_backlog(&r, 32 * MIB));
    assert_false(disk_reserve_stops_backlog(&r, 32 * MIB - 1));

    assert_false(low_with(&r, GIB_MIB + 256 + 31));
    assert_true(disk_reserve_stops_backlog(&r, 32 * MIB));
    assert_int_equal(disk_reserve_backlog_room(&r), 0);
    assert_false(low_with(&r, GIB_MIB + 256 + 32));
    assert_false(disk_reserve_stops_backlog(&r, UINT64_MAX));
}

#define CASE(test) cmocka_unit_test_setup_teardown(test, folder_setup, folder_teardown)

/* 10 GiB have a reserve of 1024 MiB, and are critical below 512. */
static void test_a_copy_claims_its_space_above_the_reserve(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    assert_false(low_with(&r, 1500));
    assert_true(disk_reserve_claim(&r, DISK_COPY_ADDS, 400 * MIB));
    assert_int_equal(disk_reserve_take_refused_copy(&r), 0);
    assert_false(disk_reserve_claim(&r, DISK_COPY_ADDS, 100 * MIB));
    assert_int_equal(disk_reserve_take_refused_copy(&r), 100 * MIB);
    assert_true(disk_reserve_fits(&r, DISK_COPY_REPLACES, 450 * MIB));
    assert_false(disk_reserve_fits(&r, DISK_COPY_REPLACES, 470 * MIB));
    assert_true(low_with(&r, 1400));
    disk_reserve_release(&r, 400 * MIB);
    assert_false(low_with(&r, 1400));
    assert_int_equal(disk_reserve_account(&r).room_bytes, 376 * MIB);
}

static void test_a_larger_reserve_does_not_make_the_volume_critical(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    disk_reserve_set(&r, (uint64_t)9 * GIB_MIB * MIB, 0);
    assert_true(low_with(&r, 513) && disk_reserve_is_short(&r));
    assert_int_equal(disk_reserve_account(&r).level, DISK_AT_RESERVE);
    assert_true(low_with(&r, 511));
    assert_int_equal(disk_reserve_account(&r).level, DISK_CRITICAL);
}

/* A short volume drops messages until it has the headroom and up to 160 MiB more. */
static void test_files_and_backups_stop_before_the_volume_is_short(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    assert_false(low_with(&r, GIB_MIB + 256 + 160 + 100));
    assert_true(disk_reserve_claim(&r, DISK_COPY_OPTIONAL, 60 * MIB));
    assert_false(disk_reserve_claim(&r, DISK_COPY_OPTIONAL, 60 * MIB));
    assert_int_equal(disk_reserve_take_refused_copy(&r), 0);
    disk_reserve_release(&r, 60 * MIB);
    assert_true(disk_reserve_fits(&r, DISK_COPY_OPTIONAL, 60 * MIB));
}

static void poll_with(struct disk_reserve *r, uint64_t free_mib, uint64_t now_s)
{
    volume.space.free_bytes = free_mib * MIB;
    (void)disk_reserve_poll(r, now_s * 1000);
}

static void test_discardable_data_is_room_until_its_space_is_back(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    assert_true(disk_reserve_discardable_limit(&r, DISCARDABLE_RULE_INPUTS, 500 * MIB) == UINT64_MAX);
    disk_reserve_set_held(&r, 600 * MIB);
    assert_int_equal(disk_reserve_account(&r).held_bytes, 100 * MIB);
    poll_with(&r, GIB_MIB + 100, 1);
    assert_false(disk_reserve_wants_space_back(&r));
    assert_int_equal(disk_reserve_discardable_limit(&r, DISCARDABLE_RULE_INPUTS, 0), 0);
    poll_with(&r, GIB_MIB + 100, 2);
    assert_true(disk_reserve_wants_space_back(&r));
    assert_false(disk_reserve_is_short(&r) || disk_reserve_stops_backlog(&r, UINT64_MAX));
    poll_with(&r, GIB_MIB + 100, 17); /* the space has not come back */
    assert_true(disk_reserve_is_short(&r));
}

/* The holder gives way as soon as a copy has waited. */
static bool ask_and_discard(void *arg, const char *path, struct disk_space *out)
{
    if (volume.asked == 2)
        volume.space.free_bytes += (uint64_t)500 * MIB;
    return ask(arg, path, out);
}

static void test_a_copy_waits_only_for_discardable_data(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    volume.space.free_bytes = (uint64_t)(GIB_MIB + 416) * MIB;
    (void)disk_reserve_discardable_limit(&r, DISCARDABLE_PARTS, 500 * MIB);
    assert_false(disk_reserve_await_room(&r, 501 * MIB));
    assert_int_equal(volume.asked, 2);
    volume.asked = 0;
    r._options.ask = ask_and_discard;
    assert_true(disk_reserve_await_room(&r, 500 * MIB));
}

static void test_queues_keep_their_default_limits_for_a_while(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    poll_with(&r, GIB_MIB + 288, 1);
    assert_false(disk_reserve_limits_queues(&r));
    poll_with(&r, GIB_MIB + 287, 2);
    poll_with(&r, 5 * GIB_MIB, 16);
    assert_true(disk_reserve_limits_queues(&r));
    poll_with(&r, 5 * GIB_MIB, 17);
    assert_false(disk_reserve_limits_queues(&r));
    disk_reserve_follow_cluster(&r, (struct disk_cluster_view){ .peer_is_low = true });
    poll_with(&r, 5 * GIB_MIB, 18);
    assert_true(disk_reserve_limits_queues(&r));
}

static void test_pending_checkpoints_make_a_low_volume_critical(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    disk_reserve_follow_cluster(&r, (struct disk_cluster_view){ .may_withdraw = true });
    assert_true(low_with(&r, 600));
    assert_true(disk_reserve_admit_entries(&r, 1));
    disk_reserve_set_owed(&r, 100 * MIB);
    assert_true(low_with(&r, 600) && !disk_reserve_admit_entries(&r, 1));
    disk_reserve_follow_cluster(&r, (struct disk_cluster_view){ .may_withdraw = false });
    assert_true(disk_reserve_admit_entries(&r, 1));
}

static void test_a_follower_takes_between_two_checks_only_what_fits_twice(void **state)
{
    struct disk_reserve r = watched(10);
    unsigned            admitted = 0;

    (void)state;
    disk_reserve_follow_cluster(&r, (struct disk_cluster_view){ .may_withdraw = true });
    assert_false(low_with(&r, 2256));    /* 256 MiB stay free */
    disk_reserve_set_owed(&r, 400 * MIB);
    while (admitted < 100 && disk_reserve_admit_entries(&r, 100 * MIB))
        admitted++;
    assert_int_equal(admitted, 8);
    disk_reserve_set_owed(&r, 0);
    assert_true(disk_reserve_admit_entries(&r, 100 * MIB));
}

static void test_a_short_volume_is_asked_for_each_entry(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    assert_true(low_with(&r, 400) && disk_reserve_admit_entries(&r, MIB));
    disk_reserve_set_log_debt(&r, 400 * MIB);
    assert_false(disk_reserve_admit_entries(&r, MIB));
    disk_reserve_set_log_debt(&r, 0);
    disk_reserve_follow_cluster(&r, (struct disk_cluster_view){ .is_catching_up = true });
    assert_true(disk_reserve_claim(&r, DISK_COPY_REPLACES, 200 * MIB));
    assert_false(disk_reserve_admit_entries(&r, 100 * MIB));
    disk_reserve_release(&r, 200 * MIB);
    disk_reserve_set_owed(&r, 300 * MIB);
    assert_false(disk_reserve_fits(&r, DISK_COPY_REPLACES, 200 * MIB));
    disk_reserve_set_owed(&r, 0);
    volume.space.free_bytes = (uint64_t)5 * MIB; /* a checkpoint has taken the rest since the check */
    assert_false(disk_reserve_admit_entries(&r, MIB));
}

static void test_a_critical_node_may_fetch_a_smaller_state(void **state)
{
    struct disk_reserve r = watched(10);

    (void)state;
    assert_true(low_with(&r, 400));
    assert_false(disk_reserve_fits(&r, DISK_COPY_REPLACES, MIB));
    disk_reserve_follow_cluster(&r, (struct disk_cluster_view){ .is_catching_up = true });
    assert_true(disk_reserve_fits(&r, DISK_COPY_REPLACES, 270 * MIB));
    assert_false(disk_reserve_fits(&r, DISK_COPY_REPLACES, 280 * MIB));
}

int main(void)
{
    static const struct CMUnitTest tests[] = {
        CASE(test_the_larger_of_both_limits_counts),
        CASE(test_a_compaction_takes_its_space_from_the_reserve),
        CASE(test_it_recovers_by_itself_with_a_margin),
        CASE(test_the_reserve_may_change_and_may_be_none),
        CASE(test_it_asks_once_a_second),
        CASE(test_the_default_is_a_quarter_of_a_small_volume),
        CASE(test_it_asks_more_often_near_the_reserve),
        CASE(test_a_volume_that_cannot_be_asked_is_as_before),
        CASE(test_a_real_volume_answers),
        CASE(test_large_backlogs_stop_above_the_reserve),
        CASE(test_the_second_half_of_the_reserve_is_told_apart),
        CASE(test_a_copy_claims_its_space_above_the_reserve),
        CASE(test_a_larger_reserve_does_not_make_the_volume_critical),
        CASE(test_files_and_backups_stop_before_the_volume_is_short),
        CASE(test_discardable_data_is_room_until_its_space_is_back),
        CASE(test_a_copy_waits_only_for_discardable_data),
        CASE(test_queues_keep_their_default_limits_for_a_while),
        CASE(test_pending_checkpoints_make_a_low_volume_critical),
        CASE(test_a_follower_takes_between_two_checks_only_what_fits_twice),
        CASE(test_a_short_volume_is_asked_for_each_entry),
        CASE(test_a_critical_node_may_fetch_a_smaller_state),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
