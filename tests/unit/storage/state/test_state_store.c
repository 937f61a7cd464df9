/*
 * test_state_store.c - images of groups: what survives, what is refused, and a checkpoint thread beside the state thread.
 */
#include "storage/state/state_store.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/wait.h>

#include "storage/db/db.h"
#include "storage/state/state_keys.h"
#include "tests/unit/storage/state_fixture.h"

static enum status refused(void)
{
    struct state_store_options o = { .db = { .path = in_folder("state"), .edge = true }, .stepwise = true };
    struct state_store        *s = NULL;
    enum status                st = state_store_open(&o, &s);

    assert_null(s);
    return st;
}

static void test_each_group_has_its_own_image(void **state)
{
    struct state_store    *s = open_store((struct value_cipher){ 0 }, true);
    struct rows           *rows = rows_new(state_store_db(s), GROUP);
    struct rows           *other = rows_new(state_store_db(s), GROUP + 1);
    struct test_checkpoint job;
    struct test_checkpoint other_job;
    struct state_image     image;

    (void)state;
    assert_int_equal(image_index(s), 0);
    ask_checkpoint(s, rows, 10, &job);
    ask_checkpoint(s, other, 1ull << 40, &other_job);
    other_job.job.image.time_ms = 0x123456789ABC;
    other_job.job.image.feature_level = 3;
    step_to_the_end(s);
    rows_free(rows);
    rows_free(other);
    state_store_close(s);

    s = open_store((struct value_cipher){ 0 }, true);
    assert_int_equal(image_index(s), 10);
    assert_int_equal(state_store_image(s, GROUP + 1, &image), ST_OK);
    assert_int_equal(image.index, 1ull << 40);
    assert_int_equal(image.time_ms, 0x123456789ABC);
    assert_int_equal(image.feature_level, 3);
    state_store_close(s);
}

/* In every step of a checkpoint: the older image before the batch, the newer one after it. */
static void test_a_crash_between_any_two_steps_leaves_an_image(void **state)
{
    struct state_key key = key_filter(TABLE_F, GROUP, 1);

    (void)state;
    for (unsigned steps = 0; steps <= 3; steps++) {
        struct state_store    *s = state_store_open_memory();
        struct rows           *rows = rows_new(state_store_db(s), GROUP);
        struct test_checkpoint job;
        struct buffer          room;
        struct view            value;

        rows_put(rows, state_key_view(&key), VIEW("one"));
        ask_checkpoint(s, rows, 1, &job);
        step_to_the_end(s);
        rows_put(rows, state_key_view(&key), VIEW("two"));
        ask_checkpoint(s, rows, 2, &job);
        rows_put(rows, state_key_view(&key), VIEW("three"));
        for (unsigned i = 0; i < steps; i++)
            assert_true(state_store_step(s));
        assert_int_equal(job.done, steps == 3);
        rows_free(rows);
        state_store_crash(s);

        rows = rows_new(state_store_db(s), GROUP);
        buffer_init(&room);
        assert_true(rows_get(rows, state_key_view(&key), &room, &value));
        assert_true(view_eq_str(value, steps < 2 ? "one" : "two"));
        assert_int_equal(image_index(s), steps < 2 ? 1 : 2);
        assert_false(state_store_step(s));
        buffer_fini(&room);
        rows_free(rows);
        state_store_close(s);
    }
}

/* Puts a row of `meta` where the store would not. */
static void write_meta(struct view key, struct view value)
{
    struct state_db        *db;
    struct state_db_options o = { .path = in_folder("state"), .edge = true };
    struct state_batch     *b;

    assert_int_equal(state_db_open(&o, &db), ST_OK);
    b = db->ops->batch_new(db);
    db->ops->batch_put(b, FAMILY_META, key, value);
    db->ops->write(db, b);
    db->ops->close(db);
}

static void test_a_newer_store_is_refused(void **state)
{
    (void)state;
    write_meta((struct view){ "\0", 1 }, (struct view){ "\1\2\0", 3 });
    assert_int_equal(refused(), ST_UNSUPPORTED);
    assert_true(logged("database=state"));
}

static void test_a_damaged_meta_row_is_refused(void **state)
{
    struct state_key key = key_meta_applied(GROUP);

    (void)state;
    write_meta(state_key_view(&key), VIEW("\1short"));
    {
        struct state_store *s = open_store((struct value_cipher){ 0 }, true);
        struct state_image  image;

        assert_int_equal(state_store_image(s, GROUP, &image), ST_CORRUPT);
        assert_true(logged("state_meta_damaged row=01"));
        state_store_close(s);
    }
    key = key_meta(META_GENERATION);
    write_meta(state_key_view(&key), VIEW("\2abcd"));    /* a layout that is not ours */
    assert_int_equal(refused(), ST_CORRUPT);
    assert_true(logged("state_meta_damaged row=02"));
}

static void test_a_backup_of_the_running_store_is_a_store(void **state)
{
    struct state_store    *s = state_store_open_memory();
    struct rows           *rows;
    struct test_checkpoint job;
    struct state_image     image;

    (void)state;
    assert_null(state_db_rocks(state_store_db(s)));
    state_store_close(s);

    s = open_store((struct value_cipher){ 0 }, true);
    rows = rows_new(state_store_db(s), GROUP);
    ask_checkpoint(s, rows, 12, &job);
    step_to_the_end(s);
    assert_int_equal(db_checkpoint(state_db_rocks(state_store_db(s)), in_folder("backup")), ST_OK);
    rows_free(rows);
    state_store_close(s);

    assert_int_equal(state_store_open(&(struct state_store_options){ .db = { .path = in_folder("backup"), .edge = true },
                                                                      .stepwise = true },
                                      &s),
                     ST_OK);
    assert_int_equal(state_store_image(s, GROUP, &image), ST_OK);
    assert_int_equal(image.index, 12);
    state_store_close(s);
}

enum { RETAINED = 6000, RETAINED_VALUE = 400 };

static struct view retained_key(unsigned number, char *room)
{
    char topic[16];

    (void)snprintf(topic, sizeof(topic), "t/%05u", number);
    return key_named(TABLE_T, GROUP, view_of(topic), room);
}

/* Rows from `first` on, every tenth of them a deletion. */
static void put_retained(struct rows *rows, unsigned first, char letter)
{
    char value[RETAINED_VALUE], room[32];

    memset(value, letter, sizeof(value));
    for (unsigned i = first; i < first + RETAINED; i++) {
        if (i % 10 == 0)
            rows_delete(rows, retained_key(i, room));
        else
            rows_put(rows, retained_key(i, room), (struct view){ value, sizeof(value) });
    }
}

/* 0: there is no such row. */
static char retained_letter(struct rows *rows, unsigned number)
{
    struct buffer room;
    struct view   value;
    char          key[32], letter = 0;

    buffer_init(&room);
    if (rows_get(rows, retained_key(number, key), &room, &value))
        letter = value.p[RETAINED_VALUE - 1];
    buffer_fini(&room);
    return letter;
}

static enum status add_log_size(void *sum, const char *name)
{
    char path[64];

    (void)snprintf(path, sizeof(path), "state/%s", name);
    if (strstr(name, ".log"))
        *(size_t *)sum += file_size(in_folder(path));
    return ST_OK;
}

static void test_many_retained_messages_bypass_the_write_ahead_log(void **state)
{
    struct state_store    *s = open_store(toy_cipher, true);
    struct rows           *rows = rows_new(state_store_db(s), GROUP);
    struct state_key       table = key_table(TABLE_T, GROUP);
    struct test_checkpoint job;
    size_t                 logged_bytes = 0;
    char                   room[32];

    (void)state;
    put_retained(rows, 0, 'a');
    ask_checkpoint(s, rows, 1, &job);
    step_to_the_end(s);
    assert_int_equal(file_walk(in_folder("state"), add_log_size, &logged_bytes), ST_OK);
    assert_in_range(logged_bytes, 1, 1000);

    rows_put(rows, retained_key(10, room), VIEW("in the memtable, and deleted by the next file"));
    ask_checkpoint(s, rows, 2, &job);
    step_to_the_end(s);
    put_retained(rows, 5, 'b');
    ask_checkpoint(s, rows, 3, &job);
    step_to_the_end(s);
    for (unsigned i = 0; i < 100; i++)
        assert_int_equal(retained_letter(rows, i), i % 10 == 0 ? 0 : i < 5 ? 'a' : 'b');

    rows_delete_prefix(rows, state_key_view(&table));    /* as when a snapshot replaces the shard */
    put_retained(rows, 100, 'c');
    ask_checkpoint(s, rows, 4, &job);
    step_to_the_end(s);
    rows_free(rows);
    state_store_close(s);

    s = open_store(toy_cipher, true);
    rows = rows_new(state_store_db(s), GROUP);
    assert_int_equal(image_index(s), 4);
    for (unsigned i = 0; i < 100 + RETAINED; i++)
        assert_int_equal(retained_letter(rows, i), i % 10 == 0 || i < 100 ? 0 : 'c');
    rows_free(rows);
    state_store_close(s);
}

static void test_a_store_in_use_is_refused(void **state)
{
    struct state_store *s = open_store((struct value_cipher){ 0 }, true);

    (void)state;
    assert_int_equal(refused(), ST_BUSY);
    state_store_close(s);
}

/* ---- two threads ---------------------------------------------------------------------------------------------------- */

enum { ROWS = 2000, CHECKPOINTS = 8 };

struct threaded {
    struct checkpoint job;
    struct rows      *rows;
    bool              done;
    uint64_t          next_n;
    char              body[16];
};

static bool give_body(struct checkpoint *c, struct body_place *place, struct view *body)
{
    struct threaded *t = CONTAINER_OF(c, struct threaded, job);

    if (t->next_n > 100)
        return false;
    *place = (struct body_place){ 1, t->next_n++ };
    *body = (struct view){ t->body, sizeof(t->body) };
    return true;
}

static void drop_frozen(struct checkpoint *c)
{
    rows_drop_frozen(c->rows);
    CONTAINER_OF(c, struct threaded, job)->done = true;
}

static void put_row(struct rows *rows, unsigned number, uint64_t value)
{
    struct state_key key = key_filter(TABLE_F, GROUP, number);

    rows_put(rows, state_key_view(&key), (struct view){ (const char *)&value, sizeof(value) });
}

static uint64_t get_row(struct rows *rows, unsigned number, struct buffer *room)
{
    struct state_key key = key_filter(TABLE_F, GROUP, number);
    struct view      value;
    uint64_t         v;

    assert_true(rows_get(rows, state_key_view(&key), room, &value));
    assert_int_equal(value.len, sizeof(v));
    memcpy(&v, value.p, sizeof(v));
    return v;
}

/* Rows are changed and read all the time while the other thread writes the frozen ones. */
static void work_until_done(struct threaded *t, struct mailbox *box, uint64_t round, struct buffer *room)
{
    struct state_key prefix = key_table(TABLE_F, GROUP);
    struct view      key;
    struct view      value;

    for (unsigned number = 0; !t->done || number < ROWS; number++) {
        put_row(t->rows, number % ROWS, round);
        assert_int_equal(get_row(t->rows, number % ROWS, room), round);
        assert_true(get_row(t->rows, (number + 1) % ROWS, room) + 1 >= round);
        if (number % 500 == 0) {
            struct rows_iter *it = rows_iter_open(t->rows, state_key_view(&prefix));
            unsigned          count = 0;

            while (rows_iter_next(it, &key, &value))
                count++;
            assert_int_equal(count, ROWS);
            rows_iter_close(it);
        }
        (void)mailbox_drain(box, NULL);
    }
}

static void test_reads_and_changes_go_on_beside_the_checkpoint_thread(void **state)
{
    struct state_store *s = open_store((struct value_cipher){ 0 }, false);
    struct threaded     t = { .rows = rows_new(state_store_db(s), GROUP) };
    struct mailbox      box;
    struct buffer       room;

    (void)state;
    assert_true(mailbox_init(&box));
    buffer_init(&room);
    for (unsigned number = 0; number < ROWS; number++)
        put_row(t.rows, number, 0);
    for (uint64_t round = 1; round <= CHECKPOINTS; round++) {
        t.done = false;
        t.next_n = 1;
        t.job = (struct checkpoint){ .rows = t.rows,
                                     .image = { .index = round },
                                     .generation = state_store_next_generation(s),
                                     .next_body = give_body,
                                     .reply = &box,
                                     .done = drop_frozen };
        rows_freeze(t.rows);
        state_store_checkpoint(s, &t.job);
        work_until_done(&t, &box, round, &room);
    }
    rows_free(t.rows);
    state_store_close(s);

    s = open_store((struct value_cipher){ 0 }, true);
    t.rows = rows_new(state_store_db(s), GROUP);
    assert_int_equal(image_index(s), CHECKPOINTS);
    for (unsigned number = 0; number < ROWS; number++)    /* frozen before the changes of its round */
        assert_int_equal(get_row(t.rows, number, &room), CHECKPOINTS - 1);
    rows_free(t.rows);
    state_store_close(s);
    buffer_fini(&room);
    mailbox_fini(&box);
}

/* ---- killed at any instant ------------------------------------------------------------------------------------------ */

/* One row of each family; all say up to which index the group was applied. */
static const struct view family_rows[] = { { "\1\0\7small", 8 },
                                           { "\10\0\7retained", 11 },
                                           { "\11\0\7delayed", 10 } };

#define BEGUN_FD 3    /* closed when the first checkpoint is made: a busy machine may take seconds to get there */

/* Checkpoint after checkpoint until it is killed. */
_Noreturn static void apply_for_ever(void)
{
    struct state_store *s = open_store((struct value_cipher){ 0 }, false);
    struct threaded     t = { .rows = rows_new(state_store_db(s), GROUP) };
    struct mailbox      box;
    uint64_t            first = image_index(s) + 1;

    assert_true(mailbox_init(&box));
    for (uint64_t index = first;; index++) {
        for (size_t i = 0; i < ARRAY_LEN(family_rows); i++)
            rows_put(t.rows, family_rows[i], (struct view){ (const char *)&index, sizeof(index) });
        t.done = false;
        t.next_n = 1;
        t.job = (struct checkpoint){ .rows = t.rows,
                                     .image = { .index = index },
                                     .generation = state_store_next_generation(s),
                                     .next_body = give_body,
                                     .reply = &box,
                                     .done = drop_frozen };
        rows_freeze(t.rows);
        state_store_checkpoint(s, &t.job);
        while (!t.done) {
            (void)usleep(100);
            (void)mailbox_drain(&box, NULL);
        }
        if (index == first)
            (void)close(BEGUN_FD);
    }
}

static void kill_after_ms(unsigned ms)
{
    pid_t pid;
    int   status, begun[2];
    char  nothing;

    assert_int_equal(pipe2(begun, O_CLOEXEC), 0);
    pid = fork();
    assert_true(pid >= 0);
    if (pid == 0) {
        (void)dup2(begun[1], BEGUN_FD);
        (void)execl("/proc/self/exe", "test_state_store", folder, NULL);
        _exit(1);
    }
    (void)close(begun[1]);
    assert_int_equal(read(begun[0], &nothing, 1), 0);
    (void)close(begun[0]);
    (void)usleep(ms * 1000);
    assert_int_equal(kill(pid, SIGKILL), 0);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGKILL);
}

static void newest_generation(void *arg, uint32_t generation, uint16_t t)
{
    (void)t;
    *(uint32_t *)arg = generation;
}

static void test_killed_at_any_instant_all_families_are_of_one_index(void **state)
{
    struct buffer room;
    struct view   value;
    uint64_t      last = 0;

    (void)state;
    buffer_init(&room);
    for (unsigned i = 0; i < 12; i++) {
        struct state_store *s;
        struct rows        *rows;
        uint64_t            index;
        uint32_t            generation = 0;

        kill_after_ms(i * 17);
        s = open_store((struct value_cipher){ 0 }, true);
        rows = rows_new(state_store_db(s), GROUP);
        index = image_index(s);
        assert_true(index >= last);
        last = index;
        for (size_t f = 0; index > 0 && f < ARRAY_LEN(family_rows); f++) {
            assert_true(rows_get(rows, family_rows[f], &room, &value));
            assert_memory_equal(value.p, &index, sizeof(index));
        }
        assert_int_equal(body_generations(state_store_db(s), newest_generation, &generation), ST_OK);
        assert_int_equal(generation + 1, state_store_next_generation(s));    /* the recorded one has its bodies */
        rows_free(rows);
        state_store_close(s);
    }
    assert_true(last > 0);
    buffer_fini(&room);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_each_group_has_its_own_image, folder_setup, folder_teardown),
        cmocka_unit_test(test_a_crash_between_any_two_steps_leaves_an_image),
        cmocka_unit_test_setup_teardown(test_a_newer_store_is_refused, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_a_damaged_meta_row_is_refused, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_a_backup_of_the_running_store_is_a_store, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_many_retained_messages_bypass_the_write_ahead_log, folder_setup,
                                        folder_teardown),
        cmocka_unit_test_setup_teardown(test_a_store_in_use_is_refused, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_reads_and_changes_go_on_beside_the_checkpoint_thread, folder_setup,
                                        folder_teardown),
        cmocka_unit_test_setup_teardown(test_killed_at_any_instant_all_families_are_of_one_index, folder_setup,
                                        folder_teardown),
    };

    if (argc == 2) {    /* to be killed: RocksDB's threads do not live on in a process that was only forked */
        (void)snprintf(folder, sizeof(folder), "%s", argv[1]);
        apply_for_ever();
    }
    return cmocka_run_group_tests(tests, NULL, NULL);
}
