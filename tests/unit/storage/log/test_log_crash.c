/*
 * test_log_crash.c - kill -9, a power cut, a disk that fails, and bytes that went bad.
 *
 * Processes that are to die are this program again, with a part to play:
 * RocksDB's threads do not outlive a fork.
 */
#include <errno.h>
#include <fcntl.h>
#include <signal.h>

#include <dirent.h>
#include <sys/stat.h>
#include <sys/syscall.h>

#include "storage/db/crc32c.h"
#include "storage/log/log_rows.h"
#include "tests/unit/storage/log_fixture.h"

enum { GROUPS = 3, FOREVER = 1 << 30 };

/* ---- parts ---------------------------------------------------------------------------------------------------------- */

/* One byte for each entry that is done, in order. */
static void tell_done(const struct job *j)
{
    (void)j;
    if (write(STDOUT_FILENO, "d", 1) != 1)
        _exit(3);
}

/* Entry i of group i % GROUPS; now and then a trim. Until somebody ends it. */
static void write_entries(unsigned count)
{
    fixture.on_done = tell_done;
    for (uint16_t g = 0; g < GROUPS; g++)
        set_term(g, 1, g);
    for (unsigned i = 0; i < count; i++) {
        append_one((uint16_t)(i % GROUPS), 1 + i / GROUPS, 1, 0);
        if (i % 8 == 7)
            wait_for(i - 4);    /* several are on their way at any time */
    }
    wait_for_all();
}

static int  fault_errno;
static int  writes_before_fault;

static int fail_later(void *arg)
{
    (void)arg;
    return writes_before_fault-- > 0 ? 0 : fault_errno;
}

/* A limit on the size of files is a disk that fails for real: write(2) says EFBIG. */
static void limit_files(void)
{
    struct rlimit limit = { 600000, 600000 };

    (void)signal(SIGXFSZ, SIG_IGN);
    if (setrlimit(RLIMIT_FSIZE, &limit) != 0)
        _exit(4);
}

static int syncs_fd = -1;    /* lines "SIZE PATH": so much of it is on disk */

/* In place of the C library's, for RocksDB, too. */
int fdatasync(int fd)
{
    char        link[64];
    char        path[512];
    char        line[600];
    struct stat info = { 0 };
    ssize_t     len;
    int         result;

    (void)syscall(SYS_fstat, fd, &info);    /* first: what comes during the sync may be missed by it */
    result = (int)syscall(SYS_fdatasync, fd);
    (void)snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
    len = readlink(link, path, sizeof(path) - 1);
    if (syncs_fd < 0 || result != 0 || len < 0)
        return result;
    path[len] = '\0';
    len = snprintf(line, sizeof(line), "%lld %s\n", (long long)info.st_size, path);
    if (write(syncs_fd, line, (size_t)len) != len)
        _exit(6);
    return result;
}

static int play(const char *part, const char *where)
{
    (void)snprintf(folder, sizeof(folder), "%s", where);
    if (!log_to_file())
        return 2;
    if (strcmp(part, "power") == 0)
        syncs_fd = open(in_folder("syncs"), O_WRONLY | O_CREAT | O_TRUNC | O_APPEND | O_CLOEXEC, 0600);
    log_setup_options();
    fixture.options.fault = fail_later;
    writes_before_fault = FOREVER;
    log_open();
    if (strcmp(part, "eio") == 0 || strcmp(part, "enospc") == 0) {
        fault_errno = part[1] == 'i' ? EIO : ENOSPC;
        writes_before_fault = GROUPS + 5;
    } else if (strcmp(part, "term") == 0) {
        fault_errno = EIO;
        writes_before_fault = 1;    /* the second term */
    } else if (strcmp(part, "limit") == 0) {
        limit_files();
    }
    write_entries(FOREVER);
    return 0;
}

/* ---- watching them -------------------------------------------------------------------------------------------------- */

struct child {
    pid_t pid;
    int   done_fd;
};

static struct child start(const char *part)
{
    struct child c;
    int          fds[2];

    assert_int_equal(pipe(fds), 0);
    c.pid = fork();
    assert_true(c.pid >= 0);
    if (c.pid == 0) {
        (void)dup2(fds[1], STDOUT_FILENO);
        (void)close(fds[0]);
        (void)execl("/proc/self/exe", "test_log_crash", part, folder, (char *)NULL);
        _exit(5);
    }
    (void)close(fds[1]);
    c.done_fd = fds[0];
    return c;
}

/* Reads what it says is done: up to `most`, or to its end. */
static unsigned read_done(const struct child *c, unsigned most)
{
    unsigned done = 0;
    char     byte;

    while (done < most && read(c->done_fd, &byte, 1) == 1)
        done++;
    return done;
}

static int end_of(struct child *c)
{
    int status;

    assert_int_equal(waitpid(c->pid, &status, 0), c->pid);
    (void)close(c->done_fd);
    return status;
}

/* The first `done` entries are there, those behind them without a gap, and all are as they were made. */
static void assert_all_done_is_there(unsigned done)
{
    for (unsigned g = 0; g < GROUPS; g++) {
        struct log_image image = load((uint16_t)g);

        assert_true(image.count >= (done + GROUPS - 1 - g) / GROUPS);
        assert_int_equal(image.term, 1);
        assert_int_equal(image.vote, g);
        assert_true(image.count == 0 || image.first == 1);
        for (uint64_t index = 1; index <= image.count; index++)
            assert_entry(&image, (uint16_t)g, index, 1, 0, data_len(index));
        log_image_free(&image);
    }
}

/* ---- kill -9 -------------------------------------------------------------------------------------------------------- */

static void test_what_was_done_survives_kill_9(void **state)
{
    static const unsigned instants[] = { 1, 2, 3, 10, 37, 100, 333, 1000, 3000 };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(instants); i++) {
        struct child c = start("write");
        unsigned     done = read_done(&c, instants[i]);
        int          status;

        assert_int_equal(done, instants[i]);
        assert_int_equal(kill(c.pid, SIGKILL), 0);
        done += read_done(&c, FOREVER);    /* what it had said before it died */
        status = end_of(&c);
        assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGKILL);
        log_setup_options();
        log_open();
        assert_all_done_is_there(done);
        log_close_store();
        assert_int_equal(file_remove_tree(in_folder("log")), ST_OK);
    }
}

/* ---- power cut ------------------------------------------------------------------------------------------------------ */

/* How much of a write-ahead log was synced before the process died. */
static long long synced_size(const char *path)
{
    FILE     *f = fopen(in_folder("syncs"), "r");
    char      line[600];
    long long size = 0;

    assert_non_null(f);
    while (fgets(line, sizeof(line), f)) {
        char *name = strchr(line, ' ');

        line[strcspn(line, "\n")] = '\0';
        if (name && strcmp(name + 1, path) == 0)
            size = strtoll(line, NULL, 10);
    }
    (void)fclose(f);
    return size;
}

static enum status forget_unsynced(void *arg, const char *name)
{
    char path[512];

    (void)snprintf(path, sizeof(path), "%s/log/%s", folder, name);
    if (strlen(name) < 4 || strcmp(name + strlen(name) - 4, ".log") != 0)
        return ST_OK;
    *(long long *)arg += synced_size(path);
    assert_int_equal(truncate(path, synced_size(path)), 0);
    return ST_OK;
}

/* What was written and not synced is gone: nothing of that was called done. */
static void test_what_was_done_survives_a_power_cut(void **state)
{
    static const unsigned instants[] = { 1, 5, 50, 400, 2000 };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(instants); i++) {
        struct child c = start("power");
        unsigned     done = read_done(&c, instants[i]);
        long long    synced = 0;
        char         log[128];

        assert_int_equal(done, instants[i]);
        assert_int_equal(kill(c.pid, SIGKILL), 0);
        done += read_done(&c, FOREVER);
        (void)end_of(&c);
        (void)snprintf(log, sizeof(log), "%s/log", folder);
        assert_int_equal(file_walk(log, forget_unsynced, &synced), ST_OK);
        assert_true(synced > 0);
        log_setup_options();
        log_open();
        assert_all_done_is_there(done);
        log_close_store();
        assert_int_equal(file_remove_tree(log), ST_OK);
    }
}

/* ---- the disk fails ------------------------------------------------------------------------------------------------- */

static void test_a_write_that_fails_ends_the_process_with_its_reason(void **state)
{
    static const struct { const char *part; const char *reason; } cases[] = {
        { "eio",    "operation=write reason=\"Input/output error\"" },
        { "enospc", "operation=write reason=\"No space left on device\"" },
        { "term",   "operation=write reason=\"Input/output error\"" },
        { "limit",  "File too large" },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct child c = start(cases[i].part);
        unsigned     done = read_done(&c, FOREVER);
        int          status = end_of(&c);

        assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
        assert_true(logged(cases[i].reason));
        assert_true(logged("log_write_failed path="));
        assert_true(logged("effect=\"the process ends\""));
        assert_int_equal(truncate(log_path, 0), 0);
        if (strcmp(cases[i].part, "term") != 0) {
            log_setup_options();
            log_open();
            assert_all_done_is_there(done);    /* and nothing was called done that was not */
            log_close_store();
        }
        assert_int_equal(file_remove_tree(in_folder("log")), ST_OK);
    }
}

/* ---- bad bytes ------------------------------------------------------------------------------------------------------ */

enum { DAMAGE_ENTRIES = 60 };

static char damaged_file[512];

/* damaged_file is the newest file of the log with these letters in its name. */
static void choose_file(const char *letters)
{
    DIR           *dir = opendir(in_folder("log"));
    struct dirent *entry;

    damaged_file[0] = '\0';
    assert_non_null(dir);
    while ((entry = readdir(dir)) != NULL) {
        char path[sizeof(damaged_file)];

        (void)snprintf(path, sizeof(path), "%s/log/%s", folder, entry->d_name);
        if (strstr(entry->d_name, letters) && strcmp(path, damaged_file) > 0)
            memcpy(damaged_file, path, sizeof(path));
    }
    (void)closedir(dir);
    assert_true(damaged_file[0] != '\0');
}

/* A log in SST files, or (flush = false) in the write-ahead log alone. */
static void make_log(bool flush)
{
    log_setup_options();
    log_open();
    set_term(1, 1, 0);
    for (uint64_t index = 1; index <= DAMAGE_ENTRIES; index++) {
        append_one(1, index, 1, 0);
        wait_for_all();    /* a write for each */
    }
    if (flush)
        assert_int_equal(db_flush(log_store_db(fixture.store), true), ST_OK);
    log_close_store();
}

static enum status copy_back(void *arg, const char *name)
{
    struct buffer content;
    struct view   v;
    char          path[512];
    FILE         *f;

    (void)arg;
    (void)snprintf(path, sizeof(path), "%s/whole/%s", folder, name);
    buffer_init(&content);
    assert_int_equal(file_read(path, 16 * MIB, &content), ST_OK);
    v = buffer_view(&content);
    (void)snprintf(path, sizeof(path), "%s/log/%s", folder, name);
    f = fopen(path, "wb");    /* not synced: there are many */
    assert_non_null(f);
    assert_int_equal(fwrite(v.p, 1, v.len, f), v.len);
    assert_int_equal(fclose(f), 0);
    buffer_fini(&content);
    return ST_OK;
}

/* The log as make_log() left it, but for one bit of damaged_file. */
static void damage(size_t at)
{
    char whole[128];

    (void)snprintf(whole, sizeof(whole), "%s/whole", folder);
    if (!file_exists(whole))
        assert_int_equal(rename(in_folder("log"), whole), 0);
    assert_int_equal(file_remove_tree(in_folder("log")), ST_OK);
    assert_int_equal(file_make_folder(in_folder("log")), ST_OK);
    assert_int_equal(file_walk(whole, copy_back, NULL), ST_OK);
    flip_bit(damaged_file, (long)at);
}

/* Opened and loaded: ST_OK only with every entry as it was written. */
static enum status outcome(void)
{
    struct log_image image;
    enum status      st;

    log_setup_options();
    if (!mailbox_init(&fixture.mailbox))
        fail();
    st = log_store_open(&fixture.options, &fixture.store);
    if (st == ST_OK) {
        st = log_load(log_store_log(fixture.store), 1, &image);
        if (st == ST_OK) {
            assert_int_equal(image.count, DAMAGE_ENTRIES);
            for (uint64_t index = 1; index <= DAMAGE_ENTRIES; index++)
                assert_entry(&image, 1, index, 1, 0, data_len(index));
            log_image_free(&image);
        }
        log_store_close(fixture.store);
        fixture.store = NULL;
    }
    mailbox_fini(&fixture.mailbox);
    return st;
}

static void test_bad_bytes_in_a_table_are_reported_and_never_served(void **state)
{
    unsigned found = 0;
    unsigned tried = 0;
    size_t   size;

    (void)state;
    make_log(true);
    choose_file(".sst");
    size = file_size(damaged_file);
    for (size_t at = 0; at<size; at += at + 1200> size ? 41 : 1777, tried++) {
        damage(at);
        found += outcome() != ST_OK;
    }
    assert_true(found > tried * 8 / 10);    /* padding and statistics of RocksDB are of no consequence */
    assert_true(logged("log_damaged path="));
    assert_true(logged("group=1 row=entry index="));
}

static void test_bad_bytes_in_the_write_ahead_log_are_refused(void **state)
{
    size_t size;

    (void)state;
    make_log(false);
    choose_file(".log");
    size = file_size(damaged_file);
    for (size_t at = 0; at + 8000 < size; at += 1777) {
        damage(at);
        assert_int_equal(outcome(), ST_CORRUPT);
    }
    assert_true(logged("wal_damaged path="));
}

/* RocksDB's list of its own files, and the name of that list: without them it would delete what it does not know. */
static void test_bad_bytes_in_the_list_of_files_are_refused(void **state)
{
    static const char *const names[] = { "MANIFEST", "CURRENT" };

    (void)state;
    make_log(true);
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        size_t size;

        if (i > 0)
            damage(0);    /* puts the files back */
        choose_file(names[i]);
        size = file_size(damaged_file);
        for (size_t at = 0; at < size; at++) {
            damage(at);
            assert_int_not_equal(outcome(), ST_OK);
        }
    }
}

/* ---- rows that RocksDB is content with ------------------------------------------------------------------------------ */

static void put_row(const struct log_key *key, struct view value)
{
    assert_int_equal(db_put(log_store_db(fixture.store), 0, log_key_view(key), value, true), ST_OK);
}

static struct buffer row_at(const struct log_key *key)
{
    struct buffer value;

    buffer_init(&value);
    assert_int_equal(db_get(log_store_db(fixture.store), 0, log_key_view(key), &value), ST_OK);
    return value;
}

static void write_ten(uint16_t group)
{
    set_term(group, 2, 0);
    for (uint64_t index = 1; index <= 10; index++)
        append_one(group, index, 2, 0);
    wait_for_all();
}

static void test_a_row_changed_under_its_checksum_is_found(void **state)
{
    struct log_key keys[] = { log_key_entry(1, 4), log_key_group(LOG_TABLE_TERM, 1), log_key_group(LOG_TABLE_SNAPSHOT, 1) };

    (void)state;
    write_ten(1);
    snapshot_at(1, 2, 2);
    wait_for_all();
    for (size_t k = 0; k < ARRAY_LEN(keys); k++) {
        struct buffer value = row_at(&keys[k]);
        char         *p = (char *)(uintptr_t)buffer_view(&value).p;

        for (size_t byte = 0; byte < buffer_len(&value); byte += 1 + byte / 16) {
            p[byte] ^= 0x20;
            put_row(&keys[k], buffer_view(&value));
            assert_int_equal(load_fails(1), ST_CORRUPT);
            p[byte] ^= 0x20;
        }
        put_row(&keys[k], (struct view){ p, buffer_len(&value) / 2 });
        assert_int_equal(load_fails(1), ST_CORRUPT);
        put_row(&keys[k], VIEW(""));
        assert_int_equal(load_fails(1), ST_CORRUPT);
        put_row(&keys[k], buffer_view(&value));
        buffer_fini(&value);
    }
    assert_true(logged("group=1 row=entry index=4 reason=\"checksum or layout\""));
    assert_true(logged("group=1 row=term index=0"));
    assert_true(logged("group=1 row=snapshot index=0"));
    assert_entries(1, 2, 10, 2, 0);
}

static void test_a_row_of_another_place_is_found(void **state)
{
    struct log_key from = log_key_entry(1, 4);
    struct log_key to = log_key_entry(1, 5);
    struct buffer  value;

    (void)state;
    write_ten(1);
    value = row_at(&from);
    put_row(&to, buffer_view(&value));
    assert_int_equal(load_fails(1), ST_CORRUPT);
    assert_true(logged("group=1 row=entry index=5 reason=\"checksum or layout\""));
    buffer_fini(&value);
}

/* Writes it as the log would, with a good checksum. */
static void put_entry_of_term(uint16_t group, uint64_t index, uint64_t term)
{
    struct log_key       key = log_key_entry(group, index);
    struct log_entry     entry = { .term = term, .kind = 1, .data = VIEW("x") };
    struct log_entry_row row;
    struct buffer        value;

    log_row_encode_entry(&key, &entry, 0, entry.data, &row);
    buffer_init(&value);
    buffer_append(&value, row.head, sizeof(row.head));
    buffer_append_view(&value, row.data);
    buffer_append(&value, row.check, sizeof(row.check));
    put_row(&key, buffer_view(&value));
    buffer_fini(&value);
}

static void test_a_hole_and_impossible_terms_are_found(void **state)
{
    (void)state;
    for (uint16_t group = 1; group <= 4; group++)
        write_ten(group);
    put_entry_of_term(1, 12, 2);
    assert_int_equal(load_fails(1), ST_CORRUPT);
    assert_true(logged("group=1 row=entry index=11 reason=\"missing\""));
    put_entry_of_term(2, 11, 3);
    assert_int_equal(load_fails(2), ST_CORRUPT);
    put_entry_of_term(3, 11, 1);
    assert_int_equal(load_fails(3), ST_CORRUPT);
    snapshot_at(4, 3, 5);    /* 4 was never in a snapshot */
    wait_for_all();
    assert_int_equal(load_fails(4), ST_CORRUPT);
    assert_true(logged("group=4 row=entry index=4 reason=\"missing\""));
}

#define CASE(test)         cmocka_unit_test_setup_teardown(test, folder_setup, folder_teardown)
#define CASE_WITH_LOG(test) cmocka_unit_test_setup_teardown(test, log_setup, log_teardown)

int main(int argc, char **argv)
{
    static const struct CMUnitTest tests[] = {
        CASE(test_what_was_done_survives_kill_9),
        CASE(test_what_was_done_survives_a_power_cut),
        CASE(test_a_write_that_fails_ends_the_process_with_its_reason),
        CASE(test_bad_bytes_in_a_table_are_reported_and_never_served),
        CASE(test_bad_bytes_in_the_write_ahead_log_are_refused),
        CASE(test_bad_bytes_in_the_list_of_files_are_refused),
        CASE_WITH_LOG(test_a_row_changed_under_its_checksum_is_found),
        CASE_WITH_LOG(test_a_row_of_another_place_is_found),
        CASE_WITH_LOG(test_a_hole_and_impossible_terms_are_found),
    };

    return argc == 3 ? play(argv[1], argv[2]) : cmocka_run_group_tests(tests, NULL, NULL);
}
