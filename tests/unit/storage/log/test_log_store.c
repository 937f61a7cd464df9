/* test_log_store.c - what was done is there again, in every order of requests, and nothing else. */
#include <pthread.h>
#include <sys/stat.h>
#include <unistd.h>

#include "storage/db/crypt.h"
#include "storage/db/disk_reserve.h"
#include "storage/log/log_keys.h"
#include "tests/unit/storage/log_fixture.h"

static void test_a_group_without_a_log_starts_at_1(void **state)
{
    struct log_image image = load(7);

    (void)state;
    assert_int_equal(image.term, 0);
    assert_int_equal(image.vote, 0);
    assert_int_equal(image.snapshot.index, 0);
    assert_int_equal(image.first, 1);
    assert_int_equal(image.count, 0);
    log_image_free(&image);
}

static void test_interleaved_groups_come_back_after_a_close(void **state)
{
    enum { LAST = 200 };
    static const uint16_t groups[] = { 0, 1, 255, 256, 65535 };

    (void)state;
    for (size_t g = 0; g < ARRAY_LEN(groups); g++)
        set_term(groups[g], 3, groups[g]);
    for (uint64_t index = 1; index <= LAST; index++) {
        for (size_t g = 0; g < ARRAY_LEN(groups); g++)
            append_one(groups[g], index, 3, 0);
    }
    reopen();
    for (size_t g = 0; g < ARRAY_LEN(groups); g++)
        assert_entries(groups[g], 1, LAST, 3, 0);
}

static void test_term_and_vote_are_the_last_ones_set(void **state)
{
    struct log_image image;

    (void)state;
    set_term(1, 4, 17);
    set_term(1, 5, 0);
    set_term(1, 5, UINT64_MAX);
    set_term(2, 9, 1);
    reopen();
    image = load(1);
    assert_int_equal(image.term, 5);
    assert_true(image.vote == UINT64_MAX);
    log_image_free(&image);
}

/* Whatever came while a write was on its way is the next one, and comes back as one letter. */
static void test_done_comes_in_order_and_a_write_at_a_time(void **state)
{
    struct log_store_counters c;

    (void)state;
    for (uint64_t index = 1; index <= 3000; index++)
        append_sized((uint16_t)(index % 5), index, 1, 1, 0, 50);
    wait_for_all();
    c = log_store_counters(fixture.store);
    assert_true(fixture.in_order);
    assert_int_equal(c.requests, 3000);
    assert_int_equal(fixture.letters, c.writes);
    assert_true(c.writes < 3000);
}

static void test_several_entries_of_one_request(void **state)
{
    struct log_image image;

    (void)state;
    set_term(1, 1, 0);
    append_sized(1, 1, 4, 1, 0, 0);
    append_sized(1, 5, 4, 1, 0, 1000);
    reopen();
    image = load(1);
    assert_int_equal(image.count, 8);
    for (uint64_t index = 1; index <= 8; index++)
        assert_entry(&image, 1, index, 1, 0, index <= 4 ? 0 : 1000);
    log_image_free(&image);
}

static void test_entries_above_a_truncation_are_the_new_ones(void **state)
{
    (void)state;
    set_term(1, 1, 0);
    set_term(2, 1, 0);
    for (uint64_t index = 1; index <= 20; index++) {
        append_one(1, index, 1, 0);
        append_one(2, index, 1, 0);
    }
    truncate_at(1, 5);
    for (uint64_t index = 5; index <= 8; index++)
        append_one(1, index, 1, 9);
    truncate_at(1, 7);
    reopen();

    struct log_image image = load(1);
    assert_int_equal(image.count, 6);
    for (uint64_t index = 1; index <= 6; index++)
        assert_entry(&image, 1, index, 1, index < 5 ? 0 : 9, data_len(index));
    log_image_free(&image);
    assert_entries(2, 1, 20, 1, 0);
}

static void assert_snapshot(uint16_t group, uint64_t index, uint64_t first, size_t count)
{
    struct log_image image = load(group);

    assert_int_equal(image.snapshot.index, index);
    assert_int_equal(image.snapshot.term, 1);
    assert_int_equal(image.snapshot.configuration_index, 1);
    assert_true(view_eq_str(image.snapshot.configuration, "three voters"));
    assert_true(view_eq_str(image.snapshot.data, "image"));
    assert_int_equal(image.first, first);
    assert_int_equal(image.count, count);
    log_image_free(&image);
}

static void test_a_snapshot_trims_what_is_below(void **state)
{
    (void)state;
    set_term(1, 1, 0);
    set_term(2, 1, 0);
    for (uint64_t index = 1; index <= 30; index++) {
        append_one(1, index, 1, 0);
        append_one(2, index, 1, 0);
    }
    snapshot_at(1, 15, 11);    /* some stay for those who lag */
    append_one(1, 31, 1, 0);
    reopen();
    assert_snapshot(1, 15, 11, 21);
    assert_entries(2, 1, 30, 1, 0);

    snapshot_at(1, 31, 32);    /* all of it, by a process that did not write it */
    reopen();
    assert_snapshot(1, 31, 32, 0);
    append_one(1, 32, 1, 0);
    reopen();
    assert_snapshot(1, 31, 32, 1);
}

static void test_an_installed_snapshot_replaces_the_log(void **state)
{
    (void)state;
    set_term(1, 1, 0);
    for (uint64_t index = 1; index <= 10; index++)
        append_one(1, index, 1, 0);
    snapshot_at(1, 1000, 0);
    append_one(1, 1001, 1, 0);
    reopen();
    assert_snapshot(1, 1000, 1001, 1);
}

/* But for its vote, which somebody may ask for again. */
static void test_a_group_that_went_leaves_no_log(void **state)
{
    struct log_image image;

    (void)state;
    for (uint16_t group = 1; group <= 2; group++) {
        set_term(group, 4, 17);
        for (uint64_t index = 1; index <= 10; index++)
            append_one(group, index, 1, 0);
        snapshot_at(group, 5, 3);
    }
    reopen();
    assert_true(log_store_forget(fixture.store, 1));
    assert_false(log_store_forget(fixture.store, 3));
    reopen();
    image = load(1);
    assert_int_equal(image.term, 4);
    assert_int_equal(image.vote, 17);
    assert_int_equal(image.snapshot.index, 0);
    assert_int_equal(image.count, 0);
    log_image_free(&image);
    assert_snapshot(2, 5, 3, 8);
    append_one(1, 1, 4, 0);
    reopen();
    assert_entries(1, 1, 1, 4, 0);
}

static void test_a_second_process_is_refused(void **state)
{
    struct log_store *second = NULL;

    (void)state;
    assert_int_equal(log_store_open(&fixture.options, &second), ST_BUSY);
}

static void test_a_newer_log_is_refused_by_name(void **state)
{
    static const char newer[] = { 1, 2, 0 };
    struct log_store *store = NULL;
    struct db        *db = log_store_db(fixture.store);

    (void)state;
    assert_int_equal(db_put(db, 0, (struct view){ "\0", 1 }, (struct view){ newer, sizeof(newer) }, true), ST_OK);
    log_close_store();
    assert_int_equal(log_store_open(&fixture.options, &store), ST_UNSUPPORTED);
    assert_true(logged("db_newer_format database=log path="));
    assert_true(logged("found_version=2 known_version=1"));
}

/* ---- hold ----------------------------------------------------------------------------------------------------------- */

static void test_while_held_nothing_is_trimmed_and_other_groups_go_on(void **state)
{
    (void)state;
    set_term(1, 1, 0);
    set_term(2, 1, 0);
    for (uint64_t index = 1; index <= 10; index++)
        append_one(1, index, 1, 0);
    log_store_hold(fixture.store);
    log_store_hold(fixture.store);
    snapshot_at(1, 10, 11);
    append_one(1, 11, 1, 0);    /* waits behind it */
    append_one(2, 1, 1, 0);
    append_one(2, 2, 1, 0);
    wait_for(12);
    log_store_release(fixture.store);
    append_one(2, 3, 1, 0);
    wait_for(13);
    assert_int_equal(fixture.done, 13);
    assert_entries(1, 1, 10, 1, 0);
    assert_entries(2, 1, 3, 1, 0);
    log_store_release(fixture.store);
    wait_for_all();
    assert_snapshot(1, 10, 11, 1);
}

static void test_a_hold_ends_under_load(void **state)
{
    (void)state;
    for (uint64_t index = 1; index <= 2000; index++) {
        append_sized(1, index, 1, 1, 0, 10);
        if (index % 100 == 0) {
            log_store_hold(fixture.store);
            snapshot_at(1, index, index + 1);
            log_store_release(fixture.store);
        }
    }
    wait_for_all();
}

/* ---- written by the caller ------------------------------------------------------------------------------------------ */

/* The storage thread may be awake for a moment longer than its last letter says. */
static bool dispatch_here(uint64_t *index, size_t len)
{
    for (int i = 0; i < 1000; i++) {
        unsigned done = fixture.done;

        append_sized(1, (*index)++, 1, 1, 0, len);
        assert_int_equal(fixture.done, done);
        if (log_dispatch(log_store_log(fixture.store), true)) {
            assert_int_equal(fixture.done, fixture.submitted);
            return true;
        }
        wait_for_all();
        usleep(100);
    }
    return false;
}

static void test_the_caller_writes_what_is_little(void **state)
{
    uint64_t index = 1;

    (void)state;
    set_term(1, 1, 0);
    log_gather(log_store_log(fixture.store), true);
    assert_true(dispatch_here(&index, 50));
    fixture.letters = 0;
    append_sized(1, index++, 1, 1, 0, 50);
    append_sized(1, index++, 1, 1, 0, 50);
    assert_true(log_dispatch(log_store_log(fixture.store), true));
    drain();
    assert_int_equal(fixture.letters, 0);
    assert_int_equal(fixture.done, fixture.submitted);

    append_sized(1, index++, 1, 1, 0, 100 * KIB);    /* not little */
    assert_false(log_dispatch(log_store_log(fixture.store), true));
    wait_for_all();
    append_sized(1, index++, 1, 1, 0, 50);
    assert_false(log_dispatch(log_store_log(fixture.store), false));
    wait_for_all();
    log_store_hold(fixture.store);
    append_sized(1, index++, 1, 1, 0, 50);
    assert_false(log_dispatch(log_store_log(fixture.store), true));
    log_store_release(fixture.store);
    wait_for_all();
    append_sized(1, index++, 1, 1, 0, 50);
    log_gather(log_store_log(fixture.store), false);    /* nothing is left lying */
    wait_for_all();
    assert_false(log_dispatch(log_store_log(fixture.store), true));
}

static void *hold_now_and_then(void *stop)
{
    while (!atomic_load((atomic_bool *)stop)) {
        log_store_hold(fixture.store);
        log_store_release(fixture.store);
        usleep(300);
    }
    return NULL;
}

static void test_two_threads_write_in_one_order(void **state)
{
    enum { LAST = 3000 };
    atomic_bool stop = false;
    pthread_t   holder;
    unsigned    here = 0;

    (void)state;
    set_term(1, 1, 0);
    assert_int_equal(pthread_create(&holder, NULL, hold_now_and_then, &stop), 0);
    log_gather(log_store_log(fixture.store), true);
    for (uint64_t index = 1; index <= LAST; index++) {
        append_one(1, index, 1, 0);
        if (index % 3)
            here += log_dispatch(log_store_log(fixture.store), index % 7 != 0);
        if (index % 10 == 0)
            wait_for_all();
    }
    (void)log_dispatch(log_store_log(fixture.store), false);
    wait_for_all();
    atomic_store(&stop, true);
    (void)pthread_join(holder, NULL);
    assert_true(fixture.in_order);
    assert_true(here > 0);
    assert_entries(1, 1, LAST, 1, 0);
}

/* ---- sealed --------------------------------------------------------------------------------------------------------- */

static struct master_key master = { .bytes = { 5 }, .source = "test" };

static enum status no_plain_text(void *arg, const char *path)
{
    static const char secret[] = "the secret of entry";
    struct buffer     text;
    bool              found;

    (void)arg;
    buffer_init(&text);
    assert_int_equal(file_read(in_folder(path), 64 * MIB, &text), ST_OK);
    found = memmem(buffer_view(&text).p, buffer_len(&text), secret, sizeof(secret) - 1) != NULL;
    buffer_fini(&text);
    return found ? ST_INVALID : ST_OK;
}

static void append_text(uint64_t index, const char *text)
{
    struct job *j = mem_zalloc(sizeof(*j));

    j->entries[0] = (struct log_entry){ .term = 1, .kind = 1, .data = view_of(text) };
    j->request = (struct log_request){ .kind = LOG_APPEND, .group = 1, .index = index, .entries = j->entries, .count = 1 };
    submit(j);
}

static void test_sealed_entries_are_on_no_file_and_come_back(void **state)
{
    struct crypt    *crypt = NULL;
    struct log_image image;

    (void)state;
    set_term(1, 1, 0);
    append_text(1, "the secret of entry 1, in the clear");
    wait_for_all();
    assert_int_equal(file_walk(folder, no_plain_text, NULL), ST_INVALID);    /* the search finds what is there */
    snapshot_at(1, 1, 2);
    wait_for_all();
    assert_int_equal(db_flush(log_store_db(fixture.store), true), ST_OK);

    assert_int_equal(crypt_create(in_folder("keyring"), &master), ST_OK);
    assert_int_equal(crypt_open(in_folder("keyring"), &master, &crypt), ST_OK);
    fixture.options.crypt = crypt;
    reopen();
    append_text(2, "the secret of entry 2");
    wait_for_all();
    assert_int_equal(file_walk(folder, no_plain_text, NULL), ST_OK);
    reopen();
    image = load(1);
    assert_int_equal(image.count, 1);
    assert_true(view_eq_str(image.entries[0].data, "the secret of entry 2"));
    log_image_free(&image);

    fixture.options.crypt = NULL;
    reopen();
    assert_int_equal(load_fails(1), ST_DENIED);
    assert_true(logged("log_sealed path="));
    crypt_close(crypt);
}

/* ---- relaxed, reserve ----------------------------------------------------------------------------------------------- */

static void test_relaxed_says_its_loss_window_and_keeps_all_over_a_close(void **state)
{
    (void)state;
    wait_for_all();
    fixture.options.sync_every_ms = 20;
    reopen();
    assert_true(logged("log_relaxed path="));
    assert_true(logged("loss_window_ms=20"));
    set_term(1, 1, 0);
    for (uint64_t index = 1; index <= 300; index++)
        append_one(1, index, 1, 0);
    reopen();
    assert_entries(1, 1, 300, 1, 0);
}

static atomic_bool full;

static bool ask_volume(void *arg, const char *path, struct disk_space *out)
{
    (void)arg;
    (void)path;
    *out = (struct disk_space){ 10240ull * MIB, atomic_load(&full) ? 0 : 10240ull * MIB };
    return true;
}

static void test_the_storage_thread_watches_the_volume(void **state)
{
    struct disk_reserve         reserve;
    struct disk_reserve_options o = { .path = folder, .ask = ask_volume };
    uint64_t                    end_ms = clock_monotonic_ms() + 60000;

    (void)state;
    disk_reserve_init(&reserve, &o);
    fixture.options.reserve = &reserve;
    reopen();
    atomic_store(&full, true);
    while (!disk_reserve_is_low(&reserve) && clock_monotonic_ms() < end_ms)
        (void)usleep(10000);
    assert_true(disk_reserve_is_low(&reserve));
    atomic_store(&full, false);
    while (disk_reserve_is_low(&reserve) && clock_monotonic_ms() < end_ms)
        (void)usleep(10000);
    assert_false(disk_reserve_is_low(&reserve));
    log_close_store();
}

/* ---- size ----------------------------------------------------------------------------------------------------------- */

static enum status add_size(void *arg, const char *path)
{
    struct stat info = { 0 };

    (void)stat(in_folder(path), &info);    /* RocksDB may just have removed it */
    *(size_t *)arg += (size_t)info.st_size;
    return ST_OK;
}

static size_t folder_size(void)
{
    size_t bytes = 0;

    assert_int_equal(file_walk(folder, add_size, &bytes), ST_OK);
    return bytes;
}

/* What is flushed beside the writing takes its time where others work, too: a minute at most. */
static bool is_smaller(size_t bytes)
{
    uint64_t end_ms = clock_monotonic_ms() + 60000;

    while (folder_size() >= bytes && clock_monotonic_ms() < end_ms)
        (void)usleep(10000);
    return folder_size() < bytes;
}

/* 200 MB by four groups that keep 5 MB: the folder stays small, meanwhile and afterwards, although RocksDB by itself
 * would wait for 64 MB before it lets go of anything. */
static void test_a_trimmed_log_stays_small(void **state)
{
    enum { GROUPS = 4, ENTRY = 64 * 1024, PER_GROUP = 800, KEPT = 20 };

    (void)state;
    fixture.options.profile = DB_CLOUD;
    reopen();
    for (uint64_t index = 1; index <= PER_GROUP; index++) {
        for (uint16_t g = 0; g < GROUPS; g++) {
            append_sized(g, index, 1, 1, 0, ENTRY);
            if (index % KEPT == (uint64_t)g * 5 && index > KEPT)
                snapshot_at(g, index - 1, index - 1);
        }
        wait_for_all();
        if (index % 50 == 0)
            assert_true(is_smaller(48 * MIB));
    }
    for (uint16_t g = 0; g < GROUPS; g++)
        snapshot_at(g, PER_GROUP, PER_GROUP + 1);
    wait_for_all();
    assert_true(is_smaller(32 * MIB));
}

#define CASE(test) cmocka_unit_test_setup_teardown(test, log_setup, log_teardown)

int main(void)
{
    static const struct CMUnitTest tests[] = {
        CASE(test_a_group_without_a_log_starts_at_1),
        CASE(test_interleaved_groups_come_back_after_a_close),
        CASE(test_term_and_vote_are_the_last_ones_set),
        CASE(test_done_comes_in_order_and_a_write_at_a_time),
        CASE(test_several_entries_of_one_request),
        CASE(test_entries_above_a_truncation_are_the_new_ones),
        CASE(test_a_snapshot_trims_what_is_below),
        CASE(test_an_installed_snapshot_replaces_the_log),
        CASE(test_a_group_that_went_leaves_no_log),
        CASE(test_a_second_process_is_refused),
        CASE(test_a_newer_log_is_refused_by_name),
        CASE(test_while_held_nothing_is_trimmed_and_other_groups_go_on),
        CASE(test_a_hold_ends_under_load),
        CASE(test_the_caller_writes_what_is_little),
        CASE(test_two_threads_write_in_one_order),
        CASE(test_sealed_entries_are_on_no_file_and_come_back),
        CASE(test_relaxed_says_its_loss_window_and_keeps_all_over_a_close),
        CASE(test_the_storage_thread_watches_the_volume),
        CASE(test_a_trimmed_log_stays_small),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
