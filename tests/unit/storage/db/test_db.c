/* test_db.c - the door to RocksDB: families, rows, ranges, versions, refusals, copies. */
#include "storage/db/db.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <glob.h>

#include "tests/unit/storage/fixture.h"

enum { FIRST, SECOND };

static const struct db_family families[] = { { .name = "default" }, { .name = "other", .bloom = true, .lz4 = true } };
static const struct db_format version_1 = { .version = 1 };

static struct db_options options(const struct db_format *format)
{
    return (struct db_options){ .name = "test",
                                .path = in_folder("a/b/db"),
                                .profile = DB_EDGE,
                                .families = families,
                                .family_count = ARRAY_LEN(families),
                                .format = format };
}

static struct db *opened(const struct db_format *format)
{
    struct db_options o = options(format);
    struct db        *db = NULL;

    assert_int_equal(db_open(&o, &db), ST_OK);
    return db;
}

static enum status refused(const struct db_format *format)
{
    struct db_options o = options(format);
    struct db        *db = NULL;
    enum status       st = db_open(&o, &db);

    assert_null(db);
    return st;
}

static void assert_row(struct db *db, unsigned family, const char *key, const char *value)
{
    struct buffer out;

    buffer_init(&out);
    assert_int_equal(db_get(db, family, view_of(key), &out), value ? ST_OK : ST_NOT_FOUND);
    if (value)
        assert_true(view_eq_str(buffer_view(&out), value));
    buffer_fini(&out);
}

static void put(struct db *db, unsigned family, const char *key, const char *value)
{
    assert_int_equal(db_put(db, family, view_of(key), view_of(value), true), ST_OK);
}

static void test_rows_come_back_after_a_close(void **state)
{
    struct db *db = opened(&version_1);

    (void)state;
    put(db, FIRST, "k", "one");
    put(db, SECOND, "k", "two");
    db_close(db);
    db = opened(&version_1);
    assert_row(db, FIRST, "k", "one");
    assert_row(db, SECOND, "k", "two");
    assert_row(db, SECOND, "none", NULL);
    db_close(db);
}

static void test_a_range_ends_before_its_upper_bound(void **state)
{
    struct db         *db = opened(&version_1);
    struct db_iterator it;
    char               seen[16] = "";

    (void)state;
    for (const char *k = "abcdef"; *k; k++)
        assert_int_equal(db_put(db, SECOND, (struct view){ k, 1 }, VIEW("v"), false), ST_OK);
    for (it = db_iterator_open(db, SECOND, VIEW("b"), VIEW("e")); db_iterator_valid(&it); db_iterator_next(&it)) {
        assert_true(view_eq_str(db_iterator_value(&it), "v"));
        strncat(seen, db_iterator_key(&it).p, 1);
    }
    assert_int_equal(db_iterator_status(&it), ST_OK);
    db_iterator_free(&it);
    assert_string_equal(seen, "bcd");
    db_close(db);
}

static void test_a_newer_version_is_refused_by_name_and_left_alone(void **state)
{
    static const struct db_format version_2 = { .version = 2 };
    struct db                    *db = opened(&version_2);

    (void)state;
    put(db, FIRST, "k", "of tomorrow");
    db_close(db);
    assert_int_equal(refused(&version_1), ST_UNSUPPORTED);
    assert_true(logged("db_newer_format database=test path="));
    assert_true(logged("found_version=2 known_version=1"));
    db = opened(&version_2);
    assert_row(db, FIRST, "k", "of tomorrow");
    db_close(db);
}

/* ---- from version 0, which never was, to 2 -------------------------------------------------------------------------- */

static enum status step_result = ST_OK;

static enum status rename_row(struct db *db)
{
    put(db, FIRST, "new name", "kept");
    return ST_OK;
}

static enum status second_step(struct db *db)
{
    if (step_result == ST_OK)
        put(db, SECOND, "added", "by the second step");
    return step_result;
}

static const struct db_format_step steps[] = { { 0, rename_row }, { 1, second_step } };
static const struct db_format      version_0 = { .version = 0 };
static const struct db_format      migrated = { .version = 2, .steps = steps, .step_count = ARRAY_LEN(steps) };

static void make_version_0(void)
{
    struct db *db = opened(&version_0);

    put(db, FIRST, "old name", "kept");
    db_close(db);
}

static void test_an_older_version_goes_up_step_by_step(void **state)
{
    struct db *db;

    (void)state;
    make_version_0();
    db = opened(&migrated);
    assert_row(db, FIRST, "new name", "kept");
    assert_row(db, SECOND, "added", "by the second step");
    db_close(db);
    assert_int_equal(refused(&version_1), ST_UNSUPPORTED);    /* it says 2 now */
}

static void test_a_step_that_fails_is_tried_again_next_time(void **state)
{
    struct db *db;

    (void)state;
    make_version_0();
    step_result = ST_IO;
    assert_int_equal(refused(&migrated), ST_IO);
    step_result = ST_OK;
    db = opened(&version_1);    /* the first step was done and recorded */
    assert_row(db, FIRST, "new name", "kept");
    db_close(db);
    db = opened(&migrated);
    assert_row(db, SECOND, "added", "by the second step");
    db_close(db);
}

static void test_a_version_without_a_way_up_is_refused(void **state)
{
    static const struct db_format no_steps = { .version = 1 };

    (void)state;
    make_version_0();
    assert_int_equal(refused(&no_steps), ST_UNSUPPORTED);
    assert_true(logged("db_format_too_old"));
}

static void test_rows_without_a_version_are_not_ours(void **state)
{
    static const struct db_format elsewhere = { .version = 1, .family = SECOND };
    struct db                    *db = opened(&elsewhere);

    (void)state;
    put(db, SECOND, "k", "v");
    db_close(db);
    assert_int_equal(refused(&version_1), ST_CORRUPT);
    assert_true(logged("db_without_format"));
}

static void test_families_of_another_program_are_refused(void **state)
{
    struct db_options o = options(&version_1);

    (void)state;
    db_close(opened(&version_1));
    o.family_count = 1;

    struct db *db = NULL;
    assert_int_equal(db_open(&o, &db), ST_UNSUPPORTED);
    assert_true(logged("db_family_unknown"));
    assert_true(logged("family=other"));
}

static void test_a_second_opener_is_told_it_is_in_use(void **state)
{
    struct db *db = opened(&version_1);

    (void)state;
    assert_int_equal(refused(&version_1), ST_BUSY);
    db_close(db);
}

/* ---- damage --------------------------------------------------------------------------------------------------------- */

/* The path of a file of the database whose name ends so. */
static const char *file_ending(const char *end)
{
    static char    path[512];
    DIR           *dir = opendir(in_folder("a/b/db"));
    struct dirent *entry;

    path[0] = '\0';
    assert_non_null(dir);
    while ((entry = readdir(dir)) != NULL) {
        size_t len = strlen(entry->d_name);

        if (len > strlen(end) && strcmp(entry->d_name + len - strlen(end), end) == 0)
            (void)snprintf(path, sizeof(path), "%s/%s", in_folder("a/b/db"), entry->d_name);
    }
    (void)closedir(dir);
    assert_true(path[0] != '\0');
    return path;
}

static void test_damaged_blocks_are_reported_not_served(void **state)
{
    struct db *db = opened(&version_1);

    (void)state;
    put(db, FIRST, "k", "in the block of the version's row");
    assert_int_equal(db_flush(db, true), ST_OK);
    db_close(db);
    flip_bit(file_ending(".sst"), 12);
    assert_int_equal(refused(&version_1), ST_CORRUPT);
    assert_true(logged("db_failed database=test operation=get"));
}

static void test_a_missing_file_is_reported(void **state)
{
    struct db *db = opened(&version_1);

    (void)state;
    put(db, FIRST, "k", "v");
    assert_int_equal(db_flush(db, true), ST_OK);
    db_close(db);
    assert_int_equal(unlink(file_ending(".sst")), 0);
    assert_int_not_equal(refused(&version_1), ST_OK);
    assert_true(logged("db_failed database=test operation=open"));
}

static void test_a_checkpoint_is_a_database_of_its_time(void **state)
{
    struct db        *db = opened(&version_1);
    struct db_options o = options(&version_1);

    (void)state;
    put(db, SECOND, "k", "then");
    assert_int_equal(db_checkpoint(db, in_folder("copy")), ST_OK);
    put(db, SECOND, "k", "now");
    assert_int_not_equal(db_checkpoint(db, in_folder("copy")), ST_OK);    /* never over another one */
    assert_row(db, SECOND, "k", "now");
    db_close(db);
    o.path = in_folder("copy");
    assert_int_equal(db_open(&o, &db), ST_OK);
    assert_row(db, SECOND, "k", "then");
    db_close(db);
}

static void test_only_tables_that_are_not_live_are_scratch(void **state)
{
    enum { OLD_LOG_BYTES = 200 };    /* it may still be being deleted; the live table is larger */
    struct db *db = opened(&version_1);
    FILE      *output;

    (void)state;
    put(db, SECOND, "k", "v");
    assert_int_equal(db_flush(db, true), ST_OK);
    assert_in_range(db_scratch_bytes(db), 0, OLD_LOG_BYTES);
    output = fopen(in_folder("a/b/db/999999.sst"), "w");
    assert_non_null(output);
    assert_int_equal(ftruncate(fileno(output), MIB), 0);
    assert_in_range(db_scratch_bytes(db), MIB, MIB + OLD_LOG_BYTES);
    if (fallocate(fileno(output), FALLOC_FL_KEEP_SIZE, 0, (off_t)4 * MIB) == 0)    /* not every file system can */
        assert_in_range(db_scratch_bytes(db), (uint64_t)4 * MIB, (uint64_t)5 * MIB);
    assert_int_equal(fclose(output), 0);
    db_close(db);
}

/* Some file systems give a file far more blocks than its size needs. */
static void test_the_blocks_of_a_live_table_are_not_scratch(void **state)
{
    struct db *db = opened(&version_1);
    glob_t     tables;
    int        table;

    (void)state;
    put(db, SECOND, "k", "v");
    assert_int_equal(db_flush(db, true), ST_OK);
    assert_int_equal(glob(in_folder("a/b/db/*.sst"), 0, NULL, &tables), 0);
    table = open(tables.gl_pathv[0], O_WRONLY | O_CLOEXEC);
    assert_true(table >= 0);
    assert_true(fallocate(table, FALLOC_FL_KEEP_SIZE, 0, (off_t)4 * MIB) == 0 || errno == EOPNOTSUPP);
    assert_in_range(db_scratch_bytes(db), 0, KIB);
    assert_int_equal(close(table), 0);
    globfree(&tables);
    db_close(db);
}

#define CASE(test) cmocka_unit_test_setup_teardown(test, folder_setup, folder_teardown)

int main(void)
{
    static const struct CMUnitTest tests[] = {
        CASE(test_rows_come_back_after_a_close),
        CASE(test_a_range_ends_before_its_upper_bound),
        CASE(test_a_newer_version_is_refused_by_name_and_left_alone),
        CASE(test_an_older_version_goes_up_step_by_step),
        CASE(test_a_step_that_fails_is_tried_again_next_time),
        CASE(test_a_version_without_a_way_up_is_refused),
        CASE(test_rows_without_a_version_are_not_ours),
        CASE(test_families_of_another_program_are_refused),
        CASE(test_a_second_opener_is_told_it_is_in_use),
        CASE(test_damaged_blocks_are_reported_not_served),
        CASE(test_a_missing_file_is_reported),
        CASE(test_a_checkpoint_is_a_database_of_its_time),
        CASE(test_only_tables_that_are_not_live_are_scratch),
        CASE(test_the_blocks_of_a_live_table_are_not_scratch),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
