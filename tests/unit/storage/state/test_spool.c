/* test_spool.c - rows in a file, in blocks, sealed or not. */
#include "storage/state/spool.h"

#include <errno.h>

#include "broker/lib/base/mem.h"
#include "storage/state/state_db.h"
#include "tests/unit/storage/fixture.h"

/* Adds four bytes in front, turns the rest, and wants its own key back. */
static void mark(void *arg, struct view key, struct view plain, struct buffer *out)
{
    (void)arg;
    assert_int_equal(key.len, 4);
    buffer_append_view(out, key);
    for (size_t i = 0; i < plain.len; i++)
        buffer_append(out, &(char){ (char)~plain.p[i] }, 1);
}

static enum status unmark(void *arg, struct view key, struct view sealed, struct buffer *out)
{
    (void)arg;
    if (sealed.len < 4 || memcmp(sealed.p, key.p, 4) != 0)
        return ST_CORRUPT;
    for (size_t i = 4; i < sealed.len; i++)
        buffer_append(out, &(char){ (char)~sealed.p[i] }, 1);
    return ST_OK;
}

static bool read_number(struct cursor *c, void *item)
{
    *(uint32_t *)item = read_u32(c);
    return true;
}

static void check_numbers(struct spool *s, uint32_t count)
{
    struct rows_reader r;
    uint32_t           n;

    rows_reader_begin(&r, spool_rows(s));
    for (uint32_t i = 0; i < count; i++) {
        assert_true(rows_reader_next(&r, read_number, &n));
        assert_int_equal(n, i);
    }
    assert_true(rows_reader_is_done(&r));
    rows_reader_end(&r);
}

static void write_and_read(struct value_cipher cipher)
{
    enum { COUNT = 2 * SPOOL_BLOCK / 4 + 7 };
    struct state_db *db = state_db_open_memory(cipher);
    struct spool    *s;
    struct spool    *copy;
    struct buffer    block;

    buffer_init(&block);
    assert_int_equal(spool_create(in_folder("rows"), db, &s), ST_OK);
    for (uint32_t i = 0; i < COUNT; i++) {
        const uint8_t n[4] = { (uint8_t)(i >> 24), (uint8_t)(i >> 16), (uint8_t)(i >> 8), (uint8_t)i };

        spool_append(s, (struct view){ (const char *)n, 4 });
    }
    assert_int_equal(spool_blocks(s), 2);    /* whole ones, so far */
    assert_int_equal(spool_finish(s, true), ST_OK);
    assert_int_equal(spool_blocks(s), 3);
    check_numbers(s, COUNT);

    assert_int_equal(spool_create(in_folder("copy"), db, &copy), ST_OK);    /* as on another node: block by block */
    for (uint32_t i = 0; i < spool_blocks(s); i++) {
        assert_int_equal(spool_read(s, i, &block), ST_OK);
        spool_append(copy, buffer_view(&block));
    }
    assert_int_equal(spool_finish(copy, false), ST_OK);
    spool_close(copy);
    assert_int_equal(spool_open(in_folder("copy"), db, &copy), ST_OK);
    assert_int_equal(spool_blocks(copy), 3);
    check_numbers(copy, COUNT);
    check_numbers(copy, COUNT);
    spool_close(copy);
    spool_close(s);
    assert_int_equal(spool_open(in_folder("none"), db, &s), ST_NOT_FOUND);
    buffer_fini(&block);
    db->ops->close(db);
}

static void test_rows_come_back_in_order_from_any_block(void **state)
{
    (void)state;
    write_and_read((struct value_cipher){ 0 });
}

static void test_blocks_are_sealed_as_the_store_is(void **state)
{
    (void)state;
    write_and_read((struct value_cipher){ mark, unmark, NULL });
}

static int disk_error;    /* of what is written behind */

/* In place of the C library's (tests/CMakeLists.txt). */
int __wrap_sync_file_range(int fd, off_t from, off_t count, unsigned flags);
int __wrap_sync_file_range(int fd, off_t from, off_t count, unsigned flags)
{
    (void)fd, (void)from, (void)count, (void)flags;
    errno = disk_error;
    return disk_error ? -1 : 0;
}

static enum status write_blocks(struct state_db *db, unsigned blocks)
{
    static const char zeros[SPOOL_BLOCK];
    struct spool     *s;
    enum status       st;

    assert_int_equal(spool_create(in_folder("rows"), db, &s), ST_OK);
    spool_write_behind(s);
    for (unsigned i = 0; i < blocks; i++)
        spool_append(s, (struct view){ zeros, sizeof(zeros) });
    st = spool_finish(s, true);
    assert_int_equal(spool_blocks(s) == blocks, st == ST_OK);
    spool_close(s);
    return st;
}

/* The kernel tells it to the first who asks: the last sync knows nothing of it. */
static void test_what_the_disk_did_not_take_is_not_finished(void **state)
{
    struct state_db *db = state_db_open_memory((struct value_cipher){ 0 });

    (void)state;
    disk_error = EIO;
    assert_int_equal(write_blocks(db, 9), ST_IO);
    disk_error = ENOSYS;
    assert_int_equal(write_blocks(db, 9), ST_OK);
    disk_error = 0;
    assert_int_equal(write_blocks(db, 9), ST_OK);
    db->ops->close(db);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_rows_come_back_in_order_from_any_block, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_blocks_are_sealed_as_the_store_is, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_what_the_disk_did_not_take_is_not_finished, folder_setup, folder_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
