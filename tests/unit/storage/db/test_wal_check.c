/* test_wal_check.c - a torn tail is let pass, damage before it is not; against files that RocksDB itself wrote. */
#include "storage/db/wal_check.h"

#include <dirent.h>
#include <unistd.h>

#include "broker/lib/base/mem.h"
#include "storage/db/crc32c.h"
#include "storage/db/db.h"
#include "tests/unit/storage/fixture.h"

enum { ROWS = 60, LARGE_ROW = 70000 };

static const struct db_family families[] = { { .name = "default" } };
static const struct db_format format = { .version = 1 };

static struct buffer whole;            /* the WAL as it was left */
static size_t        last_write_at;    /* where its last write begins */

static enum status open_database(struct db **out)
{
    struct db_options o = { .name = "test",
                            .path = in_folder("db"),
                            .profile = DB_EDGE,
                            .families = families,
                            .family_count = 1,
                            .format = &format };

    return db_open(&o, out);
}

static char *wal_path(void)
{
    static char    path[512];
    DIR           *dir = opendir(in_folder("db"));
    struct dirent *entry;

    assert_non_null(dir);
    while ((entry = readdir(dir)) != NULL) {
        const char *end = strstr(entry->d_name, ".log");

        if (end && end[4] == '\0')
            (void)snprintf(path, sizeof(path), "%s/%s", in_folder("db"), entry->d_name);
    }
    (void)closedir(dir);
    return path;
}

/* Rows of 0 to 1,600 bytes, and three of several blocks, the last among them. */
static size_t row_len(unsigned row)
{
    return row == 20 || row == 40 || row == ROWS - 1 ? LARGE_ROW : row * 53u % 1600;
}

static void put_row(struct db *db, unsigned row)
{
    char *value = mem_alloc(LARGE_ROW);

    memset(value, (int)('a' + row % 26), LARGE_ROW);
    assert_int_equal(db_put(db, 0, (struct view){ (const char *)&row, sizeof(row) },
                            (struct view){ value, row_len(row) }, true), ST_OK);
    free(value);
}

static int setup(void **state)
{
    struct db *db = NULL;

    if (folder_setup(state) != 0 || open_database(&db) != ST_OK)
        return -1;
    for (unsigned row = 0; row < ROWS; row++) {
        last_write_at = file_size(wal_path());
        put_row(db, row);
    }
    db_close(db);
    buffer_init(&whole);
    return file_read(wal_path(), 16 * MIB, &whole) == ST_OK ? 0 : -1;
}

static int teardown(void **state)
{
    buffer_fini(&whole);
    return folder_teardown(state);
}

static void leave(struct view content)
{
    write_file(wal_path(), content);
}

static void leave_with_a_bit_turned(size_t at)
{
    struct view content = buffer_view(&whole);

    ((char *)(uintptr_t)content.p)[at] ^= 0x04;
    leave(content);
    ((char *)(uintptr_t)content.p)[at] ^= 0x04;
}

static void test_what_rocksdb_wrote_is_whole(void **state)
{
    (void)state;
    assert_true(last_write_at > 2 * LARGE_ROW);
    assert_int_equal(wal_check(in_folder("db"), 0), ST_OK);
    assert_int_equal(wal_check(folder, 0), ST_OK);    /* no file at all */
}

/* A write reaches the disk up to any byte: that is no damage, wherever the file ends. */
static void test_a_file_cut_anywhere_is_a_torn_tail(void **state)
{
    struct view content = buffer_view(&whole);

    (void)state;
    for (size_t len = 0; len < content.len; len += len < 4000 ? 13 : 1009) {
        leave((struct view){ content.p, len });
        if (wal_check(in_folder("db"), 0) != ST_OK)
            fail_msg("cut at %zu is called damage", len);
    }
}

/* Any byte before the last write: in headers, in rows, in the middle of a row of several blocks. */
static void test_a_bad_byte_before_the_last_write_is_damage(void **state)
{
    (void)state;
    for (size_t at = 0; at < last_write_at; at += at < 8000 || last_write_at - at < 2000 ? 5 : 479) {
        leave_with_a_bit_turned(at);
        if (wal_check(in_folder("db"), 0) != ST_CORRUPT)
            fail_msg("damage at %zu of %zu is not seen", at, last_write_at);
    }
    assert_true(logged("wal_damaged path="));
}

/* Also where good blocks of the same write follow: its pages may have reached the disk in any order. */
static void test_a_bad_last_write_is_a_torn_one(void **state)
{
    (void)state;
    for (size_t at = last_write_at; at < buffer_len(&whole); at += at - last_write_at < 60 ? 3 : 997) {
        leave_with_a_bit_turned(at);
        if (wal_check(in_folder("db"), 0) != ST_OK)
            fail_msg("a torn last write is called damage at %zu", at);
    }
}

/* The pages of a torn write may come in any order, and a file may be longer than what was written of it. */
static void test_zeros_and_rubbish_behind_the_end_are_a_torn_tail(void **state)
{
    struct buffer longer;

    (void)state;
    for (unsigned rubbish = 0; rubbish < 2; rubbish++) {
        buffer_init(&longer);
        buffer_append_view(&longer, buffer_view(&whole));
        for (unsigned i = 0; i < 100000; i++)
            buffer_append(&longer, &(char){ (char)(rubbish * i * 2654435761u >> 13) }, 1);
        leave(buffer_view(&longer));
        assert_int_equal(wal_check(in_folder("db"), 0), ST_OK);
        buffer_fini(&longer);
    }
}

/* The file up to `len`, and then the zeros of wal_padding.h. */
static void leave_padded(size_t len, size_t bad_at)
{
    char *bytes = mem_zalloc(len + LARGE_ROW);

    memcpy(bytes, buffer_view(&whole).p, len);
    if (bad_at < len)
        bytes[bad_at] ^= 0x04;
    leave((struct view){ bytes, len + LARGE_ROW });
    free(bytes);
}

static void test_a_write_torn_over_padding_is_a_torn_tail(void **state)
{
    (void)state;
    for (size_t len = 0; len < buffer_len(&whole); len += len < 4000 ? 61 : 4093) {
        leave_padded(len, SIZE_MAX);
        if (wal_check(in_folder("db"), 0) != ST_OK)
            fail_msg("cut at %zu is called damage", len);
    }
}

/* Also a bad header in the last block, where nothing says where the next record starts. */
static void test_damage_before_padding_is_seen(void **state)
{
    const uint8_t *bytes = (const uint8_t *)buffer_view(&whole).p;
    size_t         starts[11] = { 0 };    /* of the first records, which lie in one block */

    (void)state;
    for (size_t i = 1; i < ARRAY_LEN(starts); i++)
        starts[i] = starts[i - 1] + 7 + bytes[starts[i - 1] + 4] + 256u * bytes[starts[i - 1] + 5];
    for (size_t i = 0; i < 9; i++) {
        for (size_t at = starts[i]; at < starts[i] + 10; at++) {
            leave_padded(starts[10], at);
            if (wal_check(in_folder("db"), 0) != ST_CORRUPT)
                fail_msg("damage at %zu is not seen", at);
        }
    }
}

/* What the check lets pass RocksDB opens, with all that was written before. */
static void test_a_torn_tail_opens_with_all_before_it(void **state)
{
    struct db    *db = NULL;
    struct buffer value;

    (void)state;
    buffer_init(&value);
    leave((struct view){ buffer_view(&whole).p, buffer_len(&whole) - 3 });
    assert_int_equal(wal_check(in_folder("db"), 0), ST_OK);
    assert_int_equal(open_database(&db), ST_OK);
    for (unsigned row = 0; row < ROWS; row++)
        assert_int_equal(db_get(db, 0, (struct view){ (const char *)&row, sizeof(row) }, &value),
                         row == ROWS - 1 ? ST_NOT_FOUND : ST_OK);
    db_close(db);
    buffer_fini(&value);
}

/* And this is why the check is there. */
static void test_rocksdb_alone_forgets_what_follows_damage(void **state)
{
    struct db    *db = NULL;
    struct buffer value;
    unsigned      last = ROWS - 1;

    (void)state;
    buffer_init(&value);
    leave_with_a_bit_turned(last_write_at / 2);
    assert_int_equal(open_database(&db), ST_OK);
    assert_int_equal(db_get(db, 0, (struct view){ (const char *)&last, sizeof(last) }, &value), ST_NOT_FOUND);
    db_close(db);
    buffer_fini(&value);
}

/* ---- two files ------------------------------------------------------------------------------------------------------ */

static void add_little_endian(struct buffer *to, uint64_t v, unsigned width)
{
    for (unsigned i = 0; i < width; i++)
        buffer_append(to, &(uint8_t){ (uint8_t)(v >> (8 * i)) }, 1);
}

/* A file with one write of one row, of this sequence number. */
static void write_next_file(uint64_t sequence)
{
    struct buffer body;
    struct buffer file;
    uint32_t      crc;

    buffer_init(&body);
    buffer_init(&file);
    buffer_append(&body, "\1", 1);
    add_little_endian(&body, sequence, 8);
    add_little_endian(&body, 1, 4);
    buffer_append(&body, "row", 3);
    crc = crc32c_view(0, buffer_view(&body));
    add_little_endian(&file, (crc >> 15 | crc << 17) + 0xa282ead8u, 4);
    add_little_endian(&file, buffer_len(&body) - 1, 2);
    buffer_append_view(&file, buffer_view(&body));
    write_file(in_folder("db/900000.log"), buffer_view(&file));
    buffer_fini(&file);
    buffer_fini(&body);
}

static void test_a_next_file_that_does_not_go_on_there_is_damage(void **state)
{
    enum { VERSION_ROW = 1, SEQUENCE = VERSION_ROW + ROWS };    /* of the last write */
    struct view content = buffer_view(&whole);
    char        first[512];

    (void)state;
    (void)snprintf(first, sizeof(first), "%s", wal_path());
    write_next_file(SEQUENCE + 1);
    assert_int_equal(wal_check(in_folder("db"), 0), ST_OK);    /* both are whole */

    write_file(first, (struct view){ content.p, content.len - 3 });
    assert_int_equal(wal_check(in_folder("db"), 0), ST_CORRUPT);    /* the write lost is one that was followed by others */
    write_next_file(SEQUENCE);
    assert_int_equal(wal_check(in_folder("db"), 0), ST_OK);    /* torn, and then replayed up to there */
}

/* The payload is the first record of another database. */
static void test_a_torn_write_with_a_foreign_record_in_it_is_a_torn_tail(void **state)
{
    const char   *bytes = buffer_view(&whole).p;
    struct buffer file;

    (void)state;
    buffer_init(&file);
    buffer_append(&file, bytes, last_write_at + 50);
    buffer_append(&file, bytes, 7 + (size_t)(uint8_t)bytes[4]);
    assert_int_equal(last_write_at / 32768, buffer_len(&file) / 32768);    /* in the block of the torn header */
    buffer_append(&file, (char[LARGE_ROW]){ 0 }, LARGE_ROW);
    leave(buffer_view(&file));
    assert_int_equal(wal_check(in_folder("db"), 0), ST_OK);
    buffer_fini(&file);
}

/* ---- manifest ------------------------------------------------------------------------------------------------------- */

static const char *manifest_path(void)
{
    static char   path[512];
    struct buffer current;

    buffer_init(&current);
    assert_int_equal(file_read(in_folder("db/CURRENT"), KIB, &current), ST_OK);
    (void)snprintf(path, sizeof(path), "%s/%.*s", in_folder("db"), (int)buffer_len(&current) - 1,
                   buffer_view(&current).p);
    buffer_fini(&current);
    return path;
}

/* An edit reaches the disk up to any byte; or its last sectors are zeros. Bad bytes: test_log_crash.c tries each. */
static void test_a_manifest_that_ends_anywhere_is_torn(void **state)
{
    struct buffer manifest;
    struct view   content;

    (void)state;
    buffer_init(&manifest);
    assert_int_equal(file_read(manifest_path(), MIB, &manifest), ST_OK);
    content = buffer_view(&manifest);
    assert_int_equal(manifest_check(in_folder("db"), NULL), ST_OK);
    for (size_t len = 0; len < content.len; len++) {
        write_file(manifest_path(), (struct view){ content.p, len });
        if (manifest_check(in_folder("db"), NULL) != ST_OK)
            fail_msg("a manifest of %zu bytes is called damaged", len);
    }
    buffer_append(&manifest, (char[1024]){ 0 }, 1024);
    write_file(manifest_path(), buffer_view(&manifest));
    assert_int_equal(manifest_check(in_folder("db"), NULL), ST_OK);
    assert_int_equal(manifest_check(folder, NULL), ST_OK);    /* no database */
    buffer_fini(&manifest);
}

#define CASE(test) cmocka_unit_test_setup_teardown(test, setup, teardown)

int main(void)
{
    static const struct CMUnitTest tests[] = {
        CASE(test_what_rocksdb_wrote_is_whole),
        CASE(test_a_file_cut_anywhere_is_a_torn_tail),
        CASE(test_a_bad_byte_before_the_last_write_is_damage),
        CASE(test_a_bad_last_write_is_a_torn_one),
        CASE(test_zeros_and_rubbish_behind_the_end_are_a_torn_tail),
        CASE(test_a_write_torn_over_padding_is_a_torn_tail),
        CASE(test_damage_before_padding_is_seen),
        CASE(test_a_torn_write_with_a_foreign_record_in_it_is_a_torn_tail),
        CASE(test_a_torn_tail_opens_with_all_before_it),
        CASE(test_rocksdb_alone_forgets_what_follows_damage),
        CASE(test_a_manifest_that_ends_anywhere_is_torn),
        CASE(test_a_next_file_that_does_not_go_on_there_is_damage),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
