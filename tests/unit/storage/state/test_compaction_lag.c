/* test_compaction_lag.c - checkpoints go on, more slowly, while no compaction ends. */
#include "storage/db/compaction_lag.h"

#include <pthread.h>
#include <rocksdb/c.h>

#include "broker/lib/base/clock.h"
#include "storage/db/db.h"
#include "storage/db/disk_reserve.h"
#include "storage/state/state_db.h"
#include "tests/unit/storage/fixture.h"

static void set_compaction_threads(int count)
{
    rocksdb_env_t *env = rocksdb_create_default_env();

    rocksdb_env_set_background_threads(env, count);
    rocksdb_env_destroy(env);
}

static void write_row(struct state_db *db, struct view value, bool as_file)
{
    struct state_batch *batch = db->ops->batch_new(db);

    if (as_file)
        db->ops->batch_expect_sorted(batch, FAMILY_RETAINED);
    db->ops->batch_put(batch, FAMILY_RETAINED, VIEW("topic"), value);
    db->ops->write(db, batch);
}

static void add_file(struct state_db *db)
{
    write_row(db, VIEW("value"), false);
    assert_int_equal(db_flush(state_db_rocks(db), true), ST_OK);
}

static void lag_and_recover(bool edge)
{
    static char             enough_for_a_flush[4 * MIB];
    struct state_db_options options = { .path = in_folder(edge ? "edge" : "cloud"), .edge = edge };
    struct state_db        *db;
    unsigned                lag_ms = 0;

    assert_int_equal(state_db_open(&options, &db), ST_OK);
    set_compaction_threads(0);
    for (unsigned files = 0; files < LEVEL0_LAGS_FILES; files++)
        add_file(db);
    assert_int_equal(compaction_lag_ms(state_db_rocks(db)), 0);
    for (unsigned more = 0; more < 3; more++) {
        add_file(db);
        assert_in_range(compaction_lag_ms(state_db_rocks(db)), lag_ms + 1, 3000);
        lag_ms = compaction_lag_ms(state_db_rocks(db));
    }
    for (unsigned as_file = 0; as_file < 2; as_file++) {
        uint64_t began_ms = clock_monotonic_ms();

        write_row(db, (struct view){ enough_for_a_flush, sizeof(enough_for_a_flush) }, as_file);
        assert_true(clock_monotonic_ms() - began_ms >= lag_ms * 9 / 10);
    }
    set_compaction_threads(1);
    while (compaction_lag_ms(state_db_rocks(db)) > 0)
        compaction_lag_wait(state_db_rocks(db), NULL);
    db->ops->close(db);
}

static void test_writes_wait_briefly_instead_of_until_the_compaction_ends(UNUSED void **state)
{
    (void)alarm(120);    /* a blocked write never returns */
    lag_and_recover(false);
    lag_and_recover(true);
}

static bool tell_free_bytes(void *free_bytes, UNUSED const char *path, struct disk_space *out)
{
    *out = (struct disk_space){ .total_bytes = (uint64_t)8192 * MIB, .free_bytes = *(const uint64_t *)free_bytes };
    return true;
}

static void *resume_compactions(UNUSED void *arg)
{
    set_compaction_threads(1);
    return NULL;
}

static void test_level_0_stops_growing_when_its_compaction_would_need_the_reserve(UNUSED void **state)
{
    uint64_t                    free_bytes = (uint64_t)1024 * MIB + 1;
    struct disk_reserve_options volume = { .path = ".", .ask = tell_free_bytes, .arg = &free_bytes };
    struct disk_reserve         reserve;
    struct state_db_options     options = { .path = in_folder("short"), .reserve = &reserve };
    struct state_db            *db;
    pthread_t                   thread;

    (void)alarm(120);
    disk_reserve_init(&reserve, &volume);
    disk_reserve_check(&reserve);
    assert_int_equal(state_db_open(&options, &db), ST_OK);
    set_compaction_threads(0);
    for (unsigned files = 0; files < LEVEL0_LAGS_FILES; files++) {
        assert_false(compaction_lag_lacks_room(state_db_rocks(db), &reserve));
        add_file(db);
    }
    assert_true(compaction_lag_lacks_room(state_db_rocks(db), &reserve));

    free_bytes += MIB;
    disk_reserve_check(&reserve);
    assert_false(compaction_lag_lacks_room(state_db_rocks(db), &reserve));

    free_bytes -= MIB;
    disk_reserve_check(&reserve);
    assert_int_equal(pthread_create(&thread, NULL, resume_compactions, NULL), 0);
    write_row(db, VIEW("value"), true);
    assert_false(compaction_lag_lacks_room(state_db_rocks(db), &reserve));
    assert_int_equal(pthread_join(thread, NULL), 0);
    db->ops->close(db);
}

int main(void)
{
    static const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_writes_wait_briefly_instead_of_until_the_compaction_ends, folder_setup,
                                        folder_teardown),
        cmocka_unit_test_setup_teardown(test_level_0_stops_growing_when_its_compaction_would_need_the_reserve,
                                        folder_setup, folder_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
