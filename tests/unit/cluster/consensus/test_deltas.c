/* test_deltas.c - of a node's rows only those travel that the other one does not have. */
#include "cluster/consensus/deltas.h"

#include <fcntl.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/metrics.h"
#include "tests/unit/cluster/snapshots_fixture.h"

/* ---- what is found ---- */

static struct spool *file_of(const char *name, void (*write)(struct spool *rows))
{
    struct spool *s;

    assert_int_equal(spool_create(in_folder(name), db, &s), ST_OK);
    write(s);
    assert_int_equal(spool_finish(s, false), ST_OK);
    return s;
}

/* As the other node answers. */
static void digest_all(struct deltas *d, struct spool *theirs)
{
    struct buffer block = { 0 };
    struct buffer digests = { 0 };

    for (uint32_t i = 0; i < spool_blocks(theirs); i++) {
        buffer_clear(&digests);
        assert_int_equal(spool_read(theirs, i, &block), ST_OK);
        assert_true(deltas_digest(7, buffer_view(&block), deltas_part(d), &digests));
        assert_true(deltas_learn(d, 1, buffer_view(&digests)));
    }
    assert_false(deltas_learn(d, 1, buffer_view(&digests)));    /* more than there are */
    buffer_fini(&block);
    buffer_fini(&digests);
}

static bool same(const struct buffer *a, const struct buffer *b)
{
    return buffer_len(a) == buffer_len(b) && memcmp(buffer_view(a).p, buffer_view(b).p, buffer_len(a)) == 0;
}

/* All blocks of theirs come of what lies here and what is lacking. Returns how many bytes that were. */
static size_t put_together(struct spool *theirs, struct spool *fetched, struct spool *copied)
{
    struct spool *const here[DELTAS_SOURCES] = { fetched, copied };
    struct deltas      *d = deltas_new(7, spool_blocks(theirs), here);
    struct buffer       block = { 0 };
    struct buffer       joined = { 0 };
    size_t              bytes = 0;

    digest_all(d, theirs);
    while (deltas_search(d)) {}
    for (uint32_t i = 0; i < spool_blocks(theirs); i++) {
        struct buffer lacking = { 0 };

        assert_int_equal(spool_read(theirs, i, &block), ST_OK);
        deltas_pick(buffer_view(&block), deltas_lacking(d, i), &lacking);
        assert_true(deltas_join(d, i, buffer_view(&lacking), &joined));
        assert_true(same(&joined, &block));
        bytes += buffer_len(&lacking);
        buffer_fini(&lacking);
    }
    buffer_fini(&block);
    buffer_fini(&joined);
    deltas_free(d);
    return bytes;
}

static void write_theirs(struct spool *rows) { rows_append(rows, 0, ROWS, 5); }

/* Some were not there yet, others have gone since, one was another; and one comes twice. */
static void write_older(struct spool *rows)
{
    rows_append(rows, 1000, 40001, 5);
    rows_append(rows, 40000, 70000, 5);
    rows_append(rows, 0, 3000, 1);
    rows_append(rows, 70000, 90000, 5);
    rows_append(rows, 90000, 90001, 1);
    rows_append(rows, 90001, ROWS - 500, 5);
}

/* 1500 rows, and what is beside them and the other places. */
enum { OLDER_LACKS_LEAST = 1500 * 16, OLDER_LACKS = 9 * DELTAS_SLICE };

static int open_db(void **state)
{
    db = state_db_open_memory((struct value_cipher){ 0 });
    write_copy = NULL;
    return folder_setup(state);
}

static int close_db(void **state)
{
    db->ops->close(db);
    return folder_teardown(state);
}

static void test_rows_are_found_wherever_they_lie(void **state)
{
    struct spool *theirs = file_of("theirs", write_theirs);
    struct spool *older = file_of("older", write_older);
    (void)state;

    assert_in_range(put_together(theirs, NULL, theirs), 0, DELTAS_SLICE);    /* an incomplete part has no digest */
    assert_in_range(put_together(theirs, NULL, older), OLDER_LACKS_LEAST, OLDER_LACKS);
    spool_close(theirs);
    spool_close(older);
}

static void write_half(struct spool *rows) { rows_append(rows, 0, BLOCKS / 2 * SPOOL_BLOCK / 16, 5); }

/* A file of before a crash: its end is torn, and some of it was never written. */
static void test_what_is_damaged_is_not_taken(void **state)
{
    struct spool *theirs = file_of("theirs", write_theirs);
    struct spool *older = file_of("older", write_older);
    struct spool *half = file_of("half", write_half);
    int           fd = open(in_folder("half"), O_WRONLY | O_CLOEXEC);
    size_t        bytes;
    (void)state;

    assert_int_equal(pwrite(fd, "damaged", 7, 3 * SPOOL_BLOCK + 100), 7);
    assert_int_equal(ftruncate(fd, 5 * SPOOL_BLOCK + 12345), 0);
    (void)close(fd);
    bytes = put_together(theirs, half, NULL);
    assert_in_range(bytes, (BLOCKS - 6) * SPOOL_BLOCK, (BLOCKS - 5) * SPOOL_BLOCK);
    assert_in_range(put_together(theirs, half, older), 1, OLDER_LACKS);
    spool_close(theirs);
    spool_close(older);
    spool_close(half);
}

/* What is in memory has a bound: the digests of a large copy are of larger parts. */
static void test_large_copies_have_large_parts(void **state)
{
    enum { MANY = 3000 };
    struct spool       *theirs = file_of("theirs", write_theirs);
    struct spool *const here[DELTAS_SOURCES] = { theirs, NULL };
    struct deltas      *d = deltas_new(7, MANY, here);
    struct buffer       block = { 0 };
    struct buffer       joined = { 0 };
    struct buffer       digests = { 0 };
    (void)state;

    assert_int_equal(deltas_part(d), 4 * DELTAS_SLICE);
    assert_int_equal(spool_read(theirs, 1, &block), ST_OK);
    assert_true(deltas_digest(7, buffer_view(&block), deltas_part(d), &digests));
    assert_false(deltas_digest(7, buffer_view(&block), 5000, &digests));
    for (unsigned i = 0; i < MANY; i++)
        assert_true(deltas_learn(d, 1, buffer_view(&digests)));
    while (deltas_search(d)) {}
    assert_int_equal(deltas_lacking(d, MANY - 2), 0);
    assert_true(deltas_join(d, MANY - 2, VIEW_NONE, &joined));
    assert_true(same(&joined, &block));
    assert_false(deltas_join(d, MANY - 2, VIEW("more"), &joined));
    buffer_fini(&block);
    buffer_fini(&joined);
    buffer_fini(&digests);
    deltas_free(d);
    spool_close(theirs);
}

/* ---- what travels ---- */

static void offer_theirs(uint64_t id, struct buffer *descriptor)
{
    struct spool *rows = rows_begin(&leader, GROUP, id);

    write_theirs(rows);
    offer_rows(rows, GROUP, id, BLOCKS, descriptor);
}

static long long travelled(void) { return metric_get(METRIC_CLUSTER_SNAPSHOTS_BYTES); }

static void test_only_what_differs_travels(void **state)
{
    struct buffer descriptor = { 0 };
    long long     before = travelled();
    (void)state;

    write_copy = write_older;
    open_both(4 * 1024 * 1024);
    offer_theirs(5, &descriptor);
    assert_true(snapshots_fetch(behind.snapshots, 1, GROUP, buffer_view(&descriptor), VIEW("new")));
    wait_for_size(2 * SPOOL_BLOCK);
    cut_links();
    wait_for_size(6 * SPOOL_BLOCK);
    cut_links();
    wait_for_frame("new");
    check_fetched(5);    /* byte by byte */
    assert_in_range(travelled() - before, OLDER_LACKS_LEAST, OLDER_LACKS + BLOCKS * SPOOL_BLOCK / 100);
    buffer_fini(&descriptor);
    close_both();
}

/* Its leader has gone, and the next one offers a copy of its own; or the process that fetched has. */
static void check_that_half_came_once(void (*meanwhile)(void))
{
    struct buffer descriptor = { 0 };
    long long     before = travelled();
    struct spool *rows;

    open_both(0);
    rows = rows_begin(&leader, GROUP, 5);
    write_half(rows);
    offer_rows(rows, GROUP, 5, BLOCKS, &descriptor);
    assert_true(snapshots_fetch(behind.snapshots, 1, GROUP, buffer_view(&descriptor), VIEW("old")));
    wait_for_size(BLOCKS / 2 * SPOOL_BLOCK);
    meanwhile();
    offer_theirs(6, &descriptor);
    assert_true(snapshots_fetch(behind.snapshots, 1, GROUP, buffer_view(&descriptor), VIEW("new")));
    wait_for_frame("new");
    check_fetched(5);
    assert_in_range(travelled() - before, (BLOCKS - 1) * SPOOL_BLOCK, (BLOCKS + 1) * SPOOL_BLOCK);
    buffer_fini(&descriptor);
    close_both();
}

static void nothing(void) {}

static void restart(void)
{
    close_side(&behind);
    open_side(&behind, 2, "behind", 0);
    join_both();
}

static void test_what_came_before_is_not_fetched_again(void **state)
{
    (void)state;
    check_that_half_came_once(nothing);
    check_that_half_came_once(restart);
}

static int begin_apart(void **state)
{
    write_copy = NULL;
    return folder_setup(state);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_rows_are_found_wherever_they_lie, open_db, close_db),
        cmocka_unit_test_setup_teardown(test_what_is_damaged_is_not_taken, open_db, close_db),
        cmocka_unit_test_setup_teardown(test_large_copies_have_large_parts, open_db, close_db),
        cmocka_unit_test_setup_teardown(test_only_what_differs_travels, begin_apart, folder_teardown),
        cmocka_unit_test_setup_teardown(test_what_came_before_is_not_fetched_again, begin_apart, folder_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
